//! The cache of blocks of objects. The blocks of a [run](runs) share one buffer, so they are evicted together.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aquifer_format::{Block, ObjectIndex};
use aquifer_runtime::OnEnd;
use aquifer_types::{ObjectId, StreamId};
use futures::FutureExt;
use futures::future::Shared as SharedFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ColdReader;
use super::runs::{BlockLocation, is_same_run, join, read_cached_groups, read_groups, runs};
use crate::sized_cache::SizedCache;
use crate::{RangeLocation, ReadError};

/// The memory of a cached block in addition to its bytes and its list of batches.
const ENTRY_BYTES: u64 = 256;

/// An object, and the position of a block in it.
type Key = (ObjectId, u64);
type Fetched = Result<Arc<[Result<Arc<Block>, ReadError>]>, ReadError>;
type Fetch = SharedFuture<oneshot::Receiver<Fetched>>;

#[derive(Debug)]
pub(super) struct BlockCache(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The blocks of each run, by its first block.
    runs: SizedCache<Key, Vec<Key>>,
    /// Each cached block, with the first block of its run.
    blocks: HashMap<Key, (Arc<Block>, Key)>,
    /// For each block that is being fetched, the fetch and the block's place in its result.
    fetching: HashMap<Key, (Fetch, usize)>,
}

impl BlockCache {
    pub(super) fn new(budget: u64) -> Self {
        let state = State { runs: SizedCache::new(budget), blocks: HashMap::new(), fetching: HashMap::new() };
        BlockCache(Mutex::new(state))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().runs.bytes()
    }

    pub(super) fn clear(&self) {
        let mut state = self.0.lock();
        state.runs.clear();
        state.blocks.clear();
    }

    /// Whether a block is cached or being fetched.
    pub(super) fn is_expected(&self, key: Key) -> bool {
        self.0.lock().expects(key)
    }
}

impl State {
    fn expects(&self, key: Key) -> bool {
        self.blocks.contains_key(&key) || self.fetching.contains_key(&key)
    }

    /// Caches a run unless it is damaged, in which case the next reader asks the store again.
    fn keep(&mut self, run: &[BlockLocation], blocks: &[Result<Arc<Block>, ReadError>]) {
        if blocks.iter().any(Result::is_err) {
            return;
        }
        let (first, mut bytes) = (run[0].key(), 0);
        for (location, block) in run.iter().zip(blocks.iter().flatten()) {
            bytes += location.entry.size + size_of_val(&*block.batches) as u64 + ENTRY_BYTES;
            self.blocks.insert(location.key(), (Arc::clone(block), first));
        }
        let evicted = self.runs.insert(first, run.iter().map(BlockLocation::key).collect(), bytes);
        for key in evicted.iter().flatten() {
            self.blocks.remove(key);
        }
    }

    fn end_fetch(&mut self, blocks: &[BlockLocation]) {
        for block in blocks {
            self.fetching.remove(&block.key());
        }
    }

    /// Ends the fetch of these blocks if no reader waits for it, and returns whether it did.
    fn end_abandoned_fetch(&mut self, blocks: &[BlockLocation]) -> bool {
        let is_abandoned = self.fetching[&blocks[0].key()].0.strong_count() == Some(blocks.len());
        if is_abandoned {
            self.end_fetch(blocks);
        }
        is_abandoned
    }
}

/// A block that is cached or being fetched. The handle keeps the block in memory, even if the cache evicts it.
#[derive(Debug)]
pub struct RequestedBlock(Source);

#[derive(Debug)]
enum Source {
    Cached(Arc<Block>),
    Fetching((Fetch, usize), StreamId),
}

impl RequestedBlock {
    /// Waits for the block.
    pub async fn arrival(self) -> Result<Arc<Block>, ReadError> {
        match self.0 {
            Source::Cached(block) => Ok(block),
            // With a reader waiting, the fetch task drops its sender only when the node stops.
            Source::Fetching((fetch, at), stream) => {
                fetch.await.unwrap_or(Err(ReadError::Closed(stream)))?[at].clone()
            }
        }
    }
}

