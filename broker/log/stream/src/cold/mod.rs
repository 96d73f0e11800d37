//! Reads of a stream from its objects: for consumers that lag behind the log cache, for checkpoints, and for compaction.

mod attachments;
pub(crate) mod deadline;
mod gaps;
mod headers;
pub(crate) mod joined;
mod plan;
mod read;
pub(crate) mod read_ahead;
pub(crate) mod readers;
pub(crate) mod scan;
mod search;
