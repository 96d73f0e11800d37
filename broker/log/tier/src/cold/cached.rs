//! The order of a read's sources: the own disk cache, the store, and the caches of other brokers.
//!
//! A read is verified as a whole. If a source fails or is slow, the next one is asked. Only errors of the store reach the reader.

use std::ops::Range;
use std::pin::pin;
use std::time::Duration;

use aquifer_spool::{DiskCache, Spool};
use aquifer_types::ObjectId;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::ColdReader;
use crate::{RangeLocation, ReadError};

/// How long a source may take before the next one is asked too.
const HEAD_START: Duration = Duration::from_secs(1);
/// A source that was overtaken gets no head start for this long. If the store fails, a read also waits this long for a cache.
const SLOW_PERIOD: Duration = Duration::from_secs(5);

type Read<'a, T> = BoxFuture<'a, Result<T, ReadError>>;

/// Where one attempt of a read gets its bytes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Medium {
    OwnCache,
    StoreOrSpool,
    OtherCache,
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

    /// Reads unverified bytes from the disk cache. `None` if the cache lacks them or is slow.
    pub async fn read_cached_in_background(&self, object: ObjectId, range: Range<u64>) -> Option<Bytes> {
        let image = self.context.metadata.image();
        timeout(HEAD_START, self.disk_cache()?.read(&image, object, range)).await.ok()?
    }

    pub(super) async fn get_from(
        &self,
        medium: Medium,
        place: &RangeLocation,
        range: Range<u64>,
    ) -> Result<Bytes, ReadError> {
        let bytes = match (medium, self.spool.as_ref().zip(self.disk_cache())) {
            (Medium::OwnCache, Some((_, cache))) => {
                cache.read(&self.context.metadata.image(), place.object, range).await
            }
            (Medium::OtherCache, Some((spool, _))) => spool.read_other_cache(place.object, range).await,
            _ => return self.get(place, range).await,
        };
        bytes.ok_or_else(|| ReadError::Store {
            stream: place.stream,
            reason: "the object is not cached".to_owned(),
        })
    }

    /// The result of a read of the own cache if it succeeds in time, and otherwise that of the store or of another broker's cache.
    pub(super) async fn cache_first<'a, T>(
        &self,
        object: ObjectId,
        cached: impl Fn(Medium) -> Read<'a, T>,
        stored: Read<'_, T>,
    ) -> Result<T, ReadError> {
        let Some(cache) = self.disk_cache() else { return stored.await };
        let mut stored = pin!(self.store_first(&cached, stored));
        if !cache.has(object) {
            return stored.await;
        }
        let mut own = pin!(async {
            let read = cached(Medium::OwnCache).await;
            if let Err(ReadError::Damaged(damage)) = &read {
                cache.found_damaged(object, &damage.reason);
            }
            read.ok()
        });
        let found = tokio::select! {
            biased;
            found = &mut own => found,
            result = self.own_cache_lead.before(&mut stored) => match result {
                Ok(value) => Some(value),
                Err(error) => return timeout(SLOW_PERIOD, own).await.ok().flatten().ok_or(error),
            },
        };
        match found {
            Some(value) => Ok(value),
            None => stored.await,
        }
    }

    async fn store_first<'a, T>(
        &self,
        cached: &impl Fn(Medium) -> Read<'a, T>,
        stored: Read<'_, T>,
    ) -> Result<T, ReadError> {
        let other = async {
            loop {
                match cached(Medium::OtherCache).await {
                    // The broker that has the object may be starting.
                    Err(ReadError::Store { .. }) => {}
                    result => return result,
                }
                sleep(HEAD_START).await;
            }
        };
        let error = tokio::select! {
            biased;
            result = stored => match result {
                Err(error @ (ReadError::Store { .. } | ReadError::Missing { .. } | ReadError::Damaged(_))) => error,
                result => return result,
            },
            Ok(value) = self.store_lead.before(other) => return Ok(value),
        };
        let Ok(Ok(value)) = timeout(SLOW_PERIOD, cached(Medium::OtherCache)).await else { return Err(error) };
        // The reader does not see the error, but a lost object must still be reported and healed.
        self.count_damage(error);
        Ok(value)
    }
}

/// The head start of a preferred source.
#[derive(Debug, Default)]
pub(super) struct HeadStart {
    /// When the next source has last succeeded in spite of it.
    overtaken: Mutex<Option<Instant>>,
}

impl HeadStart {
    /// Delays the read of the next source.
    async fn before<T>(&self, read: impl Future<Output = Result<T, ReadError>>) -> Result<T, ReadError> {
        if self.overtaken.lock().is_some_and(|at| at.elapsed() < SLOW_PERIOD) {
            return read.await;
        }
        sleep(HEAD_START).await;
        read.await.inspect(|_| *self.overtaken.lock() = Some(Instant::now()))
    }
}
