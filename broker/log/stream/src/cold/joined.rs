//! Reads many streams together, so that their neighbouring blocks share requests to the store.
//!
//! ```text
//!   allot bytes ─> ask former leaders ─> find blocks ─> request all blocks ─> collect batches ─> read ahead
//!     (image)        (after a move)   (manifests, indexes)  (block cache)
//! ```

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_runtime::OnEnd;
use aquifer_tier::cold::{NARROWEST_WINDOW, RequestedBlock, WIDEST_WINDOW, request_blocks};
use aquifer_types::StreamId;
use futures::future::{BoxFuture, join_all};
use futures::{FutureExt as _, StreamExt as _, stream};
use tokio::time::Instant;

use super::plan::{Deadline, Interruption, Plan, Planner, allot, limit_blocks, limit_large_blocks};
use crate::shared::Shared;
use crate::stream::StreamInner;
use crate::{Batch, FetchDeadline, ReadError, ReadRequest, Stream};

/// The requests to former leaders that one read has in flight.
const FORMER_LEADER_READS: usize = 8;
/// How long a read-ahead waits for manifests and indexes.
const READ_AHEAD_WAIT: Duration = Duration::from_secs(5);

/// The limits of a read of many streams.
#[derive(Debug, Clone, Copy)]
pub struct JoinedLimits {
    /// The maximum size of all batches. Only a request with `min_one_batch` can exceed it.
    pub max_bytes: usize,
    /// The approximate limit on the blocks that the read keeps in memory.
    pub memory_bytes: usize,
    /// When the read stops waiting.
    pub deadline: FetchDeadline,
    /// Identifies the consumer among those that share the block cache, for example by the lowest of its streams.
    pub reader: StreamId,
}

/// One stream's part of a read of many streams.
#[derive(Debug)]
pub struct Portion {
    /// The batches. An error may concern a neighbouring stream or outdated metadata; [`Stream::read`] rules that out.
    pub batches: Result<Vec<Batch>, ReadError>,
    /// The part of [`JoinedLimits::max_bytes`] that was set aside for this stream.
    pub allotted_bytes: usize,
    /// Whether the store has not returned all blocks in time.
    pub is_late: bool,
}

impl Stream {
    /// Reads offsets that are older than the log caches, from streams of one broker. Returns the portions of the first requests that
    /// fit into the limits, and at least one. The other requests are expected next, and are read ahead.
    ///
    /// Requests in the order of their stream ids need the fewest requests to the store.
    pub fn read_joined(
        requests: &[(Stream, ReadRequest)],
        limits: JoinedLimits,
    ) -> BoxFuture<'_, Vec<Portion>> {
        Box::pin(read(requests, limits, true))
    }
}

