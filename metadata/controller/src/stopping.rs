//! Whether a node may stop now without harm.

use std::collections::BTreeSet;

use aquifer_image::{Broker, Image, Parked, Segment, SegmentState};
use aquifer_types::{Counted, NodeId, SegmentId};

/// The metadata quorum, as its leader sees it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Voters {
    /// All voters.
    pub all: BTreeSet<NodeId>,
    /// The voters that respond and have nearly the whole log, including the leader.
    pub current: BTreeSet<NodeId>,
}

impl Voters {
    /// Whether a majority remains while `node` is unavailable.
    pub fn spare(&self, node: NodeId) -> bool {
        !self.all.contains(&node) || self.current_without(node) >= majority(self.all.len())
    }

    /// Whether `node` can be removed from the voters: a majority of the remaining voters must be current.
    pub fn lose(&self, node: NodeId) -> bool {
        let left = self.all.iter().filter(|voter| **voter != node).count();
        left > 0 && self.current_without(node) >= majority(left)
    }

    fn current_without(&self, node: NodeId) -> usize {
        self.current.iter().filter(|voter| **voter != node).count()
    }
}

fn majority(voters: usize) -> usize {
    voters / 2 + 1
}

/// A reason not to stop a node now.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Hazard {
    /// The quorum has no other voter.
    #[error("node {node} is the only voter of the metadata quorum; no metadata can change without it")]
    OnlyVoter {
        /// The node.
        node: NodeId,
    },
    /// The quorum would lose its majority.
    #[error(
        "the metadata quorum of {all} voters needs a majority of {}, but without node {node} only {left} would be available: {}",
        majority(*all), absent_voters_text(absent)
    )]
    NoMajority {
        /// The node.
        node: NodeId,
        /// The number of voters.
        all: usize,
        /// The number of other voters that are current.
        left: usize,
        /// Voters that do not answer, or lag behind.
        absent: Vec<NodeId>,
    },
    /// Partitions are out of service already.
    #[error("broker {broker} is fenced, and {} for it or for a takeover", waiting(*partitions))]
    Waiting {
        /// The broker that the partitions belong to.
        broker: NodeId,
        /// The number of partitions.
        partitions: usize,
    },
    /// A dead broker's WAL is being recovered.
    #[error("the takeover of broker {broker} is in progress: its WAL has {} left to recover ({})",
        Counted(segments.len(), "segment"), listed(segments))]
    TakeOver {
        /// The dead broker.
        broker: NodeId,
        /// Its segments.
        segments: Vec<SegmentId>,
    },
    /// Another broker is leaving service.
    #[error("broker {broker} is also being drained or stopped and still leads {}", Counted(*partitions, "partition"))]
    Leaving {
        /// The other broker.
        broker: NodeId,
        /// The number of partitions that it leads.
        partitions: usize,
    },
    /// A segment has lost copies that its owner has not replaced yet.
    #[error("WAL segment {segment} of broker {owner} has only {live} of its {copies} copies available")]
    UnderCopied {
        /// The segment.
        segment: SegmentId,
        /// Its owner.
        owner: NodeId,
        /// The number of copies on live brokers.
        live: usize,
        /// The total number of copies.
        copies: usize,
    },
    /// The node holds the only live copy of a segment.
    #[error("the node holds the only remaining copy of WAL segment {segment} of broker {owner}")]
    LastCopy {
        /// The segment.
        segment: SegmentId,
        /// Its owner.
        owner: NodeId,
    },
    /// The node's spool holds the only live replica of some objects.
    #[error(
        "the node holds the only remaining spool replica of {} not yet uploaded to the object store; those records would become unreadable",
        Counted(*objects, "object")
    )]
    LastHolder {
        /// The number of objects.
        objects: usize,
    },
    /// Too few brokers would be left.
    #[error("{}", too_few(*left, *needed))]
    TooFewBrokers {
        /// The number of brokers that would remain.
        left: usize,
        /// The number of brokers that the WAL mode needs to acknowledge a write.
        needed: usize,
    },
}

fn absent_voters_text(absent: &[NodeId]) -> String {
    match absent {
        [] => "all other voters are responding".to_owned(),
        [node] => format!("node {node} is unreachable or lagging"),
        nodes => format!("nodes {} are unreachable or lagging", listed(nodes)),
    }
}

fn waiting(partitions: usize) -> String {
    let wait = if partitions == 1 { "waits" } else { "wait" };
    format!("{} {wait}", Counted(partitions, "partition"))
}

