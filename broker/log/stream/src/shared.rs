//! What all streams of a broker have in common.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::Image;
use aquifer_objects::{ErrorKind, Store};
use aquifer_runtime::{CancellationToken, Clock, TaskGroup};
use aquifer_spool::Spool;
use aquifer_types::{BrokerEpoch, ClusterId, NodeId, ObjectId, StreamId};
use aquifer_wal::Wal;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::StoreSet;
use crate::cold::ColdReader;
use crate::fence::Fence;
use crate::merge::MergeQueue;
use crate::mirror_replacement::Replacement;
use crate::moved_tails::MovedTails;
use crate::outage::Outage;
use crate::points::CutRequest;
use crate::readiness::Stall;
use crate::segment::Segments;
use crate::stream::StreamInner;
use crate::upload_rate::UploadRate;
use crate::{Backpressure, StreamsConfig};

/// The tag of a record in the WAL, which gives it back once the record is durable.
#[derive(Debug)]
pub(crate) struct Committed {
    pub(crate) stream: Arc<StreamInner>,
    pub(crate) end: u64,
}

/// Handles, limits and counters that streams, uploader and sweeper share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: StreamsConfig,
    pub(crate) wal: Wal<Committed>,
    pub(crate) stores: StoreSet,
    pub(crate) spool: Option<Spool>,
    pub(crate) outage: Outage,
    pub(crate) metadata: MetadataClient,
    pub(crate) clock: Clock,
    pub(crate) tasks: TaskGroup,
    /// Cancelled to end the tasks of this crate, at shutdown or with the node.
    pub(crate) stop: CancellationToken,
    pub(crate) node: NodeId,
    pub(crate) broker_epoch: BrokerEpoch,
    pub(crate) cluster: ClusterId,
    /// The WAL segments of this process.
    pub(crate) segments: Segments,
    /// The result of the last sample of the commit progress.
    pub(crate) stall: Mutex<Stall>,
    pub(crate) cold: ColdReader,
    pub(crate) merging: MergeQueue,
    pub(crate) moved_tails: MovedTails,
    /// Refuses appends.
    pub(crate) closed: AtomicBool,
    /// Whether the store is known to be this cluster's current one.
    pub(crate) fence: Fence,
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
    /// Locked for writing while a restore point is cut.
    pub(crate) coordinator_gate: tokio::sync::RwLock<()>,
    pub(crate) signals: Signals,
    pub(crate) gauges: Gauges,
    #[cfg(test)]
    pub(crate) faults: crate::tests::Faults,
}

/// Signals from and to the uploader, and to the task that rolls segments.
#[derive(Debug)]
pub(crate) struct Signals {
    /// Wakes the uploader.
    pub(crate) wake: Notify,
    /// Wakes who waits for space in the WAL.
    pub(crate) space: Notify,
    /// Tells that checkpoints are to be written again soon.
    pub(crate) renewal: Notify,
    /// Signals an addition to [`Shared::retiring`].
    pub(crate) retired: Notify,
    /// The cut that a restore point waits for.
    pub(crate) cut_request: Mutex<Option<CutRequest>>,
    /// How fast the store takes uploads.
    pub(crate) upload_rate: Mutex<UploadRate>,
    /// Number of flushes that were asked for.
    pub(crate) flush_asked: AtomicU64,
    /// Number of flushes that are done. An error once the uploader has ended.
    pub(crate) flush_done: watch::Sender<Result<u64, String>>,
    /// The latest request to replace a mirror.
    pub(crate) replacement: watch::Sender<Option<Replacement>>,
}

impl Signals {
    /// Asks for an upload of everything that was appended so far. Gives the number of the flush.
    pub(crate) fn ask_flush(&self) -> u64 {
        let asked = self.flush_asked.fetch_add(1, Ordering::AcqRel) + 1;
        self.wake.notify_one();
        asked
    }
}

/// Counters and gauges; see [`crate::StreamStats`].
#[derive(Debug, Default)]
pub(crate) struct Gauges {
    pub(crate) unoffloaded_bytes: AtomicU64,
    pub(crate) uncut_bytes: AtomicU64,
    /// Bytes of all [reservations](crate::Reservation).
    pub(crate) reserved_bytes: AtomicU64,
    pub(crate) tail_cache_bytes: AtomicU64,
    /// How full the WAL is, as the uploader has seen last.
    pub(crate) wal_percent: AtomicU64,
    pub(crate) objects_committed: AtomicU64,
    pub(crate) object_bytes_committed: AtomicU64,
    pub(crate) upload_failures: AtomicU64,
    pub(crate) caught_up_bytes: AtomicU64,
    pub(crate) objects_deleted: AtomicU64,
    pub(crate) ranges_merged: AtomicU64,
    pub(crate) merged_bytes: AtomicU64,
    pub(crate) merge_failures: AtomicU64,
    pub(crate) ranges_sealed: AtomicU64,
}

/// Producers are throttled from this filling of the WAL on, in percent.
const THROTTLE_PERCENT: u64 = 70;
/// Reservations wait from this filling on, in percent. The rest is for appends without a reservation.
pub(crate) const REFUSE_PERCENT: u64 = 90;
/// The longest throttle time, reached just below [`REFUSE_PERCENT`].
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_millis(500);
/// The least value of [`Shared::evictable_limit`].
pub(crate) const EVICTABLE_LIMIT: usize = 1_000;

