//! The uploader: writes durable batches to the object store, then trims the WAL.
//!
//! ```text
//!   dirty streams ── cut at each owner's log end ─────> jobs (a few, in order) ── once durable ──> in flight
//!      each object of a job:  PrepareObjects ─> PUT, or park ─> wait for the job's turn ─> CommitObject
//!      in order:              batches are marked as offloaded ─> the WAL is trimmed up to the oldest remaining batch
//! ```
//!
//! A full WAL may be unable to commit until it is trimmed. If the WAL makes no progress for a while, the jobs
//! that wait for it are therefore cancelled, and only durable batches are uploaded.
//!
//! Several PUTs are in flight at once. They are committed in order, as each range must continue its stream. One task owns all of this,
//! and appends only update counters and wake it.

mod checkpoints;
mod job;
mod objects;
mod pace;
mod point;
mod recent;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::Level;
use aquifer_tier::put::STREAMS_PER_OBJECT;
use aquifer_types::SegmentId;
use aquifer_wal::{Lsn, WalDead};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use self::checkpoints::{Cleanup, Deadlines};
use self::job::{CommittedObject, CompletedUpload, Job, UploadError};
pub(crate) use self::objects::RangeHistory;
pub(crate) use self::pace::Pace;
use self::pace::Pacer;
use self::recent::RecentUploads;
use crate::log_cache::charge;
use crate::segment;
use crate::shared::Shared;
use crate::stream::{Cut, StreamInner};
use crate::trim::TrimQueue;

/// The usage of the WAL's files or its mirrors' windows, in percent, above which uploads start early and
/// offloaded bytes are trimmed before their retention ends.
const BUSY_PERCENT: u64 = 50;
/// Offloaded bytes may use this share of the mirrors' windows, in percent. The windows are small, and must have space for the records
/// that arrive during an upload.
const MIRRORS_KEEP_PERCENT: u64 = 25;
/// The same as a size, for large windows. A takeover reads the offloaded bytes of a copy too.
const MIRRORS_KEEP_BYTES: u64 = 64 << 20;
/// While the WAL is that full, batches are uploaded after this time.
const BUSY_AGE: Duration = Duration::from_secs(1);
/// The interval between checks of the WAL's usage while there is work.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// After this time without a commit of the WAL, uploads do not wait for one any longer.
const STUCK_AFTER: Duration = Duration::from_secs(2);
/// During a store outage, batches wait this many times longer for an upload. The spool is no safer than the
/// WAL, and spooled objects should be large.
const OUTAGE_AGE_FACTOR: u32 = 10;

/// Segments of earlier processes, which are released once they are fully offloaded.
#[derive(Debug)]
pub(crate) struct OldSegments {
    /// The LSN after their last record.
    pub(crate) end_lsn: u64,
    /// The segments with their ends.
    pub(crate) segments: Vec<(SegmentId, u64)>,
}

pub(crate) struct Uploader {
    shared: Arc<Shared>,
    /// Jobs that wait until their batches are durable, and until another upload may begin.
    queued: VecDeque<Job>,
    /// The jobs of a restore point, which join the queue at this time, or before any later job.
    deferred: Option<(Instant, VecDeque<Job>)>,
    /// The committed end of the WAL, as seen last.
    committed: Lsn,
    /// Since when that end has been unchanged while jobs are waiting.
    committed_since: Instant,
    in_flight: FuturesOrdered<BoxFuture<'static, Result<CompletedUpload, UploadError>>>,
    /// Resolves when the last job that was started has committed.
    turn: Option<oneshot::Receiver<()>>,
    trims: TrimQueue,
    /// The LSN up to which trims have been scheduled.
    trim_point: u64,
    old_segments: Option<OldSegments>,
    /// Since when there are bytes that belong to no upload.
    waiting_since: Option<Instant>,
    /// When to cut again after a cut was empty because the streams had no attached partitions.
    not_before: Instant,
    flushes_cut: u64,
    deadlines: Deadlines,
    pacer: Pacer,
    recent: RecentUploads,
}

