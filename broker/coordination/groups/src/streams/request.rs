//! The requests and responses of streams groups.

use std::sync::Arc;

use super::{TaskId, Tasks, TopicInfo, TopologySpec};
use crate::GroupPhase;

/// The address at which a member answers interactive queries.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserEndpoint {
    /// The host.
    pub host: String,
    /// The port.
    pub port: u16,
}

/// The sum of the changelog offsets of each task.
pub type TaskOffsets = Vec<(TaskId, i64)>;

/// StreamsGroupHeartbeat. A field that is `None` is unchanged since the member's previous heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeatRequest {
    /// The group, which is the `application.id`.
    pub group_id: String,
    /// The id that the member has generated.
    pub member_id: String,
    /// 0 to join, -1 to leave, -2 for a static member that will return, and otherwise the member's epoch.
    pub member_epoch: i32,
    /// The version of the endpoint information that the member has.
    pub endpoint_epoch: i32,
    /// `group.instance.id`
    pub instance_id: Option<String>,
    /// `client.rack`
    pub rack_id: Option<String>,
    /// The client id of the request.
    pub client_id: String,
    /// The client's address, as Kafka prints it.
    pub client_host: String,
    /// How long the member may take to revoke tasks.
    pub rebalance_timeout_ms: Option<i32>,
    /// The member's topology, which it sends only when it joins.
    pub topology: Option<TopologySpec>,
    /// The tasks that the member runs.
    pub owned: Option<Tasks>,
    /// The process of which the member is a thread.
    pub process_id: Option<String>,
    /// `application.server`
    pub user_endpoint: Option<UserEndpoint>,
    /// The keys and values of `client.tag.*`.
    pub client_tags: Option<Vec<(String, String)>>,
    /// How far the member has restored the state of tasks.
    pub task_offsets: Option<TaskOffsets>,
    /// The ends of these tasks' changelogs.
    pub task_end_offsets: Option<TaskOffsets>,
    /// Whether the member requests that all members shut down.
    pub shutdown_application: bool,
}

/// The response to an accepted heartbeat.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsHeartbeat {
    /// The member's epoch from now on.
    pub member_epoch: i32,
    /// The interval between the member's heartbeats. It is 0 for a member that has left.
    pub heartbeat_interval_ms: i32,
    /// The interval at which the member reports task offsets.
    pub task_offset_interval_ms: i32,
    /// The lag up to which a task counts as caught up. It is `None` for a member that has left.
    pub acceptable_recovery_lag: Option<i64>,
    /// The conditions that currently apply to the member.
    pub statuses: Vec<StreamsStatus>,
    /// The tasks that the member is to run, if it may not know them yet.
    pub assignment: Option<Tasks>,
    /// The version of the endpoint information.
    pub endpoint_epoch: i32,
    /// The endpoint information, if the member has another version.
    pub endpoints: Option<Arc<[EndpointPartitions]>>,
    /// Internal topics that the caller is to create. The caller then reports the outcome with
    /// [`Groups::report_topic_creation`](crate::Groups::report_topic_creation).
    pub create_topics: Vec<TopicInfo>,
}

/// A condition of the group or the member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsStatus {
    /// The kind of condition.
    pub code: StatusCode,
    /// A message for the application's log.
    pub detail: String,
}

/// The kinds of [`StreamsStatus`], with Kafka's codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i8)]
pub enum StatusCode {
    /// The member's topology epoch is lower than the group's.
    StaleTopology = 0,
    /// A source topic does not exist.
    MissingSourceTopics = 1,
    /// The partition counts of the topics do not fit the topology.
    IncorrectlyPartitionedTopics = 2,
    /// A repartition or changelog topic does not exist.
    MissingInternalTopics = 3,
    /// A member has requested that all members shut down.
    ShutdownApplication = 4,
    /// The initial rebalance delay or the assignment interval postpones the assignment.
    AssignmentDelayed = 5,
    /// The member lacks a tag of `streams.rack.aware.assignment.tags`.
    MissingClientTags = 6,
}

/// Topics with partition numbers, both sorted.
pub type PartitionsByTopic = Vec<(String, Vec<i32>)>;

/// The input partitions whose state can be queried at an endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndpointPartitions {
    /// The endpoint, which all members of a process share.
    pub endpoint: UserEndpoint,
    /// The partitions of active tasks.
    pub active: PartitionsByTopic,
    /// The partitions of standby and warm-up tasks.
    pub standby: PartitionsByTopic,
}

/// A group as StreamsGroupDescribe reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsGroupDescription {
    /// The group's state.
    pub state: GroupPhase,
    /// The group epoch.
    pub group_epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The name of the assignor.
    pub assignor: &'static str,
    /// The topology. Once it is ready, it includes the partition counts of its internal topics.
    pub topology: Option<TopologySpec>,
    /// The members, sorted by id.
    pub members: Vec<StreamsMemberDescription>,
}

/// A member of a [`StreamsGroupDescription`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StreamsMemberDescription {
    /// The member's id.
    pub member_id: String,
    /// The member's epoch.
    pub member_epoch: i32,
    /// `group.instance.id`
    pub instance_id: Option<String>,
    /// `client.rack`
    pub rack_id: Option<String>,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub client_host: String,
    /// The epoch of the topology with which the member joined.
    pub topology_epoch: i32,
    /// The process of which the member is a thread.
    pub process_id: String,
    /// `application.server`
    pub user_endpoint: Option<UserEndpoint>,
    /// The keys and values of `client.tag.*`.
    pub client_tags: Vec<(String, String)>,
    /// The task offsets that the member has reported to this coordinator.
    pub task_offsets: TaskOffsets,
    /// The task end offsets that the member has reported to this coordinator.
    pub task_end_offsets: TaskOffsets,
    /// The tasks that the member has now.
    pub assignment: Tasks,
    /// The tasks that the member will have.
    pub target_assignment: Tasks,
}