fn too_few(left: usize, needed: usize) -> String {
    match left {
        0 => "no other broker would remain in service".to_owned(),
        left => {
            format!(
                "only {left} of the {needed} brokers that the WAL requires (wal.min.copies) would remain in service"
            )
        }
    }
}

fn listed(names: &[impl ToString]) -> String {
    names.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

/// All reasons not to stop `node` now; empty if it is safe to stop.
///
/// `min_copies` is the number of brokers that the WAL mode needs to acknowledge a write, 1 in mode `local`.
pub fn stop_hazards(image: &Image, node: NodeId, voters: &Voters, min_copies: usize) -> Vec<Hazard> {
    let mut hazards = Vec::new();
    if voters.all.len() == 1 && voters.all.contains(&node) {
        hazards.push(Hazard::OnlyVoter { node });
    } else if !voters.spare(node) {
        let absent = voters.all.difference(&voters.current).copied().filter(|voter| *voter != node);
        hazards.push(Hazard::NoMajority {
            node,
            all: voters.all.len(),
            left: voters.current_without(node),
            absent: absent.collect(),
        });
    }
    for broker in image.brokers() {
        hazards.extend(of_broker(image, broker, node));
    }
    for segment in image.segments() {
        hazards.extend(of_segment(image, segment, node));
    }
    // Stopping a node that is not live does not reduce the number of brokers.
    if image.is_live(node) {
        let only_here =
            |parked: &Parked| parked.holders.iter().filter(|holder| image.is_live(**holder)).eq([&node]);
        let objects = image.backlog().filter(|(_, parked)| only_here(parked)).count();
        if objects > 0 {
            hazards.push(Hazard::LastHolder { objects });
        }
        let left =
            image.brokers().filter(|broker| broker.node != node && broker.accepts_partitions()).count();
        let needed = min_copies.max(1);
        if left < needed {
            hazards.push(Hazard::TooFewBrokers { left, needed });
        }
    }
    hazards
}

fn of_broker(image: &Image, broker: &Broker, node: NodeId) -> Option<Hazard> {
    let (id, partitions) = (broker.node, image.led_count(broker.node));
    let segments: Vec<_> = image.segments_left_by(id).map(|segment| segment.id).collect();
    if !segments.is_empty() {
        return Some(Hazard::TakeOver { broker: id, segments });
    }
    if partitions == 0 {
        return None;
    }
    if !broker.is_live() {
        return Some(Hazard::Waiting { broker: id, partitions });
    }
    (broker.leaving.is_some() && id != node).then_some(Hazard::Leaving { broker: id, partitions })
}

/// Only mirrored segments have hazards: the owner offloads an unmirrored segment before it stops.
fn of_segment(image: &Image, segment: &Segment, node: NodeId) -> Option<Hazard> {
    if segment.members.is_empty() {
        return None;
    }
    let lives = |node: &NodeId| image.is_live(*node);
    let holders: Vec<NodeId> =
        segment.members.iter().map(|member| member.node).chain([segment.owner]).collect();
    let live: Vec<NodeId> = holders.iter().copied().filter(lives).collect();
    let (id, owner) = (segment.id, segment.owner);
    if holders.contains(&node) && live.iter().all(|holder| *holder == node) {
        return Some(Hazard::LastCopy { segment: id, owner });
    }
    let written = segment.state == SegmentState::Open;
    (written && lives(&owner) && live.len() < holders.len()).then_some(Hazard::UnderCopied {
        segment: id,
        owner,
        live: live.len(),
        copies: holders.len(),
    })
}

#[cfg(test)]
mod tests {
    use aquifer_image::{
        CommitObject, CreateTopic, DrainBroker, FenceBroker, OpenSegment, ParkObject, PrepareObjects,
        RegisterBroker, SegmentMember, StopBroker, StreamRange,
    };
    use aquifer_types::{DiskId, TopicId};
    use uuid::Uuid;

    use super::*;
    use crate::placement::tests::{apply, cluster_of};

    const ONE: NodeId = NodeId(1);
    const TWO: NodeId = NodeId(2);
    const THREE: NodeId = NodeId(3);

    fn voters(all: &[u32], current: &[u32]) -> Voters {
        let set = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect();
        Voters { all: set(all), current: set(current) }
    }

    fn all_three() -> Voters {
        voters(&[1, 2, 3], &[1, 2, 3])
    }

    /// Three brokers, each of which leads one partition.
    fn cluster() -> Image {
        let mut image = cluster_of(3);
        let (name, id) = ("t".to_owned(), TopicId(Uuid::from_u128(3)));
        let leaders = vec![ONE, TWO, THREE];
        apply(&mut image, CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders });
        image
    }

    fn fence(image: &mut Image, node: NodeId) {
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(image, FenceBroker { node, broker_epoch });
    }

    fn open(image: &mut Image, owner: NodeId, mirrors: &[NodeId]) -> SegmentId {
        let broker_epoch = image.broker_epoch(owner).expect("registered");
        let members = mirrors.iter().map(|node| SegmentMember { node: *node, disk: DiskId::ZERO });
        let (disk, members) = (DiskId::ZERO, members.collect());
        apply(image, OpenSegment { node: owner, broker_epoch, disk, members, needed: 0 });
        SegmentId::from(image.applied())
    }

    #[test]
    fn one_of_three_healthy_brokers_may_stop_if_enough_brokers_remain() {
        let mut image = cluster();
        for owner in [ONE, TWO, THREE] {
            open(&mut image, owner, &[]);
        }
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 1), []);
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 2), []);
        let few = Hazard::TooFewBrokers { left: 2, needed: 3 };
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 3), [few]);
    }

    #[test]
    fn the_quorum_keeps_its_majority() {
        let image = cluster();
        let lagging = voters(&[1, 2, 3], &[1, 2]);
        let hazard = Hazard::NoMajority { node: ONE, all: 3, left: 1, absent: vec![THREE] };
        assert_eq!(stop_hazards(&image, ONE, &lagging, 1), [hazard]);
        assert_eq!(stop_hazards(&image, THREE, &lagging, 1), [], "it is of no use anyway");
        assert_eq!(stop_hazards(&image, NodeId(4), &voters(&[1], &[1]), 1), [], "it has no vote");
        let alone = stop_hazards(&cluster_of(1), ONE, &voters(&[1], &[1]), 1);
        assert_eq!(alone, [Hazard::OnlyVoter { node: ONE }, Hazard::TooFewBrokers { left: 0, needed: 1 }]);
        let five = voters(&[1, 2, 3, 4, 5], &[1, 2, 3, 4]);
        assert!(five.spare(ONE));
        // Three of the four remaining voters must be current.
        assert!(five.lose(ONE));
        assert!(!voters(&[1, 2, 3], &[1, 3]).lose(THREE), "1 and 2 could decide nothing");
        assert!(voters(&[1, 2, 3], &[1, 3]).lose(TWO));
        assert!(!voters(&[1], &[1]).lose(ONE));
    }

    #[test]
    fn a_stop_is_unsafe_while_a_stopping_or_fenced_broker_still_has_partitions() {
        let mut image = cluster();
        let broker_epoch = image.broker_epoch(TWO).expect("registered");
        apply(&mut image, StopBroker { node: TWO, broker_epoch });
        let leaving = Hazard::Leaving { broker: TWO, partitions: 1 };
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 1), [leaving]);
        assert_eq!(stop_hazards(&image, TWO, &all_three(), 1), [], "its own leaving is no reason");
        fence(&mut image, TWO);
        let waiting = Hazard::Waiting { broker: TWO, partitions: 1 };
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 1), std::slice::from_ref(&waiting));
        assert_eq!(stop_hazards(&image, TWO, &all_three(), 1), [waiting], "they wait for this very node");
    }

    #[test]
    fn a_drained_broker_does_not_count_and_may_stop() {
        let mut image = cluster_of(2);
        apply(&mut image, DrainBroker { node: TWO, for_good: false });
        let few = Hazard::TooFewBrokers { left: 0, needed: 1 };
        assert_eq!(stop_hazards(&image, ONE, &Voters::default(), 1), [few]);
        assert_eq!(stop_hazards(&image, TWO, &Voters::default(), 1), []);
    }

    #[test]
    fn copies_are_counted() {
        let mut image = cluster_of(3);
        let segment = open(&mut image, ONE, &[TWO, THREE]);
        assert_eq!(stop_hazards(&image, TWO, &all_three(), 1), []);
        fence(&mut image, THREE);
        let under = Hazard::UnderCopied { segment, owner: ONE, live: 2, copies: 3 };
        assert_eq!(stop_hazards(&image, TWO, &all_three(), 1), [under]);
        // The owner also dies, so the surviving broker has the only copy.
        fence(&mut image, ONE);
        let hazards = stop_hazards(&image, TWO, &all_three(), 1);
        assert!(hazards.contains(&Hazard::TakeOver { broker: ONE, segments: vec![segment] }), "{hazards:?}");
        assert!(hazards.contains(&Hazard::LastCopy { segment, owner: ONE }), "{hazards:?}");
    }

    #[test]
    fn stopping_the_last_live_spool_replica_of_an_object_is_unsafe() {
        let mut image = cluster_of(4);
        let (node, broker_epoch, now_ms) = (ONE, image.broker_epoch(ONE).expect("registered"), 0);
        let (object, size_bytes, seen) = (image.next_object(), 100, image.applied());
        let (name, id) = ("t".to_owned(), TopicId(Uuid::from_u128(3)));
        apply(
            &mut image,
            CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders: vec![ONE] },
        );
        let stream = image.partition(id, 0).expect("created").data;
        let range = StreamRange {
            stream,
            first: 0,
            end: 1,
            records: 1,
            bytes: 9,
            max_timestamp_ms: 0,
            replaces_older: false,
        };
        apply(&mut image, PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 1 });
        apply(
            &mut image,
            ParkObject { node, broker_epoch, object, size_bytes, holders: vec![ONE, TWO], seen },
        );
        apply(
            &mut image,
            CommitObject {
                node,
                broker_epoch,
                object,
                size_bytes,
                now_ms,
                ranges: vec![range],
                index_bytes: 0,
                is_final: false,
            },
        );
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 1), []);
        fence(&mut image, TWO);
        assert_eq!(stop_hazards(&image, ONE, &all_three(), 1), [Hazard::LastHolder { objects: 1 }]);
        assert_eq!(stop_hazards(&image, THREE, &all_three(), 1), []);
    }

    #[test]
    fn a_stop_is_unsafe_while_segments_of_an_earlier_process_await_recovery() {
        let mut image = cluster_of(3);
        let segment = open(&mut image, ONE, &[TWO, THREE]);
        let endpoints = image.broker(ONE).expect("registered").endpoints.clone();
        let incarnation = Uuid::from_u128(77);
        apply(&mut image, RegisterBroker::new(ONE, incarnation, endpoints, None));
        let hazards = stop_hazards(&image, TWO, &all_three(), 1);
        assert_eq!(hazards, [Hazard::TakeOver { broker: ONE, segments: vec![segment] }]);
    }

    #[test]
    fn hazards_are_described_in_the_singular_and_in_the_plural() {
        let no_majority = |all, absent: &[NodeId]| {
            Hazard::NoMajority { node: ONE, all, left: 1, absent: absent.to_vec() }.to_string()
        };
        assert_eq!(
            no_majority(3, &[THREE]),
            "the metadata quorum of 3 voters needs a majority of 2, but without node 1 only 1 would be available: \
             node 3 is unreachable or lagging"
        );
        assert!(no_majority(4, &[TWO, THREE]).ends_with(": nodes 2, 3 are unreachable or lagging"));
        let told = [
            (
                Hazard::OnlyVoter { node: ONE },
                "node 1 is the only voter of the metadata quorum; no metadata can change without it",
            ),
            (
                Hazard::Waiting { broker: TWO, partitions: 1 },
                "broker 2 is fenced, and 1 partition waits for it or for a takeover",
            ),
            (
                Hazard::Waiting { broker: TWO, partitions: 5 },
                "broker 2 is fenced, and 5 partitions wait for it or for a takeover",
            ),
            (
                Hazard::TakeOver { broker: TWO, segments: vec![SegmentId(7), SegmentId(9)] },
                "the takeover of broker 2 is in progress: its WAL has 2 segments left to recover (7, 9)",
            ),
            (
                Hazard::Leaving { broker: TWO, partitions: 1 },
                "broker 2 is also being drained or stopped and still leads 1 partition",
            ),
            (Hazard::TooFewBrokers { left: 0, needed: 1 }, "no other broker would remain in service"),
            (
                Hazard::TooFewBrokers { left: 1, needed: 2 },
                "only 1 of the 2 brokers that the WAL requires (wal.min.copies) would remain in service",
            ),
        ];
        for (hazard, text) in told {
            assert_eq!(hazard.to_string(), text);
        }
    }
}
