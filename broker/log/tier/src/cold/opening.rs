//! The reads that open a partition: the location of its checkpoint, and the headers of the batches after it.
//!
//! After a takeover, thousands of partitions need small parts of the same objects. These parts have their own caches, because the complete
//! indexes of the objects would evict each other.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_format::{Header, HeaderBlock, IndexEntry, ObjectIndex, StreamKind};
use aquifer_runtime::OnEnd;
use aquifer_types::ObjectId;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::{ColdReader, WIDEST_WINDOW, index, read_run};
use crate::sized_cache::SizedCache;
use crate::{RangeLocation, ReadError};

/// The memory of each of the two caches.
const CACHE_BYTES: u64 = 24 << 20;
/// Partitions open in bursts, so the memory of an entry is freed after this time.
const CACHE_TIME: Duration = Duration::from_secs(5);

type Fetch<T> = Shared<oneshot::Receiver<Result<Arc<T>, ReadError>>>;
/// An object, and a position in it.
type Key = (ObjectId, u64);

#[derive(Debug, Default)]
pub(super) struct OpeningCache {
    indexes: Fetches<ObjectIndex>,
    headers: Fetches<HeaderBlock>,
}

impl OpeningCache {
    pub(super) fn clear(&self) {
        self.indexes.0.lock().clear();
        self.headers.0.lock().clear();
    }
}

/// Fetches that are running, or have succeeded recently.
#[derive(Debug)]
struct Fetches<T>(Arc<Mutex<SizedCache<Key, Fetch<T>>>>);

impl<T> Default for Fetches<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(SizedCache::new(CACHE_BYTES))))
    }
}

impl<T: Send + Sync + 'static> Fetches<T> {
    /// Joins the fetch of a position, or starts `read`, which returns the value and its size. It runs in a separate task, so that
    /// cancelling one reader does not affect the others.
    fn get<F: Future<Output = Result<(T, usize), ReadError>> + Send + 'static>(
        &self,
        cold: &Arc<ColdReader>,
        place: &RangeLocation,
        position: u64,
        read: impl FnOnce(Arc<ColdReader>, RangeLocation) -> F,
    ) -> Fetch<T> {
        let (key, mut fetches) = ((place.object, position), self.0.lock());
        if let Some(fetch) = fetches.get(&key) {
            return fetch.clone();
        }
        let (answer, fetch) = oneshot::channel();
        let fetch = fetch.shared();
        fetches.insert(key, fetch.clone(), 0);
        drop(fetches);
        let reading = Box::pin(read(Arc::clone(cold), place.clone()));
        let (fetches, kept, stop) = (Arc::clone(&self.0), fetch.clone(), cold.context.stop.clone());
        cold.context.tasks.spawn("state-fetch", OnEnd::Continue, async move {
            match stop.run_until_cancelled(reading).await {
                Some(Ok((value, bytes))) => {
                    fetches.lock().insert(key, kept, bytes as u64);
                    let _ = answer.send(Ok(Arc::new(value)));
                    let _ = timeout(CACHE_TIME, stop.cancelled()).await;
                    fetches.lock().remove(&key);
                }
                Some(Err(error)) => {
                    fetches.lock().remove(&key);
                    let _ = answer.send(Err(error));
                }
                None => {}
            }
            Ok::<_, Infallible>(())
        });
        fetch
    }
}

/// The index of the object at `place`, with only its checkpoints and header blocks.
pub async fn state_index(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
) -> Result<Arc<ObjectIndex>, ReadError> {
    let fetch = cold.opening.indexes.get(cold, place, 0, |cold, place| async move {
        let whole = index(&cold, &place).await?;
        let entries = whole.entries.iter().filter(|entry| entry.kind == StreamKind::Meta).copied().collect();
        let part = ObjectIndex { origin: whole.origin, entries, headers: whole.headers.clone() };
        let bytes = size_of::<ObjectIndex>() + part.all_blocks().count() * size_of::<IndexEntry>();
        Ok((part, bytes))
    });
    fetch.await.unwrap_or(Err(ReadError::Closed(place.stream)))
}

/// The headers of some batches of a range that no checkpoint covers, beginning with the batch that contains `from`, and the offset after
/// these batches.
pub fn read_headers(
    cold: &Arc<ColdReader>,
    place: RangeLocation,
    from: u64,
) -> BoxFuture<'_, Result<(Vec<Header>, u64), ReadError>> {
    Box::pin(async move {
        let (stream, place) = (place.stream.get(), RangeLocation { is_state: true, ..place });
        if let Some(&entry) = state_index(cold, &place).await?.header_block_at(stream, from) {
            match header_block(cold, &place, entry).await.map(|block| block.starting_at(stream, from)) {
                Ok(headers) if !headers.is_empty() => {
                    return Ok((headers, if entry.stream == stream { entry.end } else { place.end }));
                }
                // The records contain the same headers. They are needed for older batches if a checkpoint was lost.
                Ok(_) | Err(ReadError::Damaged(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Box::pin(read_from_records(cold, &place, from)).await
    })
}

async fn header_block(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
    entry: IndexEntry,
) -> Result<Arc<HeaderBlock>, ReadError> {
    let fetch = cold.opening.headers.get(cold, place, entry.position, |cold, place| async move {
        let run = read_run(&cold, &place, &ObjectIndex::partial(vec![entry]), 0..1).await?;
        let block =
            HeaderBlock::decode(run.block(0)?).map_err(|damage| place.damaged(None, damage.to_string()))?;
        let bytes = block.memory_bytes();
        Ok((block, bytes))
    });
    fetch.await.unwrap_or(Err(ReadError::Closed(place.stream)))
}

/// Reads only the blocks of the range, because the excerpt of an object without header blocks has no adjacent ones.
async fn read_from_records(
    cold: &Arc<ColdReader>,
    place: &RangeLocation,
    from: u64,
) -> Result<(Vec<Header>, u64), ReadError> {
    let (stream, index) = (place.stream.get(), index(cold, place).await?);
    let first = index.block_at(stream, from).expect("the index was checked to contain the range");
    let rest = &index.entries[first..index.blocks_of(stream).end];
    let end = first + rest.partition_point(|entry| entry.position <= rest[0].position + WIDEST_WINDOW);
    let (run, mut headers) = (read_run(cold, place, &index, first..end).await?, Vec::new());
    for number in first..end {
        headers.extend(run.block(number)?.batches.iter().filter(|batch| batch.end > from).map(Header::of));
    }
    Ok((headers, index.entries[end - 1].end))
}
