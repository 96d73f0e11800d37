//! The state that all open streams of a broker share.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_runtime::Pool;
use aquifer_sizing::LOG_CACHE_BYTES;
use aquifer_tier::{Context, Tier};
use aquifer_types::StreamId;
use aquifer_wal::Wal;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::Backpressure;
use crate::cold::readers::Readers;
use crate::gauges::{Gauges, LONGEST_PAUSE};
use crate::moved_tails::MovedTails;
use crate::segment::Segments;
use crate::signals::Signals;
use crate::stream::StreamInner;

/// The tag of a WAL record. The WAL returns the tag once the record is durable.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) stream: Arc<StreamInner>,
    pub(crate) end: u64,
}

/// The state of all open streams. Only streams and the tasks that upload their batches have it; other tasks get single handles.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) context: Arc<Context>,
    pub(crate) tier: Tier,
    pub(crate) wal: Wal<Committed>,
    /// The WAL segments of this process.
    pub(crate) segments: Arc<Segments>,
    pub(crate) readers: Readers,
    /// The threads that encode uploads of small batches.
    pub(crate) encoders: Pool,
    pub(crate) moved_tails: MovedTails,
    pub(crate) streams: Mutex<HashMap<StreamId, Arc<StreamInner>>>,
    /// Streams with batches that are not offloaded. May be locked while a stream's lock is held, never the other way round.
    pub(crate) dirty: Mutex<BTreeMap<StreamId, Arc<StreamInner>>>,
    /// Streams whose next upload has a checkpoint even without new batches.
    pub(crate) renewing: Mutex<BTreeMap<StreamId, Arc<StreamInner>>>,
    /// Offloaded batches in log caches, in the order of eviction: each entry is a stream and the end of a part of it.
    pub(crate) evictable: Mutex<VecDeque<(Arc<StreamInner>, u64)>>,
    /// Once `evictable` has this many entries, those that are no longer cached are removed.
    pub(crate) evictable_limit: AtomicUsize,
    /// Streams of deleted topics whose last batches have not been flushed yet.
    pub(crate) retiring: Mutex<Vec<Arc<StreamInner>>>,
    pub(crate) signals: Arc<Signals>,
    pub(crate) gauges: Arc<Gauges>,
    #[cfg(test)]
    pub(crate) faults: crate::tests::Faults,
}

/// The WAL usage, in percent, from which producers are throttled.
const THROTTLE_PERCENT: u64 = 70;
/// The WAL usage, in percent, from which reservations wait. The remainder is for appends without a
/// reservation.
pub(crate) const REFUSE_PERCENT: u64 = 90;
/// The least value of [`Shared::evictable_limit`].
pub(crate) const EVICTABLE_LIMIT: usize = 1_000;

