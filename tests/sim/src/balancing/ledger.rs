//! Which broker has acknowledged which bytes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use aquifer_types::NodeId;

/// A time span of the run.
pub(super) type Span = Range<Duration>;

/// An acknowledged batch.
#[derive(Debug)]
pub(super) struct Entry {
    /// When the producer should have sent it.
    pub(super) due: Duration,
    pub(super) acknowledged: Duration,
    pub(super) partition: usize,
    pub(super) bytes: f64,
    pub(super) leader: NodeId,
    /// The mirrors of the leader's open WAL segment.
    pub(super) mirrors: Vec<NodeId>,
}

/// The first acknowledgement by a partition's new leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Move {
    pub(super) at: Duration,
    pub(super) partition: usize,
}

#[derive(Debug)]
pub(super) struct Ledger {
    entries: Vec<Entry>,
    /// The broker that acknowledged each partition's last batch.
    pub(super) leaders: Vec<NodeId>,
    moves: Vec<Move>,
}

impl Ledger {
    pub(super) fn new(leaders: &[NodeId]) -> Self {
        Self { entries: Vec::new(), leaders: leaders.to_vec(), moves: Vec::new() }
    }

    pub(super) fn add(&mut self, entry: Entry) {
        if std::mem::replace(&mut self.leaders[entry.partition], entry.leader) != entry.leader {
            self.moves.push(Move { at: entry.acknowledged, partition: entry.partition });
        }
        self.entries.push(entry);
    }

    pub(super) fn moves_since(&self, since: Duration) -> Vec<Move> {
        self.moves.iter().filter(|moved| moved.at >= since).copied().collect()
    }

    /// The batches that were due in the span.
    pub(super) fn entries(&self, span: Span) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| span.contains(&entry.due))
    }

    /// The bytes that each broker has acknowledged.
    pub(super) fn led(&self, span: Span) -> BTreeMap<NodeId, f64> {
        sum(self.entries(span).map(|entry| (entry.leader, entry.bytes)))
    }

    /// The bytes that each broker has mirrored for other brokers.
    pub(super) fn mirrored(&self, span: Span) -> BTreeMap<NodeId, f64> {
        sum(self.entries(span).flat_map(|entry| entry.mirrors.iter().map(|node| (*node, entry.bytes))))
    }
}

fn sum(amounts: impl Iterator<Item = (NodeId, f64)>) -> BTreeMap<NodeId, f64> {
    let mut sums = BTreeMap::new();
    amounts.for_each(|(node, bytes)| *sums.entry(node).or_default() += bytes);
    sums
}
