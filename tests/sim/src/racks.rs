//! Uneven racks, and clusters of up to 30 brokers.

use aquifer_lifecycle::WalMode;
use aquifer_runtime::Random;
use aquifer_types::NodeId;

use crate::planted::Planted;
use crate::scenario::Scenario;

/// One in N runs with mirrors has a large cluster. Such a run takes several times as long as the others.
const LARGE_ONE_IN: u64 = 12;
/// One in N of the other runs has racks.
const RACKS_ONE_IN: u64 = 4;
/// Brokers per rack in large clusters. In most of them the small racks have too few mirror slots for all other brokers.
const LARGE: [&[u32]; 8] =
    [&[6, 2], &[10, 2], &[5, 5, 2], &[5, 1], &[7, 1, 1], &[4, 3], &[13, 2], &[9, 4, 3]];
/// The maximum number of brokers in a large cluster, including one that joins later.
const MOST_BROKERS: u32 = 16;
/// Runs whose seed leaves this remainder have 30 brokers. The remainder selects none of the other expensive phases of a run.
const HUGE_SEEDS: (u64, u64) = (150, 200);
/// Brokers per rack in those runs.
const HUGE: [&[u32]; 4] = [&[30], &[10, 10, 10], &[20, 10], &[26, 3, 1]];

impl Scenario {
    /// Draws the racks, and whether the cluster is large.
    pub(crate) fn with_racks(mut self, random: &Random) -> Self {
        let is_forced = self.planted == Some(Planted::FullMirrors);
        let is_huge = self.seed % HUGE_SEEDS.1 == HUGE_SEEDS.0 && self.planted.is_none();
        if is_forced || is_huge && self.wal_mode == WalMode::Local {
            (self.wal_mode, self.upgrade) = (WalMode::Mirror, false);
        }
        let is_mirrored = self.wal_mode.copies_and_needed().is_some() && !self.upgrade;
        let draw = |below: usize| usize::try_from(random.below(below as u64)).expect("an index");
        if (random.below(LARGE_ONE_IN) == 0 && is_mirrored) || is_forced || is_huge {
            let layouts: &[&[u32]] = if is_huge { &HUGE } else { &LARGE };
            let sizes = layouts[draw(layouts.len())];
            let nodes: u32 = sizes.iter().sum();
            self.brokers = nodes - self.controllers;
            self.late = self.late.filter(|_| nodes < MOST_BROKERS);
            self.racks = ('a'..).zip(sizes).flat_map(|(rack, size)| (0..*size).map(move |_| rack)).collect();
            // The controllers have the lowest ids, and may be in any rack.
            let first = draw(self.racks.len());
            self.racks.rotate_left(first);
        } else if random.below(RACKS_ONE_IN) == 0 {
            self.racks = (0..self.nodes()).map(|_| ['a', 'a', 'b', 'c'][draw(4)]).collect();
        }
        self
    }

    /// `broker.rack` of a node. The node that joins later is the first one of a new rack.
    pub(crate) fn rack(&self, node: NodeId) -> Option<String> {
        let rack = self.racks.get(node.get() as usize - 1).unwrap_or(&'z');
        (!self.racks.is_empty()).then(|| rack.to_string())
    }
}