impl Shared {
    /// The store that new objects are written to.
    pub(crate) fn store(&self) -> &Store {
        self.stores.current(&self.metadata.image())
    }

    /// Whether the store has rejected the last write because it has no space.
    pub(crate) fn is_store_full(&self) -> bool {
        self.store().refusal().is_some_and(|refusal| refusal.kind == ErrorKind::Full)
    }

    /// How full the WAL would be with `more_bytes`, in percent: of the limit for bytes that are not offloaded, or of its files.
    pub(crate) fn fill_percent(&self, more_bytes: u64) -> u64 {
        let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed) + more_bytes;
        let of_limit = waiting.saturating_mul(100) / self.config.unoffloaded_max_bytes.max(1);
        of_limit.max(self.gauges.wal_percent.load(Ordering::Relaxed))
    }

    /// Whether this many bytes can be appended within the limit for bytes that are not offloaded. While there are none, a batch may be
    /// larger than the limit. Otherwise it would be refused for ever.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed);
        waiting == 0 || waiting + bytes <= self.config.unoffloaded_max_bytes
    }

    pub(crate) fn backpressure(&self) -> Backpressure {
        let full = match self.fill_percent(0) {
            ..THROTTLE_PERCENT => 0.0,
            percent @ THROTTLE_PERCENT..REFUSE_PERCENT => {
                let share = (percent + 1 - THROTTLE_PERCENT) as f64;
                share / (REFUSE_PERCENT - THROTTLE_PERCENT) as f64
            }
            _ => return Backpressure::Refuse,
        };
        match LONGEST_PAUSE.mul_f64(full * full).max(self.time_behind()) {
            Duration::ZERO => Backpressure::Free,
            pause => Backpressure::Throttle(pause),
        }
    }

    /// Whether objects are parked in the spool while the store is away.
    pub(crate) fn can_park(&self) -> bool {
        self.spool.as_ref().is_some_and(Spool::is_on)
    }

    /// Whether uploads are late, or the store catches up with the spool. Background work, which needs memory, processors and the store too,
    /// waits then.
    pub(crate) fn is_store_busy(&self) -> bool {
        self.is_uploading_late()
            || self.spool.as_ref().is_some_and(|spool| spool.status().waiting_objects > 0)
    }

    /// Whether more waits for upload than two uploads take.
    pub(crate) fn is_uploading_late(&self) -> bool {
        self.gauges.unoffloaded_bytes.load(Ordering::Relaxed) > 2 * self.config.upload_bytes
    }

    /// How long the store needs for the bytes beyond those that keep it busy. Producers that are throttled for this time are as fast as
    /// the store, and use no more memory. An unavailable store does not throttle them: the WAL takes their records.
    fn time_behind(&self) -> Duration {
        let busy_with = self.config.uploads_in_flight as u64 * self.config.upload_bytes;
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
        gauges.tail_cache_bytes.fetch_add(cache_bytes, Ordering::Relaxed);
        let before = gauges.uncut_bytes.fetch_add(payload_bytes, Ordering::Relaxed);
        let limit = self.config.upload_bytes;
        if before == 0 || (before < limit && before + payload_bytes >= limit) {
            self.signals.wake.notify_one();
        }
    }

    /// Evicts the batches that were offloaded first, until the log caches fit their budget.
    pub(crate) fn evict(&self) {
        self.clean_evictable();
        loop {
            let waiting = self.gauges.unoffloaded_bytes.load(Ordering::Relaxed);
            let budget = self.config.tail_cache_bytes.max(waiting);
            let used = self.gauges.tail_cache_bytes.load(Ordering::Relaxed);
            let Some(excess) = used.checked_sub(budget).filter(|excess| *excess > 0) else { return };
            let Some((stream, end)) = self.evictable.lock().pop_front() else { return };
            let freed = stream.evict(end, excess);
            self.gauges.tail_cache_bytes.fetch_sub(freed, Ordering::Relaxed);
            if freed >= excess {
                // A part of it may still be cached.
                self.evictable.lock().push_front((stream, end));
            }
        }
    }

    /// Removes entries of `evictable` that are no longer cached, as their streams were trimmed or deleted. Looks at those in front, and at
    /// all of them once they are many.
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

/// Whether `node` is responsible for this share of the work that belongs to no partition leader. Shares rotate among the serving brokers.
pub fn is_responsible(image: &Image, node: NodeId, share: u64) -> bool {
    let serving = || image.brokers().filter(|broker| broker.serves());
    let turn = share.checked_rem(serving().count() as u64);
    turn.and_then(|turn| serving().nth(turn as usize)).is_some_and(|broker| broker.node == node)
}

/// The folder of the restore points.
pub const JOURNAL_FOLDER: &str = "cluster-journal";

/// Objects in one folder, as HDFS limits the entries of a directory.
pub const OBJECTS_PER_FOLDER: u64 = 1000;

/// An object's key in the store.
pub fn object_key(object: ObjectId) -> String {
    let number = object.get();
    format!("{}/{number:020}", object_folder(number / OBJECTS_PER_FOLDER))
}

/// The folder of [`OBJECTS_PER_FOLDER`] objects.
pub fn object_folder(folder: u64) -> String {
    format!("data/{folder:017}")
}

/// The inverse of [`object_key`]; `None` for other keys.
pub fn object_of(key: &str) -> Option<ObjectId> {
    let object = ObjectId(key.rsplit('/').next()?.parse().ok()?);
    (object_key(object) == key).then_some(object)
}
