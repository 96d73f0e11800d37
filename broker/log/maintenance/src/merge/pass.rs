//! Executes a plan: reads all sources side by side in stream order, and streams the merged objects to the store.
//!
//! Each source is read once. The memory use depends on the number of lanes, sources and open objects, not on their size.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_format::Block;
use aquifer_image::{CommittedRange, Level, MergeRanges, MergedRange, StreamKind, objects_read};
use aquifer_runtime::{Pool, RateLimiter};
use aquifer_spool::{ParkError, Quota};
use aquifer_tier::fence::{self, WriteGuard};
use aquifer_tier::put::{Draft, PutError, Target, WrittenObject, prepare_object};
use aquifer_tier::{RangeLocation, ReadError, Tier, Writing, object_key};
use aquifer_types::ObjectId;
use futures::future::{BoxFuture, join_all, try_join, try_join_all};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep_until};
use tracing::debug;

use super::plan::{Lane, Output, Plan, PlannedRun};
use super::source::Source;

const INDEX_READS_IN_FLIGHT: usize = 8;
/// The number of blocks that may wait for the writer of one object.
const QUEUED_BLOCKS: usize = 4;
/// Above this percentage of the backlog at which producers are throttled, a pass runs as fast as it can.
const UNLIMITED_FROM_PERCENT: u64 = 50;
/// A pass lets other tasks run after this many bytes.
const PORTION_BYTES: u64 = 256 << 10;
/// After a delay, a pass makes up for at most this much time at full speed.
const LONGEST_BURST: Duration = Duration::from_secs(1);

