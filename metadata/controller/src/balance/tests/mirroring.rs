//! The work of mirroring.

use aquifer_image::{DEFAULT_WEIGHT, MarkDegraded, OfferMirror, OpenSegment};
use aquifer_types::{DiskId, Symptom};
use uuid::Uuid;

use super::*;
use crate::mirrors::{mirrors, racks};
use crate::placement::tests::register;

/// Starts brokers in these racks, with the next node ids.
fn start(image: &mut Image, racks: &[&str]) {
    let first = u32::try_from(image.brokers().count()).unwrap() + 1;
    let nodes: Vec<NodeId> = (first..).map(NodeId).take(racks.len()).collect();
    for (&node, rack) in nodes.iter().zip(racks) {
        register(image, node.get(), DEFAULT_WEIGHT, Some(rack));
        let (broker_epoch, disk) =
            (image.broker_epoch(node).unwrap(), DiskId(Uuid::from_u128(node.get().into())));
        apply(image, OfferMirror { node, broker_epoch, disk });
    }
    for node in nodes {
        let (broker_epoch, members) = (image.broker_epoch(node).unwrap(), mirrors(image, node, 2, &[]));
        apply(image, OpenSegment { node, broker_epoch, disk: DiskId::ZERO, members, needed: 0 });
    }
}

fn cluster(racks: &[&str]) -> World {
    let mut image = cluster_of(0);
    start(&mut image, racks);
    World::of(image, &[1, 2, 3].repeat(20))
}

#[test]
fn new_brokers_mirror_their_share_within_30_s_with_and_without_traffic() {
    for (added, rate) in [(1, 0.0), (1, 100.0), (3, 100.0), (9, 100.0)] {
        let mut world = World { noise: 0.1, ..cluster(&["a"; 3]) };
        assert_eq!(world.run(60, |_, _| rate), [0; 0]);
        (0..added).for_each(|_| start(&mut world.image, &["a"]));
        world.run(30, |_, _| rate);
        assert_eq!(world.mirrored(), vec![2; 3 + added]);
        assert_eq!(world.run(1_800, |_, _| rate), [0; 0]);
    }
}

#[test]
fn no_swap_leaves_a_segment_in_fewer_racks() {
    let mut world = cluster(&["a", "b", "c"]);
    (0..3).for_each(|_| start(&mut world.image, &["a"]));
    let spread = |image: &Image| -> BTreeMap<NodeId, usize> {
        let nodes = |it: &aquifer_image::Segment| {
            it.members.iter().map(|it| it.node).chain([it.owner]).collect::<Vec<_>>()
        };
        open_segments(image).map(|segment| (segment.owner, racks(image, nodes(segment)))).collect()
    };
    let before = spread(&world.image);
    world.run(600, |_, _| 100.0);
    assert!(spread(&world.image).iter().all(|(owner, racks)| *racks >= before[owner]));
    assert_eq!(before[&NodeId(2)], 3);
}

#[test]
fn a_degraded_broker_stops_mirroring_and_resumes_after_it_has_recovered() {
    let mut world = cluster(&["a"; 5]);
    world.run(60, |_, _| 100.0);
    apply(&mut world.image, MarkDegraded { node: NodeId(2), symptom: Some(Symptom::SlowDisk) });
    world.run(30, |_, _| 100.0);
    assert_eq!(world.mirrored()[1], 0);
    apply(&mut world.image, MarkDegraded { node: NodeId(2), symptom: None });
    world.run(30, |_, _| 100.0);
    assert_eq!(world.mirrored(), [2; 5]);
}

#[test]
fn an_ignored_request_is_repeated_at_growing_intervals() {
    let mut world = cluster(&["a"; 3]);
    start(&mut world.image, &["a"]);
    world.idle(10);
    let mut offers = Vec::new();
    for _ in 0..200 {
        let reports = world.reports(|_| 0.0);
        world.balancer.observe(&world.image, &reports, world.now_ms);
        let swaps = world.balancer.swap_mirrors(&world.image, world.now_ms);
        offers.extend(swaps.iter().filter(|(swap, _)| swap.owner == NodeId(1)).map(|_| world.now_ms / 1000));
        world.now_ms += SAMPLE_INTERVAL_MS;
    }
    let gaps: Vec<u64> = offers.windows(2).map(|two| two[1] - two[0]).collect();
    assert!(gaps.len() == 6 && gaps[0] <= 10 && gaps[5] >= 192, "{gaps:?}");
}

#[test]
fn the_digests_grow_linearly_and_let_a_mirror_place_by_load() {
    let entries = [50, 100].map(|brokers: u32| {
        let mut image = cluster_of(0);
        start(&mut image, &vec!["a"; brokers as usize]);
        let mut world = World::of(image, &(1..=brokers).flat_map(|node| [node; 10]).collect::<Vec<_>>());
        world.run(9, |_, index| 2_000.0 - f64::from(index));
        let (digests, owner) = (world.balancer.digests(&world.image), NodeId(10));
        let mirrors = world.image.segments_of(owner).flat_map(|segment| &segment.members);
        let mirror = mirrors.map(|member| member.node).max().unwrap();
        let (whole, part) = (&digests[0].1, &digests.iter().find(|(node, _)| *node == mirror).unwrap().1);
        assert!(part.brokers.len() <= 36 && part.partitions.len() <= 40, "{part:?}");
        assert_eq!(
            crate::successors(&world.image, owner, part),
            crate::successors(&world.image, owner, whole)
        );
        digests.iter().map(|(_, digest)| digest.brokers.len() + digest.partitions.len()).sum::<usize>()
    });
    assert!(entries[1] * 10 <= entries[0] * 21, "{entries:?}");
}
