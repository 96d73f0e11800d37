mod copies;
mod coverage;
mod cut;
mod hand_over;
mod owner;
mod placement;
mod retire;

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use aquifer_types::StreamId;
use aquifer_wal::Record;
use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use self::coverage::Coverage;
use self::hand_over::Renewals;
use crate::cold::read_ahead::ReadAhead;
use crate::log_cache::{LogCache, Lookup};
use crate::shared::{Committed, Shared};
use crate::upload::RangeHistory;
use crate::{AppendError, Batch, Durability, OpenError, ReadError, ReadRequest, TimeQuery, TrimError};
pub use aquifer_wal::{Lsn, WalDead};

pub(crate) use self::cut::Cut;
pub use self::owner::{CheckpointReply, CheckpointRequest, NewCheckpoint, StreamOwner};

/// A batch is copied out of its buffer if the buffer is more than this many times larger.
const COPY_WHEN_BUFFER_IS_TIMES: usize = 2;
/// Batches larger than this are never copied, as their buffers cannot be that much larger.
const COPY_AT_MOST_BYTES: usize = 1 << 20;

/// One partition's data stream and its meta stream. Cheap to clone.
#[derive(Clone)]
pub struct Stream(pub(crate) Arc<StreamInner>);

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

pub(crate) struct StreamInner {
    pub(crate) data: StreamId,
    /// Not known before [`bind`](Self::bind), as a recovery sees only data streams.
    meta: OnceLock<StreamId>,
    pub(crate) shared: Arc<Shared>,
    log: Mutex<Log>,
    /// The high watermark, published by the WAL's sink or by the uploader.
    committed: AtomicU64,
    start: AtomicU64,
    removed: AtomicBool,
    /// Whether its topic was deleted with a grace period. It then has no owner, and its batches are uploaded without a checkpoint.
    retired: AtomicBool,
    moved: Notify,
    owner: RwLock<Option<Weak<dyn StreamOwner>>>,
    pub(crate) read_ahead: Mutex<ReadAhead>,
    pub(crate) range_history: Mutex<RangeHistory>,
}

/// The state behind a stream's lock, which is held only briefly.
struct Log {
    cache: LogCache,
    /// Whether the stream is in `Shared::dirty`.
    dirty: bool,
    /// The next offset of the meta stream.
    meta_next: u64,
    coverage: Coverage,
    renewals: Renewals,
}

impl fmt::Debug for StreamInner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("data", &self.data)
            .field("start", &self.start)
            .field("committed", &self.committed)
            .finish_non_exhaustive()
    }
}

impl StreamInner {
    /// A stream whose objects end at `end`.
    pub(crate) fn new(data: StreamId, start: u64, end: u64, shared: Arc<Shared>) -> Self {
        StreamInner {
            data,
            meta: OnceLock::new(),
            log: Mutex::new(Log {
                cache: LogCache::new(end),
                dirty: false,
                meta_next: 0,
                coverage: Coverage::new(None, end),
                renewals: Renewals::Allowed,
            }),
            committed: AtomicU64::new(end),
            start: AtomicU64::new(start),
            removed: AtomicBool::new(false),
            retired: AtomicBool::new(false),
            moved: Notify::new(),
            owner: RwLock::new(None),
            read_ahead: Mutex::default(),
            range_history: Mutex::default(),
            shared,
        }
    }

    /// Adds a batch that was recovered from the WAL. It counts as durable.
    pub(crate) fn recover(self: &Arc<Self>, batch: Batch, lsn: u64) {
        let mut log = self.log.lock();
        self.mark_dirty(&mut log);
        let (bytes, end) = (batch.payload.len() as u64, batch.end);
        let charge = log.cache.push(batch, lsn);
        drop(log);
        self.committed.store(end, Ordering::Release);
        self.shared.appended(bytes, charge);
    }

    /// Sets the meta stream, whose committed end is `next`.
    pub(crate) fn bind(&self, meta: StreamId, next: u64) -> Result<(), OpenError> {
        let replay_from =
            self.shared.context.metadata.image().stream(self.data).and_then(|data| data.replay_from);
        let mut log = self.log.lock();
        match self.meta.set(meta) {
            Ok(()) => {
                log.meta_next = next;
                log.coverage = Coverage::new(replay_from, log.cache.offloaded());
            }
            Err(_) if self.meta.get() == Some(&meta) => {}
            Err(_) => return Err(OpenError::NoSuchStream(meta)),
        }
        Ok(())
    }