/// Why a pass failed. Objects that it has committed remain valid, and the other ranges are unchanged.
#[derive(Debug, thiserror::Error)]
pub(super) enum PassError {
    #[error("{1}")]
    Read(ObjectId, ReadError),
    #[error(transparent)]
    Put(#[from] PutError),
    #[error(transparent)]
    Park(#[from] ParkError),
    #[error(transparent)]
    Metadata(#[from] ProposeError),
}

/// Where a pass writes its objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Store,
    Spool(Quota),
}

/// Runs each lane as a task in `threads`. A lane that fails does not stop the others.
pub(super) async fn run(
    tier: &Tier,
    threads: &Pool,
    plan: Plan,
    destination: Destination,
) -> Result<(), PassError> {
    if destination == Destination::Store {
        fence::ensure_ours(&tier.access).await.map_err(PutError::Unchecked)?;
    }
    let mut sources = open_sources(tier, &plan).await?;
    let limiter = Arc::new(RateLimiter::new(plan.rate).with_burst(LONGEST_BURST));
    debug!(sources = sources.len(), lanes = plan.lanes.len(), rate = plan.rate, "started a merge");
    let mut lanes = Vec::new();
    for lane in plan.lanes {
        let streams = lane.runs.iter().map(|run| run.ranges[0].stream).collect();
        let own =
            sources.iter_mut().map(|(object, source)| (*object, source.split_off_front(&streams))).collect();
        let work = run_lane(tier.clone(), lane, own, Arc::clone(&limiter), plan.rate, destination);
        lanes.push(threads.run(work, || true));
    }
    drop(sources);
    join_all(lanes).await.into_iter().collect()
}

fn run_lane(
    tier: Tier,
    lane: Lane,
    sources: BTreeMap<ObjectId, Source>,
    limiter: Arc<RateLimiter>,
    rate: f64,
    destination: Destination,
) -> BoxFuture<'static, Result<(), PassError>> {
    Box::pin(async move {
        let (tier, buffers) = (&tier, Semaphore::new(lane.classes + 1));
        let (mut senders, mut writers) = (Vec::new(), Vec::new());
        for (at, output) in lane.outputs.iter().enumerate() {
            let (sender, blocks) = mpsc::channel(QUEUED_BLOCKS);
            let runs = lane.runs.iter().filter(|run| run.output == at).collect();
            senders.push(sender);
            writers.push(
                Writer { tier, output: *output, runs, rate, blocks, buffers: &buffers }.run(destination),
            );
        }
        try_join(read(tier, &lane, &limiter, sources, senders), try_join_all(writers)).await.map(drop)
    })
}

async fn open_sources(tier: &Tier, plan: &Plan) -> Result<BTreeMap<ObjectId, Source>, PassError> {
    let mut wanted = BTreeMap::<ObjectId, Vec<CommittedRange>>::new();
    for range in plan.ranges() {
        wanted.entry(range.object).or_default().push(*range);
    }
    let open = |(object, ranges): (ObjectId, Vec<CommittedRange>)| async move {
        let failed = |error| PassError::Read(object, error);
        let place = RangeLocation::required(&tier.context.metadata.image(), ranges[0]).map_err(failed)?;
        Ok((object, Source::open(&tier.cold, place, ranges).await.map_err(failed)?))
    };
    stream::iter(wanted).map(open).buffered(INDEX_READS_IN_FLIGHT).try_collect().await
}

/// Sends the blocks of each run to the writer of its object, followed by `None`.
async fn read(
    tier: &Tier,
    lane: &Lane,
    limiter: &RateLimiter,
    mut sources: BTreeMap<ObjectId, Source>,
    writers: Vec<mpsc::Sender<Option<Block>>>,
) -> Result<(), PassError> {
    let mut portion = 0;
    for run in &lane.runs {
        // A send fails only if the writer has failed, and the writer's error ends the lane.
        let send = async |block| drop(writers[run.output].send(block).await);
        for range in &run.ranges {
            let source = sources.get_mut(&range.object).expect("all sources were opened");
            let failed = |error| PassError::Read(range.object, error);
            while let Some(block) = source.next_block(&tier.cold, range.stream).await.map_err(failed)? {
                portion += block.batches.iter().map(|batch| batch.payload.len() as u64).sum::<u64>();
                send(Some(block)).await;
                if portion >= PORTION_BYTES {
                    throttle(tier, limiter, std::mem::take(&mut portion)).await;
                }
            }
        }
        send(None).await;
    }
    Ok(())
}

/// Whether a pass keeps to its rate.
fn is_limited(tier: &Tier) -> bool {
    tier.merging.backlog_percent() < UNLIMITED_FROM_PERCENT
}

/// Waits until `bytes` are within the rate. Lets other tasks run even if they already are.
async fn throttle(tier: &Tier, limiter: &RateLimiter, bytes: u64) {
    let is_limited = is_limited(tier);
    if is_limited && let Some(cache) = tier.cold.disk_cache() {
        cache.drained().await;
    }
    match is_limited.then(|| limiter.reserve(bytes)) {
        Some(due) if due > Instant::now() => sleep_until(due).await,
        _ => tokio::task::yield_now().await,
    }
}

/// Writes one merged object and commits it.
struct Writer<'a> {
    tier: &'a Tier,
    output: Output,
    runs: Vec<&'a PlannedRun>,
    /// The rate of the pass, in bytes per second.
    rate: f64,
    blocks: mpsc::Receiver<Option<Block>>,
    /// An object for the spool is collected in memory. These permits stop the reader while the spool is slower than the reader.
    buffers: &'a Semaphore,
}

