//! The interface between a stream and the partition that owns it.

use std::time::Duration;

use bytes::Bytes;

/// The partition that owns a stream: it supplies checkpoints for uploads, and is notified when the high watermark advances.
///
/// The meta stream consists of numbered *entries*. The newest entry is the partition's checkpoint. Earlier entries are outdated
/// checkpoints, or *attachments*: immutable parts of the state, to which any number of checkpoints refer by entry number.
pub trait StreamOwner: Send + Sync {
    /// Returns the data stream's log end offset at some point during the call, and the partition's state at exactly that offset, unless
    /// the owner defers the checkpoint.
    ///
    /// Called by the uploader without any lock of this crate. The offset must lie between two batches.
    fn checkpoint(&self, request: CheckpointRequest) -> (u64, CheckpointReply);

    /// All entries before `end_entry` are committed. Returns the attachments that the owner wants to write again, so that the outdated
    /// checkpoints after them can be deleted. They are read in the background, and passed to
    /// [`attachment_loaded`](Self::attachment_loaded).
    fn checkpoint_committed(&self, end_entry: u64) -> Vec<u64> {
        let _ = end_entry;
        Vec::new()
    }

    /// Delivers an attachment that [`checkpoint_committed`](Self::checkpoint_committed) has requested.
    fn attachment_loaded(&self, entry: u64, payload: Bytes) {
        let _ = (entry, payload);
    }

    /// The high watermark of the data stream moved to `end`. Called in order, before waiters are woken, by the task that completes WAL
    /// writes, or uploads with [`Durability::Store`](crate::Durability::Store). Must not block, nor append.
    fn high_watermark_advanced(&self, end: u64) {
        let _ = end;
    }
}

/// The uploader's request for a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckpointRequest {
    /// Whether the owner must not defer the checkpoint.
    pub required: bool,
    /// The entry number of the reply's first attachment. If an earlier reply used this number or a higher one, it was discarded.
    pub next_entry: u64,
    /// The number of the stream's uploads since its last checkpoint.
    pub deferrals: u32,
    /// The number of the broker's streams whose batches are waiting for an upload.
    pub written_streams: usize,
}

/// The owner's reply to a [`CheckpointRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckpointReply {
    /// The upload contains this checkpoint.
    Write(NewCheckpoint),
    /// The upload contains no checkpoint, so the next leader may have to replay its batches.
    Defer {
        /// A checkpoint is required after the stream has had no upload for this long.
        idle_limit: Duration,
    },
}

/// A checkpoint and its new attachments.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewCheckpoint {
    /// The entries that precede the checkpoint. None of them may be empty.
    pub attachments: Vec<Bytes>,
    /// The encoded state.
    pub state: Bytes,
    /// The oldest entry that the state refers to. It may be set only from `Level::SCALE` on. All entries before it are deleted.
    pub oldest_entry: Option<u64>,
}
