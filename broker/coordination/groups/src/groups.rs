//! [`Groups`] validates requests, and passes them to the coordinator of the group's partition.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use aquifer_coordinator::{Coordinator, MarkerWrite, OffsetsLog, Parts};
use aquifer_image::{
    Image, Level,
    features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION},
};
use aquifer_peer::{Listener, Peers};
use aquifer_record::EndMarker;
use aquifer_runtime::TaskGroup;
use aquifer_share_state::ShareStates;
use aquifer_types::NodeId;
use tokio::time::timeout;

use crate::{
    CommitRequest, CommitResponse, DeleteOffsetsRequest, DeleteOffsetsResponse, DescribeResponse,
    DetailedError, FetchOffsetsRequest, FetchOffsetsResponse, GroupConfig, GroupError, HeartbeatRequest,
    JoinRefused, JoinRequest, JoinResponse, LeaveRequest, LeaveResponse, ListedGroup, OFFSETS_TOPIC,
    Progress, RebalanceHistory, SyncRequest, SyncResponse, TopicPartition,
    event::{Query, Request, Response, View},
    shard::GroupShard,
    share::ShareAction,
};

/// The groups that this node coordinates. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Groups {
    pub(crate) config: Arc<GroupConfig>,
    pub(crate) coordinator: Coordinator<GroupShard>,
    pub(crate) share_states: ShareStates,
    pub(crate) node: NodeId,
    /// The connections to the other brokers. A standalone node has none.
    pub(crate) peers: Option<Peers>,
}

impl Groups {
    /// Coordinates the groups of every `__consumer_offsets` partition that the node leads, until `tasks`
    /// stops. The FindCoordinator handler creates that topic on first use. `port` connects to the other
    /// brokers, if there are any.
    pub fn start(
        config: GroupConfig,
        parts: Parts,
        share_states: ShareStates,
        port: Option<(&Peers, &Listener)>,
        tasks: &TaskGroup,
    ) -> Self {
        let (config, node) = (Arc::new(config), parts.node);
        let settings = Arc::clone(&config);
        let empty = move || GroupShard::new(Arc::clone(&settings));
        let compression = config.compression();
        let coordinator = Coordinator::start(OFFSETS_TOPIC, compression, parts, empty, tasks);
        let groups =
            Self { config, coordinator, share_states, node, peers: port.map(|(peers, _)| peers.clone()) };
        if let Some((_, listener)) = port {
            groups.serve_leaving(listener);
        }
        groups
    }

    /// JoinGroup. Waits until the generation is formed, so up to the longest rebalance timeout of the members.
    pub async fn join(&self, request: JoinRequest) -> JoinResponse {
        let member_id = request.member_id.clone();
        let refused = |error| Err(JoinRefused { error, member_id });
        if request.group_id.is_empty() {
            return refused(GroupError::InvalidGroupId);
        }
        let names = request.protocols.iter().map(|protocol| &protocol.name);
        let names = names.chain([&request.protocol_type, &request.client_id]).chain(&request.instance_id);
        if names.map(fits).any(|fits| !fits) || i16::try_from(request.member_id.len()).is_err() {
            return refused(GroupError::InvalidRequest);
        }
        let limits = self.config.min_session_timeout_ms..=self.config.max_session_timeout_ms;
        if !limits.contains(&request.session_timeout_ms) {
            return refused(GroupError::InvalidSessionTimeout);
        }
        let group_id = request.group_id.clone();
        match self.ask(&group_id, Request::Join(request)).await {
            Ok(Response::Join(response)) => response,
            other => refused(unexpected(other)),
        }
    }

    /// SyncGroup. Waits for the leader's assignment.
    pub async fn sync(&self, request: SyncRequest) -> SyncResponse {
        let group_id = named(&request.group_id)?;
        match self.ask(&group_id, Request::Sync(request)).await {
            Ok(Response::Sync(response)) => response,
            other => Err(unexpected(other)),
        }
    }

    /// Handles Heartbeat. A coordinator that is still loading reports success, because it cannot check the
    /// member, which should stay in the group.
    pub async fn heartbeat(&self, request: HeartbeatRequest) -> Result<(), GroupError> {
        let group_id = named(&request.group_id)?;
        match self.ask_with_timeout(&group_id, Request::Heartbeat(request)).await {
            Ok(Response::Heartbeat(response)) => response,
            Err(GroupError::CoordinatorLoadInProgress) => Ok(()),
            other => Err(unexpected(other)),
        }
    }

    /// LeaveGroup, of a group that this node coordinates.
    pub(crate) async fn leave_here(&self, request: LeaveRequest) -> LeaveResponse {
        let group_id = named(&request.group_id)?;
        match self.ask_with_timeout(&group_id, Request::Leave(request)).await {
            Ok(Response::Leave(response)) => response,
            other => Err(unexpected(other)),
        }
    }

