//! Log compaction, which retains the newest record of each key.
//!
//! ```text
//!   partitions to check (schedule) ──> dirty offsets (dirty_range) ──┬──> many small partitions in memory (group) ──┬──> image
//!                                                                    └──> one large partition, streamed (pass) ─────┘
//! ```
//!
//! Both paths read the keys of the dirty part (keys), and remove the older records of these keys (filter, fill). They work on committed
//! objects, in the background. The metadata records how far a partition is compacted, so the next leader continues from there. An
//! interrupted compaction leaves the remaining records in place, and the next compaction starts again.
//!
//! Unlike Kafka, Aquifer has no log segments. `segment.bytes` and `segment.ms` determine how much of the
//! log's end is exempt from compaction, like Kafka's active segment.

mod active;
mod deadline;
mod dirty_range;
mod fill;
mod filter;
mod gauges;
mod group;
mod job;
mod keys;
mod options;
mod pass;
mod schedule;
mod start_cut;
#[cfg(test)]
mod tests;
mod throttle;

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::iter::Peekable;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{Image, Level};
use aquifer_options::Options as _;
use aquifer_runtime::OnEnd;
use aquifer_stream::Rewrite;
use futures::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

pub use self::deadline::{Backlog, Obstacle};
use self::dirty_range::DirtyRange;
pub use self::fill::{filler, lost_filler};
use self::gauges::Gauges;
pub use self::gauges::{CompactionStats, Uncompacted};
use self::job::{CompactionContext, CompactionError, CompactionOutcome, Limits};
use self::keys::Keys;
pub use self::options::CompactionConfig;
pub(crate) use self::schedule::{CompactionState, Schedule};
use self::schedule::{Key, key};
pub use self::start_cut::StartCut;
use self::throttle::Throttle;
use crate::config::ConfigSources;
use crate::partition::{Partition, kafka_offset};
use crate::partitions::Inner;

/// The delay before a failed compaction is retried.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(300);
/// How long a round waits for the upload of overdue records. If the upload takes longer, a later round compacts them.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
/// The minimum interval between rounds, regardless of the configured backoff.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// The number of large partitions that a round reads only to find their tombstones. A new default deadline makes all of them due, and
/// partitions that become dirty wait for the end of the round.
const FIRST_READS_PER_ROUND: usize = 2;
/// The memory that a range needs in a group, in addition to its batches.
const RANGE_OVERHEAD_BYTES: u64 = 256;

/// The state shared by all compactions of a node.
#[derive(Debug, Default)]
pub(crate) struct Compaction {
    /// One round at a time.
    rounds: tokio::sync::Mutex<()>,
    failures: Mutex<HashMap<Key, FailedCompaction>>,
    /// Partitions that have no records of aborted transactions before an offset, and since when.
    without_aborted: Mutex<VecDeque<(Instant, Weak<Partition>, i64)>>,
    throttle: Throttle,
    gauges: Gauges,
}

#[derive(Debug)]
struct FailedCompaction {
    at: Instant,
    partition: Uncompacted,
}

/// The unit of work of one compaction thread.
enum Work {
    Group(Vec<(Arc<Partition>, DirtyRange)>),
    Large(Arc<Partition>),
}

/// The memory that a partition needs in a group. `None` if the partition is too large, or if its keys may need several passes.
fn size_in_group(image: &Image, partition: &Partition, dirty: &DirtyRange, limits: &Limits) -> Option<u64> {
    let stream = image.stream(partition.stream_id())?;
    let size = stream.bytes + stream.ranges * RANGE_OVERHEAD_BYTES;
    (size <= limits.small_bytes && dirty.records <= Keys::capacity(limits.keys_bytes)).then_some(size)
}

/// Starts the task that compacts due partitions until the task group stops.
pub(crate) fn start(inner: &Arc<Inner>) {
    let (weak, stopping) = (Arc::downgrade(inner), inner.tasks.stopping().clone());
    let mut pause = inner.compaction_config().interval;
    let compacting = async move {
        let mut is_told = false;
        loop {
            sleep(pause.max(SHORTEST_PAUSE)).await;
            let Some(inner) = weak.upgrade() else { return };
            let config = inner.compaction_config();
            pause = config.interval;
            let level = inner.metadata.image().level();
            if config.enable && level < Level::TRANSACTIONS && !std::mem::replace(&mut is_told, true) {
                let needed = Level::TRANSACTIONS.0;
                info!(
                    "compacted topics are not being compacted: log compaction requires {AQUIFER_VERSION}={needed}, but the cluster is at level {}; raise the level with `aquifer feature upgrade --all`",
                    level.0
                );
            }
            inner.apply_compaction().await;
        }
    };
    inner.tasks.spawn("compaction", OnEnd::Continue, async move {
        // A cancelled round leaves only uncommitted objects, which are deleted later.
        stopping.run_until_cancelled(compacting).await;
        Ok::<_, Infallible>(())
    });
}

