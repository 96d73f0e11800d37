//! Notices that the store lacks objects which only the newest restore point needs, as after a full store has deleted them.
//!
//! The point itself is compared with the store. That also finds the deletions of an earlier release or an earlier process, and works at
//! every feature level. Only the journal's writer does so, and only while the point is not being replaced, because a point can be large.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, Level, ObjectState, Point, PointStep, TakePoint};
use aquifer_objects::Store;
use aquifer_types::{LogIndex, ObjectId};
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info};

use super::writer::writer_of;
use crate::error::{RecoveryError, Result};
use crate::{Recovery, inventory};

const TICK: Duration = Duration::from_secs(1);
/// A point is checked if it is still the newest this long after a failed attempt to replace it. A failover causes shorter failures.
const CHECK_AFTER_FAILURE: Duration = Duration::from_secs(5);
/// A point of another process is checked if it is still the newest after this time, which exceeds the default interval.
const CHECK_INHERITED_AFTER: Duration = Duration::from_secs(45);
/// The pause after a check, as a multiple of its duration.
const PAUSE_RATIO: u32 = 9;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(10);

/// What one broker knows about the newest point.
#[derive(Debug, Default)]
pub(crate) struct PointHealth {
    /// The point that this broker has last failed to replace.
    pub(super) stuck: Option<LogIndex>,
    /// The point that this broker has last found broken.
    broken: Option<LogIndex>,
}

/// The writer's checks of one point.
struct Watch {
    point: LogIndex,
    next_check: Option<Instant>,
    /// The objects of the point with their sizes, once it has been read.
    needed: Option<Vec<(ObjectId, u64)>>,
}

impl Recovery {
    /// The newest restore point, if it is known to lack objects. Below `aquifer.version` 13, only the broker that has found this knows.
    pub fn broken_point(&self, image: &Image) -> Option<Point> {
        let found = self.point_health.lock().broken;
        image.restore_point().filter(|point| image.is_point_broken() || found == Some(point.id))
    }

    /// Checks and reports the newest point, until the future is dropped.
    pub(crate) async fn watch_point(&self) {
        let (mut watch, mut logged) = (None, None);
        loop {
            sleep(TICK).await;
            let image = self.parts.metadata.image();
            let broken = self.broken_point(&image).map(|point| point.id);
            match (broken, image.restore_point()) {
                _ if broken == logged => {}
                (Some(point), _) => error!(
                    %point,
                    "the newest restore point is broken, because the object store lacks objects that it needs; free or add space \
                     if the store is full, and run `aquifer store verify` to list the records that a restore would lose"
                ),
                (None, Some(point)) => {
                    info!(point = %point.id, "a new restore point has replaced the broken one");
                }
                (None, None) => {}
            }
            logged = broken;

            let is_writer = writer_of(&image).is_some_and(|writer| writer.node == self.parts.node());
            let point = checkable_point(&image).filter(|_| !image.lacks_point_since_recovery());
            let is_recorded = image.is_point_broken();
            drop(image);
            match (broken, point) {
                (Some(point), _) if !is_recorded => self.record_broken(point).await,
                (None, Some(point)) if is_writer => self.check_if_due(point.id, &mut watch).await,
                _ => watch = None,
            }
        }
    }

    async fn check_if_due(&self, point: LogIndex, watch: &mut Option<Watch>) {
        let now = Instant::now();
        let is_inherited = watch.is_none();
        watch.take_if(|watch| watch.point != point);
        let next_check = is_inherited.then_some(now + CHECK_INHERITED_AFTER);
        let watch = watch.get_or_insert(Watch { point, next_check, needed: None });
        if watch.needed.is_none() && self.point_health.lock().stuck == Some(point) {
            let soon = now + CHECK_AFTER_FAILURE;
            watch.next_check = Some(watch.next_check.map_or(soon, |at| at.min(soon)));
        }
        if watch.next_check.is_none_or(|at| now < at) {
            return;
        }
        if let Err(error) = Box::pin(self.check_released(watch)).await {
            debug!(%error, %point, "could not check the objects of the restore point; retrying");
        }
        let pause = self.parts.streams_config.sweep_interval.max(now.elapsed() * PAUSE_RATIO);
        watch.next_check = Some(Instant::now() + pause.min(CHECK_INHERITED_AFTER));
    }

    async fn check_released(&self, watch: &mut Watch) -> Result<()> {
        let (image, all) = (self.parts.metadata.image(), self.parts.streams.stores());
        let mut stores = vec![all.current(&image)];
        if image.store_copy().is_some_and(|copy| !copy.is_complete()) {
            stores.push(all.previous(&image).ok_or("the previous store does not respond")?);
        }
        if watch.needed.is_none() {
            watch.needed = match self.load_point(watch.point, stores[0]).await {
                Ok(point) => Some(point.needed_objects(ObjectId(0)).collect()),
                // Another read would fail in the same way. `aquifer store verify` reports the reason.
                Err(RecoveryError::Precondition(_)) if self.parts.streams.check_store().await.is_ok() => {
                    Some(Vec::new())
                }
                Err(error) => return Err(error),
            };
        }
        let released = released(watch.needed.iter().flatten().copied(), &image);
        let missing: BTreeSet<_> = inventory::missing(&stores, inventory::folders(&released)).await?;
        if missing.is_empty() { Ok(()) } else { self.report_broken(watch.point).await }
    }

    /// The image of a point in the journal.
    pub(crate) async fn load_point(&self, point: LogIndex, store: &Store) -> Result<Image> {
        let journal = self.journal_in(store);
        let name = journal.find(point).await?.ok_or_else(|| format!("restore point {point} is missing"))?;
        journal.load(name, &mut None).await
    }

    /// Notes that a point lacks objects, unless a newer point has made their deletion legitimate.
    pub(crate) async fn report_broken(&self, point: LogIndex) -> Result<()> {
        // A store that is not mounted lacks all objects.
        self.parts.streams.check_store().await?;
        self.parts.metadata.catch_up(CATCH_UP_LIMIT).await.map_err(|behind| behind.to_string())?;
        if self.parts.metadata.image().restore_point().is_some_and(|newest| newest.id == point) {
            self.point_health.lock().broken = Some(point);
            self.record_broken(point).await;
        }
        Ok(())
    }

    async fn record_broken(&self, point: LogIndex) {
        if self.parts.metadata.image().level() < Level::STORE_SAFETY {
            return;
        }
        let (node, broker_epoch) = self.parts.streams.registration();
        let step = PointStep::Broken(point);
        if let Err(error) = self.parts.metadata.propose(TakePoint { node, broker_epoch, step }).await {
            debug!(%error, "could not record that the restore point is broken; retrying");
        }
    }
}

/// The newest point, unless it is in the store that the cluster has left.
pub(crate) fn checkable_point(image: &Image) -> Option<Point> {
    image.restore_point().filter(|point| point.id > image.store_switched_at())
}

/// Those of a point's objects that the running cluster no longer references.
pub(crate) fn released(needed: impl Iterator<Item = (ObjectId, u64)>, image: &Image) -> Vec<(ObjectId, u64)> {
    let is_released =
        |(id, _): &(ObjectId, u64)| !matches!(image.object(*id), Some(ObjectState::Committed { .. }));
    aquifer_runtime::in_place(|| needed.filter(is_released).collect())
}
