//! Which brokers mirror a WAL segment.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{Broker, Image, Leaving, Segment, SegmentMember, SegmentState};
use aquifer_types::NodeId;

/// Number of WAL segments that a broker mirrors at a time. Its mirror log refuses further segments.
pub const MIRROR_SLOTS: usize = 4;

/// The segments that list a mirror, from the point of view of an owner that is about to open another segment.
#[derive(Clone, Copy, Default)]
struct Load {
    /// Open segments of other owners. Each occupies a slot.
    open: usize,
    /// Closed segments, and the owner's present one. Until they are offloaded they occupy at least one slot together.
    closed: usize,
}

impl Load {
    fn is_full(self) -> bool {
        self.open + self.closed.min(1) >= MIRROR_SLOTS
    }
}

/// The brokers that are in service as mirrors for `owner`, full ones included.
pub fn mirror_brokers(image: &Image, owner: NodeId) -> impl Iterator<Item = &Broker> {
    image.brokers().filter(move |broker| broker.node != owner && offered(broker).is_some())
}

/// Chooses up to `count` mirrors for a segment of `owner`, excluding full mirrors and those in `without`. It prefers racks without a
/// copy, then brokers that are not degraded, then those that mirror the fewest segments. Stopping brokers come last.
pub fn mirrors(image: &Image, owner: NodeId, count: usize, without: &[NodeId]) -> Vec<SegmentMember> {
    mirrors_at_least(image, owner, 0, count, without)
}

/// Like [`mirrors`], but adds full mirrors if there would be fewer than `least`. The metadata overestimates a mirror's load, because
/// it also lists segments that the mirror has refused. An owner that cannot write without a full mirror must therefore try it.
pub fn mirrors_at_least(
    image: &Image,
    owner: NodeId,
    least: usize,
    count: usize,
    without: &[NodeId],
) -> Vec<SegmentMember> {
    let (loads, scarce) = (loads(image, Some(owner)), scarce_racks(image));
    let load = |broker: &Broker| loads.get(&broker.node).copied().unwrap_or_default();
    let mut candidates: Vec<_> =
        mirror_brokers(image, owner).filter(|broker| !without.contains(&broker.node)).collect();
    let mut racks: BTreeSet<Option<&str>> = BTreeSet::new();
    racks.extend(image.broker(owner).map(|broker| broker.rack.as_deref()));
    let mut chosen = Vec::new();
    while chosen.len() < count {
        let cost = |broker: &Broker| {
            let (rack, load) = (broker.rack.as_deref(), load(broker));
            let shared = rack.is_none() || racks.contains(&rack);
            let wastes_slot = shared && scarce.contains(&rack);
            // Owners that choose from the same image break ties differently, so that they do not all choose the same broker.
            let distance = broker.node.get().wrapping_sub(owner.get());
            let (is_leaving, is_degraded) = (broker.leaving.is_some(), image.degraded(broker.node).is_some());
            (load.is_full(), is_leaving, shared, is_degraded, wastes_slot, load.open + load.closed, distance)
        };
        let Some(best) = (0..candidates.len()).min_by_key(|at| cost(candidates[*at])) else { break };
        let broker = candidates.swap_remove(best);
        if load(broker).is_full() && chosen.len() >= least {
            break;
        }
        racks.insert(broker.rack.as_deref());
        chosen.extend(offered(broker));
    }
    chosen
}

/// The use of all mirror slots, against which many replacements can be checked cheaply.
pub(crate) struct Slots<'a> {
    image: &'a Image,
    loads: BTreeMap<NodeId, Load>,
    scarce: BTreeSet<Option<&'a str>>,
}

impl<'a> Slots<'a> {
    pub(crate) fn of(image: &'a Image) -> Self {
        Self { image, loads: loads(image, None), scarce: scarce_racks(image) }
    }