/// Returns a handle for each block, and fetches the missing blocks. Neighbours in an object share a request.
pub fn request_blocks(cold: &Arc<ColdReader>, blocks: &[&BlockLocation]) -> Vec<RequestedBlock> {
    let state = &mut *cold.blocks.0.lock();
    for read in join(blocks.iter().copied().filter(|block| !state.expects(block.key())).collect()) {
        cold.counters.block_misses.fetch_add(read.len() as u64, Ordering::Relaxed);
        let (answer, fetch) = oneshot::channel();
        let fetch = fetch.shared();
        state.fetching.extend(read.iter().enumerate().map(|(at, block)| (block.key(), (fetch.clone(), at))));
        // A separate task, so that cancelling one reader does not affect the others.
        let task = run_fetch(Arc::clone(cold), read, answer);
        cold.context.tasks.spawn("block-fetch", OnEnd::Continue, task.map(Ok::<_, String>));
    }
    let source = |location: &&BlockLocation| match state.blocks.get(&location.key()) {
        Some((block, run)) => {
            state.runs.get(run);
            cold.counters.block_hits.fetch_add(1, Ordering::Relaxed);
            Source::Cached(Arc::clone(block))
        }
        None => Source::Fetching(state.fetching[&location.key()].clone(), location.place().stream),
    };
    blocks.iter().map(source).map(RequestedBlock).collect()
}

async fn run_fetch(cold: Arc<ColdReader>, blocks: Vec<BlockLocation>, answer: oneshot::Sender<Fetched>) {
    let (place, runs, mut is_abandoned) = (blocks[0].place(), runs(&blocks), false);
    let stored = async {
        let slots = cold.request_slots(place);
        let is_queued = slots.available_permits() == 0;
        let _slot = slots.acquire().await;
        // Requests accumulate while the store is slow. Most of their blocks would be evicted before their readers return.
        is_abandoned = is_queued && cold.blocks.0.lock().end_abandoned_fetch(&blocks);
        if is_abandoned { Ok(Vec::new()) } else { read_groups(&cold, &runs).await }
    };
    let cached = |medium| read_cached_groups(&cold, medium, &runs).boxed();
    let fetched = cold.cache_first(place.object, cached, stored.boxed()).await;
    if is_abandoned {
        return;
    }
    let fetched: Fetched =
        fetched.map(|blocks| blocks.into_iter().map(|block| block.map(Arc::new)).collect());
    let mut state = cold.blocks.0.lock();
    state.end_fetch(&blocks);
    if let Ok(mut rest) = fetched.as_deref() {
        for run in runs {
            state.keep(run, &rest[..run.len()]);
            rest = &rest[run.len()..];
        }
    }
    drop(state);
    // All readers may have been cancelled.
    let _ = answer.send(fetched);
}

/// Returns the block with this number. If it is neither cached nor being fetched, fetches up to `window` bytes of its run with it.
pub async fn block(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
    index: &Arc<ObjectIndex>,
    number: usize,
    window: u64,
) -> Result<Block, ReadError> {
    let entries = &index.entries[number..];
    let following = entries.windows(2).take_while(|pair| {
        is_same_run(&pair[0], &pair[1])
            && pair[1].position + pair[1].size <= entries[0].position + window
            && !pair.iter().any(|entry| cold.blocks.is_expected((place.object, entry.position)))
    });
    let run = (number..=number + following.count()).map(|number| BlockLocation::new(place, index, number));
    let requested = request_blocks(cold, &Vec::from_iter(&run.collect::<Vec<_>>())).swap_remove(0);
    requested.arrival().await.map(Arc::unwrap_or_clone)
}

#[cfg(test)]
mod tests {
    use aquifer_format::StreamKind;

    use super::super::runs::tests::block_at;
    use super::*;

    /// If an insertion visited all cached blocks, this test would need billions of steps.
    #[test]
    fn a_full_cache_evicts_exactly_the_blocks_of_its_oldest_run() {
        const RUNS: u64 = 25_000;
        let mut state = BlockCache::new(2 * RUNS * (1_000 + ENTRY_BYTES)).0.into_inner();
        let block = Ok(Arc::new(Block { stream: 0, kind: StreamKind::Data, batches: Vec::new() }));
        let blocks = [block.clone(), block];
        for object in 0..2 * RUNS {
            state.keep(&[block_at(object, 0, 1_000), block_at(object, 1_000, 1_000)], &blocks);
        }
        assert_eq!(state.blocks.len() as u64, 2 * RUNS);
        assert!(state.blocks.keys().all(|(object, _)| object.get() >= RUNS));
    }
}
