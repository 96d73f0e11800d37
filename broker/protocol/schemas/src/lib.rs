//! Decodes records with the schemas of a Confluent-compatible registry.
//!
//! ```text
//!   key or value ──> Envelope ── schema id ──> Source (by the caller) ──> Schema
//!                       └────── payload ────────────────────────────────────┴──> JSON text, or a typed row
//! ```
//!
//! The crate runs inside a broker, and neither records nor schemas are trusted. The size of a schema, and the input, output and
//! nesting depth of a record are limited. [`Schema::decode`] uses the CPU for a bounded time; call it on a blocking thread.

mod avro;
mod avro_names;
mod envelope;
mod logical;
mod output;
mod protobuf;
mod protobuf_cost;
mod protobuf_imports;
pub mod rows;
mod schema;

pub use avro_names::parse_avro_schema;
pub use envelope::{Envelope, KEY_HEADER, SchemaId, VALUE_HEADER};
pub use schema::{Decoded, Schema, Source};

/// Why a record cannot be decoded, or a registry cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct SchemaError {
    reason: String,
    is_transient: bool,
}

impl SchemaError {
    /// Messages of parsers can quote a whole schema, and errors are cached.
    const MAX_BYTES: usize = 500;

    /// An error with this message, which is truncated if it is long.
    pub fn new(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self { reason: reason[..reason.floor_char_boundary(Self::MAX_BYTES)].to_owned(), is_transient: false }
    }

    /// An error that is caused by the state of the registry, and not by a record or its schema.
    pub fn transient(reason: impl ToString) -> Self {
        Self { is_transient: true, ..Self::new(reason) }
    }

    /// Whether the same record may be decoded later.
    pub fn is_transient(&self) -> bool {
        self.is_transient
    }
}

/// The result of an operation on a schema.
pub type Result<T, E = SchemaError> = std::result::Result<T, E>;

#[cfg(test)]
mod tests;
