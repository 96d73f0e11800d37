//! Takes a restore point at regular intervals, and writes it to the journal. One broker does so for the cluster.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::Entries;
use aquifer_image::{
    Broker, Image, Level, OpenPoint, Point, PointReplay, PointStep, Stage, TakePoint, encode_delta,
    encode_snapshot,
};
use aquifer_runtime::{Backoff, blocking};
use aquifer_types::LogIndex;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

use super::{Journal, Name};
use crate::error::Result;
use crate::{Recovery, RecoveryParts};

/// The interval at which a broker checks whether a point is due.
const TICK: Duration = Duration::from_millis(500);
/// The first pause after a failure. It doubles, because each attempt may pause the coordinators.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const LONGEST_PAUSE: Duration = Duration::from_secs(8);
/// The other brokers test the store when a point is overdue by this time.
const TEST_AFTER: Duration = Duration::from_secs(30);
/// The shortest interval between points while the newest one delays an erasure.
const ERASURE_INTERVAL: Duration = Duration::from_secs(2);
/// How long the brokers may take to upload their parts of a point.
const UPLOAD_LIMIT: Duration = Duration::from_secs(120);
/// The log reports failures once they have lasted this long, and then at this interval. A failover always causes some.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// A whole image is written at least this often, so that deleted names and credentials leave the journal.
pub(crate) const BASE_INTERVAL: Duration = Duration::from_secs(3600);
/// In a busy cluster, most ranges change between two points. If even the first delta against an image of this size is too large, the
/// writer saves the time for deltas, and the memory of their base, during the following points.
const LARGE_IMAGE_BYTES: usize = 8 << 20;
const POINTS_WITHOUT_BASE: u32 = 10;

/// The last whole image that this broker has written.
struct Base {
    point: LogIndex,
    image: Image,
    bytes: usize,
    written: Instant,
}

/// The last switch of the store, and whether the previous store is still attached. Its detach adds old kept points to the journal.
type StoreEra = (LogIndex, bool);

pub(crate) struct Writer<'a> {
    recovery: &'a Recovery,
    parts: &'a RecoveryParts,
    base: Option<Base>,
    /// For how many more points no base is kept.
    without_base: u32,
    /// The state of the stores at the previous listing, and the oldest listed point, at which the next listing starts.
    listed: Option<(StoreEra, LogIndex)>,
    /// The newest published point, and since when this broker knows it.
    seen: (Option<Point>, Instant),
}

impl<'a> Writer<'a> {
    pub(crate) fn new(recovery: &'a Recovery) -> Self {
        let parts = &*recovery.parts;
        Self {
            recovery,
            parts,
            base: None,
            without_base: 0,
            listed: None,
            seen: (parts.metadata.image().restore_point(), Instant::now()),
        }
    }