impl Inner {
    /// The current values of the options.
    fn compaction_config(&self) -> CompactionConfig {
        let image = self.metadata.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // Stored values were validated when they were set.
        CompactionConfig::read(&options).unwrap_or_default()
    }

    fn is_compaction_paused(&self) -> bool {
        self.streams.outage().is_some() || self.shared.clock.guard().is_some_and(|it| it.is_uncertain())
    }

    /// Compacts each due partition once, and returns the number of compacted partitions.
    pub(crate) async fn apply_compaction(&self) -> usize {
        let _round = self.compaction.rounds.lock().await;
        self.compaction.forget_aborted(self.config.forget_aborted_after);
        let config = self.compaction_config();
        if !config.is_enabled()
            || self.metadata.image().level() < Level::TRANSACTIONS
            || self.is_compaction_paused()
        {
            return 0;
        }
        let checked = self.roll_scheduled().await;
        let limits = Limits::new(&config, self.streams.upload_bytes());
        let (small, large) = self.due(checked, &limits);
        let Compaction { throttle, gauges, .. } = &self.compaction;
        let context =
            CompactionContext { streams: &self.streams, metadata: &self.metadata, throttle, gauges, limits };
        let mut small = small.into_iter().peekable();
        let groups = std::iter::from_fn(move || self.next_group(&mut small, &limits));
        let work = groups.map(Work::Group).chain(large.into_iter().map(Work::Large));
        let compactions = work.map(|work| self.compact(&context, work));
        let done = futures::stream::iter(compactions).buffer_unordered(config.threads);
        let done = done.fold(0, async |done, more| done + more).await;
        self.compaction.gauges.round_ended(self.shared.clock.wall_ms());
        done
    }

    /// Returns the partitions that are scheduled for a check, after rolling their active segments. Uploads records that exceed
    /// `max.compaction.lag.ms`, because only objects are compacted.
    async fn roll_scheduled(&self) -> Vec<Arc<Partition>> {
        let (schedule, now_ms) = (&self.shared.compaction_schedule, self.shared.clock.wall_ms());
        let (keys, previous_round_ms) = schedule.begin_round(now_ms);
        let (mut partitions, mut overdue) = (Vec::new(), 0_usize);
        for key in keys {
            let Some(partition) = self.opened(key) else {
                schedule.set_ratio(key, None);
                continue;
            };
            overdue += usize::from(partition.roll(previous_round_ms, now_ms));
            partitions.push(partition);
        }
        if overdue > 0 {
            // The round may be cancelled while it waits.
            for partition in &partitions {
                schedule.check_soon(key(partition.id()));
            }
            if !matches!(timeout(UPLOAD_WAIT, self.streams.flush()).await, Ok(Ok(()))) {
                debug!(
                    partitions = overdue,
                    "records that are overdue for compaction have not been uploaded yet"
                );
            }
        }
        partitions
    }

    /// Checks partitions and schedules their next checks. Returns the small partitions that are due, in the order in which objects
    /// store them, and the large ones, the dirtiest first.
    fn due(
        &self,
        partitions: Vec<Arc<Partition>>,
        limits: &Limits,
    ) -> (Vec<Arc<Partition>>, Vec<Arc<Partition>>) {
        let (image, now_ms) = (self.metadata.image(), self.shared.clock.wall_ms());
        let (schedule, mut small, mut large) = (&self.shared.compaction_schedule, Vec::new(), Vec::new());
        let mut failures = self.compaction.failures();
        for partition in partitions {
            let (key, (dirty, next_ms)) = (key(partition.id()), partition.check_compaction(&image, now_ms));
            schedule.set_ratio(key, dirty.map(|dirty| dirty.ratio));
            let Some(dirty) = dirty.filter(|dirty| dirty.is_due) else {
                if let Some(next_ms) = next_ms {
                    schedule.check_at(key, next_ms);
                }
                continue;
            };
            schedule.check_soon(key);
            if failures.get(&key).is_some_and(|failure| failure.at.elapsed() < PAUSE_AFTER_FAILURE) {
                continue;
            }
            // The deferred checkpoints of all these partitions share one upload.
            partition.stream().want_checkpoint(dirty.to);
            if size_in_group(&image, &partition, &dirty, limits).is_some() {
                small.push(partition);
            } else {
                large.push((partition, dirty));
            }
        }
        failures.retain(|key, _| self.opened(*key).is_some_and(|partition| partition.config().compact));
        self.compaction.gauges.saw(schedule.max_ratio());
        small.sort_by_key(|partition| partition.stream_id());
        large.sort_by(|(p, a), (q, b)| {
            b.ratio.total_cmp(&a.ratio).then_with(|| key(p.id()).cmp(&key(q.id())))
        });
        let mut first_reads = 0..FIRST_READS_PER_ROUND;
        large.retain(|(partition, dirty)| {
            let known = image.stream(partition.stream_id()).and_then(|stream| image.tombstones(stream));
            dirty.from < dirty.to || known.is_some() || first_reads.next().is_some()
        });
        (small, large.into_iter().map(|(partition, _)| partition).collect())
    }