/// See [`Stream::read_joined`] and [`Deadline::is_strict`].
pub(super) async fn read(
    requests: &[(Stream, ReadRequest)],
    limits: JoinedLimits,
    is_strict: bool,
) -> Vec<Portion> {
    let Some((Stream(first), _)) = requests.first() else { return Vec::new() };
    let (shared, deadline) =
        (&first.shared, Deadline { at: limits.deadline.for_former_leaders(), is_strict });
    // The image has the range of every evicted batch, as batches are evicted only after their commit was applied here.
    let image = shared.context.metadata.image();
    let allotted = allot(&image, requests, limits.max_bytes, limits.memory_bytes);
    let answers = read_memory(&image, &allotted, deadline).await;

    let share = shared.readers.share(limits.reader);
    let deadline = Deadline { at: limits.deadline.for_planning(Instant::now()), is_strict };
    let cached_bytes = share / requests.len() as u64;
    let planner = &Planner { cold: &shared.tier.cold, image: &image, deadline, cached_bytes };
    let plans = allotted.iter().zip(&answers).map(|((stream, request), answer)| async move {
        if answer.is_some() { Plan::default() } else { planner.plan(stream.id(), request).await }
    });
    let mut plans = join_all(plans).await;
    limit_large_blocks(&mut plans, limits.memory_bytes);
    if is_strict && shared.readers.was_late(limits.reader) {
        // If these blocks are late too, they must stay in the cache until the reader returns.
        limit_blocks(&mut plans, share.max(NARROWEST_WINDOW), |block| !shared.tier.cold.expects_block(block));
    }
    let blocks: Vec<_> = plans.iter().flat_map(|plan| &plan.blocks).collect();
    let mut blocks = request_blocks(&shared.tier.cold, &blocks).into_iter();
    let deadline = Deadline { at: limits.deadline.for_blocks(Instant::now()), is_strict };

    let mut spare = limits.max_bytes - allotted.iter().map(|(_, request)| request.max_bytes).sum::<usize>();
    let mut portions = Vec::with_capacity(plans.len());
    for (at, (plan, answer)) in plans.into_iter().zip(answers).enumerate() {
        let ((stream, request), room) = (&requests[at], allotted[at].1.max_bytes);
        let request = ReadRequest { max_bytes: request.max_bytes.min(room + spare), ..*request };
        let (batches, interruption) = match answer {
            Some(Ok(batches)) => (batches, None),
            Some(Err(interruption)) => (Vec::new(), Some(interruption)),
            None if plan.blocks.is_empty() => {
                let hole = || Interruption::Failed(stream.0.hole(&image, request.offset));
                (Vec::new(), Some(plan.interruption.unwrap_or_else(hole)))
            }
            None => {
                let blocks = blocks.by_ref().take(plan.blocks.len()).collect();
                let (batches, interruption) = collect(stream, request, blocks, deadline).await;
                (batches, interruption.or(plan.interruption))
            }
        };
        let allotted_bytes = room.max(batches.iter().map(|batch| batch.payload.len()).sum());
        spare = spare.saturating_sub(allotted_bytes - room);
        let is_late = matches!(interruption, Some(Interruption::Late));
        let batches = match interruption {
            // A reader that has batches receives the error when it reaches the failing block.
            Some(Interruption::Failed(error)) if batches.is_empty() => Err(error),
            _ => Ok(batches),
        };
        portions.push(Portion { batches, allotted_bytes, is_late });
    }
    if is_strict {
        shared.readers.set_late(limits.reader, portions.iter().any(|portion| portion.is_late));
    }
    read_ahead(shared, requests, &portions, share);
    portions
}

/// For each request, the answer from the memory of this broker or of the former leader, if there is one.
async fn read_memory(
    image: &Image,
    requests: &[(&Stream, ReadRequest)],
    deadline: Deadline,
) -> Vec<Option<Result<Vec<Batch>, Interruption>>> {
    let read = |at: usize| async move {
        let (Stream(inner), request) = &requests[at];
        // A trim may have taken effect although its answer was lost.
        let start = image.stream(inner.data).map_or(0, |stream| stream.start);
        if start > inner.start() {
            inner.raise_start(start);
        }
        match inner.read_cached(request) {
            Some(answer) => Some(answer.map_err(Interruption::Failed)),
            None if deadline.is_strict && is_known_to_be_oversized(inner, request) => Some(Ok(Vec::new())),
            None if !inner.shared.moved_tails.has_source(inner.data, request.offset) => None,
            None if deadline.is_strict && Instant::now() >= deadline.at => Some(Err(Interruption::Late)),
            None => deadline.wait(true, inner.read_from_former_leader(request).map(Ok)).await.transpose(),
        }
    };
    stream::iter(0..requests.len()).map(read).buffered(FORMER_LEADER_READS).collect().await
}

/// Such a batch is returned only when its stream comes first. Until then, fetching its block would be in vain.
fn is_known_to_be_oversized(stream: &StreamInner, request: &ReadRequest) -> bool {
    if request.min_one_batch {
        return false;
    }
    let oversized = stream.read_ahead.lock().oversized;
    oversized.is_some_and(|(offset, bytes)| offset == request.offset && bytes > request.max_bytes)
}

