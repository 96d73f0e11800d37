use aquifer_tier::UnusableStore;
use aquifer_types::StreamId;

use crate::Durability;

/// Why an append was refused. Nothing of it was written.
#[derive(Debug, Clone, thiserror::Error)]
pub enum AppendError {
    /// The WAL has reached its limit of data that awaits upload. The append can be retried.
    #[error(
        "the WAL is full: {unoffloaded_bytes} of {limit_bytes} bytes are waiting for upload to the object \
         store; retry after uploads have caught up"
    )]
    Full {
        /// The bytes that await upload.
        unoffloaded_bytes: u64,
        /// The limit for those bytes.
        limit_bytes: u64,
    },
    /// The batch exceeds the WAL's maximum record size.
    #[error("a batch of {bytes} bytes exceeds the maximum record size of the WAL")]
    TooLarge {
        /// Its size.
        bytes: usize,
    },
    /// The device of the WAL failed; nothing can be made durable until the broker restarts.
    #[error("the WAL has stopped: {0}")]
    Dead(String),
    /// The streams are shutting down, or the stream was removed.
    #[error("stream {0} is closed")]
    Closed(StreamId),
}

/// Why the streams could not be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The object store did not pass its check.
    #[error(transparent)]
    Store(#[from] UnusableStore),
    /// Offsets are missing between the objects and the WAL, or within the WAL.
    #[error(
        "the WAL is missing offsets {expected}..{found} of stream {stream}, so acknowledged records may be \
         lost; restore the wal.dir and the metadata.dir that this node used last. To lose the records in the WAL \
         instead, move the files in wal.dir elsewhere, keep its subdirectories, and start once with wal.accept.blank=true"
    )]
    Gap {
        /// The stream.
        stream: StreamId,
        /// The offset that should come next.
        expected: u64,
        /// The offset that was found instead.
        found: u64,
    },
    /// The WAL contains duplicate offsets, or a record spans the offloaded end.
    #[error(
        "the WAL contains offsets {first}..{end} of stream {stream}, but offset {expected} was expected \
         next: the WAL was written by two owners, or it does not date from the same time as the cluster's \
         metadata"
    )]
    Overlap {
        /// The stream.
        stream: StreamId,
        /// The offset that should come next.
        expected: u64,
        /// First offset of the record.
        first: u64,
        /// Offset after its last.
        end: u64,
    },
    /// The WAL's disk is empty, although one of its segments has not been offloaded.
    #[error(
        "the WAL directory is empty, but according to the metadata, this node's WAL segment {segment} on \
         disk {disk} has not been uploaded: the missing disk may hold acknowledged records. Mount that \
         disk at wal.dir, or accept the loss of its records by starting once with wal.accept.blank=true"
    )]
    BlankWal {
        /// The newest segment that is missing.
        segment: aquifer_types::SegmentId,
        /// The disk that it was on.
        disk: aquifer_types::DiskId,
    },
    /// The metadata lacks changes from the time of the WAL's newest segment.
    #[error(
        "metadata.dir is damaged or outdated: it lacks changes that this node has seen, \
         so the metadata is older than the WAL; restore the \
         latest metadata.dir, or use `aquifer restore`. To continue without these changes, start once with \
         wal.accept.loss={value} (this keeps the records in the WAL that continue a known partition)"
    )]
    OlderMetadata {
        /// The value of `wal.accept.loss` that accepts the metadata.
        value: aquifer_wal::LossPoint,
    },
    /// Mirrored segments of an earlier process have not been ended by a takeover yet.
    #[error("mirrored WAL segment {segment} from a previous run of this node has not been taken over yet")]
    NotTakenOver {
        /// The first of them.
        segment: aquifer_types::SegmentId,
    },
    /// The WAL could not be started.
    #[error(transparent)]
    Wal(#[from] aquifer_wal::OpenError),
    /// A recovered record has an invalid payload.
    #[error(
        "the WAL record with offsets {first}..{end} of stream {stream} has a valid checksum but is not a record batch"
    )]
    NotABatch {
        /// The stream.
        stream: StreamId,
        /// First offset.
        first: u64,
        /// Offset after the last.
        end: u64,
    },
    /// The quorum did not open a segment.
    #[error("could not register a new WAL segment with the metadata quorum: {0}")]
    Segment(String),
    /// The topic was undeleted before this broker had uploaded the records from before its deletion.
    #[error("the records that stream {0} had when its topic was deleted are still being uploaded")]
    Retiring(StreamId),
    /// The stream is not in the metadata.
    #[error("stream {0} does not exist")]
    NoSuchStream(StreamId),
    /// The image has no cluster id yet.
    #[error("the metadata quorum is not bootstrapped")]
    NotBootstrapped,
}

/// Why a trim did not happen.
#[derive(Debug, Clone, thiserror::Error)]
pub enum TrimError {
    /// The new start lies beyond the committed end.
    #[error("offset {new_start} of stream {stream} is beyond the end offset {end}")]
    OutOfRange {
        /// The stream.
        stream: StreamId,
        /// The requested start offset.
        new_start: u64,
        /// The committed end.
        end: u64,
    },
    /// The metadata quorum rejected the trim or did not respond. The trim can be retried.
    #[error("could not trim stream {stream} in the metadata: {reason}")]
    Metadata {
        /// The stream.
        stream: StreamId,
        /// The quorum's error.
        reason: String,
    },
    /// The streams are shutting down, or the stream was removed.
    #[error("stream {0} is closed")]
    Closed(StreamId),
}

/// A shutdown could not offload all records in time. No acknowledged record is lost, because the next start
/// recovers the WAL.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{unoffloaded_bytes} bytes {}: {reason}", left(*durability))]
pub struct ShutdownError {
    /// Bytes that were not offloaded.
    pub unoffloaded_bytes: u64,
    /// The durability mode, which determines whether those bytes were acknowledged.
    pub durability: Durability,
    /// The cause of the failure.
    pub reason: String,
}

fn left(durability: Durability) -> &'static str {
    match durability {
        Durability::Wal => "remain in the WAL until the next start",
        Durability::Store => {
            "were not uploaded and were never acknowledged (wal.mode=object), so producers will resend them"
        }
    }
}
