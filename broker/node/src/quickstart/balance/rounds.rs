//! Detects moves from the changes of partition leaders, and groups them into rounds with the balancer's reasons.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_types::{Counted, Move, MoveSubject, RecentMove};

use super::workload::TOPIC;

/// How long a round waits for its reasons, in seconds. The balancer's status lags behind the moves.
const REASON_WAIT: f64 = 4.0;

/// Moves that were observed in consecutive samples.
#[derive(Debug, PartialEq)]
pub(super) struct Round {
    /// When the first move was observed.
    pub(super) at: f64,
    pub(super) moves: usize,
    pub(super) description: String,
}

struct LeaderChange {
    at: f64,
    partition: i32,
    to: i32,
}

#[derive(Default)]
pub(super) struct Rounds {
    /// The last known leader of each partition.
    leaders: BTreeMap<i32, i32>,
    /// The changes of the round that is not reported yet.
    pending: Vec<LeaderChange>,
    reported_mirrors: BTreeSet<String>,
}

impl Rounds {
    pub(super) fn partitions_of(&self, node: i32) -> BTreeSet<i32> {
        self.leaders.iter().filter(|(_, leader)| **leader == node).map(|(partition, _)| *partition).collect()
    }

    /// Records pairs of a partition and its leader. Returns the number of partitions that have moved.
    pub(super) fn observe(&mut self, at: f64, leaders: impl IntoIterator<Item = (i32, i32)>) -> usize {
        let before = self.pending.len();
        for (partition, to) in leaders {
            if self.leaders.insert(partition, to).is_some_and(|from| from != to) {
                self.pending.push(LeaderChange { at, partition, to });
            }
        }
        self.pending.len() - before
    }

    /// Returns the current round once it is complete. `recent` is the balancer's list of moves, newest first.
    pub(super) fn finished(&mut self, now: f64, recent: &[RecentMove]) -> Option<Round> {
        let (at, last_at) = (self.pending.first()?.at, self.pending.last()?.at);
        let requested: Vec<&Move> =
            self.pending.iter().filter_map(|change| request_of(change, recent)).collect();
        let moves = self.pending.len();
        if now <= last_at || (requested.len() < moves && now < last_at + REASON_WAIT) {
            return None;
        }
        let mut details = BTreeMap::new();
        for moved in requested {
            details.entry(moved.reason).or_insert(&moved.detail);
        }
        let mut description = format!("Moved {}", Counted(moves, "partition"));
        for (index, (reason, detail)) in details.iter().enumerate() {
            let separator = if index == 0 { "" } else { " and" };
            description.push_str(&format!("{separator} for {} ({detail})", reason.name()));
        }
        description.push('.');
        self.pending.clear();
        Some(Round { at, moves, description })
    }

    /// Describes the replacements of WAL mirrors that were not described before, oldest first.
    pub(super) fn new_mirror_moves(&mut self, recent: &[RecentMove]) -> Vec<String> {
        let described = recent.iter().rev().filter_map(|RecentMove { moved, .. }| match moved.subject {
            MoveSubject::Mirror { wal_of } => Some(format!(
                "Moving a WAL mirror of broker {wal_of} from broker {} to {}.",
                moved.from, moved.to
            )),
            MoveSubject::Partition { .. } => None,
        });
        described.filter(|text| self.reported_mirrors.insert(text.clone())).collect()
    }
}

fn request_of<'a>(change: &LeaderChange, recent: &'a [RecentMove]) -> Option<&'a Move> {
    let subject = MoveSubject::Partition { topic: TOPIC.to_owned(), partition: change.partition };
    let newest = recent.iter().map(|recent| &recent.moved).find(|moved| moved.subject == subject);
    newest.filter(|moved| i64::from(moved.to.get()) == i64::from(change.to))
}

#[cfg(test)]
mod tests {
    use aquifer_types::{MoveReason, NodeId};

    use super::*;

    fn requested(subject: MoveSubject, reason: MoveReason) -> RecentMove {
        let (from, to, detail) = (NodeId(1), NodeId(2), "broker 1 was busy".to_owned());
        RecentMove { age_ms: 0, moved: Move { subject, from, to, load: 1.0, reason, detail } }
    }

    fn for_load(partition: i32) -> RecentMove {
        requested(MoveSubject::Partition { topic: TOPIC.to_owned(), partition }, MoveReason::Load)
    }

    #[test]
    fn moves_in_consecutive_samples_form_one_round() {
        let (mut rounds, recent) = (Rounds::default(), [for_load(0), for_load(1)]);
        assert_eq!(rounds.observe(1.0, [(0, 1), (1, 1), (2, 1)]), 0);
        assert_eq!(rounds.observe(2.0, [(0, 2), (2, 1)]), 1, "partition 1 has no leader at the moment");
        assert_eq!(rounds.finished(2.0, &recent), None);
        assert_eq!(rounds.observe(3.0, [(0, 2), (1, 2), (2, 1)]), 1);
        let description = "Moved 2 partitions for load (broker 1 was busy).".to_owned();
        assert_eq!(rounds.finished(4.0, &recent), Some(Round { at: 2.0, moves: 2, description }));
        assert_eq!(rounds.finished(5.0, &recent), None);
        assert_eq!(rounds.partitions_of(2), BTreeSet::from([0, 1]));
    }

    #[test]
    fn a_move_that_the_balancer_did_not_request_is_reported_without_a_reason() {
        let (mut rounds, recent) = (Rounds::default(), [for_load(0)]);
        rounds.observe(1.0, [(0, 1)]);
        rounds.observe(2.0, [(0, 3)]);
        assert_eq!(rounds.finished(3.0, &recent), None);
        assert_eq!(
            rounds.finished(2.0 + REASON_WAIT, &recent).expect("a round").description,
            "Moved 1 partition."
        );
    }

    #[test]
    fn a_mirror_move_is_described_once() {
        let mirror = requested(MoveSubject::Mirror { wal_of: NodeId(3) }, MoveReason::Mirroring);
        let (mut rounds, recent) = (Rounds::default(), [for_load(0), mirror]);
        assert_eq!(rounds.new_mirror_moves(&recent), ["Moving a WAL mirror of broker 3 from broker 1 to 2."]);
        assert!(rounds.new_mirror_moves(&recent).is_empty());
    }
}
