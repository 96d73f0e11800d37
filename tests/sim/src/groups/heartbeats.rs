//! The heartbeats of the consumer, streams and share protocols.

use std::collections::BTreeSet;

use aquifer_groups::streams::{
    StreamsHeartbeatRequest, Subtopology, Task, TaskRole, TopicInfo, TopologySpec,
};
use aquifer_groups::{ConsumerHeartbeat, DetailedError, GroupError, Groups, PartitionId, ShareHeartbeat};

use super::member::{Member, Protocol, Reply, Unit};
use super::{CHANGELOG, GROUP, JOBS, SESSION_MS, jobs_id};
use crate::clients::{REQUEST_LIMIT, TOPIC};
use crate::planted::Planted;

const SUBTOPOLOGY: &str = "0";
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The member's epoch, and its assignment if the response has one. `None` if there was no response.
type Response = Option<Result<(i32, Option<BTreeSet<Unit>>), DetailedError>>;

impl Member {
    /// As the Java client does, a member sends only the fields that have changed, and all fields after an error.
    pub(super) async fn heartbeat(&mut self) -> Option<Result<Reply, GroupError>> {
        let owned = match self.world.scenario.planted {
            Some(Planted::EarlyGrant | Planted::EarlyTaskGrant) => self.assignment.clone(),
            _ => self.owned.keys().copied().collect(),
        };
        let changed = Some(&owned).filter(|owned| self.reported.as_ref() != Some(*owned));
        let sent = Some(self.now());
        let response = self.send(self.epoch, changed).await?;
        self.reported = Some(owned);
        Some(response.map(|(epoch, assignment)| Reply { sent, epoch, assignment }).map_err(|it| it.error))
    }

    /// A client that closes does not repeat the request. A static member usually intends to return.
    pub(super) async fn leave(&mut self) {
        let returns = self.instance_id.is_some() && self.world.random.below(4) > 0;
        let _ = self.send(if returns { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH }, None).await;
    }

    async fn send(&mut self, epoch: i32, owned: Option<&BTreeSet<Unit>>) -> Response {
        let is_full = self.reported.is_none() && epoch >= 0;
        match self.protocol {
            Protocol::Consumer => self.send_consumer(epoch, owned, is_full).await,
            Protocol::Streams => self.send_streams(epoch, owned, is_full).await,
            Protocol::Share => self.send_share(epoch, is_full).await,
            Protocol::Classic => unreachable!("the classic protocol has its own requests"),
        }
    }

    async fn send_consumer(&mut self, epoch: i32, owned: Option<&BTreeSet<Unit>>, is_full: bool) -> Response {
        let topic_id = jobs_id(&self.world);
        let by_regex = self.number == 1;
        let by_range = self.number == 0 && self.world.scenario.seed.is_multiple_of(3);
        let partition = |unit: &Unit| PartitionId { topic_id, index: unit.partition };
        let request = ConsumerHeartbeat {
            group_id: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: is_full.then_some(SESSION_MS),
            topics: (is_full && !by_regex).then(|| vec![JOBS.to_owned()]),
            regex: (is_full && by_regex).then(|| "job.*".to_owned()),
            assignor: (is_full && by_range).then(|| "range".to_owned()),
            owned: owned.map(|owned| owned.iter().map(partition).collect()),
            ..ConsumerHeartbeat::default()
        };
        let send = |groups: Groups| async move { groups.consumer_heartbeat(request, |_| true).await };
        let response = self.ask(REQUEST_LIMIT, send).await?;
        Some(response.map(|it| (it.member_epoch, it.assignment.as_ref().map(units))))
    }

    async fn send_streams(&mut self, epoch: i32, owned: Option<&BTreeSet<Unit>>, is_full: bool) -> Response {
        let task = |unit: &Unit| {
            let role = if unit.is_active { TaskRole::Active } else { TaskRole::Standby };
            Task::new(role, SUBTOPOLOGY, unit.partition)
        };
        let request = StreamsHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.instance_id.clone(),
            rebalance_timeout_ms: is_full.then_some(SESSION_MS),
            topology: (epoch == 0).then(topology),
            owned: owned.map(|owned| owned.iter().map(task).collect()),
            process_id: is_full.then(|| format!("process-{}", self.number)),
            ..StreamsHeartbeatRequest::default()
        };
        let send = |groups: Groups| async move { groups.streams_heartbeat(request).await };
        let response = self.ask(REQUEST_LIMIT, send).await?;
        let unit =
            |task: &Task| Unit { partition: task.id.partition, is_active: task.role == TaskRole::Active };
        Some(
            response.map(|it| (it.member_epoch, it.assignment.map(|tasks| tasks.iter().map(unit).collect()))),
        )
    }

    async fn send_share(&mut self, epoch: i32, is_full: bool) -> Response {
        let request = ShareHeartbeat {
            group_id: GROUP.to_owned(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            topics: is_full.then(|| vec![TOPIC.to_owned()]),
            ..ShareHeartbeat::default()
        };
        let send = |groups: Groups| async move { groups.share_heartbeat(request).await };
        let response = self.ask(REQUEST_LIMIT, send).await?;
        Some(response.map(|it| (it.member_epoch, it.assignment.as_ref().map(units))))
    }
}

fn units(partitions: &BTreeSet<PartitionId>) -> BTreeSet<Unit> {
    partitions.iter().map(|partition| Unit { partition: partition.index, is_active: true }).collect()
}

fn topology() -> TopologySpec {
    let subtopology = Subtopology {
        subtopology_id: SUBTOPOLOGY.to_owned(),
        source_topics: vec![JOBS.to_owned()],
        state_changelog_topics: vec![TopicInfo { name: CHANGELOG.to_owned(), ..TopicInfo::default() }],
        ..Subtopology::default()
    };
    TopologySpec { epoch: 0, subtopologies: vec![subtopology] }
}
