use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::{Broker, Image, Topic};
use aquifer_objects::StoreError;
use aquifer_runtime::Histogram;
use aquifer_spool::SpoolStatus;
use aquifer_tier::{OpenStreams, Tier, fence};
use aquifer_types::{BrokerEpoch, NodeId, SegmentId, StreamId};
use aquifer_wal::Record;
use futures::future::BoxFuture;
use tokio::time::timeout;
use tracing::{error, info, warn};

use crate::mirror_replacement::Replacement;
use crate::shared::Shared;
use crate::stream::StreamInner;
use crate::upload::oldest_needed;
use crate::{
    Backpressure, Durability, MergePolicy, OpenError, Reservation, ShutdownError, StoreSet, Stream,
    TrimError, catch_up, segment,
};

/// How long the WAL may take to write its last frames at a shutdown. With too few mirrors it would wait for ever.
const CLOSE_LIMIT: Duration = Duration::from_secs(10);

/// How long a shutdown waits for this broker's spooled objects to be uploaded. Other holders, or the next
/// start, upload the rest.
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

/// Interval between two attempts to reserve space in the WAL.
const SPACE_INTERVAL: Duration = Duration::from_millis(50);

/// Counters and gauges of all streams of a broker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StreamStats {
    /// Payload bytes that only the WAL and memory hold.
    pub unoffloaded_bytes: u64,
    /// The limit for `unoffloaded_bytes`.
    pub unoffloaded_limit_bytes: u64,
    /// The backlog at which an upload starts now.
    pub upload_target_bytes: u64,
    /// Number of copies of the WAL's present segment, the one on this broker's disk included.
    pub wal_copies: u64,
    /// Segment rolls since the start, after changes of the mirrors.
    pub wal_rolls: u64,
    /// For how long since the start the WAL has had fewer copies than its mode provides.
    pub wal_reduced_seconds: u64,
    /// For how long a commit has been due without one happening; 0 while writes are acknowledged.
    pub wal_stalled_seconds: u64,
    /// Memory of the log caches, including the tails that are retained after handovers.
    pub log_cache_bytes: u64,
    /// Memory of the block cache.
    pub block_cache_bytes: u64,
    /// Memory of the caches of object indexes and manifests.
    pub index_cache_bytes: u64,
    /// Objects committed since the start.
    pub objects_committed: u64,
    /// The total size of the committed objects.
    pub object_bytes_committed: u64,
    /// Attempts to upload or commit that failed.
    pub upload_failures: u64,
    /// Bytes of parked objects that this broker has uploaded since the start.
    pub caught_up_bytes: u64,
    /// Objects deleted since the start.
    pub objects_deleted: u64,
    /// Objects that were uploaded again from the disk cache.
    pub objects_healed: u64,
    /// Small ranges of streams that became part of larger ones since the start.
    pub ranges_merged: u64,
    /// The bytes of the objects that merges have written since the start.
    pub merged_bytes: u64,
    /// Rounds of merging or sealing that failed.
    pub merge_failures: u64,
    /// For how long merges have not caught up with the uploads.
    pub merge_backlog_seconds: u64,
    /// By how many ranges merging has fallen behind in that time.
    pub merge_backlog_ranges: u64,
    /// Whether these ranges throttle or block producers.
    pub is_throttled_by_merging: bool,
    /// Ranges that were moved from the metadata to manifests since the start.
    pub ranges_sealed: u64,
    /// Blocks that reads found in the block cache.
    pub block_hits: u64,
    /// Blocks that had to be fetched.
    pub block_misses: u64,
    /// Ranged reads from the store.
    pub fetches: u64,
    /// The bytes that ranged reads have fetched.
    pub fetched_bytes: u64,
    /// Damaged blocks, indexes and footers that were read.
    pub damaged: u64,
}

/// All streams of this broker. Cheap to clone.
#[derive(Clone)]
pub struct Streams(pub(crate) Arc<Shared>);

impl fmt::Debug for Streams {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Streams").field("node", &self.0.context.node).finish_non_exhaustive()
    }
}

