//! Keeps the number of ranges and objects small, by merging them and by sealing the result.
//!
//! ```text
//!   uploads: many streams, tiny ranges ── merge ──> large objects, one range for each stream ── seal ──> manifests
//!                                           ^
//!   sparse objects ── vacuum ───────────────┘
//! ```
//!
//! Each upload adds a range to every stream that was written. A *pass* reads dozens of uploads side by side, and writes their records to a
//! few large objects. A broker runs one pass at a time, in parallel *lanes* on background threads. Each step is committed with a
//! compare-and-set command, so a step that fails, or that conflicts with another broker's, only wastes work.

mod candidates;
mod eviction;
mod pass;
mod plan;
mod source;
mod unreadable;
mod vacuum;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::{Image, Level, ObjectState, Stream};
use aquifer_runtime::Pool;
use aquifer_spool::{Quota, Spool};
use aquifer_tier::{MergePolicy, OpenStreams, ReadError, Tier, object_of};
use aquifer_types::{ObjectId, StreamId, TopicId};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use self::candidates::{Reason, Survey};
use self::eviction::Eviction;
use self::pass::{Destination, PassError};
use self::plan::{Plan, Planner};
use self::unreadable::Unreadable;
use self::vacuum::Vacuum;
use crate::seal::Sealing;
use crate::shortage::GivenUp;

/// The longest time for which merges of small objects and the vacuum wait for late uploads. Merges of small ranges never wait, because
/// the metadata would grow meanwhile.
const LONGEST_WAIT: Duration = Duration::from_secs(600);
/// The number of searches for small objects within `store.merge.age.ms`.
const SEARCHES_PER_AGE: u32 = 8;
/// A pass may have one lane for each part of `store.background.bytes.in.flight` of this size. The sources of a lane buffer about as much.
const BUDGET_PER_LANE: u64 = 128 << 20;
/// The longest pause after a failed pass. The backlog grows meanwhile.
const LONGEST_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Merges and seals until the streams stop.
pub(crate) async fn run(
    tier: Tier,
    streams: Arc<dyn OpenStreams>,
    given_up: watch::Receiver<GivenUp>,
) -> io::Result<()> {
    let threads = Pool::background_unless_simulated("aquifer-merge")?;
    let (stop, tasks) = (tier.context.stop.clone(), tier.context.tasks.clone());
    let merger = Merger::new(tier, streams, threads.clone(), Eviction::new(given_up));
    let merging: BoxFuture<'static, ()> = Box::pin(merger.run());
    threads.run(stop.run_until_cancelled_owned(merging), || true).await;
    // Reads and spool writes that a pass has started run on these threads too.
    tasks.stopping().cancelled().await;
    Ok(())
}

struct Merger {
    tier: Tier,
    threads: Pool,
    streams: Arc<dyn OpenStreams>,
    /// The data streams that have changed recently, each with the time of its last change. Only these streams
    /// are examined.
    active: BTreeMap<StreamId, Instant>,
    /// Whether there may be small ranges to merge, or ranges to seal.
    has_changes: bool,
    /// Whether the cluster's feature level allows manifests.
    may_seal: bool,
    next_object_search: Instant,
    eviction: Eviction,
    vacuum: Vacuum,
    unreadable: Unreadable,
    /// The number of objects that were postponed because of failed reads since the last successful pass.
    postponed_objects: usize,
    /// Since when uploads have been late.
    busy_since: Option<Instant>,
    /// Whether the last pass was for an erasure.
    has_erased: bool,
}

impl Merger {
    fn new(tier: Tier, streams: Arc<dyn OpenStreams>, threads: Pool, eviction: Eviction) -> Self {
        Self {
            tier,
            threads,
            streams,
            active: BTreeMap::new(),
            has_changes: false,
            may_seal: false,
            next_object_search: Instant::now(),
            eviction,
            vacuum: Vacuum::default(),
            unreadable: Unreadable::default(),
            postponed_objects: 0,
            busy_since: None,
            has_erased: false,
        }
    }

