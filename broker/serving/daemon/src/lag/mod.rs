//! The lag and the states of groups, for the metrics page.
//!
//! ```text
//!   coordinator of the group: committed offsets ──────┐
//!   leaders of its partitions: end offsets ───────────┴─> Lags, every few seconds
//! ```
//!
//! Each node reports the groups that it coordinates. It reads the end offsets of its own partitions directly, and queries other
//! leaders over the internal port. The lag of a share group comes from the share coordinator, which knows how many records after
//! the start offset are finished.

mod ends;
mod trends;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_groups::{
    CommittedOffset, GroupKind, GroupPhase, Groups, ListedGroup, Progress, ShareOffset, ShareProgress,
};
use aquifer_heartbeat::Port;
use aquifer_image::Image;
use aquifer_partition::Partitions;
use aquifer_runtime::{Clock, OnEnd, TaskGroup};
use aquifer_types::{NodeId, TopicId};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use self::trends::Trends;

/// The interval between measurements. Most scrapers poll every 15 s or less often.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The limit on committed offsets, and separately on share partitions. Further groups are left out.
const MOST_OFFSETS: usize = 100_000;

/// The groups that a node coordinates.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    /// Sorted by name.
    pub(crate) groups: Vec<GroupLag>,
    /// Groups that are missing because there are too many offsets.
    pub(crate) left_out: usize,
    /// The number of groups by kind and state, including the groups that are left out.
    pub(crate) counts: BTreeMap<(GroupKind, &'static str), usize>,
    /// The rates of the groups, for the console.
    pub(crate) trends: Trends,
    /// When the measurement began, as a Unix timestamp.
    pub(crate) measured_ms: i64,
}

#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) group: String,
    pub(crate) members: usize,
    /// Sorted by topic and index.
    pub(crate) partitions: Vec<PartitionLag>,
}

#[derive(Debug)]
pub(crate) struct PartitionLag {
    pub(crate) topic: Arc<str>,
    pub(crate) index: i32,
    /// The committed offset, or the start offset of a share group. `None` if the share coordinator did not respond.
    pub(crate) committed: Option<i64>,
    /// Records that are left; `None` if the partition's leader or the share coordinator did not respond.
    pub(crate) lag: Option<i64>,
    /// Partitions of its topic, with or without a committed offset.
    pub(crate) topic_partitions: i32,
}

/// End offsets by topic and partition.
type Ends = HashMap<(TopicId, i32), i64>;

/// Measures the lags periodically.
pub(crate) struct LagMonitor {
    pub(crate) node: NodeId,
    pub(crate) groups: Groups,
    pub(crate) partitions: Partitions,
    pub(crate) metadata: MetadataClient,
    /// The internal port for queries to other leaders. A standalone node has none.
    pub(crate) port: Option<Port>,
    pub(crate) clock: Clock,
}

impl LagMonitor {
    /// Measures every few seconds until `tasks` stops, and serves this node's end offsets to the other nodes.
    pub(crate) fn start(self, tasks: &TaskGroup) -> watch::Receiver<Arc<Lags>> {
        if let Some(port) = &self.port {
            ends::serve(port, &self.partitions);
        }
        let (sender, lags) = watch::channel(Arc::<Lags>::default());
        let stopping = tasks.stopping().clone();
        tasks.spawn("consumer lag", OnEnd::Continue, async move {
            let updating = async {
                let mut ticks = interval(CHECK_INTERVAL);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                loop {
                    ticks.tick().await;
                    // While groups are loading, the previous measurement is kept.
                    let previous = sender.borrow().clone();
                    if let Some(lags) = self.compute(&previous.trends).await {
                        sender.send_replace(Arc::new(lags));
                    }
                }
            };
            let _: Option<()> = stopping.run_until_cancelled(updating).await;
            Ok::<_, Infallible>(())
        });
        lags
    }

    async fn compute(&self, trends: &Trends) -> Option<Lags> {
        let measured_ms = self.clock.wall_ms();
        let committed = async {
            let progress = self.groups.progress(MOST_OFFSETS).await.ok()?;
            let image = self.metadata.image();
            let read = progress.groups.iter().flat_map(|group| &group.offsets).filter_map(|offset| {
                let topic = image.topic_by_name(&offset.partition.topic)?;
                image.partition(topic.id, offset.partition.partition)?.leader
            });
            let leaders: BTreeSet<NodeId> = read.collect();
            let ends = self.ends(leaders).await;
            Some((progress, ends))
        };
        let shared = async {
            let shares = Box::pin(self.groups.share_progress(MOST_OFFSETS)).await.ok()?;
            let image = self.metadata.image();
            let read = shares.groups.iter().flat_map(|group| &group.offsets);
            let leaders: BTreeSet<NodeId> = read
                .filter_map(|it| image.partition(it.partition.topic_id, it.partition.index)?.leader)
                .collect();
            let ends = self.ends(leaders).await;
            Some((shares, ends))
        };
        let (committed, shared, listed) = tokio::join!(committed, shared, self.groups.list());
        let ((progress, ends), (shares, share_ends)) = (committed?, shared?);
        let image = self.metadata.image();
        let lags = Lags::of(progress, shares, &listed.ok()?, &image, &ends);
        let end_of = |topic: &str, index| {
            let key = (image.topic_by_name(topic)?.id, index);
            ends.get(&key).or(share_ends.get(&key)).copied()
        };
        Some(Lags { trends: trends.next(&lags.groups, end_of, Instant::now()), measured_ms, ..lags })
    }