impl Streams {
    /// The data stream of a partition that this broker leads, with its recovered batches. All handles of a stream share their state.
    ///
    /// # Errors
    /// The data stream or the meta stream is not in the metadata.
    pub fn stream(&self, data: StreamId, meta: StreamId) -> Result<Stream, OpenError> {
        let Streams(shared) = self;
        let mut streams = shared.streams.lock();
        // Under the lock: a retired stream is forgotten only after the image has its last commit.
        let image = shared.context.metadata.image();
        let committed = image.stream(data).filter(|it| !it.deleted).ok_or(OpenError::NoSuchStream(data))?;
        let checkpoints = image.stream(meta).ok_or(OpenError::NoSuchStream(meta))?;
        let new = || Arc::new(StreamInner::new(data, committed.start, committed.end, Arc::clone(shared)));
        let inner = Arc::clone(streams.entry(data).or_insert_with(new));
        drop(streams);
        if inner.is_retired() {
            return Err(OpenError::Retiring(data));
        }
        inner.bind(meta, checkpoints.end)?;
        shared.tier.merging.note([data]);
        Ok(Stream(inner))
    }

    /// Frees the memory of a deleted topic's stream, and its part of the WAL. If the topic has a grace period, its batches are uploaded
    /// first.
    pub fn remove(&self, data: StreamId) {
        let Streams(shared) = self;
        let Some(stream) = shared.streams.lock().get(&data).cloned() else { return };
        if shared.context.metadata.image().stream(data).is_some() {
            return shared.retire(&stream);
        }
        shared.streams.lock().remove(&data);
        stream.remove();
    }

    /// [Removes](Self::remove) the streams of all deleted topics. A recovered stream whose topic was deleted before a partition could be
    /// attached is never uploaded, so its records would keep the WAL from being trimmed.
    pub fn remove_deleted(&self) {
        self.remove_purged();
        let (image, open) = (self.0.context.metadata.image(), self.0.streams.lock().clone());
        let is_deleted = |stream: &&Arc<StreamInner>| image.stream(stream.data).is_some_and(|it| it.deleted);
        let mut deleted: Vec<_> = open.values().filter(is_deleted).collect();
        deleted.sort_unstable_by_key(|stream| stream.data);
        deleted.into_iter().for_each(|stream| self.0.retire(stream));
    }

    /// Closes a stream that another broker leads now. This broker uploads nothing more of it, and keeps its newest batches in memory only
    /// briefly, for the next leader.
    pub fn release(&self, data: StreamId) {
        let stream = self.0.streams.lock().get(&data).cloned();
        if let Some(stream) = stream {
            // The next leader finds the batches at any moment, either in the stream or among the retained tails.
            self.0.retain_tail(&stream);
            self.0.streams.lock().remove(&data);
            let bytes = Stream(Arc::clone(&stream)).tail_bytes();
            // With the store's durability these records were not acknowledged.
            if bytes > 0 && self.0.context.config.durability == Durability::Wal {
                let image = self.0.context.metadata.image();
                let serves =
                    |broker: &Broker| broker.epoch == self.0.context.broker_epoch && broker.is_live();
                match image.broker(self.0.context.node).is_some_and(serves) {
                    true => {
                        error!(stream = %data, bytes, "another broker leads a partition for which only this broker's WAL has some records");
                    }
                    // The takeover has recovered all acknowledged records from the mirrors.
                    false => {
                        info!(stream = %data, bytes, "this broker was fenced, and another broker has taken over the partition");
                    }
                }
            }
            stream.remove();
        }
    }

