//! Keeps the number of ranges and objects small, by merging them and by sealing the result.
//!
//! ```text
//!   uploads: many streams, tiny ranges ── merge ──> large objects, one range for each stream ── seal ──> manifests
//!                                           ^
//!   sparse objects ── vacuum ───────────────┘
//! ```
//!
//! Each upload adds a range to every stream that was written. A *pass* reads dozens of uploads side by side, and writes their records to a
//! few large objects. One task per broker does all of this, one pass at a time. Each step is committed with a compare-and-set command, so a
//! step that fails, or that conflicts with another broker's, only wastes work.

mod candidates;
mod pass;
mod plan;
mod source;
mod vacuum;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::{Image, Level, ObjectState, Stream};
use aquifer_runtime::in_place;
use aquifer_spool::Quota;
use aquifer_tier::{MergePolicy, OpenStreams, ReadError, Tier, object_of};
use aquifer_types::{ObjectId, StreamId, TopicId};
use tokio::time::{Instant, sleep};
use tracing::warn;

use self::candidates::{Reason, Survey};
use self::pass::{Destination, PassError};
use self::plan::{Plan, Planner};
use self::vacuum::Vacuum;
use crate::seal::Sealing;

/// The longest time for which merges of small objects and the vacuum wait for late uploads. Merges of small ranges never wait, because
/// the metadata would grow meanwhile.
const LONGEST_WAIT: Duration = Duration::from_secs(600);
/// The number of searches for small objects within `store.merge.age.ms`.
const SEARCHES_PER_AGE: u32 = 8;
/// A round yields to other tasks after examining this many streams.
const STREAMS_PER_YIELD: usize = 32;

/// Merges and seals until the streams stop.
pub(crate) async fn run(tier: Tier, streams: Arc<dyn OpenStreams>) -> Result<(), Infallible> {
    let stop = tier.context.stop.clone();
    let merging = async {
        let mut merger = Merger::new(tier, streams);
        loop {
            sleep(merger.tier.context.config.merge_interval).await;
            while merger.round().await {}
        }
    };
    stop.run_until_cancelled(merging).await;
    Ok(())
}

struct Merger {
    tier: Tier,
    streams: Arc<dyn OpenStreams>,
    /// The data streams that have changed recently, each with the time of its last change. Only these streams
    /// are examined.
    active: BTreeMap<StreamId, Instant>,
    /// Whether there may be small ranges to merge, or ranges to seal.
    has_changes: bool,
    /// Whether the cluster's feature level allows manifests.
    may_seal: bool,
    next_object_search: Instant,
    vacuum: Vacuum,
    /// Objects that are damaged or missing. Their ranges are not merged.
    unreadable: BTreeSet<ObjectId>,
    /// Since when uploads have been late.
    busy_since: Option<Instant>,
}

impl Merger {
    fn new(tier: Tier, streams: Arc<dyn OpenStreams>) -> Self {
        Self {
            tier,
            streams,
            active: BTreeMap::new(),
            has_changes: false,
            may_seal: false,
            next_object_search: Instant::now(),
            vacuum: Vacuum::default(),
            unreadable: BTreeSet::new(),
            busy_since: None,
        }
    }

    /// Runs at most one pass and writes at most one object of manifests. Returns whether another round should follow immediately.
    async fn round(&mut self) -> bool {
        self.refresh();
        let result = match self.tier.access.outage.is_on() {
            true => self.merge_in_spool().await,
            false => self.merge_and_seal().await,
        };
        let has_worked = result.inspect_err(|reason| {
            self.tier.counters.merge_failures.fetch_add(1, Ordering::Relaxed);
            warn!(reason, "could not merge small ranges into larger objects; retrying later");
        });
        self.has_changes = has_worked != Ok(false);
        has_worked == Ok(true)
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
        self.unreadable.retain(|object| matches!(image.object(*object), Some(ObjectState::Committed { .. })));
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
        let urgent = match self.has_changes {
            true => self.plan(&self.led(), Reason::SmallRanges).await,
            false => None,
        };
        self.tier.merging.set_behind(urgent.is_some());
        if let Some(plan) = urgent {
            return self.execute(&plan, Destination::Store).await;
        }
        if self.busy_since.is_some_and(|since| since.elapsed() < LONGEST_WAIT) {
            return Ok(Merged::NothingDue);
        }
        if Instant::now() >= self.next_object_search {
            if let Some(plan) = self.plan(&self.led(), Reason::SmallObjects).await {
                return self.execute(&plan, Destination::Store).await;
            }
            self.next_object_search = Instant::now() + self.tier.context.config.merge_age / SEARCHES_PER_AGE;
            return Ok(if self.vacuum().await? { Merged::Pass } else { Merged::NothingLeft });
        }
        Ok(if self.vacuum().await? { Merged::Pass } else { Merged::NothingDue })
    }

