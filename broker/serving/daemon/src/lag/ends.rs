//! The end offsets of the partitions that a node leads, served to the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_heartbeat::Port;
use aquifer_partition::Partitions;
use aquifer_peer::codec::{Empty, Json};
use aquifer_peer::{Peers, Rpc, channels};
use aquifer_types::{NodeId, TopicId};
use tracing::debug;

const ENDS: Rpc<Empty, Json<EndOffsets>> = Rpc::on(&channels::PARTITION_ENDS);

/// The most partitions in one response, so that it fits the channel. Each takes less than 80 bytes, including its topic id.
const MOST: usize = 200_000;
/// How long an answer may take.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// End offsets by topic and partition.
pub(super) type EndOffsets = Vec<(TopicId, Vec<(i32, i64)>)>;

/// Answers the other nodes from now on.
pub(super) fn serve(port: &Port, partitions: &Partitions) {
    ENDS.serve(&port.listener, partitions.clone(), |partitions, _, ()| async move { Ok(here(&partitions)) });
}

/// The end offsets of the partitions that this node leads.
pub(super) fn here(partitions: &Partitions) -> EndOffsets {
    let mut topics = BTreeMap::<TopicId, Vec<(i32, i64)>>::new();
    for partition in partitions.open().iter().take(MOST) {
        let id = partition.id();
        topics.entry(id.topic_id).or_default().push((id.index, partition.known_end()));
    }
    topics.into_iter().collect()
}

/// Queries the end offsets of another node. Empty if the node does not respond.
pub(super) async fn ask(peers: &Peers, node: NodeId) -> EndOffsets {
    ENDS.call(peers, node, &(), CALL_LIMIT).await.unwrap_or_else(|reason| {
        debug!(%node, %reason, "cannot get the end offsets from a partition leader");
        Vec::new()
    })
}
