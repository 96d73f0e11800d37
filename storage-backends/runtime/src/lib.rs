//! Time, randomness, tasks, threads, retry delays, rate limits, name resolution, and efficient reads from sockets.
//!
//! Other crates receive clocks and random sources as values, so that the simulator can replace them and a run depends only on its
//! seed.
//!
//! ```text
//!   Clock  ── wall_ms() ──>  records, retention, retries in the metadata
//!   Random ── u64, uuid ──>  ids, jitter
//!   TaskGroup ── spawn(name, rule, future) ──> joined at shutdown, first failure stops the node
//!   blocking ── work ──> a thread of tokio's pool; in place on a single-threaded runtime
//!   Pool ── run(future, moves) ──> other threads, once the work becomes expensive
//!   ReadAhead, LowWater ── a socket ──> few large reads, and few wake-ups for a large message
//!   PendingConnections ── admit(address) ──> a slot; an old connection is evicted when the port is full
//!   Resolver ── resolve(host) ──> addresses; the last known ones while the name servers are slow
//!   Backoff ── next_delay() ──> exponential delays between retries
//!   RateLimiter ── acquire(bytes) ──> background work at a limited byte rate
//!   Times ── add(how long it took) ──> a histogram for the metrics page
//!   DamageReport ── add(finding) ──> a file that marks a disk as suspect
//! ```
//!
//! Monotonic time comes from `tokio::time`, which tests can pause and advance.

mod backoff;
mod blocking;
mod clock;
mod clock_guard;
mod damage_report;
mod forward_writes;
mod low_water;
mod pending;
mod pool;
mod random;
mod rate_limiter;
mod read_ahead;
mod resolver;
mod tasks;
mod times;

pub use aquifer_boxed::boxed;
pub use backoff::Backoff;
pub use blocking::{Unfinished, blocking, in_place};
pub use clock::{Clock, SimulatedClock};
pub use clock_guard::{ClockGuard, TimeBounds};
pub use damage_report::{DamageReport, is_drive_fault};
pub use low_water::{ExpectedBytes, LowWater};
pub use pending::{BusyGuard, PendingConnections, PendingSlot};
pub use pool::{Pool, runtime_builder, threads_per_pool};
pub use random::Random;
pub use rate_limiter::RateLimiter;
pub use read_ahead::ReadAhead;
pub use resolver::{Lookup, LookupTrouble, NameService, Resolver};
pub use tasks::{Failure, OnEnd, TaskGroup};
pub use times::{Histogram, Times};
pub use tokio_util::sync::CancellationToken;