    /// Rewrites some sparse objects. Returns whether any were due.
    async fn vacuum(&mut self) -> Result<bool, String> {
        let selection = self.vacuum.select(&self.tier, &mut self.unreadable).await;
        let selection = selection.map_err(|error| error.to_string())?;
        let streams: Vec<_> = selection.streams.into_iter().collect();
        self.vacuum.postpone(&self.tier, &selection.objects);
        if let Some(plan) = self.plan(&streams, Reason::Sparse(&selection.objects)).await {
            self.execute(&plan, Destination::Store).await?;
            self.vacuum.resume(&selection.objects);
        }
        Ok(!selection.objects.is_empty())
    }

    async fn merge_in_spool(&mut self) -> Result<bool, String> {
        let status =
            self.tier.access.spool.as_ref().filter(|spool| spool.is_on()).map(aquifer_spool::Spool::status);
        let Some(status) = status else { return Ok(false) };
        let plan = self.plan(&self.led(), Reason::SpooledRanges).await;
        self.tier.merging.set_behind(plan.is_some());
        let Some(plan) = plan else { return Ok(false) };
        // The records are in the spool twice until the pass ends. The last free space is left to producers.
        let bytes: u64 = plan.outputs.iter().map(|output| output.bytes).sum();
        if !status.is_bound_by_ranges && status.room_bytes < 4 * bytes {
            return Ok(false);
        }
        let quota = if status.is_out_of_ranges { Quota::Reserve } else { Quota::Ordinary };
        self.execute(&plan, Destination::Spool(quota)).await.map(|_| true)
    }

    /// The active streams that this broker leads, with their checkpoint streams.
    fn led(&self) -> Vec<StreamId> {
        let image = self.tier.context.metadata.image();
        let streams = self.active.keys().filter_map(|id| image.stream(*id));
        let partitions = streams.filter_map(|stream| image.partition(stream.topic, stream.partition));
        let led = partitions.filter(|partition| partition.leader == Some(self.tier.context.node));
        led.flat_map(|partition| [partition.data, partition.meta]).collect()
    }

    async fn plan(&self, streams: &[StreamId], reason: Reason<'_>) -> Option<Plan> {
        let image = self.tier.context.metadata.image();
        let (survey, mut policies) = (self.survey(&image), Policies::default());
        let mut candidates = Vec::new();
        for streams in streams.chunks(STREAMS_PER_YIELD) {
            for stream in streams.iter().filter_map(|id| image.stream(*id)) {
                candidates.push(survey.candidates(stream, &policies.of(&self.tier, &image, stream), reason));
            }
            tokio::task::yield_now().await;
        }
        let planner = Planner { streams: &candidates, config: survey.config, reason, now_ms: survey.now_ms };
        // A plan for thousands of streams takes long enough to delay the acknowledgements on this thread.
        if streams.len() > STREAMS_PER_YIELD { in_place(|| planner.plan()) } else { planner.plan() }
    }

    async fn execute(&mut self, plan: &Plan, destination: Destination) -> Result<Merged, String> {
        let result = Box::pin(pass::run(&self.tier, plan, destination)).await;
        match result {
            Ok(()) => Ok(Merged::Pass),
            Err(PassError::Read(error)) => {
                let lost = lost_object(&error);
                self.unreadable.extend(lost);
                let image = self.tier.context.metadata.image();
                // A source whose ranges were trimmed or replaced meanwhile is no failure.
                match lost.is_some_and(|object| {
                    !matches!(image.object(object), Some(ObjectState::Committed { .. }))
                }) {
                    true => Ok(Merged::Pass),
                    false => Err(error.to_string()),
                }
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Writes one object of manifests. Returns whether there was anything to seal.
    async fn seal(&mut self, merging: Merged) -> Result<bool, String> {
        let mut sealing = Sealing::default();
        if self.may_seal {
            let image = self.tier.context.metadata.image();
            let (survey, mut policies) = (self.survey(&image), Policies::default());
            for (at, stream) in self.active.keys().filter_map(|id| image.stream(*id)).enumerate() {
                if let Some(extents) =
                    survey.sealable(stream, &policies.of(&self.tier, &image, stream), merging)
                {
                    sealing.add(&image, stream.id, extents);
                }
                if sealing.is_full() {
                    break;
                }
                if (at + 1).is_multiple_of(STREAMS_PER_YIELD) {
                    tokio::task::yield_now().await;
                }
            }
        }
        if sealing.is_empty() {
            return Ok(false);
        }
        let unreadable = Box::pin(sealing.run(&self.tier)).await?;
        self.unreadable.extend(unreadable);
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
            unreadable: &self.unreadable,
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
