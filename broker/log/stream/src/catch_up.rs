//! Uploads spooled objects to the store, oldest first, and logs the progress.
//!
//! One of an object's holders uploads it, with the same bytes and key as a direct upload. Meanwhile, new
//! objects are written directly to the store, and have priority.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_objects::{ErrorKind, StoreError};
use aquifer_runtime::Backoff;
use aquifer_spool::{Filling, ObjectKind, Spool, SpoolStatus};
use aquifer_tier::cold::ColdReader;
use aquifer_tier::fence::{self, WriteGuard};
use aquifer_tier::{Context, StoreAccess, object_key, outage, replace, state};
use aquifer_types::{NodeId, ObjectId};
use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::gauges::Gauges;
use crate::state_index::{StateIndex, URGENT_PACE};

/// The interval between checks for work, and between probes of an unavailable store.
const LOOK: Duration = Duration::from_millis(500);
/// The longest backoff after a reachable store has rejected uploads. The backoff starts at [`LOOK`] and
/// doubles.
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// The minimum duration of an outage that ends without an upload by this task. The object that revealed the
/// outage may not be spooled yet.
const SHORTEST_OUTAGE: Duration = Duration::from_secs(2);
/// After an outage of this length, the block cache is emptied. Its blocks are then either old or from the brokers' own drives, and
/// the uploads that follow need its memory.
const LONG_OUTAGE: Duration = Duration::from_secs(60);
/// The number of objects that are held in memory and uploaded concurrently, unless the pace of new uploads allows more.
const IN_FLIGHT: usize = 2;
/// Larger objects, such as those of takeovers, are streamed from their file in parts. The parts in flight to
/// S3 also use this much memory.
const SINGLE_PUT_BYTES: u64 = 40 << 20;
/// Number of objects that are chosen at a time.
const ROUND: usize = 32;
/// How long a spooled object yields to lagging uploads of new objects. Without this limit, a busy cluster
/// would never catch up.
const YIELD: Duration = Duration::from_secs(2);
/// Other holders take over from one that has uploaded nothing for this long.
const STALLED: Duration = Duration::from_secs(20);
/// The retry delay after a failure that is specific to one object.
const SKIPPED: Duration = Duration::from_secs(10);
/// The intervals for logging the progress and a continuing outage.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
const OUTAGE_INTERVAL: Duration = Duration::from_secs(60);

/// The handles of the task that uploads spooled objects.
pub(crate) struct SpoolUploader {
    pub(crate) context: Arc<Context>,
    pub(crate) access: Arc<StoreAccess>,
    pub(crate) cold: Arc<ColdReader>,
    pub(crate) gauges: Arc<Gauges>,
}

/// Catches up until the streams stop.
pub(crate) async fn run(uploader: SpoolUploader, spool: Spool) -> Result<(), Infallible> {
    let (oldest, helped, skipped) = (None, None, BTreeMap::new());
    let replayed = StateIndex::new(|_, stream| state::replayed_from(stream));
    let catch_up = CatchUp { uploader: &uploader, spool: &spool, oldest, helped, skipped, replayed };
    uploader
        .context
        .stop
        .run_until_cancelled(futures::future::join(Box::pin(catch_up.work()), report(&uploader, &spool)))
        .await;
    Ok(())
}

/// Waits until this broker has nothing left to upload from its spool, or the store is unavailable.
pub(crate) async fn until_idle(access: &StoreAccess, spool: &Spool) {
    let has_work =
        || spool.held(&access.context.metadata.image()).any(|(.., first)| first == access.context.node);
    while has_work() && !access.outage.is_on() {
        sleep(LOOK / 10).await;
    }
}

struct CatchUp<'a> {
    uploader: &'a SpoolUploader,
    spool: &'a Spool,
    /// The oldest local object that another holder should upload, and since when it has been the oldest.
    oldest: Option<(ObjectId, Instant)>,
    /// A holder that makes no progress, and whose objects this broker therefore uploads too.
    helped: Option<NodeId>,
    /// The earliest retry time of each failed object.
    skipped: BTreeMap<ObjectId, Instant>,
    /// The objects with records after their partition's newest checkpoint, such as the object of a takeover. They stay in the spool until
    /// a leader has written a checkpoint, because opening a partition must not depend on the store.
    replayed: StateIndex,
}

/// Why an object is not in the store yet.
enum CatchUpError {
    /// The store failed, and would also fail for other objects.
    Store(String),
    /// The failure is specific to this object.
    Object(String),
    /// The store has other bytes under its key.
    Taken,
}

impl From<StoreError> for CatchUpError {
    fn from(error: StoreError) -> Self {
        match error.kind {
            ErrorKind::AlreadyExists => Self::Taken,
            _ => Self::Store(error.to_string()),
        }
    }
}

