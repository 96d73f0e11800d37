//! The interface for request handlers in other crates.
//!
//! A handler is a function from a [`Call`], and the state of its rows, to an [`Answer`]. The server has already validated the frame,
//! authenticated the connection and checked the version. It also encodes the response and fills in its throttle time.
//!
//! ```
//! use aquifer_access::{Operation, Resource};
//! use aquifer_guard::shapes;
//! use aquifer_server::handler::{Answer, Call, NONE};
//! use aquifer_server::{Api, ApiTable};
//! use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};
//!
//! #[derive(Clone)]
//! struct Coordinator;
//!
//! fn heartbeat(call: Call, _coordinator: Coordinator) -> Answer {
//!     call.later(|call, request: HeartbeatRequest| async move {
//!         let allowed = call.allow(Operation::Read, Resource::Group(&request.group_id));
//!         HeartbeatResponse::default().with_error_code(allowed.map_or_else(|error| error.code, |()| NONE))
//!     })
//! }
//!
//! const APIS: &[Api<Coordinator>] = &[Api::with_state(12, 0..=4, &shapes::HEARTBEAT, heartbeat)];
//!
//! let table = ApiTable::core().with(APIS, Coordinator);
//! ```
//!
//! | to | use |
//! |---|---|
//! | respond | [`Call::now`], [`Call::later`], or [`Call::detached`] for a response that waits for other clients |
//! | decode a version that `kafka-protocol` lacks | [`Call::read`], then [`Call::later_to`] |
//! | authorize | [`Call::allow`], [`Call::topic`], [`Call::topic_by_id`]; [`Call::may`] to filter a list without auditing denials |
//! | create topics for the caller | [`Call::create_topics`], or [`creation`](crate::creation) |
//! | audit a change | [`Call::audit`] |
//! | read metadata, reach partitions | [`Call::image`], [`view`](crate::view), [`Call::services`] |
//! | handle a list of groups or ids | [`distinct`], [`join_bounded`] |
//! | send records | [`Call::begin_fetch`], [`Call::claim_for_cached_records`], [`Call::charge_fetched`], [`ResponseWriter`] |
//! | keep state until the client disconnects | [`Call::connection_state`], [`Call::disconnected`] |
//! | write as part of a transaction | [`Call::transactions`], [`Call::verify_partitions`] |

pub use crate::call::{Answer, Call};
pub use crate::creation::RequestedTopic;
pub use crate::errors::{
    ApiError, FatalRequestError, NONE, invalid, transaction_code, unknown_partition, unknown_topic_id,
};
pub use crate::handlers::verification::VerifyOptions;
pub use crate::keystores::{Affected, Keystores};
pub use crate::lists::{Occurrence, Occurrences, distinct, join_bounded};
pub use crate::record_replies::{MemoryClaim, ResponseWriter};
pub use crate::reply::Reply;
pub use crate::tokens::{Tokens, has_ended};
pub use crate::view::{owned, text, topic_name};
