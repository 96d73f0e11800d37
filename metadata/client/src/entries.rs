//! Reads the commands of the metadata log as they are committed, for a task that needs more than the resulting images.

use std::sync::Arc;

use aquifer_image::Command;
use aquifer_quorum::FeedChunk;
use aquifer_types::LogIndex;
use tokio::sync::broadcast;

use crate::Source;

/// The number of feed responses that a reader may lag behind.
pub(crate) const TAP_CAPACITY: usize = 1_024;

/// A response of the remote feed, with the position that it continues. It is `None` for a snapshot.
pub(crate) type Tapped = Option<(LogIndex, FeedChunk)>;

/// A reader of the commands after an image. See [`MetadataClient::follow`](crate::MetadataClient::follow).
#[derive(Debug)]
pub struct Entries {
    pub(crate) source: Source,
    pub(crate) tap: broadcast::Receiver<Tapped>,
    pub(crate) position: LogIndex,
}

impl Entries {
    /// The entry up to which all commands have been returned.
    pub fn position(&self) -> LogIndex {
        self.position
    }

    /// Waits for the next commands. Returns `None` if the reader has missed some, or if the feed has ended. Cancel safe.
    pub async fn next(&mut self) -> Option<Vec<(LogIndex, Arc<Command>)>> {
        let (after, chunk) = match &self.source {
            Source::Member(quorum) => (self.position, quorum.pull(self.position).await.ok()?),
            Source::Remote(_) => self.tap.recv().await.ok()??,
        };
        let FeedChunk::Entries { mut entries, through } = chunk else { return None };
        if after > self.position {
            return None;
        }
        entries.retain(|(index, _)| *index > self.position);
        self.position = self.position.max(through);
        Some(entries)
    }
}
