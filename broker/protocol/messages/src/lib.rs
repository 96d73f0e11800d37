//! The keys and values that Kafka's coordinators store for consumer, share and streams groups. Pure.
//!
//! The `kafka-protocol` crate has only requests and responses. `generator/generate.py` writes [`records`] from Kafka's schemas, which
//! document the fields. A field that a version lacks is not encoded, and is decoded as its default.

mod codec;
mod macros;
mod record;

#[allow(missing_docs)]
#[rustfmt::skip]
pub mod records;

#[cfg(test)]
mod tests;

pub use codec::Malformed;
pub use record::{RecordError, RecordKey, RecordValue, record_type};

/// The names that generated modules use.
mod prelude {
    pub(crate) use bytes::Bytes;
    pub(crate) use uuid::Uuid;

    pub(crate) use crate::macros::{record, structs};
}
