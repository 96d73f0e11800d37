//! The admin requests about balancing, and the active controller's responses.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::{Command, Image, Level, PauseBalancing, Topic, UnpinPartitions};
use aquifer_rebalancing::BalancerHandle;
use aquifer_types::{BalancePlan, BalanceState, BalanceStatus, Counted, LoadSample};
use serde::{Deserialize, Serialize};

use super::nodes::NodeAdmin;

/// The most moves that a plan lists. With the longest topic names, they still fit in one message between nodes.
const MAX_PLANNED_MOVES: usize = 20_000;

const STANDALONE: &str = "This node runs alone, so there is nothing to balance.";

/// A query or a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BalanceRequest {
    /// The history is thinned to about `max_loads` values, counted over all brokers.
    Status {
        max_loads: usize,
    },
    Plan,
    SetPaused {
        paused: bool,
    },
    /// An empty list stands for all partitions of the topic.
    Unpin {
        topic: String,
        partitions: Vec<i32>,
    },
}

/// The result of `aquifer balance pause` or `resume`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseReport {
    /// Whether balancing is paused now.
    pub paused: bool,
    /// False if balancing was already in the requested state.
    pub changed: bool,
}

/// The result of `aquifer balance unpin`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnpinReport {
    /// The topic's name.
    pub topic: String,
    /// The requested partitions that were pinned.
    pub unpinned: Vec<i32>,
    /// False if none of the requested partitions was pinned.
    pub changed: bool,
    /// The topic's replication factor, which the unpinned partitions now have. Releases before 0.6.0 do not report it.
    #[serde(default)]
    pub replication_factor: Option<i16>,
    /// The unpinned partitions that had more replicas than that.
    #[serde(default)]
    pub with_fewer_replicas: Vec<i32>,
}

/// Answers while its node is the active controller.
pub(super) struct BalanceAdmin {
    pub(super) nodes: Arc<NodeAdmin>,
    /// Absent on a standalone node.
    pub(super) balancer: Option<BalancerHandle>,
}

impl BalanceAdmin {
    /// Returns the response as JSON, or `None` if the balancer has not started or has stopped on this node.
    pub(super) async fn answer(&self, request: BalanceRequest) -> Option<Result<serde_json::Value, String>> {
        Some(match request {
            BalanceRequest::Status { max_loads } => encoded(Ok(self.status(max_loads)?)),
            BalanceRequest::Plan => encoded(Ok(self.plan()?)),
            BalanceRequest::SetPaused { paused } => encoded(self.set_paused(paused).await),
            BalanceRequest::Unpin { topic, partitions } => encoded(self.unpin(topic, &partitions).await),
        })
    }

    fn status(&self, max_loads: usize) -> Option<BalanceStatus> {
        let Some(balancer) = &self.balancer else {
            return Some(BalanceStatus {
                state: BalanceState::Balanced,
                explanation: STANDALONE.to_owned(),
                brokers: Vec::new(),
                oversized: Vec::new(),
                recent_moves: Vec::new(),
                history: Vec::new(),
            });
        };
        let mut status = balancer.status()?;
        thin(&mut status.history, max_loads);
        Some(status)
    }

    fn plan(&self) -> Option<BalancePlan> {
        let Some(balancer) = &self.balancer else {
            let explanation = STANDALONE.to_owned();
            return Some(BalancePlan { explanation, brokers: Vec::new(), moves: Vec::new() });
        };
        let mut plan = balancer.plan()?;
        if plan.moves.len() > MAX_PLANNED_MOVES {
            let all = plan.moves.len();
            plan.explanation += &format!(" Only the first {MAX_PLANNED_MOVES} of {all} moves are listed.");
            plan.moves.truncate(MAX_PLANNED_MOVES);
        }
        Some(plan)
    }

    async fn set_paused(&self, paused: bool) -> Result<PauseReport, String> {
        if paused && self.balancer.is_none() {
            return Err("this node runs alone, so there is no balancing to pause".to_owned());
        }
        let image = self.nodes.quorum.image();
        // A cluster below this level cannot have been paused.
        if paused || image.level() >= Level::BALANCING {
            self.propose(&image, PauseBalancing { paused }.into()).await?;
        }
        Ok(PauseReport { paused, changed: image.is_balancing_paused() != paused })
    }

