//! Merges adjacent small ranges of streams into larger ones.
//!
//! ```text
//!   image ── adjacent small ranges ──> read from their objects ──> one object ──> MergeRanges ──> old objects are deleted
//! ```
//!
//! Each upload adds a range to every stream that was written. Without merges the metadata would grow with the number of uploads, and a
//! consumer that catches up would read many small ranges. Sparse objects, of which little is still referenced, are replaced in the same
//! way. This is background work, which yields to uploads and is retried when it fails.

mod plan;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::retention::time_ms;
use aquifer_image::{CommittedRange, Image, Level, MergeRanges, MergedRange, objects_read};
use aquifer_types::{ObjectId, StreamId};
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use self::plan::Rule;
use crate::cold::{RangeLocation, read_whole};
use crate::format::{StreamKind, WrittenRange};
use crate::outage::put_checked;
use crate::shared::{Shared, object_of};
use crate::sweep::is_mostly_unused;
use crate::upload::{Draft, STREAMS_PER_OBJECT, prepare_object};
use crate::{Batch, ReadError, fence};

/// Number of a stream's newest ranges that are considered. A stream with more ranges is merged whatever its timestamps are.
const LOOKED_AT: usize = 1_000;
/// A merged object has this fraction of an upload's size, as it is in memory while it is written.
const OBJECTS_PER_UPLOAD: u64 = 4;
/// About how many objects are read for a merged one. If one of them is deleted meanwhile, the merge has to start again.
const SOURCES_PER_OBJECT: usize = 1_000;
/// An object is sparse if less than this share of it is referenced, in percent. Of an object with one small record for each partition the
/// format itself takes up to two thirds, so that a full one is above this.
const SPARSE_BELOW_PERCENT: u64 = 25;
/// The longest time for which merges wait for uploads. They need memory, processors and the store too.
const LONGEST_WAIT: Duration = Duration::from_secs(600);

/// Merges until the streams stop.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), Infallible> {
    let stop = shared.stop.clone();
    let config = shared.config.clone();
    let merging = async {
        let (next, unreadable, busy_since) = (StreamId(0), BTreeSet::new(), None);
        let mut merger = Merger { shared, next, unreadable, busy_since };
        let mut thin_at = Instant::now() + config.leftover_interval;
        loop {
            sleep(config.sweep_interval).await;
            let mut kinds = vec![Kind::Small];
            if Instant::now() >= thin_at {
                thin_at = Instant::now() + config.leftover_interval;
                kinds.push(Kind::Sparse);
            }
            for kind in kinds {
                if let Err(reason) = merger.round(kind).await {
                    warn!(reason, "could not merge small ranges into larger objects; retrying later");
                }
            }
        }
    };
    stop.run_until_cancelled(merging).await;
    Ok(())
}

/// What a round merges.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// Adjacent small ranges.
    Small,
    /// Ranges in sparse objects.
    Sparse,
}

/// Adjacent ranges of one stream.
pub(crate) type Run = Vec<CommittedRange>;

/// The live ranges of a stream from the one with the offset `from` on that may become one, and begin before `to`.
pub(crate) fn next_run(shared: &Shared, image: &Image, stream: StreamId, from: u64, to: u64) -> Run {
    let object_bytes = shared.config.upload_bytes / OBJECTS_PER_UPLOAD;
    let rule = Rule { from: 1, object_bytes, now_ms: shared.clock.wall_ms() };
    let ranges = image.ranges(stream, from).take_while(|range| range.first < to).take(LOOKED_AT);
    let ranges: Vec<_> = ranges.map(|range| timed(image, range)).collect();
    rule.parts(&ranges).next().unwrap_or_default().to_vec()
}

/// The range with the time that retention takes it to have.
fn timed(image: &Image, range: CommittedRange) -> CommittedRange {
    CommittedRange { max_timestamp_ms: time_ms(image, &range), ..range }
}

struct Merger {
    shared: Arc<Shared>,
    /// The stream with which the next round begins, so that one that fails does not stop those behind it.
    next: StreamId,
    /// Objects that could not be read. Their ranges are not merged.
    unreadable: BTreeSet<ObjectId>,
    /// Since when merges have waited for uploads.
    busy_since: Option<Instant>,
}

impl Merger {
    /// Merges ranges of all streams of this broker.
    async fn round(&mut self, kind: Kind) -> Result<(), String> {
        if self.shared.outage.is_on() {
            return Ok(());
        }
        fence::ensure_ours(&self.shared).await?;
        let mut streams: Vec<_> = self.shared.streams.lock().keys().copied().collect();
        // In the order of streams in objects, so that reads of an object are adjacent.
        streams.sort_unstable();
        let before = streams.partition_point(|stream| *stream < self.next);
        streams.rotate_left(before);
        let mut left = streams.into_iter();
        while !self.must_wait() {
            // A new image each time, as objects of an old one may have been deleted.
            let image = self.shared.metadata.image();
            let runs = self.next_object(&image, &mut left, kind).await;
            self.next = left.as_slice().first().copied().unwrap_or(StreamId(0));
            if runs.is_empty() {
                self.busy_since = None;
                break;
            }
            let began = Instant::now();
            self.merge(&image, &runs).await?;
            // Merges use at most half of the time.
            sleep(began.elapsed()).await;
        }
        Ok(())
    }

