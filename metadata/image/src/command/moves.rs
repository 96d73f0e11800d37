//! The command that requests partition moves.

use aquifer_types::{NodeId, TopicId};
use serde::{Deserialize, Serialize};

use crate::limits::MAX_MOVES_PER_COMMAND;

/// Replicas in all moves of one command. With the maximum number of moves, they encode to less than half of an entry.
const REPLICAS_PER_COMMAND: usize = 200_000;

/// See [`Command::MovePartitions`](crate::Command::MovePartitions).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePartitions {
    /// Each partition at most once.
    pub moves: Vec<MovePartition>,
}

/// One of [`MovePartitions`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovePartition {
    /// The topic.
    pub topic: TopicId,
    /// The partition's index.
    pub index: i32,
    /// The next leader. `None` or the current leader cancels a pending move.
    pub to: Option<NodeId>,
    /// The replicas to report to clients; `None` leaves them unchanged. If `to` is also `None`, the
    /// reassignment is cancelled and the former replicas are restored.
    pub replicas: Option<Vec<NodeId>>,
}

impl MovePartitions {
    /// Divides any number of moves, in order, into commands that each fit into one entry of the metadata log.
    pub fn split(moves: impl IntoIterator<Item = MovePartition>) -> Vec<Self> {
        let (mut commands, mut replicas) = (Vec::<Self>::new(), 0);
        for next in moves {
            let added = next.replicas.as_ref().map_or(0, Vec::len);
            replicas += added;
            match commands.last_mut() {
                Some(last)
                    if last.moves.len() < MAX_MOVES_PER_COMMAND && replicas <= REPLICAS_PER_COMMAND =>
                {
                    last.moves.push(next);
                }
                _ => {
                    commands.push(Self { moves: vec![next] });
                    replicas = added;
                }
            }
        }
        commands
    }
}
