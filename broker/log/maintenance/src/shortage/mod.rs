//! Gives up safeguards, one at a time, while the store or the spool stays full.
//!
//! ```text
//!   progress: has the shortage lasted,  ──>  survey: what would  ──>  order: which step  ──>  give up points,
//!   and has the last step had its effect?    free how much?           is the cheapest?        a topic or objects
//! ```
//!
//! Only a broker whose writes fail knows of a shortage, so every such broker runs this task. They choose the same step from the same
//! image, and a step that is taken twice costs no more than once.

mod order;
mod progress;
mod survey;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_controller::MAX_DELETES_PER_ROUND;
use aquifer_image::{KeepPoints, KeepStep, RestoreStep, RestoreTopics};
use aquifer_spool::Spool;
use aquifer_tier::{OpenStreams, Tier, fence};
use aquifer_types::ObjectId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::warn;

use self::order::{Offer, Safeguard};
use self::progress::{Place, Progress};
use self::survey::{Survey, Target};
use crate::{purge, sweep};

/// The period of a full spool. It is short, because producers are waiting, and a purge frees the spool immediately.
const SPOOL_PERIOD: Duration = Duration::from_secs(30);
/// The pause after a survey, as a multiple of its duration.
const SURVEY_PAUSE_RATIO: u32 = 9;
const CATCH_UP_LIMIT: Duration = Duration::from_secs(5);

/// The objects that may leave the full store, although the restore point or a few live records need them.
pub(crate) type GivenUp = Arc<BTreeSet<ObjectId>>;

/// Runs until the streams stop.
pub(crate) async fn run(
    tier: Tier,
    streams: Arc<dyn OpenStreams>,
    given_up: watch::Sender<GivenUp>,
) -> Result<(), Infallible> {
    let stop = tier.context.stop.clone();
    let mut relief = Relief { tier, streams, given_up, next_survey: Instant::now(), was_incomplete: false };
    stop.run_until_cancelled(Box::pin(relief.run())).await;
    Ok(())
}

struct Relief {
    tier: Tier,
    streams: Arc<dyn OpenStreams>,
    given_up: watch::Sender<GivenUp>,
    next_survey: Instant,
    /// Whether the previous survey has failed to read an index.
    was_incomplete: bool,
}

impl Relief {
    async fn run(&mut self) {
        let mut shortage: Option<Progress> = None;
        loop {
            sleep(self.tier.context.config.sweep_interval).await;
            let lacking = self.lacking();
            if let Some(progress) = &mut shortage
                && !progress.continues(lacking, &self.tier.context.metadata.image(), Instant::now())
            {
                shortage = None;
                self.given_up.send_replace(GivenUp::default());
            }
            if shortage.is_none() {
                shortage = lacking.map(|place| self.begin(place));
            }
            let Some(progress) = &mut shortage else { continue };
            self.observe(progress);
            if lacking != Some(progress.place) {
                continue;
            }
            let waited = progress.waited(Instant::now());
            if waited.lasted >= waited.period && Instant::now() >= self.next_survey {
                self.step(progress).await;
            }
            self.delete_given_up().await;
        }
    }

    fn lacking(&self) -> Option<Place> {
        let access = &self.tier.access;
        if access.is_store_full() {
            return Some(Place::Store);
        }
        let is_store_unavailable = access.outage.is_on() || access.store().refusal().is_some();
        let spool = access.spool.as_ref().filter(|spool| spool.is_on()).map(Spool::status);
        let least_bytes = 2 * self.tier.context.config.upload_bytes;
        let is_spool_full = spool.is_some_and(|it| it.is_out_of_ranges || it.room_bytes < least_bytes);
        (is_store_unavailable && (is_spool_full || self.streams.is_wal_full())).then_some(Place::Spool)
    }

    fn begin(&self, place: Place) -> Progress {
        let Tier { context, access, .. } = &self.tier;
        let store_period = fence::full_after(&context.config);
        let (period, lasted) = match place {
            // That verdict has already taken a period.
            Place::Store if access.store().is_presumed_full() => (store_period, store_period),
            Place::Store => (store_period, Duration::ZERO),
            Place::Spool => (SPOOL_PERIOD, Duration::ZERO),
        };
        Progress::new(place, period, lasted, &context.metadata.image(), Instant::now())
    }

    fn observe(&self, progress: &mut Progress) {
        let context = &self.tier.context;
        progress.observe(
            &context.metadata.image(),
            &self.given_up(),
            Instant::now(),
            context.clock.wall_ms(),
            context.clock.expiry_ms().saturating_sub(context.config.removal_delay_ms),
        );
    }

    fn given_up(&self) -> GivenUp {
        Arc::clone(&self.given_up.borrow())
    }

