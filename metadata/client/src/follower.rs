use std::sync::Arc;

use aquifer_image::Image;
use aquifer_quorum::{FeedChunk, FeedEnded};
use aquifer_runtime::CancellationToken;
use aquifer_types::LogIndex;
use tokio::sync::{broadcast, watch};

use crate::entries::{TAP_CAPACITY, Tapped};
use crate::source::Source;

/// A chunk with more entries may take so long to apply that other tasks must not wait for it.
const INLINE_ENTRIES: usize = 8;

/// The one owner of a broker's image.
pub(crate) struct Follower {
    source: Source,
    image: Image,
    images: watch::Sender<Arc<Image>>,
    /// Passes the feed on to [readers of entries](crate::Entries).
    pub(crate) tap: broadcast::Sender<Tapped>,
}

impl Follower {
    pub(crate) fn new(source: Source) -> (Self, watch::Receiver<Arc<Image>>) {
        let image = Image::new();
        let (images, published) = watch::channel(Arc::new(image.clone()));
        (Self { source, image, images, tap: broadcast::Sender::new(TAP_CAPACITY) }, published)
    }

    /// Follows the feed until it ends or `stopping` is cancelled.
    pub(crate) async fn run(mut self, stopping: CancellationToken) -> Result<(), FeedEnded> {
        loop {
            let chunk = tokio::select! {
                () = stopping.cancelled() => return Ok(()),
                chunk = self.source.pull(self.image.applied()) => chunk?,
            };
            let is_tapped =
                matches!(chunk, FeedChunk::Entries { .. }) && matches!(self.source, Source::Remote(_));
            let tapped = is_tapped.then(|| (self.image.applied(), chunk.clone()));
            match &chunk {
                FeedChunk::Entries { entries, .. } if entries.len() > INLINE_ENTRIES => {
                    aquifer_runtime::in_place(|| self.apply(chunk));
                }
                _ => self.apply(chunk),
            }
            // Publish once per chunk: readers need the effect of all entries, but no intermediate images.
            self.images.send_replace(Arc::new(self.image.clone()));
            // Send after publishing the image, because a new reader subscribes before it takes the image.
            // Usually there is no reader.
            let _ = self.tap.send(tapped);
        }
    }

    fn apply(&mut self, chunk: FeedChunk) {
        match chunk {
            FeedChunk::Snapshot { index, image } => {
                self.image = *image;
                self.pass(index);
            }
            FeedChunk::Entries { entries, through } => {
                for (index, command) in entries {
                    // The proposer receives the verdict separately; only the state is needed here.
                    let _ = self.image.apply(index, &command);
                }
                self.pass(through);
            }
        }
    }

    /// Advances the applied index past Raft's own entries, which carry no command.
    fn pass(&mut self, index: LogIndex) {
        if index > self.image.applied() {
            self.image.advance(index);
        }
    }
}