/// Takes batches from consecutive blocks, and then from the log cache, until a limit of the request is reached.
async fn collect(
    stream: &Stream,
    mut rest: ReadRequest,
    blocks: Vec<RequestedBlock>,
    deadline: Deadline,
) -> (Vec<Batch>, Option<Interruption>) {
    let (mut batches, limit) = (Vec::new(), rest.limit.min(stream.committed_end()));
    for block in blocks {
        let block = match deadline.wait(batches.is_empty(), block.arrival()).await {
            Ok(block) => block,
            Err(interruption) => return (batches, Some(interruption)),
        };
        assert!(block.first() <= rest.offset, "the blocks of a plan are consecutive");
        for batch in &block.batches[block.batches.partition_point(|batch| batch.end <= rest.offset)..] {
            if batch.end > limit {
                return (batches, None);
            }
            if batch.payload.len() > rest.max_bytes && !rest.min_one_batch {
                stream.0.read_ahead.lock().oversized = Some((rest.offset, batch.payload.len()));
                return (batches, None);
            }
            let max_bytes = rest.max_bytes.saturating_sub(batch.payload.len());
            rest = ReadRequest { offset: batch.end, limit, max_bytes, min_one_batch: false };
            batches.push(batch.clone());
        }
    }
    // A small log cache might evict these batches before the next read, and the reader would never leave the store.
    let newer = stream.read_cached(&rest).and_then(Result::ok).unwrap_or_default();
    if newer.first().is_some_and(|batch| batch.first == rest.offset) {
        batches.extend(newer);
    }
    (batches, None)
}

/// Starts to fetch up to `share` bytes for the requests that were not served, and then for the sequential readers that were.
fn read_ahead(shared: &Arc<Shared>, requests: &[(Stream, ReadRequest)], portions: &[Portion], share: u64) {
    let mut next = requests[portions.len()..].to_vec();
    let (are_all_served, cached_bytes) = (next.is_empty(), share / requests.len() as u64);
    for ((stream, request), portion) in requests.iter().zip(portions) {
        let Ok([.., last]) = portion.batches.as_deref() else { continue };
        let (window, is_sequential) = stream.0.read_ahead.lock().window(request.offset);
        stream.0.read_ahead.lock().note(request.offset, last.end);
        if is_sequential && last.end < request.limit && !stream.0.caches_before(last.end + 1) {
            let max_bytes = request.max_bytes.max(cached_bytes.min(2 * window) as usize);
            next.push((stream.clone(), ReadRequest { offset: last.end, max_bytes, ..*request }));
        }
    }
    next.retain(|(stream, request)| !shared.moved_tails.has_source(stream.id(), request.offset));
    let read_bytes: u64 = portions.iter().map(|portion| portion.allotted_bytes as u64).sum();
    // With a smaller share of the cache, the blocks would be evicted before they are read.
    if next.is_empty() || share < NARROWEST_WINDOW.max(read_bytes / 2) || portions.iter().any(|it| it.is_late)
    {
        return;
    }
    let bytes = if are_all_served { share } else { share.min(2 * read_bytes.max(WIDEST_WINDOW)) };
    let Ok(permit) = Arc::clone(&shared.readers.read_aheads).try_acquire_owned() else { return };
    let task = Arc::clone(shared);
    shared.context.tasks.spawn("read-ahead", OnEnd::Continue, async move {
        task.context.stop.run_until_cancelled(fetch_ahead(&task, &next, bytes as usize, cached_bytes)).await;
        drop(permit);
        Ok::<_, String>(())
    });
}

async fn fetch_ahead(shared: &Shared, requests: &[(Stream, ReadRequest)], bytes: usize, cached_bytes: u64) {
    let (cold, image) = (&shared.tier.cold, shared.context.metadata.image());
    let deadline = Deadline { at: Instant::now() + READ_AHEAD_WAIT, is_strict: true };
    let planner = Planner { cold, image: &image, deadline, cached_bytes };
    let allotted = allot(&image, requests, bytes, bytes);
    let mut plans =
        join_all(allotted.iter().map(|(stream, request)| planner.plan(stream.id(), request))).await;
    limit_large_blocks(&mut plans, bytes);
    let (expected, missing): (Vec<_>, Vec<_>) =
        plans.iter().flat_map(|plan| &plan.blocks).partition(|block| cold.expects_block(block));
    // Refilling the window after each read would take many small requests.
    if missing.len() >= expected.len() {
        for block in request_blocks(cold, &missing) {
            // The reader receives the error when it requests the same block.
            let _ = block.arrival().await;
        }
    }
}
