//! A word count with six tasks, whose members behave like the Java client.

use std::{collections::BTreeMap, sync::Arc};

use aquifer_coordinator::Shard;
use aquifer_group_configs::{GroupOptions, StreamsOptions};

use crate::{
    DetailedError, GroupConfig, GroupError, GroupKind, GroupPhase, LeaveHeartbeat,
    event::{Query, Request, Response, View},
    shard::scene::{GROUP, Scene},
    streams::{topology::tests::word_count, *},
};

/// The state of a member on the client's side.
#[derive(Debug, Clone, Default)]
pub(super) struct Client {
    pub(super) epoch: i32,
    pub(super) tasks: Tasks,
    /// The tasks in the previous heartbeat. They are sent again only after a change or a failure.
    reported: Option<Tasks>,
    pub(super) endpoint_epoch: Option<i32>,
    pub(super) endpoints: Vec<EndpointPartitions>,
}

pub(super) struct Application {
    pub(super) scene: Scene,
    /// The first letter of a member's id is its process, and the host of its endpoint.
    pub(super) clients: BTreeMap<&'static str, Client>,
}

pub(super) fn join(member_id: &str) -> StreamsHeartbeatRequest {
    StreamsHeartbeatRequest {
        rebalance_timeout_ms: Some(30_000),
        topology: Some(word_count()),
        owned: Some(Tasks::new()),
        process_id: Some(member_id[..1].to_owned()),
        user_endpoint: Some(UserEndpoint { host: member_id[..1].to_owned(), port: 1 }),
        ..heartbeat(member_id, 0)
    }
}

pub(super) fn heartbeat(member_id: &str, member_epoch: i32) -> StreamsHeartbeatRequest {
    StreamsHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        member_epoch,
        ..StreamsHeartbeatRequest::default()
    }
}

impl Application {
    /// All topics exist, and assignments are not delayed unless `configure` sets a delay.
    pub(super) fn new(configure: impl FnOnce(&mut StreamsOptions)) -> Self {
        let mut options = GroupOptions::default();
        (options.streams.initial_rebalance_delay_ms, options.streams.assignment_interval_ms) = (0, 0);
        configure(&mut options.streams);
        let mut scene = Scene::new(GroupConfig { options: Arc::new(options), ..GroupConfig::default() });
        scene.change_topics(|topics| {
            ["lines", "re-words", "store-log"].into_iter().for_each(|it| topics.create(it, 1));
        });
        Self { scene, clients: BTreeMap::new() }
    }

    pub(super) fn send(&mut self, request: StreamsHeartbeatRequest) -> Result<StreamsHeartbeat, GroupError> {
        match self.scene.call(Request::StreamsHeartbeat(Box::new(request))) {
            Response::StreamsHeartbeat(response) => Ok(*response),
            Response::Failed(DetailedError { error, .. }) => Err(error),
            other => panic!("not a heartbeat: {other:?}"),
        }
    }

    /// Sends the next heartbeat of a member, which joins if necessary. The member ignores the response if it `is_lost`.
    pub(super) fn exchange(
        &mut self,
        id: &'static str,
        is_lost: bool,
    ) -> Result<StreamsHeartbeat, GroupError> {
        let mut client = self.clients.remove(id).unwrap_or_default();
        let request = match client.epoch {
            0 => join(id),
            epoch => {
                let owned =
                    Some(client.tasks.clone()).filter(|tasks| client.reported.as_ref() != Some(tasks));
                StreamsHeartbeatRequest { owned, ..heartbeat(id, epoch) }
            }
        };
        let result = self
            .send(StreamsHeartbeatRequest { endpoint_epoch: client.endpoint_epoch.unwrap_or(-1), ..request });
        client.reported = Some(client.tasks.clone());
        match result.clone() {
            Ok(response) if !is_lost => {
                (client.epoch, client.endpoint_epoch) =
                    (response.member_epoch, Some(response.endpoint_epoch));
                client.tasks = response.assignment.unwrap_or(client.tasks);
                client.endpoints =
                    response.endpoints.map_or(client.endpoints, |endpoints| endpoints.to_vec());
            }
            Err(GroupError::FencedMemberEpoch | GroupError::UnknownMemberId) => client = Client::default(),
            _ => client.reported = None,
        }
        self.clients.insert(id, client);
        result
    }

    pub(super) fn beat(&mut self, id: &'static str) -> StreamsHeartbeat {
        self.exchange(id, false).unwrap()
    }

    /// Lets `ids` join, and all members send heartbeats until the group is stable.
    pub(super) fn settle(&mut self, ids: &[&'static str]) {
        let all: Vec<_> = self.clients.keys().chain(ids).copied().collect();
        for id in all.iter().cycle().take(6 * all.len()) {
            self.exchange(id, false).ok();
        }
        assert_eq!(self.describe().state, GroupPhase::Stable);
    }

    pub(super) fn leave(&mut self, id: &str, adjust: impl FnOnce(&mut LeaveHeartbeat)) -> Response {
        self.clients.remove(id);
        let mut request = LeaveHeartbeat {
            kind: GroupKind::Streams,
            group_id: GROUP.into(),
            member_id: id.into(),
            instance_id: None,
            epoch: -1,
            shutdown_application: false,
        };
        adjust(&mut request);
        self.scene.call(Request::LeaveHeartbeat(request))
    }

    pub(super) fn try_describe(&self) -> Option<StreamsGroupDescription> {
        match self.scene.shard.run_query(Query::DescribeStreams(GROUP.into()), self.scene.now()) {
            View::DescribeStreams(description) => Some(*description),
            _ => None,
        }
    }

    pub(super) fn describe(&self) -> StreamsGroupDescription {
        self.try_describe().expect("the streams group exists")
    }

    /// The number of tasks that a member runs in `role`.
    pub(super) fn count(&self, id: &str, role: TaskRole) -> usize {
        self.clients[id].tasks.iter().filter(|task| task.role == role).count()
    }
}