    /// OffsetCommit. Answers once the offsets are durable.
    pub async fn commit_offsets(&self, request: CommitRequest) -> CommitResponse {
        let group_id = request.group_id.clone();
        match self.ask_with_timeout(&group_id, Request::Commit(request)).await {
            Ok(Response::Commit(response)) => response,
            other => Err(unexpected(other)),
        }
    }

    /// Commits offsets from another cluster, even if the group has members. A partition is left out if a client has committed to it
    /// meanwhile, so that its offset, or its lack of one, differs from `expected`.
    pub async fn import_offsets(
        &self,
        request: CommitRequest,
        expected: BTreeMap<TopicPartition, i64>,
    ) -> CommitResponse {
        let group_id = request.group_id.clone();
        match self.ask_with_timeout(&group_id, Request::Import(request, expected)).await {
            Ok(Response::Commit(response)) => response,
            other => Err(unexpected(other)),
        }
    }

    /// The leader of the group's partition, according to this node's metadata.
    pub fn leader_of(&self, group_id: &str) -> Option<NodeId> {
        self.coordinator.leader_of(group_id)
    }

    /// Whether the group has a coordinator, and every release in the cluster supports forwarded requests.
    pub(crate) fn can_forward(&self, group_id: &str) -> bool {
        self.partition_of(group_id).is_some() && self.coordinator.level() >= Level::TRANSACTIONS
    }