    async fn run(mut self) {
        let interval = self.tier.context.config.merge_interval;
        loop {
            let pause =
                if self.tier.merging.is_behind() { interval.min(LONGEST_RETRY_PAUSE) } else { interval };
            _ = timeout(pause, self.tier.merging.woken()).await;
            while self.round().await {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Runs at most one pass and writes at most one object of manifests. Returns whether another round should follow immediately.
    async fn round(&mut self) -> bool {
        self.refresh();
        let has_evicted = Box::pin(self.evict()).await.unwrap_or_else(|reason| {
            warn!(reason, "could not move live records out of the full object store; retrying later");
            false
        });
        let result = match self.tier.access.outage.is_on() {
            true => self.merge_in_spool().await,
            false => self.merge_and_seal().await,
        };
        let has_worked = result.inspect_err(|reason| {
            self.tier.counters.merge_failures.fetch_add(1, Ordering::Relaxed);
            warn!(reason, "could not merge small ranges into larger objects; retrying later");
        });
        self.has_changes = has_worked != Ok(false);
        has_evicted || has_worked == Ok(true)
    }

    fn refresh(&mut self) {
        let (image, now) = (self.tier.context.metadata.image(), Instant::now());
        let mut changed = self.tier.merging.take();
        if !self.may_seal && image.level() >= Level::SCALE {
            // Partitions that are no longer written have ranges to seal too.
            self.may_seal = true;
            changed.extend(self.streams.ids());
        }
        self.has_changes |= !changed.is_empty();
        self.active.extend(changed.into_iter().map(|stream| (stream, now)));
        self.unreadable.expire(&image);
        self.busy_since = self.streams.are_uploads_behind().then(|| self.busy_since.unwrap_or(now));
    }

    async fn merge_and_seal(&mut self) -> Result<bool, String> {
        let merged = self.merge().await;
        // Sealing does not depend on the success of merges.
        let outcome = merged.clone().unwrap_or(Merged::Pass);
        let has_sealed = (self.has_changes || outcome == Merged::NothingLeft) && self.seal(outcome).await?;
        // Spooled ranges become candidates when they are uploaded, which does not change their streams.
        let has_spooled_objects = self.tier.context.metadata.image().backlog().next().is_some();
        if outcome == Merged::NothingLeft && !has_sealed && !has_spooled_objects {
            let quiet = 2 * self.tier.context.config.merge_age;
            self.active.retain(|_, changed| changed.elapsed() < quiet);
        }
        Ok(merged? == Merged::Pass || has_sealed)
    }

    /// Runs the most urgent pass.
    async fn merge(&mut self) -> Result<Merged, String> {
        // Erasures alternate with merges of small ranges, so that neither starves.
        self.has_erased = !self.has_erased && self.erase().await;
        if self.has_erased {
            return Ok(Merged::Pass);
        }
        let urgent = match self.has_changes {
            true => self.plan(&self.led(), Reason::SmallRanges),
            false => None,
        };
        self.tier.merging.set_behind(urgent.is_some());
        if let Some(plan) = urgent {
            self.limit_backlog(&plan);
            return self.execute(plan, Destination::Store).await;
        }
        if self.erase().await {
            return Ok(Merged::Pass);
        }
        if self.busy_since.is_some_and(|since| since.elapsed() < LONGEST_WAIT) {
            return Ok(Merged::NothingDue);
        }
        if Instant::now() >= self.next_object_search {
            if let Some(plan) = self.plan(&self.led(), Reason::SmallObjects) {
                return self.execute(plan, Destination::Store).await;
            }
            self.next_object_search = Instant::now() + self.tier.context.config.merge_age / SEARCHES_PER_AGE;
            return Ok(if self.vacuum().await? { Merged::Pass } else { Merged::NothingLeft });
        }
        Ok(if self.vacuum().await? { Merged::Pass } else { Merged::NothingDue })
    }

    fn limit_backlog(&self, plan: &Plan) {
        let Tier { context, merging, .. } = &self.tier;
        let image = context.metadata.image();
        // Retention and moves remove ranges too.
        merging.reduce_backlog_to(
            self.led().iter().filter_map(|id| image.stream(*id)).map(|it| it.ranges).sum(),
        );
        let (brokers, ranges) = (image.brokers().count() as u64, plan.ranges().count() as u64);
        merging.set_backlog_limit(context.config.merge_backlog_limit(brokers, ranges));
    }

    /// Rewrites some sparse objects. Returns whether any were due.
    async fn vacuum(&mut self) -> Result<bool, String> {
        let selection = self.vacuum.select(&self.tier, &mut self.unreadable.objects).await;
        let selection = selection.map_err(|error| error.to_string())?;
        let streams: Vec<_> = selection.streams.into_iter().collect();
        self.vacuum.postpone(&self.tier, &selection.objects);
        if let Some(plan) = self.plan(&streams, Reason::Sparse(&selection.objects)) {
            self.execute(plan, Destination::Store).await?;
            self.vacuum.resume(&selection.objects);
        }
        Ok(!selection.objects.is_empty())
    }

    /// Rewrites some objects that an erasure waits for. Returns whether a pass has run. A failure must not hold up the other merges.
    async fn erase(&mut self) -> bool {
        self.try_erase().await.unwrap_or_else(|reason| {
            self.tier.counters.merge_failures.fetch_add(1, Ordering::Relaxed);
            warn!(reason, "could not rewrite the objects that an erasure waits for; retrying later");
            false
        })
    }

    async fn try_erase(&mut self) -> Result<bool, String> {
        let selection = self.vacuum.select_for_erasure(&self.tier, &mut self.unreadable.objects).await;
        let selection = selection.map_err(|error| error.to_string())?;
        let streams: Vec<_> = selection.streams.into_iter().collect();
        let Some(plan) = self.plan(&streams, Reason::Erasure(&selection.objects)) else { return Ok(false) };
        self.execute(plan, Destination::Store).await.map(|_| true)
    }

    async fn merge_in_spool(&mut self) -> Result<bool, String> {
        let status = self.tier.access.spool.as_ref().filter(|spool| spool.is_on()).map(Spool::status);
        let Some(status) = status else { return Ok(false) };
        let plan = self.plan(&self.led(), Reason::SpooledRanges);
        // An overloaded store has many short outages, which must not clear the backlog.
        self.tier.merging.set_behind(plan.is_some() || self.tier.merging.backlog_percent() > 0);
        let Some(plan) = plan else { return Ok(false) };
        // The records are in the spool twice until the pass ends. The last free space is left to producers.
        let bytes: u64 = plan.ranges().map(|range| range.bytes).sum();
        if !status.is_bound_by_ranges && status.room_bytes < 4 * bytes {
            return Ok(false);
        }
        let quota = if status.is_out_of_ranges { Quota::Reserve } else { Quota::Ordinary };
        self.execute(plan, Destination::Spool(quota)).await.map(|_| true)
    }

    /// The active streams that this broker leads, with their checkpoint streams.
    fn led(&self) -> Vec<StreamId> {
        let image = self.tier.context.metadata.image();
        let streams = self.active.keys().filter_map(|id| image.stream(*id));
        let partitions = streams.filter_map(|stream| image.partition(stream.topic, stream.partition));
        let led = partitions.filter(|partition| partition.leader == Some(self.tier.context.node));
        led.flat_map(|partition| [partition.data, partition.meta]).collect()
    }

    fn plan(&self, streams: &[StreamId], reason: Reason<'_>) -> Option<Plan> {
        let image = self.tier.context.metadata.image();
        let (survey, mut policies) = (self.survey(&image), Policies::default());
        let of_stream = |stream| survey.candidates(stream, &policies.of(&self.tier, &image, stream), reason);
        let candidates: Vec<_> = streams.iter().filter_map(|id| image.stream(*id)).map(of_stream).collect();
        let max_lanes = (self.tier.access.store().background_budget_bytes() / BUDGET_PER_LANE).max(1);
        Planner { streams: &candidates, config: survey.config, reason, now_ms: survey.now_ms, max_lanes }
            .plan()
    }

    async fn execute(&mut self, plan: Plan, destination: Destination) -> Result<Merged, String> {
        let (object, error) = match Box::pin(pass::run(&self.tier, &self.threads, plan, destination)).await {
            Ok(()) => {
                self.postponed_objects = 0;
                return Ok(Merged::Pass);
            }
            Err(PassError::Read(object, error)) => (object, error),
            Err(error) => return Err(error.to_string()),
        };
        let Tier { context, access, merging, .. } = &self.tier;
        // A source whose ranges were trimmed or replaced meanwhile is no failure.
        if !matches!(context.metadata.image().object(object), Some(ObjectState::Committed { .. })) {
            return Ok(Merged::Pass);
        }
        let is_fault_of_object = match lost_object(&error) {
            Some(_) => self.unreadable.objects.insert(object),
            None if !access.outage.is_on()
                && self.unreadable.read_failed(object, context.config.merge_age) =>
            {
                // If more objects fail than were waiting for one pass, the store cannot read new uploads either.
                self.postponed_objects += 1;
                self.postponed_objects <= context.config.max_merge_sources()
            }
            None => false,
        };
        if is_fault_of_object {
            // Each such object costs a pass, and producers must not wait until all of them have been found.
            merging.reduce_backlog_to(0);
        }
        Err(error.to_string())
    }

    /// Writes one object of manifests. Returns whether there was anything to seal.
    async fn seal(&mut self, merging: Merged) -> Result<bool, String> {
        let mut sealing = Sealing::default();
        if self.may_seal {
            let image = self.tier.context.metadata.image();
            let (survey, mut policies) = (self.survey(&image), Policies::default());
            for stream in self.active.keys().filter_map(|id| image.stream(*id)) {
                if let Some(extents) =
                    survey.sealable(stream, &policies.of(&self.tier, &image, stream), merging)
                {
                    sealing.add(&image, stream.id, extents);
                }
                if sealing.is_full() {
                    break;
                }
            }
        }
        if sealing.is_empty() {
            return Ok(false);
        }
        let unreadable = Box::pin(sealing.run(&self.tier)).await?;
        self.unreadable.objects.extend(unreadable);
        if merging == Merged::NothingLeft {
            // More old ranges may be left to seal.
            self.next_object_search = Instant::now();
        }
        Ok(true)
    }

    fn survey<'a>(&'a self, image: &'a Image) -> Survey<'a> {
        Survey {
            image,
            config: &self.tier.context.config,
            now_ms: self.tier.context.clock.wall_ms(),
            unreadable: &self.unreadable.objects,
        }
    }
}

/// The result of a search for a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Merged {
    /// A pass has run, or has failed.
    Pass,
    /// No pass is due, but small objects have not been searched for.
    NothingDue,
    /// No pass is due for any reason.
    NothingLeft,
}

/// The policies of the topics that one round examines.
#[derive(Default)]
struct Policies(BTreeMap<TopicId, MergePolicy>);

impl Policies {
    fn of(&mut self, tier: &Tier, image: &Image, stream: &Stream) -> MergePolicy {
        *self.0.entry(stream.topic).or_insert_with(|| tier.merging.policy(image, stream.topic))
    }
}

/// The object that an error reports as damaged or missing.
fn lost_object(error: &ReadError) -> Option<ObjectId> {
    match error {
        ReadError::Damaged(damaged) => object_of(&damaged.key),
        ReadError::Missing { key, .. } => object_of(key),
        _ => None,
    }
}