    /// Whether uploads are behind, for less than [`LONGEST_WAIT`].
    fn must_wait(&mut self) -> bool {
        if !self.shared.is_store_busy() {
            self.busy_since = None;
            return false;
        }
        self.busy_since.get_or_insert_with(Instant::now).elapsed() < LONGEST_WAIT
    }

    /// Collects the ranges of the next merged object, from the streams that are `left`.
    async fn next_object(
        &self,
        image: &Image,
        left: &mut std::vec::IntoIter<StreamId>,
        kind: Kind,
    ) -> Vec<Run> {
        let config = &self.shared.config;
        let (from, object_bytes) = (config.merge_from, config.upload_bytes / OBJECTS_PER_UPLOAD);
        let (mut runs, mut bytes, mut sources) = (Vec::new(), 0, BTreeSet::new());
        for (at, id) in left.enumerate() {
            if at % 64 == 63 {
                tokio::task::yield_now().await;
            }
            let Some(stream) = image.stream(id) else { continue };
            if kind == Kind::Small && stream.ranges < from as u64 {
                continue;
            }
            let crowded = stream.ranges > LOOKED_AT as u64;
            let now_ms = if crowded { i64::MAX } else { self.shared.clock.wall_ms() };
            let rule = Rule { from, object_bytes, now_ms };
            let most = if kind == Kind::Small { LOOKED_AT } else { usize::MAX };
            // The newest range shares its object with the partition's checkpoint, which would keep that object anyway.
            let newest = usize::from(kind == Kind::Small);
            let mut ranges: Vec<_> =
                image.ranges(id, 0).rev().skip(newest).take(most).map(|range| timed(image, range)).collect();
            ranges.reverse();
            // Ranges before and after an unreadable one are not adjacent.
            let mut parts = ranges.split(|range| self.unreadable.contains(&range.object));
            let run = parts.find_map(|part| match kind {
                Kind::Small => rule.small(part),
                Kind::Sparse => {
                    rule.sparse(part, |range| is_mostly_unused(image, range.object, SPARSE_BELOW_PERCENT))
                }
            });
            let Some(run) = run else { continue };
            bytes += run.iter().map(|range| range.bytes).sum::<u64>();
            sources.extend(run.iter().map(|range| range.object));
            runs.push(run.to_vec());
            if bytes >= object_bytes
                || runs.len() >= STREAMS_PER_OBJECT
                || sources.len() >= SOURCES_PER_OBJECT
            {
                break;
            }
        }
        runs
    }

    /// Writes one object with all of these ranges, and commits it in their place.
    async fn merge(&mut self, image: &Image, runs: &[Run]) -> Result<(), String> {
        let shared = &self.shared;
        let batches = match read(shared, image, runs).await {
            Ok(batches) => batches,
            Err(error) => {
                self.unreadable.extend(lost_object(&error));
                return Err(error.to_string());
            }
        };
        let object = prepare_object(shared).await.map_err(|error| error.to_string())?;
        let draft = Draft::new(shared, object, batches);
        let written = put_checked(shared, &draft).await.map_err(|error| error.to_string())?;
        // Where nothing is compacted, an older release may have to read the command.
        let is_named = image.level() >= Level::TRANSACTIONS;
        let read = |run: &Run| (run[0].stream, objects_read(run.iter().map(|range| range.object)));
        let read: BTreeMap<_, _> = runs.iter().filter(|_| is_named).map(read).collect();
        let range = |range: &WrittenRange| {
            let &WrittenRange { stream, first, end, .. } = range;
            let stream = StreamId(stream);
            MergedRange { stream, first, end, read: read.get(&stream).copied().unwrap_or(0), kept: None }
        };
        let merge = MergeRanges {
            node: shared.node,
            broker_epoch: shared.broker_epoch,
            object,
            size_bytes: written.object_bytes,
            now_ms: shared.clock.wall_ms(),
            ranges: written.ranges.iter().map(range).collect(),
        };
        // If the outcome is unknown, the next round finds it in the image. An object that was not committed is deleted later.
        shared.metadata.propose(merge).await.map_err(|error| error.to_string())?;
        let merged = runs.iter().map(|run| run.len() as u64).sum();
        shared.gauges.ranges_merged.fetch_add(merged, Ordering::Relaxed);
        debug!(%object, ranges = merged, streams = runs.len(), bytes = written.object_bytes, "merged small ranges into one object");
        Ok(())
    }
}

/// Reads the batches of all ranges, in the order of the object format.
async fn read(
    shared: &Arc<Shared>,
    image: &Image,
    runs: &[Run],
) -> Result<Vec<(StreamKind, u64, Batch)>, ReadError> {
    let mut places = BTreeMap::<ObjectId, Vec<RangeLocation>>::new();
    for range in runs.iter().flatten() {
        let place = RangeLocation::of(image, *range).expect("an image has the objects of its ranges");
        places.entry(range.object).or_default().push(place);
    }
    let mut batches = Vec::new();
    for places in places.into_values() {
        batches.extend(read_whole(shared, &places).await?);
    }
    batches.sort_unstable_by_key(|(stream, batch)| (*stream, batch.first));
    Ok(batches.into_iter().map(|(stream, batch)| (StreamKind::Data, stream.get(), batch)).collect())
}

/// The object that an error names as damaged or missing.
fn lost_object(error: &ReadError) -> Option<ObjectId> {
    let key = match error {
        ReadError::Damaged(damaged) => &damaged.key,
        ReadError::Missing { key, .. } => key,
        _ => return None,
    };
    warn!(%error, "could not read an object; its ranges will not be merged");
    object_of(key)
}
