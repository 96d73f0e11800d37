//! The transaction coordinator, whose state is stored in `__transaction_state`.
//!
//! The logic is a pure [`Shard`](aquifer_coordinator::Shard) for each partition of that topic, which `aquifer-coordinator` loads and
//! persists. This crate knows nothing of client sockets or wire versions: requests arrive through [`Transactions`]. It reaches the group
//! coordinator only through [`OffsetsLog`](aquifer_coordinator::OffsetsLog). The stored records have Kafka's format.
//!
//! ```text
//!   handlers ──> Transactions ──> Coordinator ──> TransactionShard ──> Transaction   phases, epochs
//!                                                      │ commits and aborts, once they are durable
//!                                                      v
//!                                                MarkerSender ──> Calls ──┬─> MarkerWriter   partitions of this node
//!                                                                         └─> internal port ──> MarkerWriter of another node
//! ```

mod calls;
mod config;
mod decided;
mod error;
mod event;
mod marker_sender;
mod marker_writer;
mod owners;
mod producer_ids;
mod schema;
mod shard;
mod transaction;
mod transactions;

pub use config::{TRANSACTIONS_TOPIC, TransactionConfig};
pub use decided::DecidedCommits;
pub use error::TransactionError;
pub use event::ListedTransaction;
pub use transaction::{Partitions, Phase, Producer, Protocol, Transaction};
pub use transactions::Transactions;
