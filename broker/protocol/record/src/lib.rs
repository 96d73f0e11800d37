//! Kafka record batches, version 2: the format that producers send, the log stores and consumers receive.
//!
//! A batch is never re-encoded on the hot path. The broker parses its 61-byte header ([`BatchHeader`]), validates the batch
//! against the topic's rules ([`Validator`]), and sets the base offset, leader epoch and append time in place. Decompression is
//! bounded by a limit that the caller sets.
//!
//! ```text
//!   0         8      12      16  17   21    23     27     35     43     51    53     57     61
//!   | base    | len  | epoch |ma | crc| attr| last | base | max  | prod | prod| base | rec  | records …
//!   | offset  |      | leader|gic|    |     | delta| time | time | id   | ep. | seq. | count|
//!   '---- patched in place ----'     '------------------ covered by the CRC -------------------------'
//! ```
//!
//! Entry points: [`Validator`] validates produced batches, [`Records`] reads records, [`BatchBuilder`] builds a batch, and
//! [`Batches`] splits a sequence of batches. [`legacy`] converts from and to the message formats 0 and 1.
//!
//! Out of scope: topics, offset assignment, I/O, clocks (times are arguments) and Kafka's error codes.

mod aborted;
mod batches;
mod builder;
mod codec;
mod compression;
mod control;
mod copy;
mod decompress;
mod error;
mod header;
mod inspect;
pub mod legacy;
mod record;
mod retain;
mod rules;
mod section;
mod validate;
pub mod varint;
mod walk;

pub use aborted::Aborted;
pub use batches::{Batches, time_lookup};
pub use builder::{BatchBuilder, NewRecord, empty_batch};
pub use compression::{Compression, CompressionError, compress};
pub use control::{ControlRecord, ControlType, EndMarker};
pub use copy::FetchedBatches;
pub use decompress::{Decompressors, decompress};
pub use error::{BatchError, RecordError};
pub use header::{BatchHeader, HEADER_BYTES, LOG_OVERHEAD_BYTES, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP};
pub use header::{TimestampType, patch_offset_and_epoch};
pub use inspect::MAX_RECORD_ERRORS;
pub use record::{Header, MAX_DECOMPRESSED_BYTES, Record, Records};
pub use retain::{KeyedRecord, OpenBatch, Retained, extend_batch};
pub use rules::{CreateTimeBounds, Origin, Rules, TargetCompression};
pub use validate::{Validated, Validator};
