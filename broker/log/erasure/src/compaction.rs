//! What compaction has not removed yet. No erasure covers these records, and only the leaders know them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_partition::Backlog;
use aquifer_types::{NodeId, TopicId};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tracing::warn;

use crate::Eraser;

const WATCH_INTERVAL: Duration = Duration::from_secs(10);
/// The number of a topic's partitions whose obstacles are listed.
const LISTED_OBSTACLES: usize = 3;

/// The partitions of a compacted topic that may have deleted keys or replaced values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingCompaction {
    /// The partitions with records that compaction still has to examine.
    pub unexamined_partitions: usize,
    /// The partitions in which compaction has left tombstones.
    pub tombstone_partitions: usize,
    /// The partitions that no leader has reported.
    pub unchecked_partitions: usize,
    /// When the next compaction is due at the latest.
    pub due_ms: Option<i64>,
    /// What keeps the first few partitions from being compacted.
    pub obstacles: Vec<String>,
}

/// A broker's contribution to the status.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct BrokerReport {
    pub(crate) default_delay_ms: Option<i64>,
    /// For each compacted topic with a deadline, the broker's partitions and the sum of their backlogs.
    topics: BTreeMap<TopicId, (Vec<i32>, PendingCompaction)>,
}

/// The report of each live broker, or why it is missing.
pub type BrokerReports = BTreeMap<NodeId, Result<BrokerReport, String>>;

impl PendingCompaction {
    /// The sum for a topic. `None` if every partition is known to have neither deleted keys nor replaced values.
    /// `leaders` has each partition's index and current leader. A former leader does not know the newest records.
    pub(crate) fn of(
        topic: TopicId,
        leaders: impl Iterator<Item = (i32, Option<NodeId>)>,
        reports: &BrokerReports,
    ) -> Option<Self> {
        let (mut sum, mut unchecked) = (Self::default(), BTreeSet::from_iter(leaders));
        for (node, report) in reports {
            let Some((indexes, part)) = report.as_ref().ok().and_then(|report| report.topics.get(&topic))
            else {
                continue;
            };
            indexes.iter().for_each(|index| _ = unchecked.remove(&(*index, Some(*node))));
            sum.add(part.clone());
        }
        sum.unchecked_partitions = unchecked.len();
        (sum != Self::default()).then_some(sum)
    }

    fn add(&mut self, other: Self) {
        self.unexamined_partitions += other.unexamined_partitions;
        self.tombstone_partitions += other.tombstone_partitions;
        self.due_ms = self.due_ms.into_iter().chain(other.due_ms).min();
        self.obstacles.extend(other.obstacles);
        self.obstacles.truncate(LISTED_OBSTACLES);
    }
}

impl BrokerReport {
    fn add(&mut self, Backlog { topic, index, is_unexamined, has_tombstones, due_ms, obstacle }: Backlog) {
        let (indexes, sum) = self.topics.entry(topic).or_default();
        indexes.push(index);
        sum.add(PendingCompaction {
            unexamined_partitions: is_unexamined.into(),
            tombstone_partitions: has_tombstones.into(),
            unchecked_partitions: 0,
            due_ms,
            obstacles: Vec::from_iter(obstacle.map(|obstacle| format!("partition {index}: {obstacle}"))),
        });
    }
}

impl Eraser {
    /// Examines the partitions that this broker leads.
    pub fn report(&self) -> BrokerReport {
        let default_delay_ms = self.partitions.default_erase_delay_ms();
        let mut report = BrokerReport { default_delay_ms, topics: BTreeMap::new() };
        self.partitions.compaction_backlogs().into_iter().for_each(|backlog| report.add(backlog));
        report
    }

    /// The number of this broker's partitions whose compaction has been due for longer than their erasure delay.
    pub fn late_compactions(&self) -> usize {
        self.late_compactions.load(Ordering::Relaxed)
    }
}

/// Counts the late compactions, so that a health check need not visit the partitions. Runs until the metadata ends.
pub(crate) async fn watch(eraser: &Eraser) {
    let mut images = eraser.context().metadata.changes();
    let is_needed = |image: &Image| image.erasure_topics().next().is_some() || eraser.late_compactions() > 0;
    let mut known = BTreeMap::new();
    while images.wait_for(|image| is_needed(image)).await.is_ok() {
        let late = late_partitions(eraser);
        // The erasure that follows has a deadline of its own, so only this line records the delay.
        for (topic, partitions) in late.iter().filter(|(topic, _)| !known.contains_key(*topic)) {
            warn!(%topic, partitions, "compaction has missed an erasure deadline; see `aquifer erase status`");
        }
        eraser.late_compactions.store(late.values().sum(), Ordering::Relaxed);
        known = late;
        sleep(WATCH_INTERVAL).await;
    }
}

/// The number of late partitions, by the name of their topic.
fn late_partitions(eraser: &Eraser) -> BTreeMap<Arc<str>, usize> {
    let (image, now_ms) = (eraser.context().metadata.image(), eraser.context().clock.wall_ms());
    let mut late = BTreeMap::new();
    for backlog in eraser.partitions.compaction_backlogs() {
        if let Some((topic, due_ms)) = image.topic_erasure(backlog.topic).zip(backlog.due_ms)
            && due_ms < now_ms - topic.delay_ms
        {
            *late.entry(Arc::clone(&topic.name)).or_default() += 1;
        }
    }
    late
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_is_clean_only_if_each_of_its_partitions_is_reported_as_clean() {
        let topic = TopicId::ZERO;
        let sum = |leaders: &[(i32, Option<i64>)]| {
            let mut reports = BrokerReports::from([(NodeId(9), Err("unreachable".to_owned()))]);
            for (node, &(index, due_ms)) in (1..).zip(leaders) {
                let (mut report, has_tombstones) = (BrokerReport::default(), due_ms.is_some());
                report.add(Backlog {
                    topic,
                    index,
                    is_unexamined: false,
                    has_tombstones,
                    due_ms,
                    obstacle: None,
                });
                reports.insert(NodeId(node), Ok(report));
            }
            PendingCompaction::of(topic, [(0, Some(NodeId(1))), (1, Some(NodeId(2)))].into_iter(), &reports)
                .map(|it| (it.unchecked_partitions, it.tombstone_partitions, it.due_ms))
        };
        assert_eq!(sum(&[(0, None), (1, None)]), None);
        assert_eq!(sum(&[(1, None), (0, None)]), Some((2, 0, None)), "both partitions have moved");
        assert_eq!(sum(&[(0, Some(7)), (1, Some(5))]), Some((0, 2, Some(5))));
    }
}
