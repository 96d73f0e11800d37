//! The cache of objects' indexes. Readers of the same object share one fetch.

use std::collections::HashMap;
use std::sync::Arc;

use aquifer_format::{FOOTER_BYTES, Footer, ObjectIndex};
use aquifer_runtime::OnEnd;
use aquifer_types::ObjectId;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared as SharedFuture};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, oneshot};

use super::ColdReader;
use super::cached::Medium;
use crate::sized_cache::SizedCache;
use crate::{RangeLocation, ReadError};

/// If the size of an object's index is unknown, the first read fetches this many of its last bytes, which usually include the index.
const TAIL_BYTES: u64 = 64 << 10;

type Fetch = SharedFuture<oneshot::Receiver<Result<Arc<ObjectIndex>, ReadError>>>;

#[derive(Debug)]
pub(super) struct IndexCache(Mutex<State>);

#[derive(Debug)]
struct State {
    cached: SizedCache<ObjectId, Arc<ObjectIndex>>,
    /// Readers of state have separate fetches, because they must not wait for a fetch that only tries the
    /// store.
    fetching: HashMap<(ObjectId, bool), Fetch>,
}

impl IndexCache {
    pub(super) fn new(budget: u64) -> Self {
        IndexCache(Mutex::new(State { cached: SizedCache::new(budget), fetching: HashMap::new() }))
    }

    pub(super) fn bytes(&self) -> u64 {
        self.0.lock().cached.bytes()
    }

    pub(super) fn forget(&self, object: ObjectId) {
        self.0.lock().cached.remove(&object);
    }

    pub(super) fn clear(&self) {
        self.0.lock().cached.clear();
    }
}

/// The index of the object at `place`, compared with the metadata.
pub async fn index(cold: &Arc<ColdReader>, place: &RangeLocation) -> Result<Arc<ObjectIndex>, ReadError> {
    if let Some(index) = &place.index {
        return holds(place, Arc::clone(index));
    }
    let object = place.object;
    let fetch = {
        let mut state = cold.indexes.0.lock();
        if let Some(index) = state.cached.get(&object) {
            let index = Arc::clone(index);
            drop(state);
            return holds(place, index);
        }
        state.fetching.entry((object, place.is_state)).or_insert_with(|| start_fetch(cold, place)).clone()
    };
    // The fetch task drops its sender only when the node stops.
    let fetched = fetch.await.unwrap_or(Err(ReadError::Closed(place.stream)));
    holds(place, fetched?)
}

/// Fetches in a separate task, so that cancelling one reader does not affect the others.
fn start_fetch(cold: &Arc<ColdReader>, place: &RangeLocation) -> Fetch {
    let (answer, fetch) = oneshot::channel();
    let (tasks, cold, place) = (&cold.context.tasks, Arc::clone(cold), place.clone());
    tasks.spawn("index-fetch", OnEnd::Continue, async move {
        let fetched = cold.read_index_within(cold.request_slots(&place), &place).await.map(Arc::new);
        {
            let mut state = cold.indexes.0.lock();
            state.fetching.remove(&(place.object, place.is_state));
            if let Ok(index) = &fetched {
                let bytes = size_of_val(index.entries.as_slice()) + size_of::<ObjectIndex>();
                state.cached.insert(place.object, Arc::clone(index), bytes as u64);
            }
        }
        // All readers may have been cancelled.
        let _ = answer.send(fetched);
        Ok::<_, String>(())
    });
    fetch.shared()
}

/// Returns the index if it has the offsets that the metadata lists for `place`.
pub fn holds(place: &RangeLocation, index: Arc<ObjectIndex>) -> Result<Arc<ObjectIndex>, ReadError> {
    check_range(place, &index).map(|()| index)
}

/// Checks that an index has the offsets that the metadata names for `place`.
pub fn check_range(place: &RangeLocation, index: &ObjectIndex) -> Result<(), ReadError> {
    let blocks = &index.entries[index.blocks_of(place.stream.get())];
    let held = blocks.first().zip(blocks.last()).map(|(first, last)| (first.first, last.end));
    if held == Some((place.first, place.end)) {
        return Ok(());
    }
    let reason = match held {
        Some((first, end)) => format!("the object's index lists offsets {first}..{end} for the stream"),
        None => "the object's index does not list the stream".to_owned(),
    };
    Err(place.damaged(None, reason))
}

impl ColdReader {
    /// Reads the index of an object without the index cache.
    pub fn read_checked_index<'a>(
        &'a self,
        place: &'a RangeLocation,
    ) -> BoxFuture<'a, Result<ObjectIndex, ReadError>> {
        self.read_index_within(&self.state_slots, place)
    }

    /// Only a read from the store or the spool takes one of the `slots`.
    fn read_index_within<'a>(
        &'a self,
        slots: &'a Semaphore,
        place: &'a RangeLocation,
    ) -> BoxFuture<'a, Result<ObjectIndex, ReadError>> {
        let stored = Box::pin(async move {
            let _slot = slots.acquire().await;
            let mut fetched = self.read_index(Medium::StoreOrSpool, place).await;
            if matches!(fetched, Err(ReadError::Damaged(_) | ReadError::Missing { .. })) {
                // The bytes may have been damaged in transit: only damage that a second fetch finds too is reported.
                fetched = self.read_index(Medium::StoreOrSpool, place).await;
            }
            fetched.map_err(|error| self.count_damage(error))
        });
        Box::pin(self.cache_first(place.object, |medium| self.read_index(medium, place).boxed(), stored))
    }

    async fn read_index(&self, medium: Medium, place: &RangeLocation) -> Result<ObjectIndex, ReadError> {
        let object_bytes = place.object_bytes;
        if object_bytes < FOOTER_BYTES as u64 {
            return Err(place.damaged(None, format!("{object_bytes} bytes is too small for a valid object")));
        }
        // An excerpt may have nothing in front of the index.
        let from = object_bytes.saturating_sub(match self.has_excerpt(place) {
            _ if place.index_bytes >= FOOTER_BYTES as u64 => place.index_bytes,
            true => FOOTER_BYTES as u64,
            false => TAIL_BYTES,
        });
        let get = |range| self.get_from(medium, place, range);
        let tail = get(from..object_bytes).await?;
        let wrong = |damage: aquifer_format::IndexDamage| place.damaged(None, damage.to_string());
        let footer = Footer::decode(&tail, object_bytes).map_err(wrong)?;
        if footer.object != place.object.get() {
            return Err(
                place.damaged(None, format!("the object identifies itself as object {}", footer.object))
            );
        }
        if footer.cluster != *self.context.cluster.get().as_bytes() {
            return Err(place.damaged(None, "the object belongs to another cluster".to_owned()));
        }
        let index_end = footer.index_position + footer.index_bytes;
        let index = if footer.index_position >= from {
            // Both positions are within the tail, because the footer was verified to follow the index.
            tail.slice((footer.index_position - from) as usize..(index_end - from) as usize)
        } else {
            get(footer.index_position..index_end).await?
        };
        ObjectIndex::decode(&index, &footer).map_err(wrong)
    }
}
