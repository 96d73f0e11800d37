//! How far consumer groups are behind, for the metrics page.
//!
//! ```text
//!   coordinator of the group: what it has committed ──┐
//!   leaders of its partitions: where they end ────────┴─> Lags, every few seconds
//! ```
//!
//! Each node tells of the groups that it coordinates. It asks other leaders over the internal port, and itself in the process.

mod ends;

use std::collections::{BTreeSet, HashMap};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_groups::{Groups, Progress};
use aquifer_heartbeat::Port;
use aquifer_image::Image;
use aquifer_partition::Partitions;
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_types::{NodeId, TopicId};
use futures::future::join_all;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval};

pub(crate) use self::ends::ENDS;

/// How often it is looked: most scrape every 15 s or less often.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Committed offsets that are looked at: groups beyond are left out.
const MOST_OFFSETS: usize = 100_000;

/// The groups that a node coordinates.
#[derive(Debug, Default)]
pub(crate) struct Lags {
    /// By name.
    pub(crate) groups: Vec<GroupLag>,
    /// Groups that are missing because there are too many offsets.
    pub(crate) left_out: usize,
}

#[derive(Debug)]
pub(crate) struct GroupLag {
    pub(crate) group: String,
    pub(crate) members: usize,
    /// By topic and index.
    pub(crate) partitions: Vec<PartitionLag>,
}

#[derive(Debug)]
pub(crate) struct PartitionLag {
    pub(crate) topic: Arc<str>,
    pub(crate) index: i32,
    /// The next offset to consume.
    pub(crate) committed: i64,
    /// Records that are left; `None` if the partition's leader did not answer.
    pub(crate) lag: Option<i64>,
    /// Partitions of its topic, with or without a committed offset.
    pub(crate) topic_partitions: i32,
}

/// Where partitions end.
type Ends = HashMap<(TopicId, i32), i64>;

/// Who is asked.
pub(crate) struct LagMonitor {
    pub(crate) node: NodeId,
    pub(crate) groups: Groups,
    pub(crate) partitions: Partitions,
    pub(crate) metadata: MetadataClient,
    /// The way to the other leaders, in a cluster.
    pub(crate) port: Option<Port>,
}

impl LagMonitor {
    /// Looks every few seconds, until `tasks` stops. Answers the other nodes too.
    pub(crate) fn start(self, tasks: &TaskGroup) -> watch::Receiver<Arc<Lags>> {
        if let Some(port) = &self.port {
            ends::serve(port, &self.partitions);
        }
        let (sender, lags) = watch::channel(Arc::default());
        let stopping = tasks.stopping().clone();
        tasks.spawn("consumer lag", OnEnd::Continue, async move {
            let updating = async {
                let mut ticks = interval(CHECK_INTERVAL);
                ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
                loop {
                    ticks.tick().await;
                    // While groups are being loaded, what was seen before stands.
                    if let Some(lags) = self.compute().await {
                        sender.send_replace(Arc::new(lags));
                    }
                }
            };
            let _: Option<()> = stopping.run_until_cancelled(updating).await;
            Ok::<_, Infallible>(())
        });
        lags
    }

    async fn compute(&self) -> Option<Lags> {
        let progress = self.groups.progress(MOST_OFFSETS).await.ok()?;
        let image = self.metadata.image();
        let ends = self.ends(&image, &progress).await;
        Some(Lags::of(progress, &image, &ends))
    }

    /// Where the partitions end that the groups have read.
    async fn ends(&self, image: &Image, progress: &Progress) -> Ends {
        let read = progress.groups.iter().flat_map(|group| &group.offsets).filter_map(|offset| {
            let topic = image.topic_by_name(&offset.partition.topic)?;
            image.partition(topic.id, offset.partition.partition)?.leader
        });
        let leaders: BTreeSet<NodeId> = read.collect();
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
    fn of(progress: Progress, image: &Image, ends: &Ends) -> Self {
        let groups = progress.groups.into_iter().map(|group| {
            let partitions = group.offsets.into_iter().filter_map(|offset| {
                let topic = image.topic_by_name(&offset.partition.topic)?;
                // Another topic may have got the name.
                offset.topic_id.is_none_or(|id| id == topic.id).then(|| {
                    let index = offset.partition.partition;
                    let end = ends.get(&(topic.id, index));
                    PartitionLag {
                        topic: topic.name.clone(),
                        index,
                        committed: offset.offset,
                        lag: end.map(|end| (end - offset.offset).max(0)),
                        topic_partitions: topic.partition_count,
                    }
                })
            });
            GroupLag { group: group.group_id, members: group.members, partitions: partitions.collect() }
        });
        Self { groups: groups.collect(), left_out: progress.left_out }
    }
}
