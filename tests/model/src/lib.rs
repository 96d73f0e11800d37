//! Models of the mirrored WAL, the spool and manifests. A checker explores all of their states. Tests only.
//!
//! ```text
//!   segment   one segment: an owner, its copies, crashes, lost and corrupted disks, a roll, two concurrent recoveries
//!             P D F V E N: the end that is decided covers everything that was acknowledged
//!                │ assumed of each segment in
//!                v
//!   chain     segments one after the other, objects, trims, takeovers and hand-overs of one partition
//!             C H O T L: acknowledged records stay readable, in order, through all leaders
//!                │ assumes that a committed object survives by itself, which is shown in
//!                v
//!   spool     one object on brokers' disks during a store outage: lagging images, movers, repairs, brokers that leave
//!             R M S U: a committed object is where readers expect it
//!
//!   manifest  two streams in shared objects: merges, compaction, sealing, unsealing, trims and topic deletion
//!             A B X G W: every live record is stored, and every other object is deleted
//! ```
//!
//! The invariants are those of `tests/model/README.md`. A model's *bug* disables one rule of the code. For
//! each bug, a test confirms that the checker finds a violation of the invariant that the rule protects.
//! Without a bug, all invariants hold.
//!
//! The models omit bytes, checksums, time, and offsets that differ from LSNs. They also omit mechanisms that
//! the checker cannot distinguish from a longer delay, such as timeouts, retention and credits.

pub mod chain;
pub mod check;
pub mod manifest;
pub mod segment;
pub mod spool;
