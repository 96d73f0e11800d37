//! The Kafka messages that the `kafka-protocol` crate lacks, generated from Kafka's schemas. Pure.
//!
//! - [`apis`] has requests and responses. They implement the traits of `kafka-protocol`, so handlers and clients use them like
//!   that crate's own messages. A field that a version lacks is not encoded, and is decoded as its default.
//! - [`records`] has the keys and values that Kafka's coordinators store for consumer, share and streams groups.
//!
//! `generator/generate.py` writes both modules, and `generator/structs.py` lists the messages. Kafka's schemas document the fields.

mod codec;
pub mod codes;
mod macros;
mod record;

#[allow(missing_docs)]
#[rustfmt::skip]
pub mod apis;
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
    pub(crate) use kafka_protocol::protocol::StrBytes;
    pub(crate) use uuid::Uuid;

    pub(crate) use crate::macros::{message, record, request, structs};
}
