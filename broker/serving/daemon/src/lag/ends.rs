//! The end offsets of the partitions that a node leads, served to the other nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_heartbeat::Port;
use aquifer_partition::Partitions;
use aquifer_peer::{Caller, Channel, Class, Peers};
use aquifer_types::{NodeId, TopicId};
use bytes::Bytes;
use tracing::debug;

/// Asks a node for the ends of all partitions that it leads.
///
/// The question has no bytes. A release that does not know the channel declines it then; one with bytes would break the connection.
pub(crate) const ENDS: Channel = Channel {
    id: 40,
    name: "partition-ends",
    class: Class::Bulk,
    max_bytes: 16 << 20,
    in_flight_bytes: 32 << 20,
    in_flight_calls: 16,
};

/// Partitions in one answer, so that it fits the channel: each takes less than 80 bytes, its topic's id included.
const MOST: usize = 200_000;
/// How long an answer may take.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// The ends of partitions, by topic and index.
pub(super) type EndOffsets = Vec<(TopicId, Vec<(i32, i64)>)>;

/// Answers the other nodes from now on.
pub(super) fn serve(port: &Port, partitions: &Partitions) {
    let partitions = partitions.clone();
    port.listener.serve(&ENDS, move |_: Caller, _: Bytes| {
        let offsets = here(&partitions);
        async move { Ok(serde_json::to_vec(&offsets).expect("numbers always encode").into()) }
    });
}

/// Those of this node.
pub(super) fn here(partitions: &Partitions) -> EndOffsets {
    let mut topics = BTreeMap::<TopicId, Vec<(i32, i64)>>::new();
    for partition in partitions.open().iter().take(MOST) {
        let id = partition.id();
        topics.entry(id.topic_id).or_default().push((id.index, partition.high_watermark()));
    }
    topics.into_iter().collect()
}

/// Those of another node; none if it does not answer.
pub(super) async fn ask(peers: &Peers, node: NodeId) -> EndOffsets {
    let answer = peers.call(node, &ENDS, Bytes::new(), CALL_LIMIT).await;
    let offsets = answer.map_err(|error| error.to_string());
    let offsets = offsets.and_then(|bytes| serde_json::from_slice(&bytes).map_err(|error| error.to_string()));
    offsets.unwrap_or_else(|reason| {
        debug!(%node, reason, "cannot get the end offsets from a partition leader");
        Vec::new()
    })
}
