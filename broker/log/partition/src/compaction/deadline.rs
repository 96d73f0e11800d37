//! Compaction of topics with an erasure deadline: when it must run regardless of new records, and what it has not removed yet.

use aquifer_image::{Erase, EraseStep, Extent, Image, Level, ObjectState, Stream};
use aquifer_types::TopicId;
use tracing::warn;

use super::group::Finished;
use super::schedule::key;
use crate::config::{CompactionRules, ConfigSources, Deadline, TopicConfig};
use crate::partition::{Partition, kafka_offset, stream_offset};
use crate::partitions::{Inner, Partitions};

/// The deleted keys and the replaced values that a partition may still have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// The partition's topic.
    pub topic: TopicId,
    /// The partition's index.
    pub index: i32,
    /// Whether it has records that compaction still has to examine.
    pub is_unexamined: bool,
    /// Whether compaction has left tombstones.
    pub has_tombstones: bool,
    /// When the next compaction is due at the latest.
    pub due_ms: Option<i64>,
    /// What prevents it.
    pub obstacle: Option<Obstacle>,
}

/// What keeps compaction from removing deleted keys or replaced values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Obstacle {
    #[error("compaction is disabled; check log.cleaner.enable and log.cleaner.threads")]
    Disabled,
    #[error("compaction has failed: {0}")]
    Failed(String),
    #[error("compaction waits for the object store or for a reliable clock; see `aquifer cluster status`")]
    Paused,
    #[error(
        "compaction waits for the open transaction at offset {0}; find it with `aquifer transaction list`, and terminate it or wait for its timeout"
    )]
    Transaction(i64),
    #[error(
        "compaction waits until a link has returned the records to its source; see `aquifer link status`"
    )]
    Link,
    #[error(
        "min.compaction.lag.ms protects a record with a recent or future timestamp; check the producers' clocks"
    )]
    MinimumLag,
    #[error(
        "the last record is a tombstone, which keeps its key; set erase.max.delay.ms, or write another record"
    )]
    LastRecord,
    #[error(
        "tombstones expire only after further records; raise aquifer.version with `aquifer feature upgrade --all`"
    )]
    Level,
}

impl Partition {
    /// When the dirty records must be compacted, and when the compacted ones must be examined for expired tombstones.
    pub(super) fn compaction_deadlines(
        &self,
        image: &Image,
        rules: &CompactionRules,
        now_ms: i64,
    ) -> (Option<i64>, Option<i64>) {
        let Some(stream) = rules.deadline.and_then(|_| image.stream(self.stream_id())) else {
            return (None, None);
        };
        let expiry_ms = match image.tombstones(stream) {
            Some(left) if !(left.keeps_last && rules.deadline == Some(Deadline::Configured)) => {
                left.expiry_ms
            }
            // A new level schedules no check, so the next round checks again.
            _ if image.level() < Level::FULL_ERASURE => Some(now_ms + 1),
            _ => Some(now_ms),
        };
        (self.late_ms(image, stream, rules, now_ms), expiry_ms)
    }

    /// The end of the log, if compaction has removed all its records. New consumers begin there, because some clients cannot pass an
    /// empty batch. The log start stays, because a consumer that is out of range may reset to the latest offset and skip new records.
    pub(crate) fn emptied_end(&self) -> Option<i64> {
        let (image, end) = (self.shared.lead.image(), self.high_watermark());
        let stream = image.stream(self.stream_id())?;
        (stream.records == 0 && stream.compacted == stream_offset(end)).then_some(end)
    }

    /// When the oldest dirty record exceeds `max.compaction.lag.ms`. Its arrival counts, because producers choose the timestamps.
    fn late_ms(&self, image: &Image, stream: &Stream, rules: &CompactionRules, now_ms: i64) -> Option<i64> {
        let first = stream.compacted.max(stream.start);
        if first >= stream_offset(self.high_watermark()) {
            return None;
        }
        let stored_ms = match image.range_at(stream.id, first).and_then(|range| image.object(range.object)) {
            Some(ObjectState::Committed { commit, .. }) => commit.at_ms.min(now_ms),
            _ => now_ms,
        };
        // Each merge moves the record into a newer object.
        let mut oldest = self.compaction.oldest.lock();
        let arrived_ms = oldest.filter(|(offset, _)| *offset == first).map_or(stored_ms, |(_, at_ms)| at_ms);
        *oldest = Some((first, arrived_ms));
        rules.max_lag_ms.checked_add(1)?.checked_add(arrived_ms)
    }