    pub(crate) async fn run(mut self) {
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let (mut warn_at, mut has_warned) = (None, false);
        loop {
            sleep(TICK).await;
            if !self.is_due() {
                warn_at = None;
                Box::pin(self.test_store_if_overdue()).await;
                continue;
            }
            let Err(error) = Box::pin(self.take()).await else {
                if std::mem::take(&mut has_warned) {
                    info!("restore points are being written again");
                }
                backoff.reset();
                continue;
            };
            self.recovery.point_health.lock().stuck = self.seen.0.map(|point| point.id);
            self.leave_verdict_to_others();
            if Instant::now() >= *warn_at.get_or_insert_with(|| Instant::now() + WARNING_INTERVAL) {
                (warn_at, has_warned) = (None, true);
                warn!(%error, "could not write a restore point; a restore would lose all writes since the last one");
            } else {
                debug!(%error, "could not write a restore point; retrying");
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// If nothing is spooled, a failed point may be the only write of the cluster, and its cause may be this broker's own route to the
    /// store. The other brokers then decide whether the store is full.
    fn leave_verdict_to_others(&self) {
        let image = self.parts.metadata.image();
        if image.backlog().next().is_none() && image.brokers().filter(|broker| broker.serves()).count() > 1 {
            self.parts.streams.stores().current(&image).rule_out_full();
        }
    }

    /// Finds out whether the store accepts writes, while deleted data waits for another broker's point.
    async fn test_store_if_overdue(&self) {
        let RecoveryParts { journal, streams_config, streams, metadata, .. } = self.parts;
        let image = metadata.image();
        let is_overdue = image.restore_point().is_some()
            && self.seen.1.elapsed() >= journal.interval_with(streams_config.upload_age) + TEST_AFTER;
        let has_deleted_data = || {
            image.deleted_topics().next().is_some()
                || image.held_bytes() > 0
                || image.sparse_objects().next().is_some()
                || image.marked_until(i64::MAX).any(|object| image.is_protected(object))
        };
        if is_overdue
            && image.backlog().next().is_none()
            && streams.outage_reason().is_none()
            && has_deleted_data()
        {
            streams.stores().current(&image).test_write().await;
            sleep(LONGEST_PAUSE).await;
        }
    }

    fn is_due(&mut self) -> bool {
        let RecoveryParts { journal, streams_config, metadata, clock, .. } = self.parts;
        let (image, now_ms) = (metadata.image(), clock.wall_ms());
        if image.restore_point() != self.seen.0 {
            self.seen = (image.restore_point(), Instant::now());
        }
        if image.level() < Level::RECOVERY || writer_of(&image).map(|it| it.node) != Some(self.parts.node()) {
            self.base = None;
            return false;
        }
        if !journal.enable {
            return image.restore_point().is_some() || image.open_point().is_some();
        }
        let (interval, known_for) = (journal.interval_with(streams_config.upload_age), self.seen.1.elapsed());
        let is_outdated = |point: Point| {
            let age = Duration::from_millis(now_ms.saturating_sub(point.at_ms).try_into().unwrap_or(0));
            age >= interval || point.id < image.store_switched_at()
        };
        let delays_deletions = || {
            let mut due = image.marked_until(now_ms.saturating_sub(streams_config.removal_delay_ms));
            known_for >= streams_config.sweep_interval && due.any(|object| image.is_protected(object))
        };
        let delays_erasure = || {
            known_for >= ERASURE_INTERVAL
                && image.objects_to_erase(now_ms).any(|object| image.is_protected(object))
        };
        known_for >= interval
            || image.restore_point().is_some_and(is_outdated)
            || self.recovery.broken_point(&image).is_some()
            || image.awaited_claims().next().is_some()
            || delays_deletions()
            || delays_erasure()
    }

    async fn take(&mut self) -> Result<()> {
        let RecoveryParts { journal, streams, metadata, clock, .. } = self.parts;
        if !journal.enable {
            return self.propose(PointStep::Disable).await;
        }
        let (before, entries) = metadata.follow();
        if let Some(reason) = streams.outage_reason() {
            return Err(format!("the object store cannot be used: {reason}").into());
        }
        if before.backlog().next().is_some() {
            return Err("some records are only in the spool".into());
        }
        self.propose(PointStep::Begin { now_ms: clock.wall_ms() }).await?;
        let begun = metadata
            .image()
            .open_point()
            .filter(|open| open.writer == self.parts.node())
            .map(|it| it.point.id);
        let id = begun.ok_or(ABANDONED)?;
        let result = self.complete(id, before, entries).await;
        if result.is_err() && metadata.image().open_point().is_some_and(|open| open.point.id == id) {
            // The next point replaces this one in any case.
            let _ = self.propose(PointStep::Abandon(id)).await;
        }
        result
    }

    async fn complete(&mut self, id: LogIndex, before: Arc<Image>, entries: Entries) -> Result<()> {
        let RecoveryParts { journal, streams, metadata, random, .. } = self.parts;
        let journal = Journal { store: streams.stores().current(&before), secret: journal.secret.as_ref() };
        let late = |_| format!("the brokers did not upload their WALs within {UPLOAD_LIMIT:?}");
        let (switched_at, previous) = (before.store_switched_at(), before.restore_point().map(|it| it.id));
        let uploading = Box::pin(self.until_uploaded(id, before, entries));
        let replay = timeout(UPLOAD_LIMIT, uploading).await.map_err(late)??;
        if metadata.image().store_switched_at() != switched_at {
            return Err(ABANDONED.into());
        }

        let era = (switched_at, metadata.image().store_change().is_some());
        let oldest = self.listed.filter(|(listed_in, _)| *listed_in == era).map(|(_, oldest)| oldest);
        let listing = journal.list_from(oldest).await?;
        self.listed = listing.first().map(|entry| (era, entry.name.point.min(id)));
        let is_usable = |base: &&Base| {
            base.written.elapsed() < BASE_INTERVAL
                && listing.iter().any(|it| it.name == Name::full(base.point))
        };
        let base =
            self.base.as_ref().filter(is_usable).map(|base| (base.point, base.image.clone(), base.bytes));
        let is_first_delta = base.as_ref().is_some_and(|(point, ..)| Some(*point) == previous);
        let encoding = blocking(move || {
            let image = replay.finish()?;
            let delta = base.map(|(point, base, bytes)| (point, encode_delta(&image, &base), bytes));
            let (base, encoded) = match delta {
                Some((point, delta, bytes)) if delta.len() < bytes / 2 => (Some(point), delta),
                _ => (None, encode_snapshot(&image)),
            };
            Ok::<_, String>((Name { point: id, base }, image, encoded))
        });
        let (name, image, encoded) = encoding.await??;
        let bytes = encoded.len();
        journal.write(name, encoded, random).await?;
        if name.base.is_none() {
            let is_futile = is_first_delta && bytes >= LARGE_IMAGE_BYTES;
            self.without_base =
                if is_futile { POINTS_WITHOUT_BASE } else { self.without_base.saturating_sub(1) };
            self.base =
                (self.without_base == 0).then(|| Base { point: id, image, bytes, written: Instant::now() });
        }

        // A cluster that a restore has fenced must keep protecting the objects of its earlier points.
        streams.check_store().await?;
        self.propose(PointStep::Publish(id)).await?;
        debug!(point = %id, bytes, is_full = name.base.is_none(), "wrote a restore point");
        let removal_delay_ms = self.parts.streams_config.removal_delay_ms;
        if let Err(error) = journal.prune(&listing, name, removal_delay_ms, &metadata.image()).await {
            warn!(%error, "could not delete an expired restore point; retrying after the next one");
        }
        Ok(())
    }

    /// Follows the metadata log until all brokers have uploaded their parts of the point. `entries` follow `before`.
    async fn until_uploaded(
        &self,
        id: LogIndex,
        mut before: Arc<Image>,
        mut entries: Entries,
    ) -> Result<Box<PointReplay>> {
        let mut changes = self.parts.metadata.changes();
        let missed = "this broker fell too far behind the metadata log";
        // The replay starts as late as possible, because it applies the entries a second time.
        loop {
            let (image, following) = self.parts.metadata.follow();
            if viable(&image, id)?.has_reached(Stage::Held) {
                break;
            }
            (before, entries) = (image, following);
            changes.changed().await.map_err(|_| missed)?;
        }
        let mut replay = Box::new(PointReplay::new(id, Arc::unwrap_or_clone(before)));
        while entries.position() < id || !viable(replay.running(), id)?.is_complete() {
            let next = entries.next().await.ok_or(missed)?;
            let replaying = blocking(move || {
                next.into_iter().for_each(|(index, command)| replay.push(index, command));
                replay
            });
            replay = replaying.await?;
        }
        Ok(replay)
    }

    async fn propose(&self, step: PointStep) -> Result<()> {
        let (node, broker_epoch) = self.parts.streams.registration();
        Ok(self.parts.metadata.propose(TakePoint { node, broker_epoch, step }).await.map(drop)?)
    }
}

/// The point `id`, if it can still be completed.
fn viable(image: &Image, id: LogIndex) -> Result<&OpenPoint> {
    let open = image.open_point().filter(|open| open.point.id == id).ok_or(ABANDONED)?;
    for (&node, &(epoch, stage)) in &open.brokers {
        let is_alive = image.broker(node).is_some_and(|broker| broker.is_live() && broker.epoch == epoch);
        if !is_alive && !matches!(stage, Stage::Uploaded(_)) {
            return Err(format!("broker {node} stopped before it had uploaded its WAL").into());
        }
    }
    Ok(open)
}

const ABANDONED: &str = "the point was abandoned, because a partition was moving or opening, or because a broker or the quorum was too slow";

/// The broker that writes the journal: the first one that serves, preferably one that is healthy and stays.
pub fn writer_of(image: &Image) -> Option<&Broker> {
    let serving = image.brokers().filter(|broker| broker.serves());
    serving.min_by_key(|broker| (broker.leaving.is_some(), image.degraded(broker.node).is_some()))
}
