//! Prefers the disk cache to the store. A read from the cache is verified as a whole, and any failure leads to the store.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use aquifer_spool::{DiskCache, Spool};
use aquifer_types::ObjectId;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::time::{Instant, timeout};

use super::ColdReader;
use crate::{RangeLocation, ReadError};

/// How long the cache may take before the store is asked too.
const HEAD_START: Duration = Duration::from_secs(1);
/// After a read has exceeded its head start, reads get none for this long. If the store fails, they also wait this long for the cache.
const SLOW_PERIOD: Duration = Duration::from_secs(5);

/// Where one attempt of a read gets its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Medium {
    DiskCache,
    StoreOrSpool,
}

impl ColdReader {
    /// The disk cache, if the broker has one.
    pub fn disk_cache(&self) -> Option<&DiskCache> {
        self.spool.as_ref().and_then(Spool::cache)
    }

    /// Whether the disk cache probably has an object.
    pub fn is_cached(&self, object: ObjectId) -> bool {
        self.disk_cache().is_some_and(|cache| cache.has(object))
    }

    /// Reads unverified bytes from the disk cache without delaying the WAL. `None` if the cache lacks them or is slow.
    pub async fn read_cached_in_background(&self, object: ObjectId, range: Range<u64>) -> Option<Bytes> {
        let image = self.context.metadata.image();
        timeout(HEAD_START, self.disk_cache()?.read(&image, object, range, true)).await.ok()?
    }

    pub(super) async fn get_from(
        &self,
        medium: Medium,
        place: &RangeLocation,
        range: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        let (Medium::DiskCache, Some(cache)) = (medium, self.disk_cache()) else {
            return self.get(place, range).await;
        };
        let bytes = cache.read(&self.context.metadata.image(), place.object, range, false).await;
        bytes.ok_or_else(|| ReadError::Store {
            stream: place.stream,
            reason: "the object is not cached".to_owned(),
        })
    }

    /// The result of `cached` if it succeeds in time, and otherwise that of `stored`.
    pub(super) async fn cache_first<T>(
        &self,
        object: ObjectId,
        cached: BoxFuture<'_, Result<T, ReadError>>,
        mut stored: BoxFuture<'_, Result<T, ReadError>>,
    ) -> Result<T, ReadError> {
        let Some(cache) = self.disk_cache().filter(|cache| cache.has(object)) else { return stored.await };
        let mut cached = pin!(async {
            let read = cached.await;
            if let Err(ReadError::Damaged(damage)) = &read {
                cache.found_damaged(object, &damage.reason);
            }
            read.ok()
        });
        if *self.slow_cache_until.lock() <= Instant::now() {
            match timeout(HEAD_START, &mut cached).await {
                Ok(Some(value)) => return Ok(value),
                Ok(None) => return stored.await,
                Err(_) => *self.slow_cache_until.lock() = Instant::now() + SLOW_PERIOD,
            }
        }
        tokio::select! {
            biased;
            value = &mut cached => match value {
                Some(value) => Ok(value),
                None => stored.await,
            },
            result = &mut stored => match result {
                Err(error) => timeout(SLOW_PERIOD, cached).await.ok().flatten().ok_or(error),
                found => found,
            },
        }
    }
}
