//! The write-ahead log: stores the records of many streams in one sequence, and acknowledges them once they are durable on a
//! local disk.
//!
//! Payloads are opaque: this crate is independent of Kafka, objects and partition leadership. [`open`] recovers the records of
//! previous runs, then [`Opened::start`] starts the writer.
//!
//! ```text
//!   append(record, tag) ──> queue ──> writer task: frames of 4 KiB..1 MiB, several in flight ──> ring of files
//!        │  Lsn                          │ in order, once durable                                   │
//!        └─> committed(lsn) <── waiters <┴─> sink(tags)                       trim(below) ──> recycled
//! ```
//!
//! Each run of a process writes its own *segments*. With mirrors, a record is *synced* when it is on the local disk, and
//! *committed* when enough mirrors have stored it too.
//!
//! The modules `commit` and `invariants` state the rules of a running log. The modules `frame`, `recovery`, `witness`, `repair` and `tail`
//! describe the format and the rules of recovery.

mod ack_timeout;
mod all_copies;
mod assembler;
mod commit;
mod config;
mod damaged_start;
mod delays;
mod empty_frames;
mod ensemble;
mod error;
mod expected;
mod frame;
mod future_set;
mod identity;
mod index;
mod intact;
mod invariants;
mod mirror;
mod needed;
mod opened;
mod preallocation;
mod reader;
mod record;
mod recovery;
mod repair;
mod ring;
mod roll;
mod rolling;
mod salvage;
mod scrub;
mod shared;
mod store;
mod survey;
mod tail;
mod verdict;
mod wal;
mod watermark;
mod witness;
mod writer;

pub use config::{Identity, LossPoint, WalConfig};
pub use delays::{Delay, Host};
pub use ensemble::{Ensemble, MirrorHealth};
pub use error::{AppendError, Corruption, FullLimit, LostRange, OpenError, WalDead};
pub use identity::{belongs_to_log, confirmed_identity, recorded_disk};
pub use intact::intact_copies;
pub use mirror::{Member, Mirror, MirrorAcks};
pub use needed::Needed;
pub use opened::{Opened, open};
pub use record::{Lsn, Record, Recovered, RecoveredSegment, Verdict};
pub use ring::is_log_file;
pub use roll::Frozen;
pub use rolling::{RollEvent, RollStep, Rolling};
pub use salvage::{SalvagedCopy, salvage};
pub use store::{CopyOf, MirrorCopy, MirrorError, MirrorStore, MirrorStoreConfig, Progress};
pub use tail::{Completeness, SealedTail, Undecided, choose, longest, records};
pub use wal::{DiskWrites, Usage, Wal};
pub use witness::Notes;