    /// What keeps a compaction that is due from passing the first dirty record.
    fn blocker(
        &self,
        image: &Image,
        stream: &Stream,
        rules: &CompactionRules,
        now_ms: i64,
    ) -> Option<Obstacle> {
        let (first, stable) = (stream.compacted.max(stream.start), self.last_stable_offset());
        let is_young =
            |extent: Extent| extent.summary(image).max_timestamp_ms > now_ms.saturating_sub(rules.min_lag_ms);
        if stable <= kafka_offset(first) && stable < self.high_watermark() {
            Some(Obstacle::Transaction(stable))
        } else if self.needed_from() <= kafka_offset(first) && self.needed_from() < self.high_watermark() {
            Some(Obstacle::Link)
        } else {
            (rules.min_lag_ms > 0 && image.extents(stream.id, first).next().is_some_and(is_young))
                .then_some(Obstacle::MinimumLag)
        }
    }
}

impl Inner {
    /// Records the remaining tombstones of the partitions that have a deadline. After a failure, these partitions are read again.
    pub(super) async fn report_tombstones(&self, finished: &[Finished]) {
        let report = |(partition, result): &Finished| {
            partition.config().compaction.deadline?;
            Some((partition.stream_id(), result.as_ref().ok()?.tombstones?))
        };
        let reports: Vec<_> = finished.iter().filter_map(report).collect();
        if reports.is_empty() || self.metadata.image().level() < Level::FULL_ERASURE {
            return;
        }
        let (context, step) = (&self.streams.tier().context, EraseStep::Compacted(reports));
        let (node, broker_epoch, now_ms) = (context.node, context.broker_epoch, context.clock.wall_ms());
        if let Err(error) = self.metadata.propose(Erase { node, broker_epoch, now_ms, step }).await {
            warn!(%error, "could not record when tombstones expire; their partitions will be compacted again");
        }
    }

    fn backlog(
        &self,
        image: &Image,
        partition: &Partition,
        is_enabled: bool,
        now_ms: i64,
    ) -> Option<Backlog> {
        let rules = partition.config().compaction;
        let stream = rules.deadline.and_then(|_| image.stream(partition.stream_id()))?;
        let (key @ (topic, index), known) = (key(partition.id()), image.tombstones(stream));
        let left = known.unwrap_or_default();
        let is_dirty = stream.compacted.max(stream.start) < stream_offset(partition.log_end_offset());
        let (is_unexamined, has_tombstones) =
            (is_dirty || known.is_none(), left.keeps_last || left.expiry_ms.is_some());
        // The minimum lag applies to the newest record of a range, and a range can span half of its age.
        let protected_ms = (rules.min_lag_ms.saturating_add(rules.min_lag_ms / 2) - rules.max_lag_ms).max(0);
        let late_ms =
            partition.late_ms(image, stream, &rules, now_ms).map(|at_ms| at_ms.saturating_add(protected_ms));
        let due_ms = late_ms.into_iter().chain(left.expiry_ms).min();
        let is_due = due_ms.is_some_and(|due_ms| due_ms <= now_ms);
        let obstacles = [
            (!is_enabled).then_some(Obstacle::Disabled),
            self.compaction.failures().get(&key).map(|it| Obstacle::Failed(it.partition.reason.clone())),
            (is_due && self.is_compaction_paused()).then_some(Obstacle::Paused),
            is_due.then(|| partition.blocker(image, stream, &rules, now_ms)).flatten(),
            (known.is_none() && image.level() < Level::FULL_ERASURE).then_some(Obstacle::Level),
            (left.keeps_last && !is_dirty && rules.deadline == Some(Deadline::Implied))
                .then_some(Obstacle::LastRecord),
        ];
        let obstacle = obstacles.into_iter().flatten().next().filter(|_| is_unexamined || has_tombstones);
        Some(Backlog { topic, index, is_unexamined, has_tombstones, due_ms, obstacle })
    }
}

impl Partitions {
    /// The backlogs of the open partitions that are compacted and have an erasure deadline.
    pub fn compaction_backlogs(&self) -> Vec<Backlog> {
        let (image, now_ms) = (self.0.metadata.image(), self.0.shared.clock.wall_ms());
        let is_enabled = self.0.compaction_config().is_enabled();
        self.open()
            .iter()
            .filter_map(|partition| self.0.backlog(&image, partition, is_enabled, now_ms))
            .collect()
    }

    /// This broker's `log.erase.max.delay.ms`.
    pub fn default_erase_delay_ms(&self) -> Option<i64> {
        let (image, config) = (self.0.metadata.image(), &self.0.config);
        TopicConfig::new(&ConfigSources::new(&image, config.node, &config.options, None)).erase_delay_ms
    }
}
