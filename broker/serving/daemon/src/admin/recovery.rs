//! Brokers that cannot be taken over, and giving up what only their lost copies had.

use aquifer_mirror::{AcceptedLoss, PeerCopies, Takeovers};
use aquifer_stream::{LostRecords, LostSpool};
use aquifer_types::{Counted, NodeId};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::Operators;

/// This node's takeovers, once its broker looks after them.
pub(crate) type Looks = watch::Receiver<Option<Takeovers<PeerCopies>>>;

/// How it stands with a broker's takeover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recovery {
    /// The dead broker.
    pub node: NodeId,
    /// What the takeover waits for.
    pub blocked: Option<String>,
    /// Whether it waits for the metadata quorum, without which no broker is fenced or taken over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
}

/// What was given up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GivenUp {
    /// The dead broker.
    pub node: NodeId,
    /// A sentence for each WAL segment that was ended where its longest copy ends.
    pub given_up: Vec<String>,
    /// The offset at which each of its partitions continues.
    pub partitions: Vec<GoesOn>,
    /// What only lost spools had.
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

/// Where a partition goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoesOn {
    /// The topic.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// What was acknowledged at this offset or behind it, and is not here, is lost.
    pub offset: u64,
}

/// For a question about this broker.
fn takeovers(looks: &Looks, node: NodeId) -> Result<Takeovers<PeerCopies>, String> {
    let takeovers = looks.borrow().clone().ok_or(
        "this node takes over nobody: it is no broker of a cluster, or has not started yet; ask a broker",
    )?;
    let brokers = takeovers.brokers();
    if brokers.contains(&node) {
        return Ok(takeovers);
    }
    let brokers: Vec<_> = brokers.iter().map(ToString::to_string).collect();
    Err(format!("there is no broker {node} in this cluster: its brokers are {}", brokers.join(", ")))
}

/// What a takeover waits for, as far as this broker tried.
pub(crate) async fn describe(operators: &Operators, looks: &Looks, node: NodeId) -> Result<Recovery, String> {
    if let Some(lost) = operators.quorum_lost().await {
        let blocked = format!(
            "{lost}. Until then the state of node {node} is unknown, and no broker can be taken over"
        );
        return Ok(Recovery { node, blocked: Some(blocked), stale: true });
    }
    let takeovers = takeovers(looks, node)?;
    let blocked = takeovers.blocked().remove(&node).or_else(|| {
        takeovers.recovers_itself(node).then(|| {
            format!("node {node} is running and ends what an earlier process of it left in the WAL; ask that node what it waits for")
        })
    });
    let lost = operators.store.streams().map_or(0, |streams| streams.lost_objects(LostSpool::Of(node)));
    let blocked = blocked.or_else(|| {
        (lost > 0).then(|| {
            format!(
                "no live broker holds {} that the object store has not yet. Bring a holder back with its disk; to give those records up: `aquifer recover {node} --accept-loss`",
                Counted(lost, "object")
            )
        })
    });
    Ok(Recovery { node, blocked, stale: false })
}

/// Takes the broker over with what answers, and gives up what only its spool and those of other dead brokers had.
pub(crate) async fn accept_loss(
    operators: &Operators,
    looks: &Looks,
    node: NodeId,
) -> Result<GivenUp, String> {
    if let Some(lost) = operators.quorum_lost().await {
        return Err(format!("{lost}. Nothing was given up: --accept-loss cannot replace a lost quorum"));
    }
    let AcceptedLoss { taken, goes_on_at } =
        takeovers(looks, node)?.accept_loss(node).await.map_err(|error| error.to_string())?;
    let lost = match operators.store.streams() {
        Some(streams) => streams.give_up(LostSpool::Of(node), aquifer_partition::filler).await?,
        None => Vec::new(),
    };
    let gap = |LostRecords { topic, partition, offsets }| Gap {
        topic,
        partition,
        first: offsets.start,
        last: offsets.end - 1,
    };
    let goes_on = |(topic, partition, offset)| GoesOn { topic, partition, offset };
    Ok(GivenUp {
        node,
        given_up: taken.given_up.iter().map(ToString::to_string).collect(),
        partitions: goes_on_at.into_iter().map(goes_on).collect(),
        gaps: lost.into_iter().map(gap).collect(),
    })
}
