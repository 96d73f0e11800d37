//! The files of an append-only Iceberg table, in format version 2. The crate performs no I/O, and reads only what it has written.
//!
//! ```text
//!   TableMetadata ──> Snapshot ──> manifest list ──> Manifest ──> ManifestEntry ──> Parquet file
//!   JSON                           Avro              Avro, the files of one day         ▲
//!        └──> Layout ── absorb(fields) ──> Binding ──> RowBuffer ──> DataFileWriter ────┘
//!             the columns                  fields to columns
//! ```
//!
//! Every table has the struct `_kafka`, and is partitioned by the day of `_kafka.timestamp`. A second, empty partition spec takes the
//! rows that have no timestamp, or whose days are too scattered.
//!
//! Out of scope: the names of files, the order of writes, and when to commit (`aquifer-tables`).

mod avro_file;
mod buffer;
mod column;
mod data_file;
mod evolution;
mod leaf;
mod manifest;
mod manifest_list;
mod metadata;
mod parquet_schema;
mod row;
#[cfg(test)]
mod tests;

pub use buffer::RowBuffer;
pub use column::{Column, ColumnType};
pub use data_file::{DataFileWriter, Metrics};
pub use evolution::{Binding, Incompatible, Layout};
pub use manifest::{ManifestEntry, decode_manifest};
pub use manifest_list::{Manifest, decode_manifest_list};
pub use metadata::{Change, Operation, Snapshot, TableMetadata, Totals};
pub use row::{Content, Day, Row};

/// Why a file cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// A data file.
    #[error(transparent)]
    Parquet(#[from] parquet::errors::ParquetError),
    /// A manifest or a manifest list.
    #[error(transparent)]
    Avro(#[from] apache_avro::Error),
    /// A metadata file.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The file is well-formed, but not as this crate writes it.
    #[error("{0}")]
    Unexpected(&'static str),
}

/// The result of an operation on a file.
pub type Result<T, E = FormatError> = std::result::Result<T, E>;