    /// The stream of its checkpoints, once it is bound.
    pub(crate) fn meta(&self) -> Option<StreamId> {
        self.meta.get().copied()
    }

    fn mark_dirty(self: &Arc<Self>, log: &mut Log) {
        if !log.dirty {
            log.dirty = true;
            self.shared.dirty.lock().insert(self.data, Arc::clone(self));
        }
    }

    /// Removes the stream from [`Shared::dirty`] if all of its batches are offloaded.
    fn unmark_dirty(&self, log: &mut Log) {
        if log.dirty && log.cache.oldest_unoffloaded_lsn().is_none() {
            log.dirty = false;
            self.shared.dirty.lock().remove(&self.data);
        }
    }

    fn is_closed(&self) -> bool {
        self.removed.load(Ordering::Acquire)
            || self.is_retired()
            || self.shared.signals.closed.load(Ordering::Acquire)
    }

    pub(crate) fn owner(&self) -> Option<Arc<dyn StreamOwner>> {
        self.owner.read().as_ref().and_then(Weak::upgrade)
    }

    /// Moves the high watermark. Called in order, by the WAL's sink or by the uploader.
    pub(crate) fn publish(&self, end: u64) {
        debug_assert!(self.committed_end() <= end, "the high watermark never goes back");
        debug_assert!(end <= self.log.lock().cache.end(), "the high watermark is within the log");
        self.committed.store(end, Ordering::Release);
        if let Some(owner) = self.owner() {
            owner.high_watermark_advanced(end);
        }
        self.moved.notify_waiters();
    }

    /// Everything before `end` is in committed objects. A final range does not count towards the merge backlog.
    pub(crate) fn offloaded(self: &Arc<Self>, end: u64, is_final: bool) {
        let mut log = self.log.lock();
        if self.removed.load(Ordering::Acquire) {
            return;
        }
        let is_durable_in_store = self.shared.context.config.durability == Durability::Store;
        debug_assert!(
            is_durable_in_store || end <= self.committed_end(),
            "only durable batches are uploaded"
        );
        let bytes = log.cache.offload(end);
        self.unmark_dirty(&mut log);
        drop(log);
        self.shared.gauges.unoffloaded_bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.shared.signals.space.notify_waiters();
        self.shared.tier.note_uploaded(self.data, if is_final { 0 } else { bytes });
        self.shared.evictable.lock().push_back((Arc::clone(self), end));
        // Batches that were recovered from the WAL of another mode were durable before.
        if is_durable_in_store && end > self.committed_end() {
            self.publish(end);
        }
    }

    pub(crate) fn evict(&self, to: u64, wanted: u64) -> u64 {
        self.log.lock().cache.evict(to, wanted)
    }

    pub(crate) fn caches_before(&self, offset: u64) -> bool {
        self.log.lock().cache.first() < offset
    }

    pub(crate) fn oldest_unoffloaded_lsn(&self) -> Option<u64> {
        self.log.lock().cache.oldest_unoffloaded_lsn()
    }

    /// Frees the memory of a stream that was deleted, or is led by another broker.
    pub(crate) fn remove(&self) {
        let mut log = self.log.lock();
        if self.removed.swap(true, Ordering::AcqRel) {
            return;
        }
        let (memory, unoffloaded, uncut) = log.cache.clear();
        log.dirty = false;
        self.shared.dirty.lock().remove(&self.data);
        drop(log);
        let gauges = &self.shared.gauges;
        gauges.log_cache_bytes.fetch_sub(memory, Ordering::Relaxed);
        gauges.unoffloaded_bytes.fetch_sub(unoffloaded, Ordering::Relaxed);
        gauges.uncut_bytes.fetch_sub(uncut, Ordering::Relaxed);
        self.shared.signals.space.notify_waiters();
        self.moved.notify_waiters();
    }

    pub(crate) fn start(&self) -> u64 {
        self.start.load(Ordering::Acquire)
    }

    pub(crate) fn committed_end(&self) -> u64 {
        self.committed.load(Ordering::Acquire)
    }

