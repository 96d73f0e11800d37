//! The Kafka APIs that need the group coordinator or share partitions, with one file for each handler.
//!
//! A handler authorizes the request, converts it for [`Groups`], and converts the result to the response of the request's version.
//! Group logic belongs in `aquifer-groups`; connections, quotas and encoding belong in `aquifer-server`, which knows neither crate.
//! The node connects them with `ApiTable::core().with(GROUP_APIS, groups)`. ShareFetch and ShareAcknowledge need share sessions
//! instead of the coordinator, so their rows are in [`SHARE_APIS`].
//!
//! To add an API, write a handler as described in [`aquifer_server::handler`] and add a row to [`GROUP_APIS`].

mod consumer_group_describe;
mod consumer_group_heartbeat;
mod delete_groups;
mod describe_groups;
mod errors;
mod heartbeat;
mod join_group;
mod leave_group;
mod list_groups;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod partition_codes;
mod share;
mod share_delivery;
mod streams;
mod sync_group;
mod txn_offset_commit;
mod write_txn_markers;

use aquifer_groups::Groups;
use aquifer_guard::shapes;
use aquifer_server::Api;

pub use share_delivery::{SHARE_APIS, ShareSessions};

/// The rows that this crate adds to the server's [`ApiTable`](aquifer_server::ApiTable).
pub const GROUP_APIS: &[Api<Groups>] = &[
    // Kafka 4 removed versions 0 and 1 of OffsetCommit, but many deployed clients still send them.
    Api::with_state(8, 0..=10, &shapes::OFFSET_COMMIT, offset_commit::handle),
    Api::with_state(9, 0..=10, &shapes::OFFSET_FETCH, offset_fetch::handle),
    // librdkafka before 2.11 detects GSSAPI support from the lowest version (KAFKA-19444).
    Api::with_state(11, 0..=9, &shapes::JOIN_GROUP, join_group::handle),
    Api::with_state(12, 0..=4, &shapes::HEARTBEAT, heartbeat::handle),
    Api::with_state(13, 0..=5, &shapes::LEAVE_GROUP, leave_group::handle),
    Api::with_state(14, 0..=5, &shapes::SYNC_GROUP, sync_group::handle),
    Api::with_state(15, 0..=6, &shapes::DESCRIBE_GROUPS, describe_groups::handle),
    Api::with_state(16, 0..=5, &shapes::LIST_GROUPS, list_groups::handle),
    Api::with_state(27, 0..=2, &shapes::WRITE_TXN_MARKERS, write_txn_markers::handle).converting_legacy(),
    Api::with_state(28, 0..=6, &shapes::TXN_OFFSET_COMMIT, txn_offset_commit::handle),
    Api::with_state(42, 0..=3, &shapes::DELETE_GROUPS, delete_groups::handle),
    Api::with_state(47, 0..=0, &shapes::OFFSET_DELETE, offset_delete::handle),
    Api::with_state(68, 0..=1, &shapes::CONSUMER_GROUP_HEARTBEAT, consumer_group_heartbeat::handle),
    Api::with_state(69, 0..=1, &shapes::CONSUMER_GROUP_DESCRIBE, consumer_group_describe::handle),
    Api::with_state(76, 1..=1, &shapes::SHARE_GROUP_HEARTBEAT, share::heartbeat::handle),
    Api::with_state(77, 1..=1, &shapes::SHARE_GROUP_DESCRIBE, share::describe::handle),
    Api::new(83, 0..=0, &shapes::INITIALIZE_SHARE_GROUP_STATE, share::state::initialize),
    Api::new(84, 0..=0, &shapes::READ_SHARE_GROUP_STATE, share::state::read),
    Api::new(85, 0..=1, &shapes::WRITE_SHARE_GROUP_STATE, share::state::write),
    Api::new(86, 0..=0, &shapes::DELETE_SHARE_GROUP_STATE, share::state::delete),
    Api::new(87, 0..=1, &shapes::READ_SHARE_GROUP_STATE_SUMMARY, share::state::summary),
    Api::with_state(90, 0..=1, &shapes::DESCRIBE_SHARE_GROUP_OFFSETS, share::describe_offsets::handle),
    Api::with_state(91, 0..=0, &shapes::ALTER_SHARE_GROUP_OFFSETS, share::alter_offsets::handle),
    Api::with_state(92, 0..=0, &shapes::DELETE_SHARE_GROUP_OFFSETS, share::delete_offsets::handle),
    Api::with_state(88, 0..=1, &shapes::STREAMS_GROUP_HEARTBEAT, streams::heartbeat::handle),
    Api::with_state(89, 0..=1, &shapes::STREAMS_GROUP_DESCRIBE, streams::describe::handle),
    Api::with_state(
        93,
        0..=0,
        &shapes::STREAMS_GROUP_TOPOLOGY_DESCRIPTION_UPDATE,
        streams::topology_description::handle,
    ),
];

/// The versions of an API that are served.
#[cfg(test)]
fn served_versions(key: i16) -> std::ops::RangeInclusive<i16> {
    GROUP_APIS.iter().find(|api| api.spec.key == key).expect("the API is in the table").spec.served()
}