impl CatchUp<'_> {
    async fn work(mut self) {
        let (outage, metadata) = (&self.uploader.access.outage, &self.uploader.context.metadata);
        let (mut backoff, mut oldest) = (Backoff::new(LOOK, LONGEST_PAUSE), None);
        let mut was_long = false;
        loop {
            if outage.is_on() {
                (self.oldest, self.helped) = (None, None);
                if outage::answers(self.uploader.access.store()).await.is_err() {
                    was_long = outage.lasts() >= Some(LONG_OUTAGE);
                    sleep(LOOK).await;
                    continue;
                }
            }
            if std::mem::take(&mut was_long) {
                self.uploader.cold.clear_blocks();
            }
            let due = self.due().await;
            let before =
                std::mem::replace(&mut oldest, metadata.image().backlog().next().map(|(object, _)| object));
            if due.is_empty() {
                // This broker has no object with which to test the store. Assume that it accepts writes if
                // other brokers make progress, or if the cluster has no backlog.
                let is_taking = oldest.is_none() || (before.is_some() && before < oldest);
                if is_taking
                    && outage.lasts().is_some_and(|lasts| lasts >= SHORTEST_OUTAGE)
                    && fence::check(&self.uploader.access).await.is_ok()
                {
                    outage.end();
                }
                sleep(LOOK).await;
            } else if let Err(reason) = self.upload_all(due).await {
                outage.begin(self.uploader.access.store(), &reason);
                sleep(backoff.next_delay()).await;
            } else {
                backoff.reset();
            }
        }
    }

    /// The objects to upload next with their sizes.
    async fn due(&mut self) -> Vec<(ObjectId, u64)> {
        let (image, node, now) =
            (self.uploader.context.metadata.image(), self.uploader.context.node, Instant::now());
        self.skipped.retain(|_, until| *until > now);
        if self.spool.held(&image).next().is_none() {
            (self.oldest, self.helped) = (None, None);
            return Vec::new();
        }
        let oldest = self.spool.held(&image).find(|(.., first)| *first != node);
        match (oldest, self.oldest) {
            (None, _) => (self.oldest, self.helped) = (None, None),
            (Some((object, _, first)), Some((known, since))) if object == known => {
                self.helped = (now >= since + STALLED).then_some(first).or(self.helped);
            }
            (Some((object, ..)), _) => self.oldest = Some((object, now)),
        }
        let due = self.due_in(&image);
        let needs_scan = due.len() < ROUND || self.replayed.lacks_topics_of(&image);
        if needs_scan && self.replayed.follow(&image, URGENT_PACE).await {
            return self.due_in(&image);
        }
        due
    }

    fn due_in(&self, image: &Image) -> Vec<(ObjectId, u64)> {
        let node = self.uploader.context.node;
        let ours = self.spool.held(image).filter(|(.., first)| *first == node || Some(*first) == self.helped);
        let is_due = |object| {
            self.spool.holds(object)
                && !self.skipped.contains_key(&object)
                && !self.replayed.may_contain(object)
        };
        let due = ours.filter(|(object, ..)| is_due(*object));
        due.map(|(object, size_bytes, _)| (object, size_bytes)).take(ROUND).collect()
    }

    /// Returns the store's error if the store fails.
    async fn upload_all(&mut self, due: Vec<(ObjectId, u64)>) -> Result<(), String> {
        let (uploader, spool) = (self.uploader, self.spool);
        let upload =
            |(object, size_bytes)| async move { (object, upload(uploader, spool, object, size_bytes).await) };
        let in_flight = IN_FLIGHT.max(uploader.gauges.pace().in_flight / 2);
        let mut uploads = stream::iter(due).map(upload).buffer_unordered(in_flight);
        let mut taken = Vec::new();
        while let Some((object, uploaded)) = uploads.next().await {
            match uploaded {
                Ok(()) => {}
                Err(CatchUpError::Store(reason)) => return Err(reason),
                Err(CatchUpError::Object(reason)) => self.skip(object, &reason),
                Err(CatchUpError::Taken) => taken.push(object),
            }
        }
        for object in taken {
            if let Err(reason) = replace::renumber(&uploader.access, &uploader.cold, object).await {
                self.skip(object, &format!("the object store has a different object with the same key, and renumbering the spooled object failed: {reason}"));
            }
        }
        Ok(())
    }

    fn skip(&mut self, object: ObjectId, reason: &str) {
        warn!(%object, reason, "could not upload a spooled object; it remains in the spool and will be retried");
        self.skipped.insert(object, Instant::now() + SKIPPED);
    }
}

/// Counts the memory of an upload in [`Gauges::catching_up_bytes`] until it is dropped.
struct Charge<'a>(&'a Gauges, u64);

