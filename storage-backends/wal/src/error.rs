use std::path::PathBuf;

use aquifer_disk::{BadBlocks, DiskError};

use crate::identity::OTHER_DISK;
use crate::{LossPoint, Record};

/// Why an append was refused. Nothing of the record is in the log then.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AppendError {
    /// The log has no capacity until records are trimmed or queued records are written. Retriable.
    #[error("the WAL is full: {used} of {limit} bytes of {what} are used; {remedy}", what = limit_kind.limit_name(), remedy = limit_kind.remedy())]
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
    fn limit_name(self) -> &'static str {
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
    /// A disk operation failed for another reason than [`Self::Unreadable`].
    #[error("cannot open the WAL: {0}")]
    Disk(DiskError),
    /// The drive cannot provide a whole file, the directory, or too many blocks.
    #[error(
        "cannot read the WAL: {0}; check the disk of wal.dir, and copy its readable blocks to a new disk; see \
         docs/operate/recovery.md#damage-on-a-single-node"
    )]
    Unreadable(DiskError),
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
        "the WAL contains segment {newest}, which the metadata does not know, so the metadata is older than the WAL; \
         restore the latest metadata.dir, or use `aquifer restore`. To continue with this metadata and lose all later \
         changes and all records in the WAL, move the files in wal.dir elsewhere, keep its subdirectories, and start \
         once with wal.accept.blank=true"
    )]
    StaleSegment {
        /// The newest on disk.
        newest: u64,
    },
}

impl From<DiskError> for OpenError {
    fn from(error: DiskError) -> Self {
        if error.is_drive_fault() { Self::Unreadable(error) } else { Self::Disk(error) }
    }
}

impl OpenError {
    /// Whether files of this node's log are damaged, unreadable, missing or outdated.
    pub fn is_damage(&self) -> bool {
        matches!(
            self,
            Self::Corrupt(_)
                | Self::Unreadable(_)
                | Self::IdentityDamaged { .. }
                | Self::Mirror(_)
                | Self::Foreign { what: OTHER_DISK, .. }
        )
    }

    /// Whether the drive has failed a read. The files may then be intact, and another attempt may succeed.
    pub fn has_read_error(&self) -> bool {
        match self {
            Self::Corrupt(corruption) => corruption.has_read_error,
            other => matches!(other, Self::Unreadable(_)),
        }
    }

    /// Adds the errors of the reads that have led to this result.
    pub(crate) fn with_read_errors(self, bad: &BadBlocks) -> Self {
        match (self, bad.error().zip(bad.finding())) {
            (Self::Corrupt(mut corruption), Some((_, finding))) => {
                corruption.cause += &format!(" ({finding})");
                corruption.has_read_error = true;
                Self::Corrupt(corruption)
            }
            (Self::IdentityDamaged { .. }, Some((error, _))) => Self::Unreadable(error),
            (other, _) => other,
        }
    }

    /// Describes the damage, without its consequences or a remedy.
    pub fn finding(&self) -> String {
        match self {
            Self::Corrupt(corruption) => corruption.finding(),
            Self::Unreadable(error) => error.to_string(),
            Self::IdentityDamaged { path } => format!("{}: the file is damaged or missing", path.display()),
            Self::Mirror(cause) => format!("the mirror log has a damaged entry: {cause}"),
            Self::Foreign { path, what, found, expected, .. } => {
                format!("{}: the file belongs to {what} {found} instead of {expected}", path.display())
            }
            other => other.to_string(),
        }
    }
}

/// Frames that were durable once are damaged or missing.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "{}. {}{}. Restore the newest files of wal.dir if possible. To continue with all records before this frame, start \
     once with wal.accept.loss={at}", self.finding(), self.consequence(), Lost(.lost)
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
    /// The number of committed records from this frame on that are not known to be offloaded. It is determined only for a log that
    /// is the [only copy](crate::WalConfig::only_copy).
    pub unrecoverable: Option<u64>,
    /// See [`OpenError::has_read_error`].
    pub has_read_error: bool,
}

impl Corruption {
    fn finding(&self) -> String {
        let Self { path, position, at: LossPoint { segment, sequence }, cause, .. } = self;
        let path = path.display();
        format!(
            "{path}: the WAL is damaged at byte {position} (segment {segment}, frame {sequence}): {cause}"
        )
    }

    fn consequence(&self) -> String {
        match self.unrecoverable {
            None => "The records from this frame onward cannot be recovered from this WAL".to_owned(),
            Some(0) => {
                "No acknowledged record is known to be missing, but the last writes cannot be verified"
                    .to_owned()
            }
            Some(count) => format!(
                "Acknowledged batches from this frame onward ({count} or more) cannot be recovered from this WAL, and are \
                 lost unless they were uploaded"
            ),
        }
    }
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
        for (index, LostRange { stream, first, end }) in self.0.iter().enumerate() {
            let separator = if index == 0 { "; the damage affects " } else { ", " };
            let bound = |offset: &Option<u64>| offset.map_or("?".to_owned(), |offset| offset.to_string());
            write!(f, "{separator}stream {stream} offsets {}..{}", bound(first), bound(end))?;
        }
        Ok(())
    }
}
