//! The machine's edge that is not a disk, a network or a store: time, randomness and tasks.
//!
//! Everything above takes these as values, so that the simulator can own them: a run is then a
//! function of its seed. This crate knows nothing of what runs on it.
//!
//! ```text
//!   Clock  ── wall_ms() ──>  records, retention, retries in the metadata
//!   Random ── u64, uuid ──>  ids, jitter
//!   TaskGroup ── spawn(name, rule, future) ──> joined at shutdown, first failure stops the node
//!   blocking ── work ──> a thread of tokio's pool; in place where there is but one thread
//!   Pool ── run(future, moves) ──> other threads, from the moment on at which it is bulky
//!   PendingConnections ── admit(address) ──> a slot; an old connection is evicted when the port is full
//!   Times ── add(how long it took) ──> a histogram for the metrics page
//! ```
//!
//! Monotonic time is tokio's own (`tokio::time`), which a test pauses and advances.

mod blocking;
mod clock;
mod pending;
mod pool;
mod random;
mod tasks;
mod times;

pub use blocking::{Unfinished, blocking, in_place};
pub use clock::{Clock, SimulatedClock};
pub use pending::{BusyGuard, PendingConnections, PendingSlot};
pub use pool::Pool;
pub use random::Random;
pub use tasks::{Failure, OnEnd, TaskGroup};
pub use times::{Histogram, Times};
pub use tokio_util::sync::CancellationToken;
