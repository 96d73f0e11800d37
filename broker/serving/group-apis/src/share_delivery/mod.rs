//! ShareFetch and ShareAcknowledge, and the share sessions that both use.
//!
//! A handler authorizes the request, updates its session, and calls the share partitions of `aquifer-shares`, which decide
//! everything about the delivery of records. The node adds these APIs with `table.with(SHARE_APIS, ShareSessions::new(shares))`.
//! The APIs for the members and offsets of share groups are in the `share` module.

mod acknowledgements;
mod errors;
mod leaders;
mod sessions;
mod share_acknowledge;
mod share_fetch;

use aquifer_guard::shapes;
use aquifer_server::Api;
use aquifer_types::TopicId;

pub use sessions::ShareSessions;

/// The rows that this module adds to the server's [`ApiTable`](aquifer_server::ApiTable). Version 0 was a preview of Kafka 4.0.
pub const SHARE_APIS: &[Api<ShareSessions>] = &[
    Api::with_state(78, 1..=2, &shapes::SHARE_FETCH, share_fetch::handle),
    Api::with_state(79, 1..=2, &shapes::SHARE_ACKNOWLEDGE, share_acknowledge::handle),
];

/// A topic id and a partition index.
type PartitionKey = (TopicId, i32);
