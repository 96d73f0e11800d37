//! Tracks which batches of a stream are covered by a checkpoint, and requests checkpoints that must not be deferred.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use tracing::debug;

use super::{Stream, StreamInner};
use crate::shared::Shared;

/// How long a trim, a compaction or a shutdown waits for checkpoints. They continue without them, because a full or unavailable store
/// must not block the deletion of records.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(5);

/// The positions of a stream's checkpoints, as offsets of the data stream. Pure.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Coverage {
    /// The end of the newest cut with a checkpoint.
    pub(super) cut: u64,
    /// The end of the newest committed cut with a checkpoint.
    pub(super) committed: u64,
    /// The end of the newest cut without a checkpoint.
    pub(super) deferred_end: u64,
    /// The number of cuts since the newest checkpoint.
    pub(super) deferrals: u32,
    /// No cut defers its checkpoint until this offset is covered.
    pub(super) wanted: u64,
}

impl Coverage {
    /// For a stream whose objects end at `end`.
    pub(super) fn new(replay_from: Option<u64>, end: u64) -> Self {
        let covered = replay_from.unwrap_or(end).min(end);
        Self { cut: covered, committed: covered, deferred_end: end, deferrals: 0, wanted: 0 }
    }

    /// Whether the next cut must have a checkpoint.
    pub(super) fn is_wanted(&self) -> bool {
        self.wanted > self.cut
    }
}

impl StreamInner {
    /// Adds a checkpoint to the next upload, even if the stream has no new batches.
    pub(crate) fn renew_with_next_upload(self: &Arc<Self>) {
        // A released stream must not replace the entry of its successor, which exists if the partition has returned.
        if !self.removed.load(Ordering::Acquire) {
            self.shared.renewing.lock().insert(self.data, Arc::clone(self));
        }
    }

    /// Makes the next upload cover the batches before `offset` with a checkpoint. Returns whether some of these batches were uploaded
    /// without one, and still wait for its commit.
    pub(crate) fn want_checkpoint(self: &Arc<Self>, offset: u64) -> bool {
        let mut log = self.log.lock();
        let offset = offset.min(log.cache.end());
        log.coverage.wanted = log.coverage.wanted.max(offset);
        let Coverage { cut, committed, deferred_end, .. } = log.coverage;
        drop(log);
        let needed = offset.min(deferred_end);
        if cut < needed {
            self.renew_with_next_upload();
        }
        committed < needed
    }
}

impl Shared {
    /// Covers each stream with a checkpoint up to the given offset, as far as it is uploaded. Waits at most [`CHECKPOINT_WAIT`].
    pub(crate) async fn cover(&self, streams: Vec<(Arc<StreamInner>, u64)>) {
        let partitions = streams.iter().filter(|(stream, offset)| stream.want_checkpoint(*offset)).count();
        if partitions == 0 {
            return;
        }
        let mut done = self.signals.flush_done.subscribe();
        let asked = self.signals.request_flush();
        let flushed = done.wait_for(|done| done.as_ref().map_or(true, |done| *done >= asked));
        if timeout(CHECKPOINT_WAIT, flushed).await.is_err() {
            debug!(partitions, "checkpoints were not uploaded in time; continuing without them");
        }
    }

    /// Covers the batches that were moved from a full store to the spool, until the streams stop. Their objects stay in the spool until
    /// then, and an idle stream would defer its checkpoint for hours.
    pub(crate) async fn cover_spooled(self: Arc<Self>) -> Result<(), Infallible> {
        let covering = async {
            loop {
                sleep(self.context.config.sweep_interval).await;
                let image = self.context.metadata.image();
                if image.backlog().next().is_none() {
                    continue;
                }
                let spooled_end = |stream: Arc<StreamInner>| {
                    let mut replayed = image.ranges(stream.data, image.stream(stream.data)?.replay_from?);
                    Some((stream, replayed.rfind(|range| image.parked(range.object).is_some())?.end))
                };
                let streams: Vec<_> = self.streams.lock().values().cloned().collect();
                self.cover(streams.into_iter().filter_map(spooled_end).collect()).await;
            }
        };
        self.context.stop.run_until_cancelled(covering).await;
        Ok(())
    }

    /// Writes all deferred checkpoints, so that the next start replays nothing.
    pub(crate) async fn cover_all(&self) {
        let streams = self.streams.lock().values().map(|stream| (Arc::clone(stream), u64::MAX)).collect();
        self.cover(streams).await;
    }
}

impl Stream {
    /// Requests a checkpoint soon, even without new batches.
    pub fn renew_checkpoint(&self) {
        self.0.renew_with_next_upload();
        self.0.shared.signals.renewal.notify_one();
    }

    /// Makes the next upload cover the batches before `offset` with a checkpoint, unless one covers them already. Does not start an upload.
    pub fn want_checkpoint(&self, offset: u64) {
        self.0.want_checkpoint(offset);
    }

    /// Waits until a committed checkpoint covers the uploaded batches before `offset`, but only for a few seconds.
    pub async fn cover(&self, offset: u64) {
        self.0.shared.cover(vec![(Arc::clone(&self.0), offset)]).await;
    }

    /// The offsets between `from` and `end` at which the stream continues in another object. A replay reads these parts concurrently.
    pub fn boundaries(&self, from: u64, end: u64) -> Vec<u64> {
        let image = self.0.shared.context.metadata.image();
        let ends = image.ranges(self.id(), from).map(|range| range.end);
        ends.skip_while(|offset| *offset <= from).take_while(|offset| *offset < end).collect()
    }
}
