//! Reads of whole ranges for log compaction. They bypass the block cache, which is for consumers.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use aquifer_format::ObjectIndex;
use aquifer_image::retention::time_ms;
use aquifer_image::{CommittedRange, Image};
use aquifer_tier::cold::{WIDEST_WINDOW, holds, index, read_run};
use aquifer_tier::manifest::locate;
use aquifer_tier::{RangeLocation, Tier};
use aquifer_types::{ObjectId, StreamId};
use futures::StreamExt;
use futures::future::BoxFuture;

use crate::{Batch, ReadError, Stream, Streams};

/// The maximum number of ranges in a run, because each of them may need its own request.
const RANGES_PER_RUN: usize = 250;
/// A run of several ranges has at most this fraction of an upload's size.
const RUNS_PER_UPLOAD: u64 = 4;
/// One request also reads up to this many unwanted bytes between two wanted blocks.
const GAP_BYTES: u64 = 32 << 10;
/// The number of objects that [`Scan::read_together`] reads concurrently.
const OBJECTS_IN_FLIGHT: usize = 4;

type Located = (CommittedRange, RangeLocation);

/// A read of a *run*: adjacent committed ranges that may become one range.
pub struct Scan {
    pub(crate) tier: Tier,
    /// Never empty.
    pub(crate) ranges: Vec<Located>,
    /// Blocks outside of these offsets are skipped.
    wanted: Range<u64>,
    /// The number of ranges whose reading has begun.
    begun: usize,
    current: Option<Current>,
}

/// The range that is being read.
struct Current {
    index: Arc<ObjectIndex>,
    /// Blocks that are read together.
    reads: VecDeque<Range<usize>>,
}

impl fmt::Debug for Scan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scan").field("ranges", &self.ranges).finish_non_exhaustive()
    }
}

impl Streams {
    /// Begins to read the range that contains an offset, if there is one. Any broker may lead the stream.
    ///
    /// # Errors
    /// A manifest cannot be read.
    pub async fn scan_at(&self, stream: StreamId, offset: u64) -> Result<Option<Scan>, ReadError> {
        let tier = self.tier();
        let ranges = locate(&tier.cold, &tier.context.metadata.image(), stream, offset, 1).await?;
        Ok((!ranges.is_empty()).then(|| Scan::new(tier, ranges)))
    }
}

impl Stream {
    /// Begins to read the run that starts with the range containing offset `from`. The run has no range that begins at or after `to`.
    /// Returns `None` if there is no such range.
    ///
    /// # Errors
    /// A manifest cannot be read.
    pub fn scan(&self, from: u64, to: u64) -> BoxFuture<'_, Result<Option<Scan>, ReadError>> {
        Box::pin(async move {
            let tier = &self.0.shared.tier;
            let image = tier.context.metadata.image();
            let mut ranges =
                locate(&tier.cold, &image, self.id(), self.clamp_to_start(&image, from), RANGES_PER_RUN)
                    .await?;
            ranges.retain(|(range, _)| range.first < to);
            ranges.truncate(run_length(tier, &image, &ranges, true));
            Ok((!ranges.is_empty()).then(|| Scan::new(tier, ranges)))
        })
    }

    /// Divides all ranges from the one containing offset `from` up to `to` into runs. This is meant for small streams.
    ///
    /// Unless the records `expire`, a run may span any length of time.
    ///
    /// # Errors
    /// A manifest cannot be read.
    pub fn scans(&self, from: u64, to: u64, expire: bool) -> BoxFuture<'_, Result<Vec<Scan>, ReadError>> {
        Box::pin(async move {
            let tier = &self.0.shared.tier;
            let image = tier.context.metadata.image();
            let (mut ranges, mut next) = (Vec::new(), self.clamp_to_start(&image, from));
            while next < to {
                let more = locate(&tier.cold, &image, self.id(), next, RANGES_PER_RUN).await?;
                next = more.last().map_or(to, |(range, _)| range.end);
                ranges.extend(more.into_iter().filter(|(range, _)| range.first < to));
            }
            let mut scans = Vec::new();
            while !ranges.is_empty() {
                let length = run_length(tier, &image, &ranges, expire);
                scans.push(Scan::new(tier, ranges.drain(..length).collect()));
            }
            Ok(scans)
        })
    }

    /// Retention may have deleted the range with an offset since the caller chose it.
    fn clamp_to_start(&self, image: &Image, offset: u64) -> u64 {
        image.stream(self.id()).map_or(offset, |stream| stream.start.max(offset))
    }
}

