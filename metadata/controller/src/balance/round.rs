//! A set of moves that are requested together, and the record of past rounds.

use std::collections::VecDeque;

use aquifer_image::{Image, MovePartition};
use aquifer_types::{Move, MoveReason, MoveSubject, NodeId, RecentMove};

use super::mirroring::MirrorSwap;
use super::shares::Standing;
use crate::PartitionKey;

/// The number of moves that the journal keeps.
const JOURNAL_LENGTH: usize = 100;

/// The number of moves of one round that enter the journal, so that a large round does not displace all others.
const JOURNALED_PER_ROUND: usize = 25;

/// A planned move of a partition.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Transfer {
    pub(super) key: PartitionKey,
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) load: f64,
    pub(super) reason: MoveReason,
    /// Whether the count is that of one topic. This is no [`MoveReason`], because earlier releases could not decode another one.
    pub(super) is_for_topic: bool,
}

impl Transfer {
    /// Describes the move for operators. `before` has the standings that it was planned from.
    pub(super) fn describe(&self, image: &Image, before: &[Standing]) -> Move {
        let Self { key: (topic, partition), from, to, load, reason, is_for_topic } = *self;
        let ratio = |node| {
            let standing = before.iter().find(|standing| standing.node == node);
            standing.map_or(0.0, |standing| standing.load / standing.fair_share.max(1.0))
        };
        let detail = match reason {
            MoveReason::Load | MoveReason::Mirroring if ratio(from) <= ratio(to) => {
                format!("broker {from} made room for a larger partition")
            }
            MoveReason::Load | MoveReason::Mirroring => format!(
                "broker {from} was at {:.2} times its share, and broker {to} at {:.2}",
                ratio(from),
                ratio(to)
            ),
            MoveReason::Count if is_for_topic => {
                format!("broker {from} led more than twice its share of the topic")
            }
            MoveReason::Count => format!("broker {from} led more than its share of the partitions"),
            MoveReason::Drain => format!("broker {from} was leaving"),
            MoveReason::Degraded => degradation(image, from),
            MoveReason::Assignment => format!("the partition is pinned to broker {to}"),
        };
        let topic = image.topic(topic).map_or_else(|| topic.to_string(), |topic| topic.name.to_string());
        Move { subject: MoveSubject::Partition { topic, partition }, from, to, load, reason, detail }
    }
}

/// Describes the swap for operators. `written` is the owner's write rate.
pub(super) fn describe_swap(image: &Image, swap: &MirrorSwap, written: f64) -> Move {
    let MirrorSwap { owner, leaving: from, joining: to, .. } = *swap;
    let (reason, detail) = match image.degraded(from) {
        Some(_) => (MoveReason::Degraded, degradation(image, from)),
        None => (MoveReason::Mirroring, format!("broker {from} wrote more to its WAL disk than broker {to}")),
    };
    Move { subject: MoveSubject::Mirror { wal_of: owner }, from, to, load: written, reason, detail }
}

fn degradation(image: &Image, node: NodeId) -> String {
    let symptom = image.degraded(node).map(|symptom| format!(" ({symptom})")).unwrap_or_default();
    format!("broker {node} was degraded{symptom}")
}

/// What started a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// A broker must be emptied, or a reassignment must continue.
    Urgent,
    /// The last samples agree on a large imbalance.
    Step,
    /// The long-term averages are uneven.
    Drift,
    /// Topics or brokers have changed.
    Layout,
    /// A broker leads too much of a topic. The load and the counts are examined afterwards.
    Crowding,
}

/// Partition moves that the caller proposes as one command.
#[derive(Debug, Clone)]
pub struct Round {
    pub(super) cause: Cause,
    pub(super) transfers: Vec<Transfer>,
    pub(super) before: Vec<Standing>,
}

impl Round {
    /// The moves to propose.
    pub fn moves(&self) -> Vec<MovePartition> {
        let request = |&Transfer { key: (topic, index), to, .. }| MovePartition {
            topic,
            index,
            to: Some(to),
            replicas: None,
        };
        self.transfers.iter().map(request).collect()
    }

    /// The goal of each move.
    pub fn reasons(&self) -> impl Iterator<Item = MoveReason> {
        self.transfers.iter().map(|transfer| transfer.reason)
    }

    /// Describes the moves of the most loaded partitions, the largest first.
    pub fn largest(&self, image: &Image) -> Vec<Move> {
        let mut transfers = self.transfers.clone();
        transfers.sort_by(|a, b| b.load.total_cmp(&a.load));
        transfers.iter().take(JOURNALED_PER_ROUND).map(|it| it.describe(image, &self.before)).collect()
    }
}

/// The most recent moves with their times, newest first.
#[derive(Debug, Default)]
pub(super) struct Journal(VecDeque<(u64, Move)>);

impl Journal {
    pub(super) fn add(&mut self, moves: Vec<Move>, now_ms: u64) {
        moves.into_iter().rev().for_each(|moved| self.0.push_front((now_ms, moved)));
        self.0.truncate(JOURNAL_LENGTH);
    }

    pub(super) fn recent(&self, now_ms: u64) -> Vec<RecentMove> {
        let recent = |(at_ms, moved): &(u64, Move)| RecentMove {
            age_ms: now_ms.saturating_sub(*at_ms),
            moved: moved.clone(),
        };
        self.0.iter().map(recent).collect()
    }
}
