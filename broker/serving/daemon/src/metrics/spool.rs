//! Metrics of the spool, which holds objects during an object store outage, and of the disk cache.

use std::fmt::Result;
use std::time::Duration;

use aquifer_stream::Streams;

use super::catalog;
use super::encoder::Encoder;

pub(super) fn write(out: &mut Encoder<'_>, streams: &Streams) -> Result {
    let Some(status) = streams.spool_status() else { return Ok(()) };
    let seconds = |time: Option<Duration>| time.map_or(0, |time| time.as_secs().max(1));
    out.single(catalog::STORE_AWAY, seconds(streams.outage()))?;
    out.single(catalog::SPOOL_USED, status.used_bytes)?;
    out.single(catalog::SPOOL_ROOM, status.room_bytes)?;
    out.single(catalog::SPOOL_FULL_IN, seconds(status.full_in))?;
    out.single(catalog::SPOOL_WAITING_OBJECTS, status.waiting_objects)?;
    out.single(catalog::SPOOL_WAITING_BYTES, status.waiting_bytes)?;
    out.single(catalog::SPOOL_STORED_IN, seconds(status.stored_in))?;
    out.single(catalog::SPOOL_SINGLE_COPY, status.single_objects)?;
    out.single(catalog::SPOOL_UNREADABLE, status.unreadable_objects)?;
    out.single(catalog::SPOOL_UPLOADED, streams.stats().caught_up_bytes)?;
    let Some(cache) = streams.cache_status() else { return Ok(()) };
    out.single(catalog::DISK_CACHE_BYTES, cache.bytes)?;
    out.single(catalog::DISK_CACHE_LIMIT, cache.limit_bytes)?;
    out.single(catalog::DISK_CACHE_QUEUED, cache.queued_bytes)?;
    out.single(catalog::DISK_CACHE_HITS, cache.hit_bytes)?;
    out.single(catalog::DISK_CACHE_MISSES, cache.miss_bytes)?;
    out.single(catalog::DISK_CACHE_WRITTEN, cache.written_bytes)?;
    out.single(catalog::DISK_CACHE_SKIPPED, cache.skipped_objects)?;
    out.single(catalog::DISK_CACHE_DAMAGED, cache.damaged_objects)
}