/// The number of ranges in the first run. A large range is a run by itself, so a small change next to it does not rewrite it.
///
/// Retention deletes a range by its newest record. If records `expire`, a run therefore lies within one period that is at most half as
/// long as its age. The time of a range's oldest record is unknown, so periods are aligned, as those of merges are. Otherwise each
/// compaction could add slightly newer records to the same range, and the range would never expire.
fn run_length(tier: &Tier, image: &Image, ranges: &[Located], expire: bool) -> usize {
    let (limit, now_ms) = (tier.context.config.upload_bytes / RUNS_PER_UPLOAD, tier.context.clock.wall_ms());
    let (mut oldest_ms, mut newest_ms, mut bytes) = (i64::MAX, i64::MIN, 0);
    let fits = |(range, _): &&Located| {
        let at_ms = time_ms(image, range);
        (oldest_ms, newest_ms, bytes) = (oldest_ms.min(at_ms), newest_ms.max(at_ms), bytes + range.bytes);
        let scale = (newest_ms.abs_diff(now_ms) / 2).max(1).ilog2();
        bytes <= limit && (!expire || (oldest_ms >> scale) == (newest_ms >> scale))
    };
    ranges.iter().take(RANGES_PER_RUN).take_while(fits).count().max(1)
}

impl Scan {
    fn new(tier: &Tier, ranges: Vec<Located>) -> Self {
        Self { tier: tier.clone(), ranges, wanted: 0..u64::MAX, begun: 0, current: None }
    }

    /// First offset of the ranges.
    pub fn first(&self) -> u64 {
        self.ranges[0].0.first
    }

    /// Offset after the last range.
    pub fn end(&self) -> u64 {
        self.ranges[self.ranges.len() - 1].0.end
    }

    /// The size of the batches of all ranges.
    pub fn bytes(&self) -> u64 {
        self.ranges.iter().map(|(range, _)| range.bytes).sum()
    }

    /// Makes [`next`](Self::next) skip the blocks that have none of these offsets.
    pub fn restrict(&mut self, offsets: Range<u64>) {
        self.wanted = offsets;
    }

    /// Makes [`next`](Self::next) start again with the first batch.
    pub fn rewind(&mut self) {
        (self.begun, self.current) = (0, None);
    }

    /// The next few MiB of batches, in order. `None` at the end.
    ///
    /// # Errors
    /// An object cannot be read. [`ReadError::Missing`] also if its ranges were trimmed or replaced in the meantime.
    pub async fn next(&mut self) -> Result<Option<Vec<Batch>>, ReadError> {
        self.read_next().await
    }