impl Uploader {
    pub(crate) fn new(shared: Arc<Shared>, old_segments: Option<OldSegments>) -> Self {
        shared.gauges.set_pace(Pace::least(&shared.context.config));
        Uploader {
            shared,
            queued: VecDeque::new(),
            deferred: None,
            committed: Lsn(0),
            committed_since: Instant::now(),
            in_flight: FuturesOrdered::new(),
            turn: None,
            trims: TrimQueue::default(),
            trim_point: 0,
            old_segments,
            waiting_since: None,
            not_before: Instant::now(),
            flushes_cut: 0,
            deadlines: Deadlines::default(),
            pacer: Pacer::new(Instant::now()),
            recent: RecentUploads::default(),
        }
    }

    /// Runs until the streams stop, or until an error that no retry can solve.
    pub(crate) async fn run(mut self) -> Result<(), UploadError> {
        let stop = self.shared.context.stop.clone();
        let shared = Arc::clone(&self.shared);
        let working = async {
            tokio::select! {
                biased;
                // Watch the WAL even when there is nothing to upload. A broker must exit when its WAL fails,
                // instead of rejecting all appends.
                dead = dead_while_open(&shared) => Err(dead.into()),
                ended = self.work() => ended,
            }
        };
        let result = stop.run_until_cancelled(working).await.unwrap_or(Ok(()));
        let reason = match &result {
            Ok(()) => "the uploader was stopped".to_owned(),
            Err(error) => error.to_string(),
        };
        drop(self.shared.signals.flush_done.send_replace(Err(reason)));
        result
    }

    async fn work(&mut self) -> Result<(), UploadError> {
        // Recovered records that are offloaded are trimmed after their retention.
        self.update_trim_point(0);
        loop {
            let now = Instant::now();
            self.trim_without_upload();
            self.check_wal(now);
            self.check_deferred(now);
            if self.recent.next_expiry().is_some_and(|expiry| expiry <= now) {
                self.evict(now);
            }
            self.start_queued();
            let request = self.shared.signals.cut_request.lock().take();
            if let Some(request) = request {
                self.cut_point(request).await;
                continue;
            }
            if self.is_stuck(now) {
                self.cut_durable().await;
                continue;
            }
            let free = self.queued.len() + self.in_flight.len() < self.shared.gauges.pace().in_flight;
            if free && self.is_due(now) {
                self.cut().await;
                continue;
            }
            let wake_at = self.next_check(now, free);
            let durable = self.next_durable();
            tokio::select! {
                biased;
                Some(done) = self.in_flight.next(), if !self.in_flight.is_empty() => self.finished(done?),
                durable = durable => durable?,
                () = self.shared.signals.wake.notified() => {}
                () = self.shared.signals.renewal.notified() => self.deadlines.renew_soon(Instant::now()),
                () = sleep_until(wake_at.unwrap_or(now)), if wake_at.is_some() => {}
            }
        }
    }

    fn has_place(&self) -> bool {
        self.in_flight.len() < self.shared.gauges.pace().in_flight
    }

    /// Resolves when the next job can start, if another upload may begin.
    fn next_durable(&self) -> impl Future<Output = Result<(), WalDead>> + use<> {
        let below = if self.has_place() { self.queued.front().map(|job| job.durable_below) } else { None };
        let shared = Arc::clone(&self.shared);
        async move {
            match below.and_then(|below| below.0.checked_sub(1)) {
                Some(last) => shared.wal.committed(Lsn(last)).await,
                None => std::future::pending().await,
            }
        }
    }

    fn start_queued(&mut self) {
        while self.has_place() {
            let committed = self.committed;
            let Some(job) = self.queued.pop_front_if(|job| job.durable_below <= committed) else { return };
            let (committed, next_turn) = oneshot::channel();
            let turn = self.turn.replace(next_turn);
            self.shared.signals.upload_rate.lock().begins(Instant::now());
            self.pacer.begins(job.bytes, Instant::now());
            let run = job::run(Arc::clone(&self.shared), job, turn, committed);
            self.in_flight.push_back(Box::pin(run));
        }
    }

