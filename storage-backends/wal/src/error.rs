use std::path::PathBuf;

use aquifer_disk::DiskError;

use crate::{LossPoint, Record};

/// Why an append was refused. Nothing of the record is in the log then.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The log has no capacity until records are trimmed or queued records are written. Retriable.
    #[error("the WAL is full: {used} of {limit} bytes of {what} are used; {remedy}", what = limit_kind.what(), remedy = limit_kind.remedy())]
    Full {
        /// Which limit.
        limit_kind: FullLimit,
        /// Bytes in use.
        used: u64,
        /// The limit in bytes.
        limit: u64,
    },
    /// The record is larger than [`Record::MAX_PAYLOAD`].
    #[error("a record of {0} bytes exceeds the maximum record size of the WAL ({max} bytes)", max = Record::MAX_PAYLOAD)]
    TooLarge(usize),
    /// The device failed.
    #[error(transparent)]
    Dead(#[from] WalDead),
    /// [`crate::Wal::close`] was called.
    #[error("the WAL is closed")]
    Closed,
}

/// The limits behind [`AppendError::Full`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FullLimit {
    /// `wal.size`, which limits the records that are not offloaded yet.
    Capacity,
    /// The in-memory queue, which fills when the disk is slower than the appends.
    Queue,
}

impl FullLimit {
    fn what(self) -> &'static str {
        match self {
            Self::Capacity => "wal.size",
            Self::Queue => "the in-memory queue",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Capacity => {
                "space is freed when records are uploaded: check that the object store (store.url) is available, or increase wal.size"
            }
            Self::Queue => "the WAL disk cannot keep up with the write rate; retry",
        }
    }
}

/// The WAL's device failed, or its writer did: nothing is acknowledged any more by this process.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the WAL has stopped: {reason}")]
pub struct WalDead {
    /// The first failure.
    pub reason: String,
}

/// Why a WAL cannot be opened or started.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A disk operation failed. An I/O error is never treated as the end of the log.
    #[error("cannot open the WAL: {0}")]
    Disk(#[from] DiskError),
    /// The filesystem cannot hold the log.
    #[error(
        "{path} (wal.dir): the WAL needs {needed} more bytes to reach its size of {capacity} (wal.size), \
         but the filesystem has {available} free; free {} bytes, reduce wal.size, or move wal.dir to \
         a larger filesystem", .needed.saturating_sub(*.available)
    )]
    NoSpace {
        /// The directory.
        path: PathBuf,
        /// `wal.size` in bytes.
        capacity: u64,
        /// Bytes that are not reserved yet.
        needed: u64,
        /// What the filesystem has left for this process, in bytes.
        available: u64,
    },
    /// The directory's stored identity does not match this node.
    #[error("{path}: this WAL belongs to {what} {found}, but this node has {expected}; {remedy}")]
    Foreign {
        /// The file that contains the identity.
        path: PathBuf,
        /// What differs.
        what: &'static str,
        /// What is on the disk.
        found: String,
        /// What this node was started with.
        expected: String,
        /// What the operator can do.
        remedy: &'static str,
    },
    /// Another format version.
    #[error(
        "{path}: the WAL has format version {found}, but this release supports version {supported}; start \
         the release that wrote it and shut it down gracefully, which empties the WAL, or upgrade this \
         node"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// The version on disk.
        found: u16,
        /// The version that this release reads.
        supported: u16,
    },
    /// The identity file is unreadable while log files exist.
    #[error(
        "{path}: both copies of the WAL's identity are damaged, so the node that owns this WAL cannot be determined; restore the file, or move the directory elsewhere to accept the loss of its records"
    )]
    IdentityDamaged {
        /// The file.
        path: PathBuf,
    },
    /// Bytes that were durable once are damaged.
    #[error("{0}")]
    Corrupt(Box<Corruption>),
    /// The store of mirrored segments contains an invalid entry.
    #[error(
        "could not read the mirrored WAL segments: {0}; move the mirror directory elsewhere (the other copies of these segments are unaffected)"
    )]
    Mirror(String),
    /// The new segment's id is not above the newest existing id.
    #[error(
        "cannot start WAL segment {segment}: the WAL already contains segment {newest}, so the metadata is \
         older than the WAL; restore the latest metadata.dir, or, to accept the loss of the records in \
         this WAL, move wal.dir elsewhere and start once with wal.accept.blank=true"
    )]
    StaleSegment {
        /// The id that was to be started.
        segment: u64,
        /// The newest on disk.
        newest: u64,
    },
}

/// Corruption in the middle of the log, with the known losses.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{path}: the WAL is damaged at byte {position} (segment {}, frame {}): {cause}. The frame had been \
     written durably, so acknowledged records are lost: {}. Repair or restore the disk if possible. To \
     accept the loss of all records from this frame onward, start once with wal.accept.loss={at}", at.segment, at.sequence, Lost(.lost)
)]
pub struct Corruption {
    /// The file.
    pub path: PathBuf,
    /// Byte position of the damaged frame in it.
    pub position: u64,
    /// Which frame.
    pub at: LossPoint,
    /// What is wrong with it.
    pub cause: String,
    /// The known ranges of offsets that are lost.
    pub lost: Vec<LostRange>,
}

/// Offsets of a stream that are known to be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The stream.
    pub stream: u64,
    /// First lost offset, if a record before it is known.
    pub first: Option<u64>,
    /// The offset after the last lost one, if a record after it is known.
    pub end: Option<u64>,
}

struct Lost<'a>(&'a [LostRange]);

impl std::fmt::Display for Lost<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.0.is_empty() {
            return f.write_str("the affected streams cannot be determined");
        }
        for (index, LostRange { stream, first, end }) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            let bound = |offset: &Option<u64>| offset.map_or("?".to_owned(), |offset| offset.to_string());
            write!(f, "{separator}stream {stream} offsets {}..{}", bound(first), bound(end))?;
        }
        Ok(())
    }
}
