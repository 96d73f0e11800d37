//! Selects the source of an object's bytes: the store, the spool or an excerpt.

use std::ops::Range;
use std::time::Duration;

use aquifer_format::{Footer, IndexEntry, ObjectIndex, StreamKind};
use aquifer_image::Image;
use aquifer_spool::{Excerpt, Spool};
use aquifer_types::StreamId;
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use super::ColdReader;
use super::runs::decode;
use crate::{RangeLocation, ReadError, marker, object_key, state};

/// How long brokers may take to send a part of an excerpt before the store is asked too.
const HEAD_START: Duration = Duration::from_millis(200);
/// The pause before the brokers are queried again while the store does not respond. A broker with the excerpt
/// may be starting.
const ASK_AGAIN: Duration = Duration::from_millis(500);

impl ColdReader {
    /// Reads a range of the object at `place`, without the disk cache.
    pub async fn get(&self, place: &RangeLocation, range: Range<u64>) -> Result<Bytes, ReadError> {
        let bytes = match &self.spool {
            Some(spool) => self.get_with(spool, place, range).await?,
            None => self.get_stored(place, range).await?,
        };
        self.fetched(bytes.len() as u64);
        Ok(bytes)
    }

    /// Whether brokers should have the range at `place` in an excerpt.
    pub(super) fn has_excerpt(&self, place: &RangeLocation) -> bool {
        place.is_state && self.spool.as_ref().is_some_and(|spool| spool.keeps_excerpt(place.object))
    }

    async fn get_stored(&self, place: &RangeLocation, range: Range<u64>) -> Result<Bytes, ReadError> {
        let key = object_key(place.object);
        let error = match self
            .stores
            .read(&self.context.metadata.image(), |store| store.get_range(&key, range.clone()))
            .await
        {
            Ok(bytes) => {
                if let Some(cache) = self.disk_cache() {
                    cache.note_miss(bytes.len() as u64);
                }
                return Ok(bytes);
            }
            Err(error) => place.store_error(error),
        };
        // An object that the wrong store lacks is not lost, so readers retry.
        let image = self.context.metadata.image();
        let store = self.stores.current(&image);
        if error.is_missing()
            && image.is_stored(place.object)
            && !marker::is_current(store, &image).await.unwrap_or(false)
        {
            let reason = format!(
                "'{}' has not been verified as the cluster's current object store, and {error}",
                store.url()
            );
            return Err(ReadError::Store { stream: place.stream, reason });
        }
        Err(error)
    }

    async fn get_with(
        &self,
        spool: &Spool,
        place: &RangeLocation,
        range: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        let read = || spool.read(place.object, range.clone());
        let is_parked = || self.context.metadata.image().parked(place.object).is_some();
        if is_parked() {
            match read().await {
                Ok(bytes) => return Ok(bytes),
                Err(said) if is_parked() => {
                    let reason = format!(
                        "object {} has not been uploaded yet, and no spool replica could be read: {said}",
                        place.object
                    );
                    return Err(ReadError::Store { stream: place.stream, reason });
                }
                // The object has been uploaded meanwhile.
                Err(_) => {}
            }
        }
        if !self.has_excerpt(place) {
            return self.get_stored(place, range).await;
        }
        if let Ok(Ok(bytes)) = timeout(HEAD_START, read()).await {
            return Ok(bytes);
        }
        let excerpt = async {
            loop {
                match read().await {
                    Ok(bytes) => return bytes,
                    Err(_) => sleep(ASK_AGAIN).await,
                }
            }
        };
        let error = tokio::select! {
            biased;
            bytes = excerpt => return Ok(bytes),
            stored = self.get_stored(place, range.clone()) => match stored {
                Ok(bytes) => return Ok(bytes),
                Err(error) => error,
            },
        };
        // The store may have failed sooner than a broker could answer.
        read().await.map_err(|_| error)
    }
}

/// Reads an object's excerpt: its state, header blocks, index and footer. All of it is verified, because readers prefer an
/// excerpt to the store, so damage in transit would persist.
pub async fn read_excerpt(
    cold: &ColdReader,
    image: &Image,
    place: &RangeLocation,
) -> Result<Excerpt, ReadError> {
    let index = cold.read_checked_index(place).await?;
    let mut excerpt = Excerpt::default();
    let range_of = |entry: &IndexEntry| image.range_at(StreamId(entry.stream), entry.end - 1);
    // The excerpt of an object that was spooled has no header blocks, so they are requested only while a replay needs them.
    // The index names only the last stream of a header block, so the data blocks are examined instead.
    let mut ranges = index.entries.iter().filter(|entry| entry.kind == StreamKind::Data).filter_map(range_of);
    let has_headers = ranges.any(|range| range.object == place.object && state::is_replayed(image, &range));
    let is_kept = |entry: &&IndexEntry| match entry.kind {
        // Include outdated checkpoints, because adjacent checkpoints are read together.
        StreamKind::Meta => true,
        StreamKind::Headers => has_headers,
        StreamKind::Data | StreamKind::Manifest => range_of(entry).is_some_and(|range| {
            // An object without header blocks is replayed from its records.
            (index.headers.is_empty() && state::is_replayed(image, &range))
                || image.stream(range.stream).is_some_and(|stream| state::is_state(image, stream))
        }),
    };
    let kept: Vec<_> = index.all_blocks().filter(is_kept).collect();
    for run in kept.chunk_by(|before, next| before.position + before.size == next.position) {
        let (first, last) = (run[0].position, run[run.len() - 1]);
        let bytes = cold.get(place, first..last.position + last.size).await?;
        for entry in run {
            let from = (entry.position - first) as usize;
            let block = bytes.slice(from..from + entry.size as usize);
            decode(&block, entry).map_err(|reason| place.damaged(None, reason))?;
        }
        excerpt.push(first, bytes);
    }
    let position = index.all_blocks().next_back().map_or(0, |last| last.position + last.size);
    let tail = cold.get(place, position..place.object_bytes).await?;
    let checked = Footer::decode(&tail, place.object_bytes).and_then(|footer| {
        ObjectIndex::decode(tail.get(..footer.index_bytes as usize).unwrap_or_default(), &footer)
    });
    checked.map_err(|damage| place.damaged(None, damage.to_string()))?;
    excerpt.push(position, tail);
    Ok(excerpt)
}
