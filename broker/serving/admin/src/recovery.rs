//! `aquifer recover`: reports blocked takeovers, and accepts the loss of records that have no remaining copy.

use aquifer_mirror::{AcceptedLoss, PeerCopies, Takeovers};
use aquifer_recovery::OtherPoint;
use aquifer_stream::{LostRecords, LostSpool};
use aquifer_types::{Counted, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::NodeOperations;

/// This node's takeovers; `None` until its broker has started them.
pub type TakeoverWatch = watch::Receiver<Option<Takeovers<PeerCopies>>>;

/// The state of a broker's takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The dead broker.
    pub node: NodeId,
    /// Why the takeover is blocked, if it is.
    pub blocked: Option<String>,
    /// Whether the takeover waits for the metadata quorum, without which no broker is fenced or taken over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The restore points with records that the cluster lacks, because its quorum was forced on an outdated survivor.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub newer_points: Vec<OtherPoint>,
    /// Why the restore points could not be compared with the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub comparison_error: Option<String>,
}

/// The result of `aquifer recover --accept-loss`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// The dead broker.
    pub node: NodeId,
    /// One sentence for each WAL segment that was truncated to its longest copy.
    pub given_up: Vec<String>,
    /// Whether a segment was recovered from a copy that looked complete, but that no other copy confirmed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// The offset at which each of its partitions continues.
    pub partitions: Vec<ResumeOffset>,
    /// The offsets that were stored only in lost spools.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
}

/// Offsets of a partition that have no records any more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The first lost offset.
    pub first: u64,
    /// The last lost offset.
    pub last: u64,
}

impl From<LostRecords> for Gap {
    fn from(LostRecords { topic, partition, offsets }: LostRecords) -> Self {
        Self { topic, partition, first: offsets.start, last: offsets.end - 1 }
    }
}

/// The offset at which a partition resumes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResumeOffset {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// Records that were acknowledged at or after this offset are lost.
    pub offset: u64,
}

/// This node's takeovers, for a request about `node`.
fn takeovers(takeover_watch: &TakeoverWatch, node: NodeId) -> Result<Takeovers<PeerCopies>, String> {
    let takeovers = takeover_watch.borrow().clone().ok_or(
        "this node does not perform takeovers, because it is not a broker in a cluster or has not started yet; run the command on a running broker",
    )?;
    let brokers = takeovers.brokers();
    if brokers.contains(&node) {
        return Ok(takeovers);
    }
    let brokers: Vec<_> = brokers.iter().map(ToString::to_string).collect();
    Err(format!("there is no broker {node} in this cluster (brokers: {})", brokers.join(", ")))
}

/// Reports why a takeover is blocked, based on this broker's attempts.
pub(crate) async fn describe(
    operations: &NodeOperations,
    takeover_watch: &TakeoverWatch,
    node: NodeId,
) -> Result<Recovery, String> {
    if let Some(lost) = operations.quorum_lost().await {
        let blocked = format!(
            "{lost}. Until then the state of node {node} is unknown, and no broker can be taken over"
        );
        return Ok(Recovery { node, blocked: Some(blocked), stale: true, ..Recovery::default() });
    }
    let takeovers = takeovers(takeover_watch, node)?;
    let blocked = takeovers.blocked().remove(&node).or_else(|| {
        takeovers.recovers_itself(node).then(|| {
            format!("node {node} is running and is recovering the WAL of its previous process; run this command on that node to see what it is waiting for")
        })
    });
    let lost = operations.store.streams().map_or(0, |streams| streams.lost_objects(LostSpool::Of(node)));
    let blocked = blocked.or_else(|| {
        (lost > 0).then(|| {
            format!(
                "no live broker holds {} that the object store does not have yet. Restart a broker that has a spool replica on its disk, or accept the loss of those records with `aquifer recover {node} --accept-loss`",
                Counted(lost, "object")
            )
        })
    });
    let compared = operations.store.newer_points().await;
    let comparison_error = compared.clone().err();
    Ok(Recovery { node, blocked, stale: false, newer_points: compared.unwrap_or_default(), comparison_error })
}

/// Takes the broker over from the reachable WAL copies, and abandons the objects that only the spools of dead brokers hold.
pub(crate) async fn accept_loss(
    operations: &NodeOperations,
    takeover_watch: &TakeoverWatch,
    node: NodeId,
) -> Result<LossReport, String> {
    if let Some(lost) = operations.quorum_lost().await {
        return Err(format!("{lost}. No records were discarded: --accept-loss cannot restore a lost quorum"));
    }
    let takeovers = takeovers(takeover_watch, node)?;
    if takeovers.recovers_itself(node) {
        return Err(format!(
            "no records were discarded: node {node} is running, and its own WAL may have records that the other copies lack; run this command on that node"
        ));
    }
    let AcceptedLoss { taken, goes_on_at } =
        takeovers.accept_loss(node).await.map_err(|error| error.to_string())?;
    let lost = match operations.store.streams() {
        Some(streams) => streams.give_up(LostSpool::Of(node), aquifer_partition::filler).await?,
        None => Vec::new(),
    };
    let goes_on = |(topic, partition, offset)| ResumeOffset { topic, partition, offset };
    let (unconfirmed, given_up): (Vec<_>, Vec<_>) =
        taken.given_up.iter().partition(|tail| tail.is_only_unconfirmed());
    Ok(LossReport {
        node,
        given_up: given_up.iter().map(ToString::to_string).collect(),
        unconfirmed: !unconfirmed.is_empty(),
        partitions: goes_on_at.into_iter().map(goes_on).collect(),
        gaps: lost.into_iter().map(Gap::from).collect(),
    })
}