    fn read_next(&mut self) -> BoxFuture<'_, Result<Option<Vec<Batch>>, ReadError>> {
        Box::pin(async move {
            loop {
                if let Some(Current { index, reads }) = &mut self.current
                    && let Some(blocks) = reads.pop_front()
                {
                    let run =
                        read_run(&self.tier.cold, &self.ranges[self.begun - 1].1, index, blocks.clone())
                            .await?;
                    let mut batches = Vec::new();
                    for number in blocks {
                        batches.extend(run.block(number)?.batches.iter().cloned());
                    }
                    return Ok(Some(batches));
                }
                let Some((range, place)) = self.ranges.get(self.begun) else { return Ok(None) };
                let index = index(&self.tier.cold, place).await?;
                let blocks = index.blocks_of(range.stream.get()).filter(|number| {
                    let entry = &index.entries[*number];
                    entry.first < self.wanted.end && entry.end > self.wanted.start
                });
                let reads = requests(&index, blocks).into();
                self.current = Some(Current { index, reads });
                self.begun += 1;
            }
        })
    }

    /// Reads all batches of many scans into memory, and returns them for each scan. The index and the blocks of each object are read once.
    ///
    /// Damage affects only the scans that need the damaged part. The errors are those of [`next`](Self::next).
    pub fn read_together(scans: &[Scan]) -> BoxFuture<'_, Vec<Result<Vec<Batch>, ReadError>>> {
        Box::pin(async move {
            let mut objects = BTreeMap::<ObjectId, Vec<Wanted<'_>>>::new();
            for (number, scan) in scans.iter().enumerate() {
                for (range, place) in &scan.ranges {
                    objects.entry(range.object).or_default().push(Wanted {
                        scan: number,
                        stream: range.stream,
                        place,
                    });
                }
            }
            let mut reads = Vec::new();
            for wanted in objects.into_values() {
                reads.push(Box::pin(read_object(&scans[0].tier, wanted)));
            }
            let mut reads = futures::stream::iter(reads).buffered(OBJECTS_IN_FLIGHT);
            let mut results: Vec<Result<Vec<Batch>, ReadError>> = vec![Ok(Vec::new()); scans.len()];
            while let Some(parts) = reads.next().await {
                for (scan, part) in parts {
                    match (&mut results[scan], part) {
                        (Ok(batches), Ok(part)) => batches.extend(part),
                        (result @ Ok(_), Err(error)) => *result = Err(error),
                        (Err(_), _) => {}
                    }
                }
            }
            for batches in results.iter_mut().flatten() {
                batches.sort_by_key(|batch| batch.first);
            }
            results
        })
    }
}

/// A range that a scan needs from an object.
struct Wanted<'a> {
    scan: usize,
    stream: StreamId,
    place: &'a RangeLocation,
}

/// Reads ranges of one object. Returns the batches of each block, or an error, together with the number of the scan.
async fn read_object(tier: &Tier, wanted: Vec<Wanted<'_>>) -> Vec<(usize, Result<Vec<Batch>, ReadError>)> {
    // The index entries from a manifest cover only one range.
    let own_index = if wanted.len() == 1 { wanted[0].place.index.clone() } else { None };
    let place = &RangeLocation { index: own_index, ..wanted[0].place.clone() };
    let index = match index(&tier.cold, place).await {
        Ok(index) => index,
        Err(error) => return wanted.iter().map(|range| (range.scan, Err(error.clone()))).collect(),
    };
    let (mut parts, mut scan_of_block) = (Vec::new(), BTreeMap::new());
    for range in &wanted {
        match holds(range.place, Arc::clone(&index)) {
            Ok(_) => {
                scan_of_block.extend(index.blocks_of(range.stream.get()).map(|block| (block, range.scan)));
            }
            Err(error) => parts.push((range.scan, Err(error))),
        }
    }
    let (requests, mut failure) = (requests(&index, scan_of_block.keys().copied()), None::<ReadError>);
    for blocks in requests {
        let run = match &failure {
            Some(error) => Err(error.clone()),
            None => read_run(&tier.cold, place, &index, blocks.clone()).await,
        };
        failure = run.as_ref().err().cloned();
        for (&number, &scan) in scan_of_block.range(blocks) {
            let block = run.as_ref().map_err(Clone::clone).and_then(|run| run.block(number));
            // A slice would keep the whole response in memory, including the blocks of other streams.
            let copy = |batch: &Batch| Batch { payload: batch.payload.copied(), ..*batch };
            parts.push((scan, block.map(|block| block.batches.iter().map(copy).collect())));
        }
        // Checksums take time, so other tasks get a turn.
        tokio::task::yield_now().await;
    }
    parts
}

/// Groups ascending block numbers into ranged requests.
fn requests(index: &ObjectIndex, blocks: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
    let end_of = |block: usize| index.entries[block].position + index.entries[block].size;
    let mut requests = Vec::<Range<usize>>::new();
    for block in blocks {
        match requests.last_mut() {
            Some(request)
                if index.entries[block].position - end_of(request.end - 1) <= GAP_BYTES
                    && end_of(block) - index.entries[request.start].position <= WIDEST_WINDOW =>
            {
                request.end = block + 1;
            }
            _ => requests.push(block..block + 1),
        }
    }
    requests
}