impl Shared {
    /// How full the WAL would be with `more_bytes`, in percent: of the limit for bytes that are not offloaded, or of its files.
    pub(crate) fn fill_percent(&self, more_bytes: u64) -> u64 {
        let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed) + more_bytes;
        let of_limit = waiting.saturating_mul(100) / self.context.config.unoffloaded_max_bytes.max(1);
        of_limit.max(self.gauges.wal_percent.load(Ordering::Relaxed))
    }

    /// The same as producers see it: uploads from the spool share the memory, but they alone throttle no producer. During an
    /// outage, such an upload is only a probe, and producers get the whole WAL.
    pub(crate) fn pressure_percent(&self, more_bytes: u64) -> u64 {
        let most = self.context.config.unoffloaded_max_bytes / 4;
        let catching_up = self.gauges.catching_up_bytes.load(Ordering::Relaxed).min(most);
        let counts = catching_up > 0 && !self.tier.access.outage.is_on();
        self.fill_percent(more_bytes + if counts { catching_up } else { 0 })
    }

    /// Whether this many bytes fit within the limit for unoffloaded bytes. If the backlog is empty, a batch
    /// may exceed the limit, because it could otherwise never be accepted.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed);
        waiting == 0 || waiting + bytes <= self.context.config.unoffloaded_max_bytes
    }

    pub(crate) fn is_wal_full(&self) -> bool {
        self.fill_percent(0) >= REFUSE_PERCENT
    }

    pub(crate) fn is_blocked_by_merging(&self) -> bool {
        self.tier.merge_pressure() >= 1.0
    }

    pub(crate) fn backpressure(&self) -> Backpressure {
        if self.is_blocked_by_merging() {
            return Backpressure::Refuse;
        }
        let wal = match self.pressure_percent(0) {
            ..THROTTLE_PERCENT => 0.0,
            percent @ THROTTLE_PERCENT..REFUSE_PERCENT => {
                let share = (percent + 1 - THROTTLE_PERCENT) as f64;
                share / (REFUSE_PERCENT - THROTTLE_PERCENT) as f64
            }
            _ => return Backpressure::Refuse,
        };
        let full = self.tier.merge_pressure().max(wal);
        match LONGEST_PAUSE.mul_f64(full * full).max(self.time_behind()) {
            Duration::ZERO => Backpressure::Free,
            pause => Backpressure::Throttle(pause),
        }
    }

    /// Whether uploads are lagging, or spooled objects are being uploaded. Background work then waits,
    /// because it competes for memory, CPU and the store.
    pub(crate) fn is_store_busy(&self) -> bool {
        self.gauges.is_uploading_late()
            || self.tier.access.spool.as_ref().is_some_and(|spool| spool.status().waiting_objects > 0)
    }

    /// How long the store needs for the bytes beyond those that keep it busy. Producers that are throttled for this time are as fast as
    /// the store, and use no more memory. An unavailable store does not throttle them: the WAL takes their records.
    fn time_behind(&self) -> Duration {
        let busy_with = self.gauges.pace().bytes_in_flight();
        let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed);
        match waiting.saturating_sub(busy_with) {
            0 => Duration::ZERO,
            more => self.signals.upload_rate.lock().time_for(more, Instant::now()).min(LONGEST_PAUSE),
        }
    }

    /// Counts an append, and wakes the uploader for the first byte and for a full upload.
    pub(crate) fn appended(&self, payload_bytes: u64, cache_bytes: u64) {
        let gauges = &self.gauges;
        gauges.unoffloaded_bytes.fetch_add(payload_bytes, Ordering::Relaxed);
        gauges.log_cache_bytes.fetch_add(cache_bytes, Ordering::Relaxed);
        let before = gauges.uncut_bytes.fetch_add(payload_bytes, Ordering::Relaxed);
        let limit = gauges.shortened(gauges.pace().bytes);
        if before == 0 || (before < limit && before + payload_bytes >= limit) {
            self.signals.wake.notify_one();
        }
    }

    fn log_cache_budget(&self) -> u64 {
        let (config, waiting) = (&self.context.config, self.gauges.unoffloaded_bytes.load(Ordering::Relaxed));
        let wanted = match config.log_cache_age {
            Some(_) => LOG_CACHE_BYTES.max(waiting + self.gauges.recent_bytes.load(Ordering::Relaxed)),
            None => u64::MAX,
        };
        config.log_cache_bytes.min(wanted).max(waiting)
    }

    /// Evicts the batches that were offloaded first, until the log caches fit their budget.
    pub(crate) fn evict(&self) {
        self.clean_evictable();
        loop {
            let budget = self.log_cache_budget();
            let used = self.gauges.log_cache_bytes.load(Ordering::Relaxed);
            let Some(excess) = used.checked_sub(budget).filter(|excess| *excess > 0) else { return };
            let Some((stream, end)) = self.evictable.lock().pop_front() else { return };
            let freed = stream.evict(end, excess);
            self.gauges.log_cache_bytes.fetch_sub(freed, Ordering::Relaxed);
            if freed >= excess {
                // A part of it may still be cached.
                self.evictable.lock().push_front((stream, end));
            }
        }
    }

    /// Removes the entries of `evictable` whose streams were trimmed or deleted. Normally checks only the
    /// front of the queue, and scans all entries once there are many.
    fn clean_evictable(&self) {
        loop {
            let Some((stream, end)) = self.evictable.lock().pop_front() else { return };
            if stream.caches_before(end) {
                self.evictable.lock().push_front((stream, end));
                break;
            }
        }
        let known = self.evictable.lock().len();
        if known < self.evictable_limit.load(Ordering::Relaxed) {
            return;
        }
        // Without the lock, as this takes the lock of every stream.
        let mut cached = std::mem::take(&mut *self.evictable.lock());
        cached.retain(|(stream, end)| stream.caches_before(*end));
        self.evictable_limit.store((2 * cached.len()).max(EVICTABLE_LIMIT), Ordering::Relaxed);
        let mut evictable = self.evictable.lock();
        cached.append(&mut evictable);
        *evictable = cached;
    }

    /// Breaks the reference cycle between streams and this state. Only after the tasks have ended.
    pub(crate) fn dissolve(&self) {
        self.streams.lock().clear();
        self.dirty.lock().clear();
        self.renewing.lock().clear();
        self.retiring.lock().clear();
        self.evictable.lock().clear();
    }
}