impl Writer<'_> {
    async fn run(mut self, destination: Destination) -> Result<(), PassError> {
        // The object is prepared when its first block arrives, so that its time limit does not run while it waits for its turn.
        let mut remaining = self.runs.len();
        let Some(first) = next_block(&mut self.blocks, &mut remaining).await else { return Ok(()) };
        let object = prepare_object(&self.tier.context).await?;
        let _writing = Writing::new(&self.tier.context, object);
        let written = match destination {
            Destination::Store => self.upload(object, first, remaining).await?,
            Destination::Spool(quota) => self.park(object, first, remaining, quota).await?,
        };
        self.commit(object, &written).await
    }

    async fn upload(
        &mut self,
        object: ObjectId,
        first: Block,
        mut remaining: usize,
    ) -> Result<WrittenObject, PutError> {
        let data = self.runs.iter().filter(|run| run.kind == StreamKind::Data);
        let streams: Vec<_> = data.map(|run| run.ranges[0].stream.get()).collect();
        let guard = WriteGuard::new(self.tier.access.store());
        let mut new =
            Target::new(&self.tier.access, object).begin_in_background(self.output.bytes, &streams).await?;
        let mut next = Some(first);
        while let Some(Block { stream, kind, batches }) = next {
            new.expect_rate(if is_limited(self.tier) { self.rate } else { f64::INFINITY });
            for batch in batches {
                new.add(kind, stream, batch).await?;
            }
            next = tokio::select! {
                biased;
                error = new.send_in_background() => return Err(error.into()),
                block = next_block(&mut self.blocks, &mut remaining) => block,
            };
        }
        let written = new.finish().await?;
        guard.confirm(&self.tier.access, &object_key(object)).await.map_err(PutError::Unchecked)?;
        Ok(written)
    }

    async fn park(
        &mut self,
        object: ObjectId,
        first: Block,
        mut remaining: usize,
        quota: Quota,
    ) -> Result<WrittenObject, ParkError> {
        let _buffer = self.buffers.acquire().await.expect("the semaphore is never closed");
        let (mut all, mut next) = (Vec::new(), Some(first));
        while let Some(Block { stream, kind, batches }) = next {
            all.extend(batches.into_iter().map(|batch| (kind, stream, batch)));
            next = next_block(&mut self.blocks, &mut remaining).await;
        }
        Draft { quota, ..Draft::new(&self.tier.access, object, all) }.park().await
    }

    async fn commit(&self, object: ObjectId, written: &WrittenObject) -> Result<(), PassError> {
        let tier = self.tier;
        // Below this level nothing is compacted, and an older release may have to read the command.
        let names_sources = tier.context.metadata.image().level() >= Level::TRANSACTIONS;
        assert_eq!(written.ranges.len(), self.runs.len(), "each run becomes one range");
        let merged = self.runs.iter().zip(&written.ranges).map(|(run, written)| MergedRange {
            stream: run.ranges[0].stream,
            first: written.first,
            end: written.end,
            read: if names_sources { objects_read(run.ranges.iter().map(|range| range.object)) } else { 0 },
            kept: None,
        });
        let command = MergeRanges {
            node: tier.context.node,
            broker_epoch: tier.context.broker_epoch,
            object,
            size_bytes: written.object_bytes,
            now_ms: tier.context.clock.wall_ms(),
            ranges: merged.collect(),
            index_bytes: written.index_bytes(&tier.context.metadata.image()),
        };
        // A retry is much cheaper than another pass.
        let outcome =
            tier.context.metadata.propose_until_known(command, "the commit of a merged object").await;
        outcome.map_err(ProposeError::Rejected)?;
        let ranges = self.runs.iter().map(|run| run.ranges.len() as u64).sum();
        tier.merging.merged(ranges, self.output.bytes);
        tier.counters.ranges_merged.fetch_add(ranges, Ordering::Relaxed);
        tier.counters.merged_bytes.fetch_add(written.object_bytes, Ordering::Relaxed);
        debug!(%object, ranges, streams = self.runs.len(), bytes = written.object_bytes, "merged ranges into one object");
        Ok(())
    }
}

/// The next block, or `None` after the `remaining` runs. It is cancel safe.
async fn next_block(blocks: &mut mpsc::Receiver<Option<Block>>, remaining: &mut usize) -> Option<Block> {
    while *remaining > 0 {
        match blocks.recv().await {
            Some(Some(block)) => return Some(block),
            Some(None) => *remaining -= 1,
            // The reader has failed, and its error ends the lane. An incomplete object must not be committed meanwhile.
            None => std::future::pending().await,
        }
    }
    None
}
