//! The coordinator of transactions, on `__transaction_state`.
//!
//! What it decides stands here, as a pure [`Shard`](aquifer_coordinator::Shard) per partition of that topic; the coordinator under it keeps
//! it. Knows nothing of sockets and wire versions: requests come through [`Transactions`], and records have the bytes that Kafka writes.
//!
//! ```text
//!   handlers ──> Transactions ──> Coordinator ──> TransactionShard ──> Transaction   phases, epochs
//!                                                      │ what has ended, once that is durable
//!                                                      v
//!                                                   Teller ──> Calls ──┬─> Leader            markers in partitions of this node
//!                                                                      └─> internal port ──> Leader of another one
//! ```

mod calls;
mod config;
mod error;
mod event;
mod leader;
mod owners;
mod producer_ids;
mod schema;
mod shard;
mod teller;
mod transaction;
mod transactions;

pub use calls::CHANNELS;
pub use config::{TRANSACTIONS_TOPIC, TransactionConfig};
pub use error::TransactionError;
pub use event::ListedTransaction;
pub use transaction::{Partitions, Phase, Producer, Protocol, Transaction};
pub use transactions::Transactions;