    /// Takes the next step, if one is due.
    async fn step(&mut self, progress: &mut Progress) {
        // No step frees space in a store that rejects all deletions.
        let was_overdue = progress.is_overdue(Instant::now());
        if was_overdue && !Box::pin(self.tier.access.store().accepts_deletions()).await {
            return;
        }
        let Survey { mut offers, is_incomplete } = self.survey(progress).await;
        let context = Arc::clone(&self.tier.context);
        // The survey takes time, during which another broker may have taken a step, or the shortage may have ended.
        if context.metadata.catch_up(CATCH_UP_LIMIT).await.is_err() || self.lacking() != Some(progress.place)
        {
            return;
        }
        self.observe(progress);
        if progress.frees_deleted_records {
            for offer in offers.extract_if(.., |offer| offer.safeguard == Safeguard::DeletedRecords) {
                if let Target::Objects(objects) = &offer.target {
                    self.give_up(objects);
                }
            }
            self.observe(progress);
        }
        // A failed read may hide a cheaper step, but an object that stays unreadable must not block all steps.
        let was_incomplete = std::mem::replace(&mut self.was_incomplete, is_incomplete);
        if is_incomplete && !was_incomplete {
            return;
        }
        let (now, upload_bytes) = (Instant::now(), context.config.upload_bytes);
        // The next round tests the store first.
        if progress.is_overdue(now) && !was_overdue {
            return;
        }
        let Some(offer) = order::choose(&offers, progress.waited(now), upload_bytes) else { return };
        let enough_bytes = offer.bytes.min(upload_bytes);
        if !progress.yield_to_deletions(&context.metadata.image(), &self.given_up(), enough_bytes, now) {
            self.take(offer, progress).await;
        }
    }

    async fn survey(&mut self, progress: &Progress) -> Survey {
        let (image, began) = (self.tier.context.metadata.image(), Instant::now());
        let survey = match progress.place {
            Place::Store => Box::pin(survey::of_store(&self.tier, &image, &self.given_up())).await,
            Place::Spool => survey::of_spool(&self.tier, &image, &*self.streams),
        };
        let pause = began.elapsed() * SURVEY_PAUSE_RATIO;
        self.next_survey = Instant::now() + pause.min(progress.waited(began).period);
        survey
    }

    async fn take(&self, offer: &Offer<Target>, progress: &mut Progress) {
        let (context, bytes) = (&self.tier.context, offer.bytes);
        let objects = match &offer.target {
            Target::Topic(deleted) => {
                if purge::propose(context, deleted).await {
                    warn!(
                        topic = %deleted.topic.name,
                        bytes,
                        "purged a deleted topic before the end of its grace period, because the object store or the spool is full"
                    );
                }
                // The next observation finds the purge, even if its response was lost.
                return;
            }
            Target::Restore(restore) => {
                let reason = Some("the object store is full; add space, and repeat the restore".to_owned());
                let step = RestoreStep::Abort { restore: *restore, reason };
                let command = RestoreTopics { now_ms: context.clock.wall_ms(), step };
                if context.metadata.propose(command).await.is_ok() {
                    warn!(%restore, "aborted a restore of topics, because the object store is full");
                }
                return;
            }
            Target::Points(through) => {
                let command = KeepPoints {
                    now_ms: context.clock.wall_ms(),
                    step: KeepStep::GiveUp { through: *through },
                };
                if context.metadata.propose(command).await.is_ok() {
                    warn!(%through, bytes, "gave up the oldest kept restore points, because the object store is full");
                }
                return;
            }
            Target::Objects(objects) => objects,
        };
        let has_live_records = offer.safeguard != Safeguard::DeletedRecords;
        warn!(
            objects = objects.len(),
            bytes,
            has_live_records,
            "the object store stays full, so objects will be deleted although the newest restore point may need them"
        );
        self.give_up(objects);
        progress.frees_deleted_records |= !has_live_records;
        progress.await_step(&context.metadata.image(), objects, Instant::now());
    }

    fn give_up(&self, objects: &[ObjectId]) {
        let image = self.tier.context.metadata.image();
        self.given_up.send_modify(|given_up| {
            let given_up = Arc::make_mut(given_up);
            given_up.retain(|object| image.object(*object).is_some());
            given_up.extend(objects);
        });
    }

    /// Deletes the objects that only their protection still keeps. The other brokers may not know of the shortage, so this work is not
    /// shared.
    async fn delete_given_up(&self) {
        let (context, given_up) = (&self.tier.context, self.given_up());
        if given_up.is_empty() || !self.tier.access.is_store_full() {
            return;
        }
        let (image, now_ms) = (context.metadata.image(), context.clock.expiry_ms());
        let old = image.marked_until(now_ms.saturating_sub(context.config.removal_delay_ms));
        let is_given_up = |object: &ObjectId| given_up.contains(object) && image.is_protected(*object);
        let due: BTreeSet<_> = image.objects_to_erase(now_ms).chain(old).filter(is_given_up).collect();
        drop(image);
        let sweeper = crate::sweeper(&self.tier);
        for objects in Vec::from_iter(due).chunks(MAX_DELETES_PER_ROUND) {
            // Another broker may have been faster.
            let mut objects = objects.to_vec();
            let image = context.metadata.image();
            objects.retain(|object| image.object(*object).is_some());
            drop(image);
            if objects.is_empty() {
                continue;
            }
            let deleted = Box::pin(sweep::delete_marked(&sweeper, objects)).await;
            if deleted == 0 {
                break;
            }
            warn!(deleted, "deleted objects from the full store that the newest restore point may need");
        }
    }
}
