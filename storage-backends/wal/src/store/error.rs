use crate::WalDead;

/// Why a mirror refuses a request. The copy does not change.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MirrorError {
    /// The copy was on another disk than the present one.
    #[error("the request is for disk {asked:032x}, but this mirror stores its copies on disk {present:032x}")]
    OtherDisk {
        /// The disk that was asked for.
        asked: u128,
        /// The disk that is here.
        present: u128,
    },
    /// The segment is sealed, or its writer is fenced.
    #[error("segment {segment} is sealed by epoch {epoch}: its writer was fenced")]
    Sealed {
        /// The segment.
        segment: u64,
        /// The epoch of the seal.
        epoch: u64,
    },
    /// The copy takes no more frames, as this mirror was restarted, or its owner has rolled to another segment.
    #[error("this mirror's copy of segment {segment} no longer accepts frames")]
    NotOpen {
        /// The segment.
        segment: u64,
    },
    /// The copy cannot be read, because it is not sealed or was released.
    #[error("this mirror has no sealed copy of segment {segment}")]
    NotSealed {
        /// The segment.
        segment: u64,
    },
    /// A frame is missing before this one.
    #[error("received frame {found} of segment {segment}, but expected frame {expected}")]
    NotNext {
        /// The segment.
        segment: u64,
        /// The number that comes next.
        expected: u64,
        /// The frame's number.
        found: u64,
    },
    /// The frame is damaged, or belongs to another segment or owner.
    #[error("rejected a frame for segment {segment}: {reason}")]
    Damaged {
        /// The segment.
        segment: u64,
        /// What is wrong with it.
        reason: String,
    },
    /// The owner has sent more than was granted, or there is no space for another segment.
    #[error(
        "this mirror has no capacity for segment {segment} of node {owner}: {taken} of {limit} bytes are reserved"
    )]
    NoRoom {
        /// The segment.
        segment: u64,
        /// Its owner.
        owner: u32,
        /// Bytes granted.
        taken: u64,
        /// The maximum bytes that can be granted.
        limit: u64,
    },
    /// The copy is damaged, and cannot be used for a recovery.
    #[error("this mirror's copy of segment {segment} is damaged: {reason}")]
    Abstains {
        /// The segment.
        segment: u64,
        /// The damage.
        reason: String,
    },
    /// The copy was sealed for a later epoch.
    #[error("epoch {asked} is too old: segment {segment} is already being recovered with epoch {promised}")]
    OldEpoch {
        /// The segment.
        segment: u64,
        /// The epoch of the latest seal.
        promised: u64,
        /// The epoch of the request.
        asked: u64,
    },
    /// The store's log is full. Space becomes free as segments are offloaded.
    #[error("the mirror is full: {used} of {capacity} bytes are used (wal.mirror.size)")]
    Full {
        /// Bytes in use.
        used: u64,
        /// The capacity in bytes.
        capacity: u64,
    },
    /// The store's log has refused the entry.
    #[error("the mirror cannot write: {0}")]
    Log(String),
    /// The frames of a copy were rewritten during every attempt to read them. A later read can succeed.
    #[error("this mirror moved its copy of segment {segment} during every attempt to read it; retry")]
    Moving {
        /// The segment.
        segment: u64,
    },
    /// The mirror's disk failed, or its log was closed.
    #[error(transparent)]
    Dead(#[from] WalDead),
}
