//! Streams groups (KIP-1071): the coordinator assigns the tasks of a Kafka Streams application.
//!
//! ```text
//!   topology + existing topics ──> layout ──assignor──> target tasks ──heartbeats──> current tasks
//!                                    └─> missing internal topics, which a member's heartbeat creates
//! ```
//!
//! Epochs, deadlines and the owners of tasks are shared with the other kinds of group that have epochs. The topology, members and
//! assignments are stored. Task offsets, endpoint epochs, the initial delay and shutdown requests are kept only in memory, as in Kafka.

mod api;
mod assignor;
mod endpoints;
mod group;
mod heartbeat;
mod reconcile;
mod records;
mod request;
mod task;
#[cfg(test)]
mod tests;
mod topology;

pub(crate) use group::StreamsGroup;
pub(crate) use records::RECORD_TYPES;
pub use request::{
    EndpointPartitions, PartitionsByTopic, StatusCode, StreamsGroupDescription, StreamsHeartbeat,
    StreamsHeartbeatRequest, StreamsMemberDescription, StreamsStatus, TaskOffsets, UserEndpoint,
};
pub use task::{Task, TaskId, TaskRole, Tasks};
pub use topology::{
    CopartitionGroup, MAX_TASKS, Subtopology, TopicConfig, TopicInfo, TopologySpec, check_topology_topics,
    topology_topics,
};