    /// Whether the owner of an open segment can continue with `joining` as a mirror in place of `leaving`. The copies must remain in
    /// as many racks, and every mirror must keep a free slot, which it needs whenever one of its owners rolls a segment.
    pub(crate) fn may_replace(&self, segment: &Segment, leaving: NodeId, joining: NodeId) -> bool {
        let image = self.image;
        let present = || segment.members.iter().map(|member| member.node).chain([segment.owner]);
        let kept = || present().filter(|node| *node != leaving);
        let open = |node| self.loads.get(&node).map_or(0, |load| load.open);
        let is_possible = open(joining) + 1 < MIRROR_SLOTS
            && kept().all(|node| node == segment.owner || open(node) < MIRROR_SLOTS)
            && present().all(|node| node != joining)
            && segment.members.iter().all(|it| may_mirror(image, it));
        if !is_possible {
            return false;
        }
        let spread = racks(image, kept().chain([joining]));
        let rack = image.broker(joining).and_then(|broker| broker.rack.as_deref());
        let wastes_slot = self.scarce.contains(&rack) && spread == racks(image, kept());
        spread >= racks(image, present()) && !wastes_slot
    }
}

fn loads(image: &Image, owner: Option<NodeId>) -> BTreeMap<NodeId, Load> {
    let mut loads = BTreeMap::<NodeId, Load>::new();
    for segment in image.segments() {
        // A copy on a disk that was replaced occupies nothing.
        for member in segment.members.iter().filter(|member| may_mirror(image, member)) {
            let load = loads.entry(member.node).or_default();
            match segment.state == SegmentState::Open && Some(segment.owner) != owner {
                true => load.open += 1,
                false => load.closed += 1,
            }
        }
    }
    loads
}

/// The racks with fewer than two slots for each broker outside them. A second copy in such a rack could take the slot that another
/// owner needs for its first one.
fn scarce_racks(image: &Image) -> BTreeSet<Option<&str>> {
    let mut sizes = BTreeMap::<Option<&str>, usize>::new();
    for broker in image.brokers().filter(|broker| offered(broker).is_some()) {
        *sizes.entry(broker.rack.as_deref()).or_default() += 1;
    }
    let all: usize = sizes.values().sum();
    let is_scarce = |size: usize| size * MIRROR_SLOTS < 2 * (all - size);
    sizes
        .into_iter()
        .filter(|(rack, size)| rack.is_some() && is_scarce(*size))
        .map(|(rack, _)| rack)
        .collect()
}

/// The number of distinct known racks of these nodes.
pub fn racks(image: &Image, nodes: impl IntoIterator<Item = NodeId>) -> usize {
    let known = nodes.into_iter().filter_map(|node| image.broker(node)?.rack.as_deref());
    known.collect::<BTreeSet<_>>().len()
}

/// Whether an existing mirror remains eligible: its broker is live, is not drained, and uses the same disk.
pub fn may_mirror(image: &Image, member: &SegmentMember) -> bool {
    image.broker(member.node).and_then(offered) == Some(*member)
}

/// The segment member that a broker offers as a mirror. A stopping broker is still useful, for example when
/// all brokers stop; it ceases to be a mirror when its link closes.
pub(crate) fn offered(broker: &Broker) -> Option<SegmentMember> {
    let may = broker.is_live() && broker.leaving.is_none_or(|leaving| leaving == Leaving::Stop);
    let disk = broker.mirror_disk.filter(|_| may)?;
    Some(SegmentMember { node: broker.node, disk })
}

#[cfg(test)]
mod tests {
    use aquifer_image::{
        Bootstrap, Command, DrainBroker, Endpoint, FenceBroker, OfferMirror, OpenSegment, RegisterBroker,
        SecurityProtocol, StopBroker,
    };
    use aquifer_types::{ClusterId, DiskId};
    use uuid::Uuid;

    use super::*;

    fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("the test's commands are valid");
    }

    /// Brokers 1, 2, … in these racks.
    fn cluster_of(racks: &[&str]) -> Image {
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        for (node, rack) in (1..).map(NodeId).zip(racks) {
            let endpoint = Endpoint {
                listener: "PLAINTEXT".to_owned(),
                host: "localhost".to_owned(),
                port: 9092,
                security: SecurityProtocol::Plaintext,
            };
            let (incarnation, rack) = (Uuid::from_u128(node.get().into()), Some((*rack).to_owned()));
            apply(&mut image, RegisterBroker::new(node, incarnation, vec![endpoint], rack));
            let broker_epoch = image.broker_epoch(node).expect("registered");
            apply(&mut image, OfferMirror { node, broker_epoch, disk: DiskId(incarnation) });
        }
        image
    }

    fn fence(image: &mut Image, node: u32) {
        let node = NodeId(node);
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(image, FenceBroker { node, broker_epoch });
    }

    fn nodes(members: &[SegmentMember]) -> Vec<u32> {
        members.iter().map(|member| member.node.get()).collect()
    }

    #[test]
    fn mirrors_are_in_other_racks_first() {
        let image = cluster_of(&["a", "a", "b", "b", "c"]);
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[])), [3, 5]);
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[NodeId(5)])), [3, 2]);
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 9, &[])).len(), 4);
        assert_eq!((racks(&image, (1..=4).map(NodeId)), racks(&image, [NodeId(9)])), (2, 0));
    }

    #[test]
    fn the_least_used_mirror_is_preferred_and_dead_or_draining_brokers_are_excluded() {
        let mut image = cluster_of(&["a", "a", "a", "a"]);
        let (node, members) = (NodeId(1), mirrors(&image, NodeId(1), 1, &[]));
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(&mut image, OpenSegment { node, broker_epoch, disk: DiskId::ZERO, members, needed: 0 });
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[])), [3, 4]);
        fence(&mut image, 3);
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[])), [4, 2]);
        let broker_epoch = image.broker_epoch(NodeId(4)).expect("registered");
        apply(&mut image, StopBroker { node: NodeId(4), broker_epoch });
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[])), [2, 4], "who stops comes last");
        apply(&mut image, DrainBroker { node: NodeId(2), for_good: false });
        assert_eq!(nodes(&mirrors(&image, NodeId(1), 2, &[])), [4]);
    }

    /// Opens a segment of `owner` with the mirrors that placement chooses.
    fn open(image: &mut Image, owner: u32) -> Vec<u32> {
        let members = mirrors(image, NodeId(owner), 2, &[]);
        open_on(image, owner, members.clone());
        nodes(&members)
    }

    fn open_on(image: &mut Image, owner: u32, members: Vec<SegmentMember>) {
        let node = NodeId(owner);
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(image, OpenSegment { node, broker_epoch, disk: DiskId::ZERO, members, needed: 0 });
    }

    #[test]
    fn a_small_rack_is_filled_to_capacity_and_further_copies_stay_in_the_large_rack() {
        for (large, small) in [(6, 2), (10, 2), (15, 1), (3, 1), (8, 8)] {
            let mut image = cluster_of(&[vec!["a"; large], vec!["b"; small]].concat());
            let all = u32::try_from(large + small).expect("a few");
            let chosen: Vec<_> = (1..=all).map(|owner| open(&mut image, owner)).collect();
            assert!(chosen.iter().all(|members| members.len() == 2), "{large} + {small}: {chosen:?}");
            for mirror in 1..=all {
                let segments = chosen.iter().filter(|members| members.contains(&mirror)).count();
                assert!(segments <= MIRROR_SLOTS, "{large} + {small}: broker {mirror} mirrors {segments}");
            }
            let leaves_rack = |members: &&Vec<u32>| members.iter().any(|mirror| *mirror as usize > large);
            let spread = chosen[..large].iter().filter(leaves_rack).count();
            assert_eq!(spread, large.min(small * MIRROR_SLOTS), "{large} + {small}: {chosen:?}");
        }
    }

    #[test]
    fn a_full_mirror_is_chosen_only_to_reach_the_minimum() {
        let mut image = cluster_of(&["a", "a", "a", "a", "a", "b"]);
        for owner in 1..=4 {
            let far = mirrors(&image, NodeId(owner), 1, &[]);
            assert_eq!(nodes(&far), [6]);
            open_on(&mut image, owner, far);
        }
        assert_eq!(
            nodes(&mirrors(&image, NodeId(1), 2, &[])),
            [2, 3],
            "its own closed segment needs space too"
        );
        let own_rack = [1, 2, 3, 4].map(NodeId);
        assert_eq!(mirrors(&image, NodeId(5), 2, &own_rack), []);
        assert_eq!(nodes(&mirrors_at_least(&image, NodeId(5), 1, 2, &own_rack)), [6]);
        assert_eq!(nodes(&mirrors_at_least(&image, NodeId(5), 1, 2, &own_rack[1..])), [1]);
    }

    #[test]
    fn owners_that_choose_concurrently_choose_different_mirrors() {
        let image = cluster_of(&["a"; 5]);
        let chosen: Vec<_> = (1..=5).map(|owner| nodes(&mirrors(&image, NodeId(owner), 2, &[]))).collect();
        assert_eq!(chosen, [[2, 3], [3, 4], [4, 5], [5, 1], [1, 2]]);
    }
}