    pub(crate) fn raise_start(&self, start: u64) {
        self.start.fetch_max(start, Ordering::AcqRel);
        self.forget(start);
    }

    /// Evicts the offloaded batches before `to` from the cache.
    pub(crate) fn forget(&self, to: u64) {
        let freed = self.log.lock().cache.evict(to, u64::MAX);
        self.shared.gauges.log_cache_bytes.fetch_sub(freed, Ordering::Relaxed);
    }

    /// Searches the durable batches from `from` on in the cache. Fails if the first of them are no longer cached.
    pub(crate) fn search_cache<R>(
        &self,
        from: u64,
        search: impl for<'b> FnOnce(Box<dyn Iterator<Item = &'b Batch> + 'b>) -> R,
    ) -> Result<R, Evicted> {
        let committed = self.committed_end();
        let log = self.log.lock();
        let batches = log.cache.batches_from(from).ok_or(Evicted)?.filter(|b| b.end <= committed);
        Ok(search(Box::new(batches)))
    }

    /// Reads from the log cache; `None` if the offset is older than it.
    pub(crate) fn read_cached(&self, request: &ReadRequest) -> Option<Result<Vec<Batch>, ReadError>> {
        if self.removed.load(Ordering::Acquire) {
            return Some(Err(ReadError::Closed(self.data)));
        }
        let (start, end) = (self.start(), self.committed_end());
        if request.offset < start || request.offset > end {
            return Some(Err(ReadError::OutOfRange {
                stream: self.data,
                offset: request.offset,
                start,
                end,
            }));
        }
        if request.offset == end {
            return Some(Ok(Vec::new()));
        }
        match self.log.lock().cache.read(request, request.limit.min(end)) {
            Lookup::Here(batches) => Some(Ok(batches)),
            Lookup::Before => None,
        }
    }
}

/// The batches are no longer in the log cache.
#[derive(Debug)]
pub(crate) struct Evicted;

impl Stream {
    /// The data stream's id.
    pub fn id(&self) -> StreamId {
        self.0.data
    }

    /// The meta stream's id.
    pub fn meta_id(&self) -> StreamId {
        *self.0.meta.get().expect("handles are given out for bound streams")
    }

    /// Attaches the partition, once its state was rebuilt from [`load_checkpoint`](Self::load_checkpoint) and [`tail`](Self::tail). Nothing
    /// of the stream is offloaded before.
    pub fn attach(&self, owner: Weak<dyn StreamOwner>) {
        *self.0.owner.write() = Some(owner);
        self.0.shared.signals.wake.notify_one();
    }

    /// Appends a batch, in call order. `batch.first` must equal [`end`](Self::end). The batch becomes
    /// readable once it is durable; pass the returned LSN to [`durable`](Self::durable) to wait for that.
    ///
    /// `buffer_bytes` is the size of the buffer that `batch.payload` keeps alive. A small slice of a large buffer is copied. Pass the
    /// payload's length if the size is unknown.
    ///
    /// Synchronous and without I/O.
    ///
    /// # Errors
    /// Nothing was appended. [`AppendError::Full`] is retriable.
    ///
    /// # Panics
    /// If the batch does not continue the stream, as that would lose records.
    pub fn append(&self, batch: Batch, buffer_bytes: usize) -> Result<Lsn, AppendError> {
        self.append_reserved(batch, buffer_bytes, 0)
    }

