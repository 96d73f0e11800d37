//! Decodes records with the schemas of a Confluent-compatible registry.
//!
//! ```text
//!   key or value ──> Envelope ── schema id ──> Source (by the caller) ──> Schema
//!                       └────── payload ────────────────────────────────────┴──> JSON text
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
mod schema;

pub use envelope::{Envelope, KEY_HEADER, SchemaId, VALUE_HEADER};
pub use schema::{Decoded, Schema, Source};

/// Why a record cannot be decoded, or a registry cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SchemaError(String);

impl SchemaError {
    /// Messages of parsers can quote a whole schema, and errors are cached.
    const MAX_BYTES: usize = 500;

    /// An error with this message, which is truncated if it is long.
    pub fn new(reason: impl ToString) -> Self {
        let reason = reason.to_string();
        Self(reason[..reason.floor_char_boundary(Self::MAX_BYTES)].to_owned())
    }
}

/// The result of an operation on a schema.
pub type Result<T, E = SchemaError> = std::result::Result<T, E>;

#[cfg(test)]
mod tests;
