use aquifer_checksum::SummedBytes;

/// Opaque bytes that cover the offsets `first..end` of a stream.
///
/// For a partition these are one or more whole Kafka record batches. Cheap to clone: `payload` is a slice of the buffer in
/// which it arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// Offset of the first record.
    pub first: u64,
    /// Offset after the last record; greater than `first`.
    pub end: u64,
    /// Number of records, for statistics and retention.
    pub records: u32,
    /// Largest timestamp of the records, milliseconds since the Unix epoch.
    pub max_timestamp_ms: i64,
    /// The payload. If its checksum is known, the checksums of the WAL and of objects are derived from it
    /// without reading the payload again.
    pub payload: SummedBytes,
}