    /// [Appends](Self::append) a batch for which the caller holds `reserved_bytes` of a [`Reservation`](crate::Reservation). A batch
    /// within that size never fails with [`AppendError::Full`].
    pub fn append_reserved(
        &self,
        batch: Batch,
        buffer_bytes: usize,
        reserved_bytes: usize,
    ) -> Result<Lsn, AppendError> {
        let Stream(inner) = self;
        let shared = &inner.shared;
        let bytes = batch.payload.len() as u64;
        let batch = copy_small_slice(batch, buffer_bytes);
        let mut log = inner.log.lock();
        if inner.is_closed() {
            return Err(AppendError::Closed(inner.data));
        }
        assert!(batch.first == log.cache.end() && batch.first < batch.end, "appends are contiguous");
        if bytes > reserved_bytes as u64 && !shared.fits(bytes) {
            return Err(self.full());
        }
        // Mark the stream dirty before the WAL assigns an LSN, so that a concurrent trim of the WAL sees the
        // stream.
        inner.mark_dirty(&mut log);
        let record = Record {
            stream: inner.data.get(),
            first_offset: batch.first,
            end_offset: batch.end,
            payload: batch.payload.clone(),
        };
        let tag = Committed { stream: Arc::clone(inner), end: batch.end };
        let reserved_in_wal = if reserved_bytes == 0 { 0 } else { reserved_bytes + Record::OVERHEAD };
        let lsn = match shared.wal.append_reserved(record, tag, reserved_in_wal as u64) {
            Ok(lsn) => lsn,
            Err(error) => {
                inner.unmark_dirty(&mut log);
                return Err(self.refused(error));
            }
        };
        debug_assert!(log.cache.oldest_unoffloaded_lsn() < Some(lsn.0), "a newer batch has a higher LSN");
        let charge = log.cache.push(batch, lsn.0);
        drop(log);
        shared.appended(bytes, charge);
        Ok(lsn)
    }

    /// Why an append of this many bytes would be refused now. Once the stream or the WAL is closed, the answer stays the same.
    pub fn refusal(&self, bytes: usize) -> Option<AppendError> {
        let Stream(inner) = self;
        if inner.is_closed() {
            return Some(AppendError::Closed(inner.data));
        }
        if let Some(error) = inner.shared.wal.refusal() {
            return Some(self.refused(error));
        }
        let in_wal = (bytes + Record::OVERHEAD) as u64;
        let has_room = inner.shared.fits(bytes as u64) && inner.shared.wal.has_capacity(in_wal);
        (!has_room).then(|| self.full())
    }

    fn full(&self) -> AppendError {
        let shared = &self.0.shared;
        AppendError::Full {
            unoffloaded_bytes: shared.gauges.unoffloaded_bytes.load(Ordering::Relaxed),
            limit_bytes: shared.context.config.unoffloaded_max_bytes,
        }
    }

    fn refused(&self, error: aquifer_wal::AppendError) -> AppendError {
        match error {
            aquifer_wal::AppendError::Full { used, limit, .. } => {
                self.0.shared.signals.wake.notify_one();
                AppendError::Full { unoffloaded_bytes: used, limit_bytes: limit }
            }
            aquifer_wal::AppendError::TooLarge(bytes) => AppendError::TooLarge { bytes },
            aquifer_wal::AppendError::Dead(dead) => AppendError::Dead(dead.reason),
            aquifer_wal::AppendError::Closed => AppendError::Closed(self.0.data),
        }
    }

    /// When its records count as durable.
    pub fn durability(&self) -> Durability {
        self.0.shared.context.config.durability
    }

    /// Waits until the record at `lsn`, and all before it, are durable by [`Durability::Wal`].
    ///
    /// # Errors
    /// The WAL failed. The record may be durable or not.
    pub async fn durable(&self, lsn: Lsn) -> Result<(), WalDead> {
        self.0.shared.wal.committed(lsn).await
    }

    /// Waits until the record at `lsn`, and all before it, are synced to this broker's own disk. Until they are on the mirrors too, they
    /// cannot be read, and may be lost with this broker. Without mirrors this is the same as [`durable`](Self::durable).
    ///
    /// # Errors
    /// As for [`durable`](Self::durable).
    pub async fn synced(&self, lsn: Lsn) -> Result<(), WalDead> {
        self.0.shared.wal.synced(lsn).await
    }

    /// Waits until everything before `end` is durable by [`Durability::Store`], that is, in committed objects.
    ///
    /// # Errors
    /// [`AppendError::Closed`]: the stream was deleted, or another broker leads it. [`AppendError::Dead`]: uploads have ended. The records
    /// may be durable or not.
    pub async fn offloaded(&self, end: u64) -> Result<(), AppendError> {
        let Stream(inner) = self;
        let mut flushes = inner.shared.signals.flush_done.subscribe();
        loop {
            let moved = inner.moved.notified();
            tokio::pin!(moved);
            moved.as_mut().enable();
            if inner.committed_end() >= end {
                return Ok(());
            }
            if inner.removed.load(Ordering::Acquire) {
                return Err(AppendError::Closed(inner.data));
            }
            tokio::select! {
                () = moved => {}
                ended = flushes.wait_for(Result::is_err) => {
                    let reason = match ended.as_deref() {
                        Ok(Err(reason)) => reason.clone(),
                        _ => "the storage layer has shut down".to_owned(),
                    };
                    return Err(AppendError::Dead(reason));
                }
            }
        }
    }