    /// Handles OffsetFetch for one group, and returns only durable offsets. A stalled log is reported as a
    /// loading coordinator, because a starting consumer does not retry after other errors.
    pub async fn fetch_offsets(&self, request: FetchOffsetsRequest) -> FetchOffsetsResponse {
        let group_id = request.group_id.clone();
        match self.run_query(&group_id, Query::Offsets(request.clone())).await? {
            View::Offsets(Some(offsets)) => return Ok(offsets),
            View::Offsets(None) => {}
            View::Failed(failure) => return Err(failure.error),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
        match self.ask_with_timeout(&group_id, Request::FetchOffsets(request)).await {
            Ok(Response::FetchOffsets(response)) => response,
            Err(GroupError::CoordinatorNotAvailable) => Err(GroupError::CoordinatorLoadInProgress),
            other => Err(unexpected(other)),
        }
    }

    /// OffsetDelete.
    pub async fn delete_offsets(&self, request: DeleteOffsetsRequest) -> DeleteOffsetsResponse {
        let group_id = named(&request.group_id)?;
        match self.ask_with_timeout(&group_id, Request::DeleteOffsets(request)).await {
            Ok(Response::DeleteOffsets(response)) => response,
            other => Err(unexpected(other)),
        }
    }

    /// DescribeGroups, one group.
    pub async fn describe(&self, group_id: &str) -> DescribeResponse {
        match self.run_query(group_id, Query::Describe(group_id.to_owned())).await? {
            View::Describe(response) => response,
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// DeleteGroups, one group: the group with its offsets or its share state.
    pub async fn delete(&self, group_id: &str) -> Result<(), GroupError> {
        let delete = || self.ask_with_timeout(group_id, Request::Delete(group_id.to_owned()));
        let mut response = delete().await;
        if response == Ok(Response::HasShareState) {
            self.change_share_state(group_id, ShareAction::Delete(None)).await?;
            response = delete().await;
        }
        match response {
            Ok(Response::Delete(response)) => response,
            // The group was used again meanwhile.
            Ok(Response::HasShareState) => Err(GroupError::CoordinatorNotAvailable),
            other => Err(unexpected(other)),
        }
    }

    /// ListGroups: every group that this node coordinates. Refused as a whole while one partition is loading, as in Kafka; groups of
    /// partitions that cannot be read are left out.
    pub async fn list(&self) -> Result<Vec<ListedGroup>, GroupError> {
        let listed = self.coordinator.query_all_owners(|| Query::List).await?;
        let groups = listed.into_iter().flat_map(|view| match view {
            View::List(groups) => groups,
            other => unreachable!("the response does not match the request: {other:?}"),
        });
        Ok(groups.collect())
    }

    /// The committed offsets of the groups that this node coordinates, limited to `most_offsets` in total. It
    /// fails like [`list`](Self::list).
    pub async fn progress(&self, most_offsets: usize) -> Result<Progress, GroupError> {
        let seen = self.coordinator.query_all_owners(|| Query::Progress(most_offsets)).await?;
        let parts = seen.into_iter().map(|view| match view {
            View::Progress(progress) => progress,
            other => unreachable!("the response does not match the request: {other:?}"),
        });
        Ok(Progress::join(parts, most_offsets))
    }

    /// The recent rebalances of a group.
    ///
    /// # Errors
    /// This node does not coordinate the group, is still loading it, or does not know it.
    pub async fn rebalances(&self, group_id: &str) -> Result<RebalanceHistory, GroupError> {
        match self.run_query(group_id, Query::Rebalances(group_id.to_owned())).await? {
            View::Rebalances(history) => Ok(history),
            View::Failed(failure) => Err(failure.error),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// The number of `__consumer_offsets` partitions that this node leads and has not loaded yet.
    pub fn still_loading(&self) -> usize {
        self.coordinator.still_loading()
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        self.coordinator.image()
    }

    /// Fails unless this broker serves the group protocol that `feature` enables, such as [`GROUP_VERSION`].
    pub fn require_feature(&self, feature: &str) -> Result<(), DetailedError> {
        let (options, image) = (&self.config.options, self.image());
        let checked = match feature {
            GROUP_VERSION => options.check_consumer_enabled(&image),
            SHARE_VERSION => options.check_share_enabled(&image),
            STREAMS_VERSION => options.check_streams_enabled(&image),
            other => Err(format!("{other} is not the feature of a group protocol.")),
        };
        checked.map_err(|message| GroupError::UnsupportedVersion.with(message))
    }

    /// Sends a request for a group with epochs, and waits until the result is durable.
    pub(crate) async fn request(&self, group_id: &str, request: Request) -> Result<Response, DetailedError> {
        match self.ask_with_timeout(group_id, request).await? {
            Response::Failed(failure) => Err(failure),
            response => Ok(response),
        }
    }

    /// Queries a group with epochs.
    pub(crate) async fn query(&self, group_id: &str, query: Query) -> Result<View, DetailedError> {
        match self.run_query(group_id, query).await? {
            View::Failed(failure) => Err(failure),
            view => Ok(view),
        }
    }

    /// Runs a read-only query, which is answered immediately even while the log is stalled.
    async fn run_query(&self, group_id: &str, query: Query) -> Result<View, GroupError> {
        if !fits(group_id) {
            return Err(GroupError::InvalidRequest);
        }
        Ok(self.coordinator.run_query(group_id, query).await?)
    }

    /// Like [`ask`](Self::ask), with a timeout, for requests that wait only for the log.
    async fn ask_with_timeout(&self, group_id: &str, request: Request) -> Result<Response, GroupError> {
        self.soon(self.ask(group_id, request)).await
    }

    /// Fails if the records behind the response are not durable within `offsets.commit.timeout.ms`. As in
    /// Kafka, the write may still succeed later.
    async fn soon(
        &self,
        answer: impl Future<Output = Result<Response, GroupError>>,
    ) -> Result<Response, GroupError> {
        let limit = Duration::from_millis(self.config.offsets_commit_timeout_ms);
        timeout(limit, answer).await.unwrap_or(Err(GroupError::CoordinatorNotAvailable))
    }

    async fn ask(&self, group_id: &str, request: Request) -> Result<Response, GroupError> {
        if !fits(group_id) {
            return Err(GroupError::InvalidRequest);
        }
        self.coordinator.ask(group_id, request).await.map_err(GroupError::from)
    }
}

impl OffsetsLog for Groups {
    fn partition_of(&self, group_id: &str) -> Option<i32> {
        self.coordinator.partition_of(group_id)
    }

    fn end_transaction(&self, index: i32, marker: EndMarker, transaction_version: i16) -> MarkerWrite<'_> {
        Box::pin(async move {
            let request = Request::EndTransaction { marker, transaction_version };
            match self.coordinator.ask_partition(index, request).await? {
                Response::EndTransaction(ended) => ended,
                other => unreachable!("the response does not match the request: {other:?}"),
            }
        })
    }
}

/// Whether a name fits the 32 KiB string limit of the offsets topic, even with the UUID that a member id
/// adds. Newer wire versions do not enforce a limit themselves.
pub(crate) fn fits(name: impl AsRef<str>) -> bool {
    name.as_ref().len() <= 16 * 1024
}

fn named(group_id: &str) -> Result<String, GroupError> {
    if group_id.is_empty() { Err(GroupError::InvalidGroupId) } else { Ok(group_id.to_owned()) }
}

/// Extracts the error of a rejected request. A response of the wrong kind is a bug.
fn unexpected(response: Result<Response, GroupError>) -> GroupError {
    match response {
        Err(error) | Ok(Response::Failed(DetailedError { error, .. })) => error,
        Ok(response) => unreachable!("the response does not match the request: {response:?}"),
    }
}