    async fn unpin(&self, name: String, partitions: &[i32]) -> Result<UnpinReport, String> {
        let image = self.nodes.quorum.image();
        let topic = image
            .topic_by_name(&name)
            .ok_or_else(|| format!("there is no topic '{name}'; `aquifer topic list` shows all topics"))?;
        let mut unpinned = selected(topic, partitions)?;
        unpinned.retain(|index| image.assigned_replicas(topic.id, *index).is_some());
        let changed = !unpinned.is_empty();
        if changed {
            let command = UnpinPartitions { topic: topic.id, partitions: unpinned.clone() };
            self.propose(&image, command.into()).await?;
        }
        let factor = usize::from(topic.replication_factor.unsigned_abs());
        let had_more =
            |index: &i32| image.assigned_replicas(topic.id, *index).is_some_and(|it| it.len() > factor);
        let with_fewer_replicas = unpinned.iter().copied().filter(had_more).collect();
        let replication_factor = Some(topic.replication_factor);
        Ok(UnpinReport { topic: name, unpinned, changed, replication_factor, with_fewer_replicas })
    }

    async fn propose(&self, image: &Image, command: Command) -> Result<(), String> {
        image.check_level(&command).map_err(|rejection| rejection.to_string())?;
        self.nodes.propose(command).await
    }
}

fn encoded(response: Result<impl Serialize, String>) -> Result<serde_json::Value, String> {
    serde_json::to_value(response?).map_err(|error| error.to_string())
}

/// The partitions that a request names, in order and without duplicates.
fn selected(topic: &Topic, partitions: &[i32]) -> Result<Vec<i32>, String> {
    let all = 0..topic.partition_count;
    if let Some(unknown) = partitions.iter().find(|index| !all.contains(index)) {
        let count = Counted(all.len(), "partition");
        return Err(format!(
            "topic '{}' has no partition {unknown}: it has {count}, numbered from 0. No change was made",
            topic.name
        ));
    }
    Ok(match partitions {
        [] => all.collect(),
        _ => partitions.iter().copied().collect::<BTreeSet<_>>().into_iter().collect(),
    })
}

/// Drops samples at even intervals until about `max_loads` values remain. The newest sample always stays.
fn thin(history: &mut Vec<LoadSample>, max_loads: usize) {
    let loads: usize = history.iter().map(|sample| sample.loads.len()).sum();
    let step = loads.div_ceil(max_loads.max(1)).max(1);
    let mut newer = history.len();
    history.retain(|_| {
        newer -= 1;
        newer.is_multiple_of(step)
    });
}

#[cfg(test)]
mod tests {
    use aquifer_types::{Move, MoveReason, MoveSubject, NodeId};

    use super::*;

    #[test]
    fn a_long_history_is_thinned_and_keeps_its_newest_sample() {
        let sample = |age: u64| LoadSample {
            age_ms: age * 2_000,
            loads: (1..=100).map(|node| (NodeId(node), 1.0)).collect(),
        };
        let mut history: Vec<_> = (0..450).rev().map(sample).collect();
        thin(&mut history, 45_000);
        assert_eq!(history.len(), 450);
        thin(&mut history, 15_000);
        assert_eq!(history.len(), 150);
        assert_eq!(history[148..], [sample(3), sample(0)]);
        thin(&mut history, 0);
        assert_eq!(history, [sample(0)]);
        thin(&mut Vec::new(), 0);
    }

    #[test]
    fn the_largest_plan_fits_in_a_message() {
        let largest = Move {
            subject: MoveSubject::Partition { topic: "t".repeat(249), partition: i32::MAX },
            from: NodeId::MAX,
            to: NodeId::MAX,
            load: 1e9 / 3.0,
            reason: MoveReason::Assignment,
            detail: "d".repeat(200),
        };
        let bytes = serde_json::to_vec(&largest).expect("a move encodes").len();
        assert!(
            bytes * MAX_PLANNED_MOVES + (1 << 20) < aquifer_peer::channels::BALANCE_ADMIN.max_bytes,
            "{bytes} bytes for each move"
        );
    }
}
