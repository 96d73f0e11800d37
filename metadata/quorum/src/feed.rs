//! The newest commands in memory, and how a reader in this process follows the log.

use std::collections::VecDeque;
use std::sync::Arc;

use aquifer_image::{Command, Image, decode_command};
use aquifer_types::LogIndex;
use bytes::Bytes;
use futures::future::BoxFuture;

use crate::config::{FEED_CHUNK, FEED_CHUNK_BYTES, FEED_ENTRIES};
use crate::error::FeedEnded;
use crate::quorum::Quorum;

/// One answer of the feed.
#[derive(Clone, Debug)]
pub enum FeedChunk {
    /// The reader is too far behind, or new: everything up to and including entry `index`.
    Snapshot {
        /// The last entry the image covers.
        index: LogIndex,
        /// The image; cloning it is O(1).
        image: Box<Image>,
    },
    /// The commands after the reader's position, in order.
    Entries {
        /// Index and command. Indexes have gaps where raft has entries of its own.
        entries: Vec<(LogIndex, Arc<Command>)>,
        /// The reader's new position: there is no further command up to and including it.
        through: LogIndex,
    },
}

/// Consecutive commands in the encoding of the log, which all readers share.
pub(crate) struct Batch {
    pub(crate) entries: Vec<(LogIndex, Bytes)>,
    /// The reader's new position.
    pub(crate) through: LogIndex,
}

/// The newest commands: all those with an index above `start`.
pub(crate) struct Feed {
    entries: VecDeque<(LogIndex, Bytes)>,
    bytes: usize,
    limit_bytes: usize,
    start: LogIndex,
}

impl Feed {
    pub(crate) fn new(start: LogIndex, limit_bytes: usize) -> Self {
        Self { entries: VecDeque::new(), bytes: 0, limit_bytes, start }
    }

    pub(crate) fn restart_at(&mut self, start: LogIndex) {
        *self = Self::new(start, self.limit_bytes);
    }

    pub(crate) fn push(&mut self, index: LogIndex, command: Bytes) {
        let newest = self.entries.back().map_or(self.start, |(newest, _)| *newest);
        debug_assert!(newest <= index, "the feed has the order of the log");
        self.bytes += command.len();
        self.entries.push_back((index, command));
        while self.entries.len() > FEED_ENTRIES || self.bytes > self.limit_bytes {
            let Some((dropped, command)) = self.entries.pop_front() else { break };
            self.bytes -= command.len();
            self.start = dropped;
        }
    }

    /// The next commands after entry `after` in a log that ends with `applied`, unless some of them were dropped.
    pub(crate) fn after(&self, after: LogIndex, applied: LogIndex) -> Option<Batch> {
        if after < self.start {
            return None;
        }
        let start = self.entries.partition_point(|(index, _)| *index <= after);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for (index, command) in self.entries.range(start..) {
            if entries.len() == FEED_CHUNK || bytes >= FEED_CHUNK_BYTES {
                return Some(Batch { entries, through: LogIndex(index.get() - 1) });
            }
            bytes += command.len();
            entries.push((*index, command.clone()));
        }
        Some(Batch { entries, through: applied })
    }
}

impl Quorum {
    /// The member's image, as soon as it covers an entry after `after`. The image shares its memory with the member's.
    ///
    /// # Errors
    /// When the member has stopped.
    pub fn image_after(&self, after: LogIndex) -> BoxFuture<'_, Result<Image, FeedEnded>> {
        Box::pin(async move {
            let inner = self.inner();
            let mut applied = inner.machine.applied();
            tokio::select! {
                biased;
                // The sender lives in the machine that we hold.
                () = async { drop(applied.wait_for(|applied| *applied > after).await) } => Ok(self.image()),
                () = inner.stopped.cancelled() => Err(self.ended()),
            }
        })
    }

    /// Waits for entries after `after`, and returns them or a snapshot. A new reader passes [`LogIndex`] 0.
    ///
    /// # Errors
    /// When the member has stopped.
    pub fn pull(&self, after: LogIndex) -> BoxFuture<'_, Result<FeedChunk, FeedEnded>> {
        Box::pin(async move {
            let image = self.image_after(after).await?;
            let Some(Batch { entries, through }) = self.inner().machine.recent(after) else {
                return Ok(FeedChunk::Snapshot { index: image.applied(), image: Box::new(image) });
            };
            let entries = entries.into_iter().map(|(index, command)| {
                (
                    index,
                    Arc::new(decode_command(&command).expect("a command that was applied can be decoded")),
                )
            });
            Ok(FeedChunk::Entries { entries: entries.collect(), through })
        })
    }
}
