//! The lag of share partitions, which needs the end offsets from the partitions' leaders.

use std::{collections::BTreeMap, time::Duration};

use aquifer_client::MetadataClient;
use aquifer_partition::Partitions;
use aquifer_peer::codec::PackedMap;
use aquifer_peer::{Listener, Peers, Rpc, channels};
use aquifer_types::{NodeId, TopicId};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

/// The high watermarks are in the order of the partitions.
const END_OFFSETS: Rpc<PackedMap<Vec<PartitionId>>, PackedMap<HighWatermarks>> =
    Rpc::on(&channels::SHARE_END_OFFSETS);
const PARTITIONS_PER_CALL: usize = 10_000;
/// How long leaders are queried. It covers a partition move.
const LIMIT: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

type PartitionId = (TopicId, i32);
type HighWatermarks = Vec<Option<i64>>;

/// How far a share group has consumed a partition.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PartitionProgress {
    /// All earlier offsets are finished. `None` if the group has not fetched from the partition yet.
    pub start_offset: Option<i64>,
    /// The leader epoch with which the state was last read, or 0.
    pub leader_epoch: i32,
    /// The number of offsets that are not finished. `None` without a start offset, or if the partition's leader did not respond.
    pub lag: Option<i64>,
}

/// Queries the leaders of partitions.
pub(crate) struct EndOffsets {
    pub(crate) node: NodeId,
    pub(crate) metadata: MetadataClient,
    pub(crate) partitions: Partitions,
    /// A standalone node has none.
    pub(crate) peers: Option<Peers>,
}

impl EndOffsets {
    pub(crate) fn serve(&self, listener: &Listener) {
        END_OFFSETS.serve(listener, self.partitions.clone(), |partitions, _, ids| async move {
            Ok(local_ends(&partitions, &ids))
        });
    }

    /// The high watermarks of those partitions whose leaders respond in time.
    pub(crate) async fn query(&self, mut missing: Vec<PartitionId>) -> BTreeMap<PartitionId, i64> {
        missing.sort_unstable();
        missing.dedup();
        let deadline = Instant::now() + LIMIT;
        let mut found = BTreeMap::new();
        loop {
            let image = self.metadata.image();
            let mut by_leader: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
            for id in &missing {
                if let Some(leader) = image.partition(id.0, id.1).and_then(|partition| partition.leader) {
                    by_leader.entry(leader).or_default().push(*id);
                }
            }
            let mut calls = Vec::new();
            for (leader, ids) in &by_leader {
                for ids in ids.chunks(PARTITIONS_PER_CALL) {
                    calls.push(self.query_leader(*leader, ids));
                }
            }
            found.extend(join_all(calls).await.into_iter().flatten());
            missing.retain(|id| !found.contains_key(id));
            if missing.is_empty() || Instant::now() + RETRY_PAUSE >= deadline {
                return found;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn query_leader(&self, leader: NodeId, ids: &[PartitionId]) -> Vec<(PartitionId, i64)> {
        let ends = match &self.peers {
            Some(peers) if leader != self.node => {
                END_OFFSETS.call(peers, leader, &ids.to_vec(), LIMIT).await.unwrap_or_default()
            }
            _ => local_ends(&self.partitions, ids),
        };
        ids.iter().zip(ends).filter_map(|(id, end)| Some((*id, end?))).collect()
    }
}

fn local_ends(partitions: &Partitions, ids: &[PartitionId]) -> HighWatermarks {
    ids.iter().map(|(topic, index)| Some(partitions.get(*topic, *index).ok()?.known_end())).collect()
}