impl<'a> Charge<'a> {
    fn new(gauges: &'a Gauges, bytes: u64) -> Self {
        gauges.catching_up_bytes.fetch_add(bytes, Ordering::Relaxed);
        Self(gauges, bytes)
    }
}

impl Drop for Charge<'_> {
    fn drop(&mut self) {
        self.0.catching_up_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

async fn upload(
    uploader: &SpoolUploader,
    spool: &Spool,
    object: ObjectId,
    size_bytes: u64,
) -> Result<(), CatchUpError> {
    let (outage, metadata, gauges) = (&uploader.access.outage, &uploader.context.metadata, &uploader.gauges);
    let began = Instant::now();
    while gauges.is_uploading_late() && !outage.is_on() && began.elapsed() < YIELD {
        sleep(LOOK / 10).await;
    }
    if metadata.image().parked(object).is_none() {
        return Ok(());
    }
    let _charge = Charge::new(gauges, size_bytes.min(SINGLE_PUT_BYTES));
    // Let the PUT continue, because its success reveals that the store has recovered.
    let watch = async {
        outage.noticed(uploader.access.store()).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        put = Box::pin(put(uploader, spool, object, size_bytes)) => put?,
        () = watch => {}
    }
    outage.end();
    spool.mark_stored(object).await.map_err(|rejection| CatchUpError::Object(rejection.to_string()))?;
    gauges.caught_up_bytes.fetch_add(size_bytes, Ordering::Relaxed);
    debug!(%object, size_bytes, "uploaded a spooled object");
    Ok(())
}

async fn put(
    uploader: &SpoolUploader,
    spool: &Spool,
    object: ObjectId,
    size_bytes: u64,
) -> Result<(), CatchUpError> {
    fence::ensure_ours(&uploader.access).await.map_err(CatchUpError::Store)?;
    let (key, guard) = (object_key(object), WriteGuard::new(uploader.access.store()));
    let filling = spool.cache().and_then(|cache| cache.begin(object, size_bytes, ObjectKind::Upload));
    let written = write(uploader, spool, object, size_bytes, filling.as_ref()).await;
    // A key that is taken in the wrong store is no reason to renumber the object.
    if matches!(written, Ok(()) | Err(CatchUpError::Taken)) {
        guard.confirm(&uploader.access, &key).await.map_err(CatchUpError::Store)?;
    }
    if let (Ok(()), Some(filling)) = (&written, filling) {
        filling.finish();
    }
    written
}

async fn write(
    uploader: &SpoolUploader,
    spool: &Spool,
    object: ObjectId,
    size_bytes: u64,
    filling: Option<&Filling>,
) -> Result<(), CatchUpError> {
    let key = object_key(object);
    if size_bytes <= SINGLE_PUT_BYTES {
        let parts = spool.load(object, size_bytes).await.map_err(CatchUpError::Object)?;
        filling.inspect(|filling| filling.push(parts.clone()));
        return Ok(uploader.access.store().put_again(&key, parts).await?);
    }
    let mut upload = uploader.access.store().upload(&key, size_bytes).await?;
    let mut parts = pin!(spool.parts(object, size_bytes));
    while let Some(part) = parts.next().await {
        let part = part.map_err(CatchUpError::Object)?;
        filling.inspect(|filling| filling.push([part.clone()]));
        upload.write(part).await?;
    }
    Ok(upload.finish_again().await?)
}

/// Logs the size of the backlog, unless the backlog is only brief.
async fn report(uploader: &SpoolUploader, spool: &Spool) {
    let (mut looks, mut told_away) = (0_u64, Instant::now());
    loop {
        sleep(PROGRESS_INTERVAL).await;
        let SpoolStatus {
            waiting_objects: objects,
            waiting_bytes: bytes,
            room_bytes,
            full_in,
            stored_in,
            ..
        } = spool.status();
        match uploader.access.outage.lasts() {
            Some(lasts) if lasts.min(told_away.elapsed()) >= OUTAGE_INTERVAL => {
                told_away = Instant::now();
                let (away_s, full_in_s) = (lasts.as_secs(), full_in.map(|time| time.as_secs()));
                let reason = uploader.access.outage.reason();
                let state = match uploader.access.store().rejection() {
                    Some(_) => "still cannot use the object store",
                    None => "the object store is still unavailable",
                };
                warn!(away_s, reason, objects, bytes, room_bytes, full_in_s, "{state}");
            }
            None if objects > 0 && looks > 0 => {
                let left_s = stored_in.map(|time| time.as_secs());
                info!(objects, bytes, left_s, "uploading spooled objects to the object store");
            }
            None if objects == 0 && looks > 1 => {
                info!("all spooled objects have been uploaded to the object store");
            }
            _ => {}
        }
        looks = if objects > 0 { looks + 1 } else { 0 };
    }
}
