//! Tests of partitions on a node without sockets, with a simulated disk, an in-memory store and a single-node
//! quorum.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on fails where it stands")]

mod abort_markers;
mod acks;
mod append;
mod batches;
mod checkpoints;
mod compaction;
mod compaction_cost;
mod deadlines;
mod deaths;
mod durable_in_store;
mod excerpts;
mod failover;
mod forwarding;
mod gaps;
mod histories;
mod idle;
mod interruptions;
mod long_polls;
mod machine;
mod moved_tails;
mod moves;
mod offsets;
mod points;
mod registry;
mod restarts;
mod switch;
mod transactions;
mod trims;