    /// Checks that the store is the cluster's current one, and that no other cluster has taken it over.
    ///
    /// # Errors
    /// The reason why the store could not be verified.
    pub fn check_store(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move { fence::check(&self.0.tier.access).await.map_err(|error| error.to_string()) })
    }

    /// Requests a roll of the WAL to a segment with the same mirrors, except that `joining` replaces `leaving`. Returns immediately.
    ///
    /// The request is ignored in these cases:
    /// - The WAL is not mirrored, or `segment` is not its open segment.
    /// - `leaving` is not a mirror of the segment, or `joining` already is one.
    /// - `joining` or one of the remaining mirrors is out of service or has no free slot.
    /// - The log is recovering from a mirror failure, is about to roll anyway, or has not yet uploaded an earlier segment.
    /// - A recent replacement with `joining` failed, and that broker has neither restarted nor been marked as degraded since.
    pub fn replace_mirror(&self, segment: SegmentId, leaving: NodeId, joining: NodeId) {
        self.0.signals.replacement.send_replace(Some(Replacement { segment, leaving, joining }));
    }

    /// Sets the function that derives a topic's merge policy from its configuration. Only the first call has an effect. Without it, all
    /// topics are merged as if they had unlimited retention.
    pub fn set_merge_policy(&self, policy: impl Fn(&Image, &Topic) -> MergePolicy + Send + Sync + 'static) {
        self.0.tier.merging.set_policy(Box::new(policy));
    }

    /// The handles of the objects below the streams, for their maintenance.
    pub fn tier(&self) -> &Tier {
        &self.0.tier
    }

    /// The object stores.
    pub fn stores(&self) -> &StoreSet {
        &self.0.tier.access.stores
    }

    /// This node and its registration.
    pub fn registration(&self) -> (NodeId, BrokerEpoch) {
        (self.0.context.node, self.0.context.broker_epoch)
    }

    /// Raises the starts of many streams in one command, for retention. Streams that another broker leads now are skipped.
    ///
    /// # Errors
    /// The trim can be repeated.
    pub fn trim(&self, trims: Vec<(StreamId, u64)>) -> BoxFuture<'_, Result<(), TrimError>> {
        Box::pin(async move { crate::trim::trim(&self.0, trims).await.map(drop) })
    }

    /// The current back-pressure on producers. Cheap to call.
    pub fn backpressure(&self) -> Backpressure {
        self.0.backpressure()
    }

    /// Whether uploads are behind, so that background work should wait. Cheap.
    pub fn is_store_busy(&self) -> bool {
        self.0.is_store_busy()
    }

    /// For how long the store has been unavailable to this broker, or has not been the cluster's current store. `None` otherwise.
    pub fn outage(&self) -> Option<Duration> {
        self.0
            .tier
            .access
            .outage
            .lasts()
            .or_else(|| self.0.tier.access.fence.mismatch().map(|(lasts, _)| lasts))
    }

    /// The cause of the [outage](Self::outage), if the store is running but it or this broker rejects the requests.
    pub fn store_rejection(&self) -> Option<String> {
        self.outage().and(self.0.tier.access.store().rejection()).map(|error| error.to_string())
    }

    /// The reason for the [outage](Self::outage), with its remedy.
    pub fn outage_reason(&self) -> Option<String> {
        self.store_mismatch().or_else(|| self.0.tier.access.outage.reason())
    }

    /// Why the store that answers is not the cluster's current store: it is empty, outdated or another cluster's.
    pub fn store_mismatch(&self) -> Option<String> {
        self.0.tier.access.fence.mismatch().map(|(_, reason)| reason)
    }

    /// The state of the disk cache.
    pub fn cache_status(&self) -> Option<aquifer_spool::CacheStatus> {
        self.0.tier.cold.disk_cache().map(aquifer_spool::DiskCache::status)
    }

    /// The status of the spool, if there is one.
    pub fn spool_status(&self) -> Option<SpoolStatus> {
        let status = self.0.tier.access.spool.as_ref()?.status();
        // Retention makes the backlog shrink too.
        let stored_in = if self.outage().is_none() { status.stored_in } else { None };
        Some(SpoolStatus { stored_in, ..status })
    }

    /// Whether enough spools have free space for the contents of this broker's WAL, so that a broker can stop
    /// during a store outage.
    pub fn can_stop_without_store(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Streams(shared) = self;
            let needed = shared.gauges.unoffloaded_bytes.load(Ordering::Relaxed)
                + 2 * shared.context.config.upload_bytes;
            let Some(spool) = &shared.tier.access.spool else { return false };
            spool.could_park(needed).await
        })
    }

    /// Reserves space in the WAL for appends of this many batches and bytes. `None` if it is full. Cheap.
    pub fn try_reserve(&self, batches: usize, bytes: usize) -> Option<Reservation> {
        Reservation::new(&self.0, (bytes + batches * Record::OVERHEAD) as u64)
    }

    /// Reserves space in the WAL, and waits if the WAL is full.
    pub async fn reserve(&self, batches: usize, bytes: usize) -> Reservation {
        loop {
            let space = self.0.signals.space.notified();
            tokio::pin!(space);
            space.as_mut().enable();
            if let Some(reservation) = self.try_reserve(batches, bytes) {
                return reservation;
            }
            // An idle uploader may be able to trim the WAL.
            self.0.signals.wake.notify_one();
            // The disk and the mirrors do not signal that they have more space.
            let _ = timeout(SPACE_INTERVAL, space).await;
        }
    }

    /// Whether the WAL has more records queued than it takes to keep its disk and its mirrors busy. Cheap.
    pub fn has_long_wal_queue(&self) -> bool {
        self.0.wal.has_long_queue()
    }

    /// Waits until the WAL's queue is no longer [long](Self::has_long_wal_queue).
    pub async fn wal_queue_shortened(&self) {
        self.0.wal.queue_shortened().await;
    }

    /// Uploads everything appended before the call, and waits until it is committed.
    ///
    /// # Errors
    /// The uploader has stopped.
    pub async fn flush(&self) -> Result<(), ShutdownError> {
        let signals = &self.0.signals;
        let mut done = signals.flush_done.subscribe();
        let asked = signals.request_flush();
        let reached = done.wait_for(|done| done.as_ref().map_or(true, |done| *done >= asked)).await;
        let reason = match reached.as_deref() {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(reason)) => reason.clone(),
            Err(_) => "the storage layer has shut down".to_owned(),
        };
        Err(self.left_over(reason))
    }

    /// Refuses appends, offloads everything, and closes the WAL and its segment.
    ///
    /// # Errors
    /// Some records could not be offloaded within `limit`. The next start recovers them from the WAL.
    pub fn shutdown(&self, limit: Duration) -> BoxFuture<'_, Result<(), ShutdownError>> {
        Box::pin(self.flush_and_close(limit))
    }

    async fn flush_and_close(&self, limit: Duration) -> Result<(), ShutdownError> {
        let Streams(shared) = self;
        if shared.signals.closed.swap(true, Ordering::AcqRel) {
            return Ok(());
        }
        let flushed =
            match timeout(limit, self.flush()).await {
                Ok(flushed) => flushed,
                Err(_) => Err(self
                    .left_over(format!("the upload to the object store did not complete within {limit:?}"))),
            };
        if flushed.is_ok() {
            shared.cover_all().await;
        }
        if let Some(spool) = &shared.tier.access.spool {
            let _ = timeout(CATCH_UP_LIMIT, catch_up::until_idle(&shared.tier.access, spool)).await;
        }
        let nothing_left = flushed.is_ok() && shared.dirty.lock().is_empty();
        if nothing_left {
            shared.wal.trim(aquifer_wal::Lsn(oldest_needed(shared)));
        }
        let closed = match timeout(CLOSE_LIMIT, shared.wal.close()).await {
            Ok(closed) => closed,
            Err(_) => {
                shared
                    .wal
                    .fence("the WAL was closed before enough mirrors had acknowledged the appended records");
                shared.wal.close().await
            }
        };
        shared.context.stop.cancel();
        match closed {
            Ok(()) => {}
            // A missing acknowledgement loses nothing, as everything is offloaded.
            Err(dead) if nothing_left => {
                info!(reason = dead.reason, "the WAL stopped after all records had been uploaded");
            }
            Err(dead) => return Err(self.left_over(dead.reason)),
        }
        if !nothing_left {
            flushed?;
            return Err(
                self.left_over("records of partitions that are not open cannot be uploaded".to_owned())
            );
        }
        let end_lsn = shared.wal.usage().appended.0;
        let mut segments = shared.segments.all(end_lsn);
        // The stop has cancelled the background release. A segment that stays listed makes the next start depend on this WAL.
        let (image, context) = (shared.context.metadata.image(), &shared.context);
        let earlier = image
            .segments_of(context.node)
            .filter(|it| it.broker_epoch < context.broker_epoch && it.members.is_empty());
        segments.extend(earlier.map(|segment| (segment.id, end_lsn)));
        let objects = shared
            .tier
            .access
            .spool
            .as_ref()
            .map_or(0, |spool| spool.held(&shared.context.metadata.image()).count());
        match segment::release(&shared.context, &segments).await {
            Ok(()) if objects > 0 => {
                warn!(
                    objects,
                    "the WAL is empty, but the spool holds objects that have not been uploaded yet; do not delete wal.dir"
                );
            }
            Ok(()) => info!(?segments, "uploaded all records and released the WAL segments"),
            // The next start releases them.
            Err(error) => {
                warn!(%error, ?segments, "could not release the empty WAL segments; they will be released at the next start");
            }
        }
        shared.dissolve();
        Ok(())
    }

    /// Checks that everything is offloaded, for a node that ends without [`Streams::shutdown`].
    ///
    /// # Errors
    /// Some records are in the WAL alone. The next start recovers them.
    pub fn all_offloaded(&self) -> Result<(), ShutdownError> {
        let nothing_waits = self.0.gauges.unoffloaded_bytes.load(Ordering::Relaxed) == 0;
        if nothing_waits && self.0.dirty.lock().is_empty() {
            return Ok(());
        }
        Err(self.left_over("records cannot be uploaded while the metadata quorum is unavailable".to_owned()))
    }

    fn left_over(&self, reason: String) -> ShutdownError {
        let unoffloaded_bytes = self.0.gauges.unoffloaded_bytes.load(Ordering::Relaxed);
        ShutdownError { unoffloaded_bytes, durability: self.0.context.config.durability, reason }
    }

    /// How long frames of the WAL took until they were synced to this broker's disk, and until they were committed.
    pub fn wal_write_times(&self) -> [Histogram; 2] {
        self.0.wal.write_times()
    }

    /// The WAL's writes to this broker's own disk.
    pub fn wal_disk_writes(&self) -> aquifer_wal::DiskWrites {
        self.0.wal.disk_writes()
    }

    /// See [`Wal::take_delays`](aquifer_wal::Wal::take_delays).
    pub fn take_wal_delays(&self) -> impl Iterator<Item = (NodeId, aquifer_wal::Delay)> {
        self.0.wal.take_delays().into_iter().map(|(host, delay)| match host {
            aquifer_wal::Host::Owner => (self.0.context.node, delay),
            aquifer_wal::Host::Mirror(node) => (NodeId(node), delay),
        })
    }

    /// Why the last upload failed, if it did.
    pub fn store_refusal(&self) -> Option<StoreError> {
        self.0.tier.access.store().refusal()
    }

    /// The copies of the WAL's present segment, or `None` if acknowledgements wait for the store instead.
    pub fn wal_copies(&self) -> Option<i32> {
        (self.0.context.config.durability == Durability::Wal).then(|| self.0.segments.copies())
    }

    /// Counters and gauges.
    pub fn stats(&self) -> StreamStats {
        let Streams(shared) = self;
        let read = |counter: &std::sync::atomic::AtomicU64| counter.load(Ordering::Relaxed);
        let (gauges, cold, maintenance) = (&shared.gauges, &shared.tier.cold.counters, &shared.tier.counters);
        let (block_cache_bytes, index_cache_bytes) = shared.tier.cold.cached_bytes();
        StreamStats {
            unoffloaded_bytes: read(&gauges.unoffloaded_bytes),
            unoffloaded_limit_bytes: shared.context.config.unoffloaded_max_bytes,
            upload_target_bytes: gauges.pace().bytes,
            wal_copies: u64::try_from(shared.segments.copies()).unwrap_or(0),
            wal_rolls: shared.segments.rolls(),
            wal_reduced_seconds: shared.segments.reduced_time().as_secs(),
            wal_stalled_seconds: shared.gauges.stall.lock().duration.as_secs(),
            log_cache_bytes: read(&gauges.log_cache_bytes) + shared.moved_tails.bytes(),
            block_cache_bytes,
            index_cache_bytes,
            objects_committed: read(&gauges.objects_committed),
            object_bytes_committed: read(&gauges.object_bytes_committed),
            upload_failures: read(&gauges.upload_failures),
            caught_up_bytes: read(&gauges.caught_up_bytes),
            objects_deleted: read(&maintenance.objects_deleted),
            objects_healed: read(&maintenance.objects_healed),
            ranges_merged: read(&maintenance.ranges_merged),
            merged_bytes: read(&maintenance.merged_bytes),
            merge_failures: read(&maintenance.merge_failures),
            merge_backlog_seconds: shared.tier.merging.backlog().as_secs(),
            merge_backlog_ranges: shared.tier.merging.backlog_ranges(),
            is_throttled_by_merging: shared.tier.merge_pressure() > 0.0,
            ranges_sealed: read(&maintenance.ranges_sealed),
            block_hits: read(&cold.block_hits),
            block_misses: read(&cold.block_misses),
            fetches: read(&cold.fetches),
            fetched_bytes: read(&cold.fetched_bytes),
            damaged: read(&cold.damaged),
        }
    }
}

impl OpenStreams for Streams {
    fn ids(&self) -> Vec<StreamId> {
        self.0.streams.lock().keys().copied().collect()
    }

    fn are_uploads_behind(&self) -> bool {
        self.is_store_busy()
    }

    fn is_wal_full(&self) -> bool {
        self.0.is_wal_full()
    }

    fn is_dirty(&self, stream: StreamId) -> bool {
        self.0.dirty.lock().contains_key(&stream)
    }

    fn remove_purged(&self) {
        let Streams(shared) = self;
        let deleted: Vec<_> = {
            let mut streams = shared.streams.lock();
            let image = shared.context.metadata.image();
            streams.extract_if(|data, _| image.stream(*data).is_none()).collect()
        };
        for (_, stream) in deleted {
            stream.remove();
        }
    }
}
