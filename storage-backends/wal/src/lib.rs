//! The write-ahead log: records of many streams, in one order, durable on a local disk when acknowledged.
//!
//! It treats payloads as opaque bytes, and does not know Kafka, objects, or which broker leads which partition. [`open`] recovers the
//! records of earlier processes, then [`Opened::start`] begins to write.
//!
//! ```text
//!   append(record, tag) ──> queue ──> writer task: frames of 4 KiB..1 MiB, several in flight ──> ring of files
//!        │  Lsn                          │ in order, once durable                                   │
//!        └─> committed(lsn) <── waiters <┴─> sink(tags)                       trim(below) ──> recycled
//! ```
//!
//! Each run of a process writes *segments* of its own. With mirrors a record is *synced* when the local disk has it, and *committed* when
//! enough mirrors have it too.
//!
//! The modules `frame` and `recovery` describe the format and the rules of recovery.

mod absence;
mod ack_timeout;
mod assembler;
mod config;
mod ensemble;
mod error;
mod frame;
mod future_set;
mod identity;
mod mirror;
mod needed;
mod opened;
mod preallocation;
mod reader;
mod record;
mod recovery;
mod ring;
mod roll;
mod rolling;
mod shared;
mod store;
mod survey;
mod tail;
mod verdict;
mod wal;
mod watermark;
mod writer;

pub use absence::Absence;
pub use config::{Identity, LossPoint, WalConfig};
pub use ensemble::{Ensemble, MirrorHealth};
pub use error::{AppendError, Corruption, FullLimit, LostRange, OpenError, WalDead};
pub use mirror::{Member, Mirror, MirrorAcks};
pub use needed::Needed;
pub use opened::{Opened, open};
pub use record::{Lsn, Record, Recovered, RecoveredSegment, Verdict};
pub use roll::Frozen;
pub use rolling::{RollEvent, RollStep, Rolling};
pub use store::{CopyOf, MirrorCopy, MirrorStore, MirrorStoreConfig, Progress, Refusal};
pub use tail::{SealedTail, Undecided, choose, records};
pub use wal::{Usage, Wal};