    /// Whether an upload should begin now.
    fn is_due(&mut self, now: Instant) -> bool {
        let shared = &self.shared;
        if shared.signals.flush_asked.load(Ordering::Acquire) > self.flushes_cut
            || self.deadlines.take_due(shared, now)
        {
            return true;
        }
        let uncut = shared.gauges.uncut_bytes.load(Ordering::Relaxed);
        if uncut == 0 {
            self.waiting_since = None;
            return false;
        }
        let since = *self.waiting_since.get_or_insert(now);
        let full = uncut >= shared.gauges.shortened(shared.gauges.pace().bytes);
        let age = now.duration_since(since);
        let old = age >= upload_age(shared);
        // Uploads begin early if the WAL is full, but not with a tiny object for each append, and not before all offloaded bytes have been
        // trimmed.
        let worth_it = uncut >= shared.gauges.pace().bytes / 8 || age >= BUSY_AGE;
        let busy = worth_it
            && self.trims.is_empty()
            && shared.gauges.wal_percent.load(Ordering::Relaxed) >= BUSY_PERCENT;
        (full || old || busy) && now >= self.not_before
    }

    /// The time of the next check, if nothing else wakes the uploader.
    fn next_check(&self, now: Instant, free: bool) -> Option<Instant> {
        let age = self.waiting_since.map(|since| (since + upload_age(&self.shared)).max(self.not_before));
        let next_cut = if free { age.into_iter().chain(self.deadlines.next()).min() } else { None };
        let busy = self.waiting_since.is_some()
            || !self.in_flight.is_empty()
            || !self.queued.is_empty()
            || self.shared.gauges.wal_percent.load(Ordering::Relaxed) >= BUSY_PERCENT;
        let wal_check = busy.then(|| now + CHECK_INTERVAL);
        let deferred = self.deferred.as_ref().map(|(at, _)| *at);
        [next_cut, wal_check, deferred, self.recent.next_expiry(), self.trims.next_due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Updates the gauge of the WAL's usage, and trims the offloaded parts that are due.
    fn check_wal(&mut self, now: Instant) {
        let usage = self.shared.wal.usage();
        if usage.committed > self.committed || self.queued.is_empty() {
            (self.committed, self.committed_since) = (usage.committed, now);
        }
        let capacity = usage.capacity_bytes.max(1);
        let crowded_percent = usage.mirrors_percent.max(usage.files_percent);
        let percent = (usage.unoffloaded_bytes.saturating_mul(100) / capacity).max(crowded_percent);
        if self.shared.gauges.wal_percent.swap(percent, Ordering::Relaxed) > percent {
            self.shared.signals.space.notify_waiters();
        }
        let beyond = |percent: u64, kept_percent: u64| {
            let share = percent.saturating_sub(kept_percent);
            usage.unoffloaded_bytes.saturating_mul(share) / percent.max(1)
        };
        let excess = usage
            .unoffloaded_bytes
            .saturating_sub(capacity / 100 * BUSY_PERCENT)
            .max(beyond(usage.files_percent, BUSY_PERCENT))
            .max(beyond(usage.mirrors_percent, MIRRORS_KEEP_PERCENT))
            .max(
                usage.window_bytes.map_or(0, |_| usage.unoffloaded_bytes.saturating_sub(MIRRORS_KEEP_BYTES)),
            );
        if let Some(below) = self.trims.take(now, excess) {
            debug_assert!(below <= oldest_needed(&self.shared), "only offloaded records are trimmed");
            self.shared.wal.trim(Lsn(below));
        }
    }

    /// Makes jobs of all dirty streams, and of those whose checkpoint is to be renewed.
    async fn cut(&mut self) {
        self.queue_deferred();
        self.shared.gauges.head_start_percent.store(0, Ordering::Relaxed);
        let shared = Arc::clone(&self.shared);
        let flush = shared.signals.flush_asked.load(Ordering::Acquire);
        let mut streams = shared.dirty.lock().clone();
        let renewing = std::mem::take(&mut *shared.renewing.lock());
        for (id, stream) in &renewing {
            // A stream that was released and opened again must not be hidden by its former state.
            streams.entry(*id).or_insert_with(|| Arc::clone(stream));
        }
        let cut = |stream: &Arc<StreamInner>| stream.cut(renewing.contains_key(&stream.data));
        let (mut jobs, mut job) = pack(&shared, streams.into_values(), cut).await;
        self.waiting_since = None;
        if flush > self.flushes_cut {
            self.flushes_cut = flush;
            job.flush = Some(flush);
        }
        if !job.cuts.is_empty() || job.flush.is_some() {
            jobs.push(job);
        }
        if jobs.is_empty() {
            self.not_before = Instant::now() + CHECK_INTERVAL;
        }
        // Read after the cuts, so that all of their batches have smaller LSNs.
        let appended = shared.wal.usage().appended;
        for job in &mut jobs {
            job.durable_below = appended;
        }
        self.queued.extend(jobs);
    }

    /// Whether jobs wait although the WAL has not committed anything for a while.
    fn is_stuck(&self, now: Instant) -> bool {
        self.has_place() && !self.queued.is_empty() && now >= self.committed_since + STUCK_AFTER
    }

    /// Cancels the waiting jobs, and replaces them with jobs that contain only durable batches.
    async fn cut_durable(&mut self) {
        self.queue_deferred();
        let shared = Arc::clone(&self.shared);
        for job in self.queued.drain(..).rev() {
            if let Some(flush) = job.flush {
                self.flushes_cut = flush - 1;
            }
            for cut in job.cuts.iter().rev() {
                cut.stream.cancel_cut(cut);
                // The next full cut adds the checkpoint that is missing now.
                cut.stream.renew_with_next_upload();
                self.deadlines.renew_soon(Instant::now());
            }
        }
        let streams = shared.dirty.lock().clone();
        let (jobs, last) = pack(&shared, streams.into_values(), StreamInner::cut_durable).await;
        self.queued.extend(jobs.into_iter().chain([last]).filter(|job| !job.cuts.is_empty()));
        if !self.queued.is_empty() {
            info!("the WAL cannot commit: uploading only committed records, so that it can be trimmed");
        }
        self.not_before = Instant::now() + CHECK_INTERVAL;
    }

    /// Completes a job that was committed. Called in the order of the jobs.
    fn finished(&mut self, done: CompletedUpload) {
        let (now, gauges, mut cleanup) = (Instant::now(), &self.shared.gauges, Cleanup::default());
        let object_bytes = done.objects.iter().map(|object| object.object_bytes).sum();
        self.shared.signals.upload_rate.lock().ends(object_bytes, now);
        gauges.objects_committed.fetch_add(done.objects.len() as u64, Ordering::Relaxed);
        gauges.object_bytes_committed.fetch_add(object_bytes, Ordering::Relaxed);
        for object in &done.objects {
            self.committed(object, &mut cleanup, now);
        }
        cleanup.start(&self.shared);
        self.update_trim_point(done.bytes);
        self.adapt_pace(&done, now);
        if let Some(age) = self.shared.context.config.log_cache_age {
            self.recent.push(done.cuts().flat_map(|cut| &cut.batches).map(charge).sum(), now + age);
        }
        self.evict(now);
        if let Some(flush) = done.flush {
            drop(self.shared.signals.flush_done.send_replace(Ok(flush)));
        }
    }

    /// Reports the commit of an object to its streams.
    fn committed(&mut self, object: &CommittedObject, cleanup: &mut Cleanup, now: Instant) {
        for cut in &object.cuts {
            self.deadlines.set_idle(cut.stream.data, cut.idle_limit.map(|limit| now + limit));
            if object.gone.contains(&cut.stream.data) {
                cut.stream.remove();
                continue;
            }
            cut.stream.offloaded(cut.end, object.is_final);
            cleanup.committed(&self.shared, cut);
            // The object stays in the spool until a checkpoint covers its batches.
            if object.is_parked && cut.checkpoint.is_none() && cut.stream.want_checkpoint(cut.end) {
                self.deadlines.renew_soon(now);
            }
        }
    }

    fn adapt_pace(&mut self, done: &CompletedUpload, now: Instant) {
        let Shared { context, wal, gauges, .. } = &*self.shared;
        let config = &context.config;
        let ranges = done.cuts().map(|cut| 1 + usize::from(cut.checkpoint.is_some())).sum();
        self.pacer.ends(config, ranges, now);
        let image = context.metadata.image();
        // Below this level, large uploads would never be merged.
        let may_grow = image.level() >= Level::THROUGHPUT;
        let brokers = may_grow.then(|| image.brokers().filter(|broker| broker.serves()).count());
        let backlog_bytes = config.unoffloaded_max_bytes.min(wal.usage().window_bytes.unwrap_or(u64::MAX));
        let final_sizes =
            if done.has_large_partitions { objects::final_sizes(&self.shared, &image) } else { None };
        let is_parked = done.objects.iter().any(|object| object.is_parked);
        // The time limits of the spool assume small objects, and its speed says nothing about the store.
        gauges.set_pace(match is_parked || self.shared.tier.access.outage.is_on() {
            true => Pace::least(config),
            false => self.pacer.pace(config, brokers, backlog_bytes, final_sizes),
        });
    }

    fn evict(&mut self, now: Instant) {
        self.shared.gauges.recent_bytes.store(self.recent.expire(now), Ordering::Relaxed);
        self.shared.evict();
    }

    /// Advances the trim point of a nearly full WAL that has nothing to upload. Its records may belong to streams that have been
    /// deleted, and no upload would follow, because the WAL rejects new records.
    fn trim_without_upload(&mut self) {
        let shared = &self.shared;
        let is_idle = self.queued.is_empty()
            && self.in_flight.is_empty()
            && shared.gauges.uncut_bytes.load(Ordering::Relaxed) == 0;
        let usual_bytes = shared.gauges.pace().bytes_in_flight();
        if is_idle && oldest_needed(shared) > self.trim_point && !shared.wal.has_capacity(usual_bytes) {
            self.update_trim_point(0);
        }
    }

    /// Schedules the trim of offloaded records, and releases segments that are fully offloaded.
    fn update_trim_point(&mut self, bytes: u64) {
        let floor = oldest_needed(&self.shared);
        debug_assert!(self.trim_point <= floor, "a record that could be trimmed is never needed again");
        self.trim_point = floor;
        self.shared.wal.offloaded(Lsn(floor));
        self.trims.push(floor, bytes, Instant::now() + self.shared.context.config.retain_after_offload);
        let old = self.old_segments.take_if(|old| old.end_lsn <= floor).map(|old| old.segments);
        let done: Vec<_> = self.shared.segments.take_closed(floor).chain(old.into_iter().flatten()).collect();
        if !done.is_empty() {
            segment::release_in_background(&self.shared.context, done);
        }
    }
}

/// Batches are uploaded when the oldest has waited this long.
fn upload_age(shared: &Shared) -> Duration {
    let age = shared.context.config.upload_age
        * if shared.tier.access.outage.is_on() { OUTAGE_AGE_FACTOR } else { 1 };
    age - age / 100 * shared.gauges.head_start_percent.load(Ordering::Relaxed)
}

/// Cuts each stream, and distributes the cuts over jobs. The last job is returned separately, and may be empty.
async fn pack(
    shared: &Shared,
    streams: impl Iterator<Item = Arc<StreamInner>>,
    cut: impl Fn(&Arc<StreamInner>) -> Option<Cut>,
) -> (Vec<Job>, Job) {
    let (mut jobs, mut job) = (Vec::new(), Job::default());
    for (at, stream) in streams.enumerate() {
        if let Some(cut) = cut(&stream) {
            job.add(cut);
        }
        if job.cuts.len() >= STREAMS_PER_OBJECT || job.bytes >= 2 * shared.gauges.pace().bytes {
            jobs.push(std::mem::take(&mut job));
        }
        if at % 64 == 63 {
            tokio::task::yield_now().await;
        }
    }
    (jobs, job)
}

/// Resolves when the WAL fails. Never during a shutdown, which gets the error when it closes the WAL.
async fn dead_while_open(shared: &Shared) -> WalDead {
    let dead = shared.wal.died().await;
    match shared.signals.closed.load(Ordering::Acquire) {
        true => std::future::pending().await,
        false => dead,
    }
}

/// The LSN below which the WAL can be trimmed: all records before it are in committed objects, or belong to deleted streams.
pub(crate) fn oldest_needed(shared: &Shared) -> u64 {
    // Read before the streams. The stream of every record with a smaller LSN is marked dirty by now, and its lock is held until the record
    // is in the cache.
    let usage = shared.wal.usage();
    let dirty: Vec<_> = shared.dirty.lock().values().cloned().collect();
    let oldest = dirty.iter().filter_map(|stream| stream.oldest_unoffloaded_lsn()).min();
    oldest.unwrap_or(u64::MAX).min(usage.committed.0).min(usage.appended.0)
}
