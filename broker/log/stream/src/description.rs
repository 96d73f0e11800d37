//! How a recovery completes the batches that it reads from the WAL.

/// The fields of a [`Batch`](crate::Batch) that the WAL does not store. A recovery reads them from the payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Description {
    /// Records in the payload.
    pub records: u32,
    /// Largest timestamp.
    pub max_timestamp_ms: i64,
}

/// Reads a payload's [`Description`]; `None` if the bytes are no whole batch. The layer above supplies it, as it knows the format.
pub type Describe = fn(&[u8]) -> Option<Description>;
