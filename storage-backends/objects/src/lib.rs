//! Object stores, opened from a URL: `file:///path`, `s3://bucket/prefix`, `hdfs://service/path`,
//! `memory://`.
//!
//! All backends provide the same guarantees: an object is created atomically and at most once, a range read is complete or fails,
//! listings are sorted, each attempt has a timeout, transient failures are retried with back-off and jitter, throttling by the
//! store slows callers down, and an error indicates whether the request may have taken effect. One conformance suite tests every
//! backend.
//!
//! Objects are opaque to this crate, and it is independent of Kafka.
//!
//! ```text
//!   open(url, options) ──> Store ── put_new, replace, upload, get_range, download, head, delete, list, sweep
//!                            │
//!                            │  time limit · retries · back-pressure · bytes in flight · metrics
//!                            v
//!             backend:  memory   file   s3      hdfs          simulated
//!                          object_store       hdfs-native   from a seed, with faults
//! ```
//!
//! The entry point is [`open()`]. [`probe()`] tests the capabilities of a store and measures its speed.

mod backend;
mod contact;
mod directory;
mod download;
mod error;
mod key;
mod lookups;
mod metrics;
mod open;
mod options;
mod pressure;
mod probe;
mod refusal;
mod retry;
mod servers;
mod simulated;
mod store;
mod upload;

pub use aquifer_options::Secret;
pub use backend::{check_endpoints, forward_library_logs};
pub use contact::{Contact, LARGE_BYTES};
pub use download::Download;
pub use error::{Effect, ErrorKind, OpenError, StoreError};
pub use metrics::{Operation, OperationSnapshot, StoreSnapshot};
pub use open::{check_url, is_on_file_system_of, open};
pub use options::{HdfsOptions, RetryLimits, S3Encryption, S3Options, StoreOptions};
pub use probe::{Check, LARGEST_PUT_BYTES, Measurement, Outcome, ProbeReport, probe, try_out};
pub use servers::{MARKER_KEY, ServerStatus};
pub use simulated::{SimulatedStore, StoreFaults, StoreLatency, StoreTraffic};
pub use store::{ObjectInfo, Store, Swept, VERSIONING_ADVICE};
pub use upload::Upload;
