//! The cache of blocks of objects. Adjacent blocks that are fetched together, a *run*, share one buffer. So they are one entry of the
//! cache and are evicted together.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use aquifer_format::{Block, IndexEntry, ObjectIndex, StreamKind};
use aquifer_runtime::OnEnd;
use aquifer_types::{ObjectId, StreamId};
use bytes::Bytes;
use futures::FutureExt;
use futures::future::Shared as SharedFuture;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::ColdReader;
use crate::sized_cache::SizedCache;
use crate::{RangeLocation, ReadError};

/// An object, and the position of a block in it. Readers of one block may know different parts of the object's index.
type Key = (ObjectId, u64);
type Fetch = SharedFuture<oneshot::Receiver<Result<Arc<BlockRun>, ReadError>>>;

/// Adjacent blocks that were fetched together.
#[derive(Debug)]
pub struct BlockRun {
    first_block: usize,
    positions: Vec<u64>,
    blocks: Vec<Result<Block, ReadError>>,
}

impl BlockRun {
    /// The block of this number, which must be one of the run. Damage of one block leaves the others readable.
    pub fn block(&self, number: usize) -> Result<&Block, ReadError> {
        self.blocks[number - self.first_block].as_ref().map_err(Clone::clone)
    }

    /// The block at this position, which must be one of the run.
    fn block_at(&self, position: u64) -> Result<Block, ReadError> {
        self.blocks[self.positions.partition_point(|earlier| *earlier < position)].clone()
    }
}

#[derive(Debug)]
pub(super) struct BlockCache(Mutex<State>);

#[derive(Debug)]
struct State {
    /// By object and position of the first block.
    runs: SizedCache<Key, Arc<BlockRun>>,
    /// For each cached block, the position of its run's first block.
    run_of: HashMap<Key, u64>,
    /// For each block that is being fetched, its fetch.
    fetching: HashMap<Key, Fetch>,
}

impl BlockCache {
    pub(super) fn new(budget: u64) -> Self {
        let state = State { runs: SizedCache::new(budget), run_of: HashMap::new(), fetching: HashMap::new() };
        BlockCache(Mutex::new(state))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().runs.bytes()
    }

    pub(super) fn clear(&self) {
        let mut state = self.0.lock();
        state.runs.clear();
        state.run_of.clear();
    }

    /// Whether a block is cached or being fetched.
    pub(super) fn is_expected(&self, object: ObjectId, position: u64) -> bool {
        self.0.lock().expects((object, position))
    }
}

impl State {
    fn expects(&self, key: Key) -> bool {
        self.run_of.contains_key(&key) || self.fetching.contains_key(&key)
    }

    fn cached(&mut self, key: Key) -> Option<Arc<BlockRun>> {
        let first = *self.run_of.get(&key)?;
        self.runs.get(&(key.0, first)).cloned()
    }

    fn keep(&mut self, object: ObjectId, run: &Arc<BlockRun>, bytes: u64) {
        let first = run.positions[0];
        self.run_of.extend(run.positions.iter().map(|position| ((object, *position), first)));
        let evicted = self.runs.insert((object, first), Arc::clone(run), bytes);
        if !evicted.is_empty() {
            let State { runs, run_of, .. } = self;
            run_of.retain(|(object, _), first| runs.contains(&(*object, *first)));
        }
    }
}

/// A block, if it is cached.
pub fn cached_block(cold: &ColdReader, object: ObjectId, position: u64) -> Option<Result<Block, ReadError>> {
    let run = cold.blocks.0.lock().cached((object, position))?;
    cold.counters.block_hits.fetch_add(1, Ordering::Relaxed);
    Some(run.block_at(position))
}

/// Returns the block with this number. If it is neither cached nor being fetched, fetches it with up to
/// `window` bytes of the following blocks.
pub async fn block(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
    index: &Arc<ObjectIndex>,
    number: usize,
    window: u64,
) -> Result<Block, ReadError> {
    let key = |number: usize| (place.object, index.entries[number].position);
    let position = index.entries[number].position;
    let fetch = {
        let mut state = cold.blocks.0.lock();
        if let Some(run) = state.cached(key(number)) {
            cold.counters.block_hits.fetch_add(1, Ordering::Relaxed);
            return run.block_at(position);
        }
        match state.fetching.get(&key(number)) {
            Some(fetch) => fetch.clone(),
            None => {
                let blocks = run_from(index, number, window, |next| state.expects(key(next)));
                cold.counters.block_misses.fetch_add(blocks.len() as u64, Ordering::Relaxed);
                let fetch = start_fetch(cold, place, index, blocks.clone());
                state.fetching.extend(blocks.map(|number| (key(number), fetch.clone())));
                fetch
            }
        }
    };
    // The fetch task drops its sender only when the node stops.
    let fetched = fetch.await.unwrap_or(Err(ReadError::Closed(place.stream)));
    fetched?.block_at(position)
}