    /// First offset that exists.
    pub fn start(&self) -> u64 {
        self.0.start()
    }

    /// Offset after the last batch appended, durable or not.
    pub fn end(&self) -> u64 {
        self.0.log.lock().cache.end()
    }

    /// Offset after the last durable batch: the high watermark. Never goes back.
    pub fn committed_end(&self) -> u64 {
        self.0.committed_end()
    }

    /// Offset after the last batch in committed objects.
    pub fn offloaded_end(&self) -> u64 {
        self.0.log.lock().cache.offloaded()
    }

    /// Waits until the committed end exceeds `beyond`, or the stream is closed. Returns the committed end.
    pub async fn wait_committed(&self, beyond: u64) -> u64 {
        loop {
            let moved = self.0.moved.notified();
            tokio::pin!(moved);
            moved.as_mut().enable();
            let end = self.0.committed_end();
            if end > beyond || self.0.is_closed() {
                return end;
            }
            moved.await;
        }
    }

    /// Reads from the log cache alone, without waiting. `None` if the offset is older than the cache. At the committed end there are no
    /// batches.
    pub fn read_cached(&self, request: &ReadRequest) -> Option<Result<Vec<Batch>, ReadError>> {
        self.0.read_cached(request)
    }

    /// Reads batches in order, starting with the batch that contains the offset.
    ///
    /// The source is this broker's memory if possible, the former leader's memory shortly after a handover,
    /// and otherwise the object store. The result may be shorter than requested. It is empty only at the
    /// committed end, at `request.limit`, or if the first batch is too large and `min_one_batch` is off.
    ///
    /// # Errors
    /// Damaged data is always an error.
    pub async fn read(&self, request: &ReadRequest) -> Result<Vec<Batch>, ReadError> {
        match self.0.read_cached(request) {
            Some(answer) => answer,
            None => self.0.read_cold(*request).await,
        }
    }

    /// The newest committed checkpoint. The batches after it must be replayed, including those in objects.
    ///
    /// # Errors
    /// As for a read.
    pub fn load_checkpoint(&self) -> BoxFuture<'_, Result<Option<Bytes>, ReadError>> {
        Box::pin(self.0.load_checkpoint(self.meta_id()))
    }

    /// The batches that are not in committed objects, to be replayed after the checkpoint.
    pub fn tail(&self) -> Vec<Batch> {
        self.0.log.lock().cache.unoffloaded()
    }

    /// Payload bytes of the tail.
    pub fn tail_bytes(&self) -> u64 {
        self.0.log.lock().cache.unoffloaded_bytes()
    }

    /// Finds a batch by timestamp among those that can be read.
    ///
    /// # Errors
    /// As for a read.
    pub fn find(&self, query: TimeQuery) -> BoxFuture<'_, Result<Option<Batch>, ReadError>> {
        Box::pin(self.0.find(query))
    }

    /// Raises the start of the data stream. Records before it can no longer be read, and objects without other records are deleted. A start
    /// below the present one changes nothing.
    ///
    /// # Errors
    /// The trim can be repeated.
    pub fn trim(&self, new_start: u64) -> BoxFuture<'_, Result<(), TrimError>> {
        Box::pin(async move {
            let left_out = crate::trim::trim(&self.0.shared, vec![(self.0.data, new_start)]).await?;
            left_out.first().map_or(Ok(()), |stream| Err(TrimError::Closed(*stream)))
        })
    }
}

/// Copies a batch out of a much larger buffer, which it would otherwise keep in memory.
fn copy_small_slice(batch: Batch, buffer_bytes: usize) -> Batch {
    let bytes = batch.payload.len();
    if bytes <= COPY_AT_MOST_BYTES && bytes.saturating_mul(COPY_WHEN_BUFFER_IS_TIMES) < buffer_bytes {
        return Batch { payload: batch.payload.copied(), ..batch };
    }
    batch
}