    /// The end offsets of the partitions of these leaders.
    async fn ends(&self, leaders: BTreeSet<NodeId>) -> Ends {
        let asked = leaders.into_iter().map(|leader| self.ends_of(leader));
        let offsets = join_all(asked).await.into_iter().flatten();
        let ends =
            offsets.flat_map(|(topic, ends)| ends.into_iter().map(move |(index, end)| ((topic, index), end)));
        ends.collect()
    }

    async fn ends_of(&self, leader: NodeId) -> ends::EndOffsets {
        match &self.port {
            _ if leader == self.node => ends::here(&self.partitions),
            Some(port) => ends::ask(&port.peers, leader).await,
            None => Vec::new(),
        }
    }
}

impl Lags {
    fn of(
        progress: Progress,
        shares: ShareProgress,
        listed: &[ListedGroup],
        image: &Image,
        ends: &Ends,
    ) -> Self {
        let left_out = progress.left_out + shares.left_out;
        let shares: HashMap<_, _> = shares.groups.into_iter().map(|it| (it.group_id, it.offsets)).collect();
        // `progress` also has the share groups, without offsets.
        let groups = progress.groups.into_iter().map(|group| {
            let partitions = if group.kind == GroupKind::Share {
                let offsets = shares.get(&group.group_id).into_iter().flatten();
                offsets.filter_map(|offset| PartitionLag::of_share(offset, image)).collect()
            } else {
                group
                    .offsets
                    .iter()
                    .filter_map(|offset| PartitionLag::of_commit(offset, image, ends))
                    .collect()
            };
            GroupLag { group: group.group_id, members: group.members, partitions }
        });
        Self { groups: groups.collect(), left_out, counts: count_by_state(listed), ..Self::default() }
    }
}

impl PartitionLag {
    fn of_commit(offset: &CommittedOffset, image: &Image, ends: &Ends) -> Option<Self> {
        let topic = image.topic_by_name(&offset.partition.topic)?;
        let index = offset.partition.partition;
        // The topic may have been deleted and created again under the same name.
        offset.topic_id.is_none_or(|id| id == topic.id).then(|| Self {
            topic: topic.name.clone(),
            index,
            committed: Some(offset.offset),
            lag: ends.get(&(topic.id, index)).map(|end| (end - offset.offset).max(0)),
            topic_partitions: topic.partition_count,
        })
    }

    /// `None` for a partition without a start offset, which is treated like a partition without a committed offset.
    fn of_share(offset: &ShareOffset, image: &Image) -> Option<Self> {
        let topic = image.topic(offset.partition.topic_id)?;
        let (committed, lag) = match offset.progress {
            Ok(progress) => (Some(progress.start_offset?), progress.lag),
            Err(_) => (None, None),
        };
        let (index, topic_partitions) = (offset.partition.index, topic.partition_count);
        Some(Self { topic: topic.name.clone(), index, committed, lag, topic_partitions })
    }
}

/// Includes the states without groups, so that their series are 0 instead of absent.
fn count_by_state(listed: &[ListedGroup]) -> BTreeMap<(GroupKind, &'static str), usize> {
    use GroupPhase::{
        Assigning, CompletingRebalance, Empty, NotReady, PreparingRebalance, Reconciling, Stable,
    };
    let kinds: [(GroupKind, &[GroupPhase]); 4] = [
        (GroupKind::Classic, &[Empty, PreparingRebalance, CompletingRebalance, Stable]),
        (GroupKind::Consumer, &[Empty, Assigning, Reconciling, Stable]),
        (GroupKind::Share, &[Empty, Stable]),
        (GroupKind::Streams, &[Empty, NotReady, Assigning, Reconciling, Stable]),
    ];
    let mut counts = BTreeMap::new();
    for (kind, states) in kinds {
        counts.extend(states.iter().map(|state| ((kind, state.name()), 0)));
    }
    for group in listed {
        *counts.entry((group.kind, group.state.name())).or_default() += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_are_counted_by_kind_and_state() {
        let group = |kind| ListedGroup {
            group_id: String::new(),
            kind,
            protocol_type: String::new(),
            state: GroupPhase::Stable,
        };
        let counts = count_by_state(&[GroupKind::Share, GroupKind::Streams, GroupKind::Share].map(group));
        assert_eq!((counts[&(GroupKind::Share, "Stable")], counts[&(GroupKind::Share, "Empty")]), (2, 0));
        assert_eq!((counts.len(), counts.values().sum::<usize>()), (15, 3));
    }
}