/// Fetches in a separate task, so that cancelling one reader does not affect the others.
fn start_fetch(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
    index: &Arc<ObjectIndex>,
    blocks: std::ops::Range<usize>,
) -> Fetch {
    let (answer, fetch) = oneshot::channel();
    let (task, place, index) = (Arc::clone(cold), place.clone(), Arc::clone(index));
    cold.context.tasks.spawn("block-fetch", OnEnd::Continue, async move {
        let fetched = read_run(&task, &place, &index, blocks.clone()).await;
        {
            let mut state = task.blocks.0.lock();
            for number in blocks.clone() {
                state.fetching.remove(&(place.object, index.entries[number].position));
            }
            // Damaged blocks are not cached, so that the next reader asks the store again.
            if let Ok(run) = &fetched
                && run.blocks.iter().all(Result::is_ok)
            {
                let bytes = index.entries[blocks].iter().map(|entry| entry.size).sum();
                state.keep(place.object, run, bytes);
            }
        }
        // All readers may have been cancelled.
        let _ = answer.send(fetched);
        Ok::<_, String>(())
    });
    fetch.shared()
}

/// The blocks of one ranged read that begins at `number`: adjacent blocks of the same stream, or of any checkpoints, up to `window`
/// bytes. It ends before a block that is `expected` already.
fn run_from(
    index: &ObjectIndex,
    number: usize,
    window: u64,
    expected: impl Fn(usize) -> bool,
) -> std::ops::Range<usize> {
    let start = index.entries[number];
    let (mut end, mut bytes) = (number + 1, start.size);
    while let Some(next) = index.entries.get(end) {
        let related =
            next.stream == start.stream || (start.kind, next.kind) == (StreamKind::Meta, StreamKind::Meta);
        if !related || bytes + next.size > window || expected(end) {
            break;
        }
        bytes += next.size;
        end += 1;
    }
    number..end
}

/// Fetches a run. Retries once if a block is damaged, because the damage may have occurred in transit.
pub async fn read_run(
    cold: &ColdReader,
    place: &RangeLocation,
    index: &ObjectIndex,
    blocks: std::ops::Range<usize>,
) -> Result<Arc<BlockRun>, ReadError> {
    let first = fetch_run(cold, place, index, blocks.clone()).await;
    if first.as_ref().is_ok_and(|run| run.blocks.iter().all(Result::is_ok)) {
        return first.map(Arc::new);
    }
    if let Err(ReadError::Store { .. }) = first {
        // The store has done its own retries.
        return first.map(Arc::new);
    }
    let mut run = fetch_run(cold, place, index, blocks).await.map_err(|error| cold.count_damage(error))?;
    for block in &mut run.blocks {
        if let Err(error) = block {
            *block = Err(cold.count_damage(error.clone()));
        }
    }
    Ok(Arc::new(run))
}

async fn fetch_run(
    cold: &ColdReader,
    place: &RangeLocation,
    index: &ObjectIndex,
    blocks: std::ops::Range<usize>,
) -> Result<BlockRun, ReadError> {
    let entries = &index.entries[blocks.clone()];
    let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
        unreachable!("a run has at least the block that was asked for");
    };
    let span = first.position..last.position + last.size;
    let bytes = cold.get(place, span.clone()).await?;
    let positions = entries.iter().map(|entry| entry.position).collect();
    let mut run =
        BlockRun { first_block: blocks.start, positions, blocks: Vec::with_capacity(entries.len()) };
    for (number, entry) in blocks.zip(entries) {
        // The store returned exactly the requested span.
        let from = (entry.position - span.start) as usize;
        let decoded = decode(&bytes.slice(from..from + entry.size as usize), entry);
        run.blocks.push(decoded.map_err(|reason| {
            // The error names the damaged block's own stream.
            let place = RangeLocation { stream: StreamId(entry.stream), ..place.clone() };
            place.damaged(Some((number, entry.first, entry.end)), reason)
        }));
    }
    Ok(run)
}

/// Decodes a block and compares it with its index entry.
pub fn decode(bytes: &Bytes, entry: &IndexEntry) -> Result<Block, String> {
    let block = Block::decode(bytes).map_err(|damage| damage.to_string())?;
    let found = (block.kind, block.stream, block.first(), block.end());
    if found == (entry.kind, entry.stream, entry.first, entry.end) {
        return Ok(block);
    }
    let (_, stream, first, end) = found;
    Err(format!(
        "the block contains offsets {first}..{end} of stream {stream}, which does not match the index"
    ))
}
