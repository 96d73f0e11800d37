//! Log compaction: of each key the newest record stays.
//!
//! ```text
//!   image ── what is dirty (dirt) ──> keys of the dirty part (keys) ──> each range without older records (filter, fill) ──> image
//! ```
//!
//! It works on committed objects alone, in the background. A range that loses nothing is not written again. How far a partition is
//! compacted stands in the metadata, so that the next leader goes on from there. Whatever ends a compaction in the middle, the records that
//! it did not get to are still there, and the next one begins anew.
//!
//! The difference to Kafka: there are no log segments. `segment.bytes` and `segment.ms` say how much of the end of a log is left as it is, as
//! Kafka leaves its active segment.

mod active;
mod dirty_range;
mod fill;
mod filter;
mod gauges;
mod keys;
mod options;
mod pace;
mod pass;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_image::Level;
use aquifer_image::features::AQUIFER_VERSION;
use aquifer_options::Options as _;
use aquifer_runtime::OnEnd;
use aquifer_types::TopicId;
use futures::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info, warn};

pub(crate) use self::active::ActiveSegment;
use self::dirty_range::DirtyRange;
pub use self::fill::filler;
use self::gauges::Gauges;
pub use self::gauges::{CompactionStats, Uncompacted};
pub use self::options::CompactionConfig;
use self::pace::Pace;
use self::pass::{CompactionContext, CompactionError, CompactionOutcome};
use crate::config::ConfigSources;
use crate::partition::{Partition, kafka_offset};
use crate::partitions::Inner;

/// A partition that could not be compacted is left alone for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(300);
/// How long a round waits for the upload of overdue records. If the upload takes longer, a later round compacts them.
const UPLOAD_WAIT: Duration = Duration::from_secs(10);
/// Between two looks for partitions to compact, whatever the option says.
const SHORTEST_PAUSE: Duration = Duration::from_millis(100);
/// Memory for keys of one partition, at least: an option of less would make a pass for every few records.
const LEAST_KEYS_BYTES: u64 = 1 << 20;

/// What the compactions of a node have in common.
#[derive(Debug, Default)]
pub(crate) struct Compaction {
    /// One round at a time.
    rounds: tokio::sync::Mutex<()>,
    failures: Mutex<HashMap<(TopicId, i32), FailedCompaction>>,
    /// Partitions that have no records of aborted transactions before an offset, and since when.
    without_aborted: Mutex<VecDeque<(Instant, Weak<Partition>, i64)>>,
    pace: Pace,
    gauges: Gauges,
}

#[derive(Debug)]
struct FailedCompaction {
    at: Instant,
    partition: Uncompacted,
}

/// Compacts what is due, again and again, until the group stops.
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
                    "compacted topics are not being compacted: log compaction requires {AQUIFER_VERSION}={needed}, but the cluster is at level {}; raise the level with `kafka-features.sh upgrade`",
                    level.0
                );
            }
            inner.apply_compaction().await;
        }
    };
    inner.tasks.spawn("compaction", OnEnd::Continue, async move {
        // What is cut off here is an object that nobody knows, which is deleted later.
        stopping.run_until_cancelled(compacting).await;
        Ok::<_, Infallible>(())
    });
}

impl Inner {
    /// The options as they are now.
    fn compaction_config(&self) -> CompactionConfig {
        let image = self.metadata.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // What is stored was checked when it was set.
        CompactionConfig::read(&options).unwrap_or_default()
    }

    /// Compacts each partition that is due once; how many were.
    pub(crate) async fn apply_compaction(&self) -> usize {
        let _round = self.compaction.rounds.lock().await;
        self.compaction.forget_aborted(self.config.forget_aborted_after);
        let config = self.compaction_config();
        if !config.enable || config.threads == 0 || self.metadata.image().level() < Level::TRANSACTIONS {
            return 0;
        }
        if self.streams.outage().is_some() {
            return 0;
        }
        self.upload_overdue().await;
        let due = self.due();
        // The deferred checkpoints of all these partitions share one upload.
        due.iter().for_each(|(partition, dirty)| partition.stream().want_checkpoint(dirty.to));
        let context = CompactionContext {
            streams: &self.streams,
            pace: &self.compaction.pace,
            gauges: &self.compaction.gauges,
            keys_bytes: (config.keys_bytes / config.threads as u64).max(LEAST_KEYS_BYTES),
            bytes_per_second: config.bytes_per_second,
        };
        let compactions = due.into_iter().map(|(partition, _)| self.compact(&context, partition));
        let done = futures::stream::iter(compactions).buffer_unordered(config.threads);
        let done = done.fold(0, async |done, is_done| done + usize::from(is_done)).await;
        self.compaction.gauges.round_ended(self.shared.clock.wall_ms());
        done
    }

    /// Rolls active segments, and uploads records that exceed `max.compaction.lag.ms`, because only objects are compacted.
    async fn upload_overdue(&self) {
        let now_ms = self.shared.clock.wall_ms();
        let overdue = self.open().iter().filter(|partition| partition.roll(now_ms)).count();
        if overdue > 0 && !matches!(timeout(UPLOAD_WAIT, self.streams.flush()).await, Ok(Ok(()))) {
            debug!(
                partitions = overdue,
                "records that are overdue for compaction have not been uploaded yet"
            );
        }
    }

    /// The partitions that are due, the dirtiest first.
    fn due(&self) -> Vec<(Arc<Partition>, DirtyRange)> {
        let (image, now_ms) = (self.metadata.image(), self.shared.clock.wall_ms());
        let (mut due, mut dirtiest) = (Vec::new(), 0.0_f64);
        let mut failures = self.compaction.failures();
        for partition in self.open() {
            let Some(dirty) = partition.dirty_range(&image, now_ms) else { continue };
            dirtiest = dirtiest.max(dirty.ratio);
            let key = (partition.id().topic_id, partition.id().index);
            let failed = failures.get(&key).is_some_and(|failure| failure.at.elapsed() < PAUSE_AFTER_FAILURE);
            if dirty.is_due && !failed {
                due.push((partition, dirty));
            }
        }
        failures.retain(|key, _| self.opened(*key).is_some_and(|partition| partition.config().compact));
        self.compaction.gauges.saw(dirtiest);
        let key = |partition: &Partition| (partition.id().topic_id, partition.id().index);
        due.sort_by(|(p, a), (q, b)| b.ratio.total_cmp(&a.ratio).then_with(|| key(p).cmp(&key(q))));
        due
    }

    async fn compact(&self, context: &CompactionContext<'_>, partition: Arc<Partition>) -> bool {
        // The configuration may have changed while other partitions were compacted.
        let dirty = partition.dirty_range(&self.metadata.image(), self.shared.clock.wall_ms());
        let Some(dirty) = dirty.filter(|dirty| dirty.is_due) else { return false };
        let (topic, index) = (partition.id().topic.clone(), partition.id().index);
        let began = Instant::now();
        let compacted = Box::pin(pass::compact(&partition, &dirty, context)).await;
        let mut failures = self.compaction.failures();
        let key = (partition.id().topic_id, index);
        match compacted {
            Ok(CompactionOutcome { left_out, end }) => {
                failures.remove(&key);
                let emptied = (Instant::now(), Arc::downgrade(&partition), kafka_offset(end));
                self.compaction.without_aborted().push_back(emptied);
                let took_ms = began.elapsed().as_millis();
                debug!(%topic, partition = index, left_out, took_ms, "compacted a partition");
                true
            }
            // It is another broker's now, or nobody's.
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

    fn failures(&self) -> MutexGuard<'_, HashMap<(TopicId, i32), FailedCompaction>> {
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