    /// The dirty range of a partition if it is still due. Its size or configuration may have changed during the round.
    fn still_due(&self, image: &Image, partition: &Partition) -> Option<DirtyRange> {
        partition.dirty_range(image, self.shared.clock.expiry_ms()).filter(|dirty| dirty.is_due)
    }

    /// Takes as many small partitions as fit into memory and into one object.
    fn next_group(
        &self,
        small: &mut Peekable<std::vec::IntoIter<Arc<Partition>>>,
        limits: &Limits,
    ) -> Option<Vec<(Arc<Partition>, DirtyRange)>> {
        small.peek()?;
        let (image, mut group, mut bytes) = (self.metadata.image(), Vec::new(), 0);
        while group.len() < Rewrite::MAX_RANGES
            && bytes + limits.small_bytes <= limits.group_bytes
            && let Some(partition) = small.next()
        {
            if let Some(dirty) = self.still_due(&image, &partition)
                && let Some(size) = size_in_group(&image, &partition, &dirty, limits)
            {
                bytes += size;
                group.push((partition, dirty));
            }
        }
        Some(group)
    }

    /// Returns the number of partitions that were compacted.
    async fn compact(&self, context: &CompactionContext<'_>, work: Work) -> usize {
        let began = Instant::now();
        let finished = match work {
            Work::Group(partitions) => Box::pin(group::compact(partitions, context)).await,
            Work::Large(partition) => {
                let Some(dirty) = self.still_due(&self.metadata.image(), &partition) else { return 0 };
                let result = Box::pin(pass::compact(Arc::clone(&partition), dirty, context)).await;
                vec![(partition, result)]
            }
        };
        Box::pin(self.report_tombstones(&finished)).await;
        finished
            .into_iter()
            .map(|(partition, result)| usize::from(self.record(&partition, result, began)))
            .sum()
    }

    /// Counts and logs the result of a compaction. Returns whether it has succeeded.
    fn record(
        &self,
        partition: &Arc<Partition>,
        compacted: Result<CompactionOutcome, CompactionError>,
        began: Instant,
    ) -> bool {
        let (topic, index) = (partition.id().topic.clone(), partition.id().index);
        let (mut failures, key) = (self.compaction.failures(), key(partition.id()));
        match compacted {
            Ok(CompactionOutcome { left_out, end, .. }) => {
                failures.remove(&key);
                self.compaction.gauges.compacted(left_out);
                let emptied = (Instant::now(), Arc::downgrade(partition), kafka_offset(end));
                self.compaction.without_aborted().push_back(emptied);
                let took_ms = began.elapsed().as_millis();
                debug!(%topic, partition = index, left_out, took_ms, "compacted a partition");
                true
            }
            // The partition has moved or has been deleted.
            Err(_) if partition.is_closed() => false,
            Err(reason @ CompactionError::Reconfigured) => {
                info!(%topic, partition = index, %reason, "stopped compacting the partition");
                false
            }
            Err(error) => {
                warn!(%topic, partition = index, %error, "could not compact the partition; all of its records are retained");
                self.compaction.gauges.failed();
                let partition = Uncompacted { topic, index, reason: error.to_string() };
                failures.insert(key, FailedCompaction { at: Instant::now(), partition });
                false
            }
        }
    }
}

impl Compaction {
    fn without_aborted(&self) -> MutexGuard<'_, VecDeque<(Instant, Weak<Partition>, i64)>> {
        self.without_aborted.lock()
    }

    /// Forgets aborted transactions of which nothing is left. Their markers can be removed once a checkpoint without them is stored.
    fn forget_aborted(&self, after: Duration) {
        let is_over = |(since, ..): &mut (Instant, _, _)| since.elapsed() >= after;
        while let Some((_, partition, end)) = self.without_aborted().pop_front_if(is_over) {
            if let Some(partition) = partition.upgrade() {
                partition.state().forget_aborted(end);
            }
        }
    }

    fn failures(&self) -> MutexGuard<'_, HashMap<Key, FailedCompaction>> {
        self.failures.lock()
    }

    /// Counters and gauges, and the partitions that could not be compacted.
    pub(crate) fn stats(&self) -> CompactionStats {
        let failures = self.failures();
        let mut failing: Vec<_> = failures.values().map(|failure| failure.partition.clone()).collect();
        failing.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
        self.gauges.stats(failing)
    }
}
