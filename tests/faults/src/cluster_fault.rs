use std::fmt;
use std::time::Duration;

use aquifer_runtime::Random;

use crate::host_cluster::HostCluster;
use crate::network::Place;

/// A temporary fault in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterFault {
    /// SIGKILL. The nodes restart when the fault ends.
    Killed(Vec<u16>),
    /// `SIGSTOP`: connections stay open but silent.
    Frozen(u16),
    /// Packets from the first host to the second are dropped.
    OneWay(u16, u16),
    /// All outgoing packets of a host are dropped. Incoming packets still arrive.
    Unheard(u16),
    /// All incoming packets of a host are dropped. Outgoing packets still arrive.
    Deaf(u16),
    /// A host's link is down.
    Cut(u16),
    /// A host's disk is full.
    FullDisk(u16),
    /// A host's disk hangs without returning errors.
    SilentDisk(u16),
}

/// How long a process is frozen: five sessions of a broker.
const FROZEN: Duration = Duration::from_secs(10);
/// How long a disk is silent: longer than its broker waits for it.
const SILENT: Duration = Duration::from_secs(15);
/// Other faults are shorter. Some end before a broker is fenced, but most end afterwards.
const SHORTEST_MS: u64 = 300;
const LONGEST_MS: u64 = 6_000;
/// The number of kinds that [`Faults::fault`] produces.
const KINDS: u64 = 9;

impl ClusterFault {
    /// Injects the fault.
    pub fn begin(&self, cluster: &mut HostCluster) {
        match self {
            Self::Killed(nodes) => nodes.iter().for_each(|node| cluster.kill(*node)),
            Self::Frozen(node) => cluster.freeze(*node),
            Self::Cut(node) => cluster.network().cut(*node),
            Self::FullDisk(node) => cluster.fill_disk(*node),
            Self::SilentDisk(node) => cluster.silence_disk(*node),
            Self::OneWay(..) | Self::Unheard(_) | Self::Deaf(_) => {
                self.ways(cluster).into_iter().for_each(|(from, to)| cluster.network().mute(from, to));
            }
        }
    }

    /// Removes the fault.
    pub fn end(&self, cluster: &mut HostCluster) {
        match self {
            Self::Killed(nodes) => nodes.iter().for_each(|node| cluster.launch(*node)),
            Self::Frozen(node) => cluster.thaw(*node),
            Self::Cut(node) => cluster.network().join(*node),
            Self::FullDisk(node) => cluster.free_disk(*node),
            Self::SilentDisk(node) => cluster.wake_disk(*node),
            Self::OneWay(..) | Self::Unheard(_) | Self::Deaf(_) => {
                self.ways(cluster).into_iter().for_each(|(from, to)| cluster.network().unmute(from, to));
            }
        }
    }

    /// The directed links that the fault blocks.
    fn ways(&self, cluster: &HostCluster) -> Vec<(Place, Place)> {
        let others = |node: u16| {
            let hosts = cluster.nodes().filter(move |other| *other != node).map(Place::Host);
            hosts.chain([Place::Outside])
        };
        match *self {
            Self::OneWay(from, to) => vec![(Place::Host(from), Place::Host(to))],
            Self::Unheard(node) => others(node).map(|other| (Place::Host(node), other)).collect(),
            Self::Deaf(node) => others(node).map(|other| (other, Place::Host(node))).collect(),
            _ => Vec::new(),
        }
    }
}

impl fmt::Display for ClusterFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Killed(nodes) => write!(f, "kill -9 of {nodes:?}"),
            Self::Frozen(node) => write!(f, "node {node} frozen"),
            Self::OneWay(from, to) => write!(f, "nothing from {from} to {to}"),
            Self::Unheard(node) => write!(f, "nothing from {node}"),
            Self::Deaf(node) => write!(f, "nothing to {node}"),
            Self::Cut(node) => write!(f, "the link of {node} down"),
            Self::FullDisk(node) => write!(f, "the disk of {node} full"),
            Self::SilentDisk(node) => write!(f, "the disk of {node} silent"),
        }
    }
}

/// A seeded sequence of faults with their durations. All kinds occur in random order before any kind repeats.
#[derive(Debug)]
pub struct Faults {
    random: Random,
    nodes: u16,
    kinds: Vec<u64>,
}

impl Faults {
    /// Creates the sequence for a cluster of `nodes` nodes.
    #[must_use]
    pub fn seeded(seed: u64, nodes: u16) -> Self {
        Self { random: Random::seeded(seed), nodes, kinds: Vec::new() }
    }

    fn fault(&self, kind: u64) -> ClusterFault {
        let node = self.node(&[]);
        let other = self.node(&[node]);
        match kind {
            0 => ClusterFault::Killed(vec![node]),
            1 => ClusterFault::Killed(vec![node, other]),
            2 => ClusterFault::Frozen(node),
            3 => ClusterFault::OneWay(node, other),
            4 => ClusterFault::Unheard(node),
            5 => ClusterFault::Deaf(node),
            6 => ClusterFault::Cut(node),
            7 => ClusterFault::FullDisk(node),
            KINDS.. => unreachable!("the kinds are counted"),
            _ => ClusterFault::SilentDisk(node),
        }
    }

    fn node(&self, but: &[u16]) -> u16 {
        let left: Vec<u16> = (1..=self.nodes).filter(|node| !but.contains(node)).collect();
        left[self.index(left.len())]
    }

    fn index(&self, length: usize) -> usize {
        let index = self.random.below(u64::try_from(length).expect("a few"));
        usize::try_from(index).expect("below a length")
    }
}

impl Iterator for Faults {
    type Item = (ClusterFault, Duration);

    fn next(&mut self) -> Option<Self::Item> {
        if self.kinds.is_empty() {
            self.kinds = (0..KINDS).collect();
        }
        let kind = self.kinds.swap_remove(self.index(self.kinds.len()));
        let fault = self.fault(kind);
        let lasts = match fault {
            ClusterFault::Frozen(_) => FROZEN,
            ClusterFault::SilentDisk(_) => SILENT,
            _ => Duration::from_millis(SHORTEST_MS + self.random.below(LONGEST_MS - SHORTEST_MS)),
        };
        Some((fault, lasts))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::mem::discriminant;

    use super::*;

    #[test]
    fn the_seed_determines_the_faults() {
        let first = |seed| Faults::seeded(seed, 5).take(30).collect::<Vec<_>>();
        assert_eq!(first(1), first(1));
        assert_ne!(first(1), first(2));
    }

    #[test]
    fn every_kind_occurs_before_any_repeats_and_no_fault_names_a_node_twice() {
        for seed in 0..50 {
            let faults: Vec<_> =
                Faults::seeded(seed, 3).take(KINDS as usize).map(|(fault, _)| fault).collect();
            let kinds: Vec<_> = faults.iter().map(discriminant).collect();
            // Killing one node and killing two nodes share a variant.
            let others = |at: usize| kinds.iter().filter(|kind| **kind == kinds[at]).count();
            assert!(
                (0..kinds.len()).all(|at| others(at) == 1 || matches!(faults[at], ClusterFault::Killed(_)))
            );
            for fault in faults {
                let nodes = match fault {
                    ClusterFault::Killed(nodes) => nodes,
                    ClusterFault::OneWay(from, to) => vec![from, to],
                    _ => continue,
                };
                assert_eq!(nodes.iter().collect::<BTreeSet<_>>().len(), nodes.len(), "{nodes:?}");
                assert!(nodes.iter().all(|node| (1..=3).contains(node)));
            }
        }
    }
}
