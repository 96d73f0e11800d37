//! Selects the brokers that store copies, and the brokers to read them from. Pure.

use std::collections::BTreeSet;

use aquifer_image::{Broker, Image, Leaving, Parked};
use aquifer_types::{NodeId, ObjectId};

/// The number of copies of a spooled object or an excerpt, if the cluster has enough brokers. It is the same
/// as for the WAL.
pub(crate) const COPIES: usize = 3;

/// The brokers that may get another copy of an object that `holders` have, the best first: racks without a copy, then in an order that
/// depends on the object, so that all spools fill evenly. Stopping brokers come last. A degraded broker precedes a healthy one only if
/// no healthy broker offers its rack.
pub(crate) fn targets(image: &Image, node: NodeId, object: ObjectId, holders: &[NodeId]) -> Vec<NodeId> {
    let mut others: Vec<_> = aquifer_controller::mirror_brokers(image, node)
        .filter(|broker| !holders.contains(&broker.node))
        .collect();
    others.sort_by_key(|broker| (image.degraded(broker.node).is_some(), weight(object, broker.node)));
    let sound = holders.iter().filter_map(|holder| image.broker(*holder)).filter(|broker| stays(broker));
    let mut racks: BTreeSet<_> = sound.filter_map(|broker| broker.rack.as_ref()).collect();
    let mut ranked = Vec::new();
    for broker in others {
        let is_new_rack =
            broker.leaving.is_none() && broker.rack.as_ref().is_some_and(|rack| racks.insert(rack));
        ranked.push(((broker.leaving.is_some(), !is_new_rack), broker.node));
    }
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, node)| node).collect()
}

/// The candidate brokers for an object that `node` spools, best first. A `node` that is leaving comes last.
pub(crate) fn candidates(image: &Image, node: NodeId, object: ObjectId) -> Vec<NodeId> {
    if image.broker(node).is_some_and(|broker| broker.leaving.is_some()) {
        return [targets(image, node, object, &[]), vec![node]].concat();
    }
    [vec![node], targets(image, node, object, &[node])].concat()
}

/// The holder that uploads the object: the first live one, preferably one that can work.
pub(crate) fn uploader(image: &Image, parked: &Parked) -> Option<NodeId> {
    let live = parked.holders.iter().copied().filter(|holder| image.is_live(*holder));
    live.min_by_key(|holder| image.is_unable_to_work(*holder))
}

/// The first live holder, which replaces the object's missing copies.
pub(crate) fn first_holder(image: &Image, parked: &Parked) -> Option<NodeId> {
    parked.holders.iter().copied().find(|holder| image.is_live(*holder))
}

/// The number of an object's copies on live brokers that are not leaving.
pub(crate) fn sound_copies(image: &Image, parked: &Parked) -> usize {
    parked.holders.iter().filter_map(|holder| image.broker(*holder)).filter(|broker| stays(broker)).count()
}

fn stays(broker: &Broker) -> bool {
    broker.is_live() && broker.leaving != Some(Leaving::Decommission)
}

/// The brokers that should have an object's excerpt, in as many racks as there are. All brokers find the same ones, and few change when a
/// broker comes or goes. Empty on a node without an internal port.
///
/// Degraded brokers are not avoided. Otherwise each mark, and each removal of one, would move excerpts between brokers.
pub(crate) fn keepers(image: &Image, object: ObjectId) -> Vec<NodeId> {
    let mut able: Vec<_> =
        image.brokers().filter(|broker| stays(broker) && broker.mirror_disk.is_some()).collect();
    able.sort_by_key(|broker| weight(object, broker.node));
    let mut racks = BTreeSet::new();
    let (apart, others): (Vec<&Broker>, Vec<_>) =
        able.into_iter().partition(|broker| broker.rack.as_ref().is_none_or(|rack| racks.insert(rack)));
    apart.into_iter().chain(others).take(COPIES).map(|broker| broker.node).collect()
}

/// Rendezvous hashing, with the finaliser of SplitMix64. It must be the same in all releases, which std's hashers are not.
fn weight(object: ObjectId, node: NodeId) -> u64 {
    let mixed = object.get() ^ u64::from(node.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The live brokers that `node` asks for bytes of an object, in order: itself, those that should have them, then all others.
pub(crate) fn sources(image: &Image, node: NodeId, object: ObjectId) -> Vec<NodeId> {
    let holders = image.parked(object).into_iter().flat_map(|parked| parked.holders.iter().copied());
    let others = holders.chain(keepers(image, object)).chain(image.brokers().map(|broker| broker.node));
    let mut asked = BTreeSet::new();
    let live = others.filter(|other| image.is_live(*other));
    std::iter::once(node).chain(live).filter(|source| asked.insert(*source)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use aquifer_image::{
        Bootstrap, Command, Endpoint, FenceBroker, MarkDegraded, OfferMirror, RegisterBroker,
        SecurityProtocol,
    };
    use aquifer_types::{ClusterId, DiskId, Symptom};
    use uuid::Uuid;

    use super::*;

    pub(crate) fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("valid");
    }

    /// Brokers 1, 2, … in these racks.
    pub(crate) fn cluster(racks: &[&str]) -> Image {
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
        for (node, rack) in (1..).map(NodeId).zip(racks) {
            let (listener, host) = ("PLAINTEXT".to_owned(), "localhost".to_owned());
            let endpoint = Endpoint { listener, host, port: 9092, security: SecurityProtocol::Plaintext };
            apply(
                &mut image,
                RegisterBroker::new(node, Uuid::nil(), vec![endpoint], Some((*rack).to_owned())),
            );
            let broker_epoch = image.broker_epoch(node).expect("registered");
            apply(&mut image, OfferMirror { node, broker_epoch, disk: DiskId::ZERO });
        }
        image
    }

    #[test]
    fn excerpts_are_spread_over_racks_and_brokers_and_stay_where_they_are_when_another_broker_dies() {
        let mut image = cluster(&["a", "a", "b", "b", "c", "c"]);
        let all =
            |image: &Image| (1..=300).map(|object| keepers(image, ObjectId(object))).collect::<Vec<_>>();
        let before = all(&image);
        assert!(before.iter().all(|keepers| aquifer_controller::racks(&image, keepers.clone()) == 3));
        for node in (1..=6).map(NodeId) {
            let kept = before.iter().filter(|keepers| keepers.contains(&node)).count();
            assert!((110..190).contains(&kept), "broker {node} keeps {kept}");
        }
        let (node, broker_epoch) = (NodeId(1), image.broker_epoch(NodeId(1)).expect("registered"));
        apply(&mut image, FenceBroker { node, broker_epoch });
        for (before, after) in before.iter().zip(all(&image)) {
            assert!(after.len() == COPIES && !after.contains(&node));
            assert!(before.iter().all(|keeper| *keeper == node || after.contains(keeper)));
        }
    }

    #[test]
    fn spool_replicas_are_spread_over_all_brokers_and_racks() {
        for (racks, spanned) in [(["a"; 6], 1), (["a", "a", "b", "b", "c", "c"], 3)] {
            let image = cluster(&racks);
            let holders = |object| candidates(&image, NodeId(1), ObjectId(object))[..COPIES].to_vec();
            let all: Vec<_> = (1..=600).map(holders).collect();
            assert!(all.iter().all(|holders| holders[0] == NodeId(1)));
            assert!(all.iter().all(|holders| aquifer_controller::racks(&image, holders.clone()) == spanned));
            for node in (3..=6).map(NodeId) {
                let held = all.iter().filter(|holders| holders.contains(&node)).count();
                assert!((200..350).contains(&held), "{racks:?}: broker {node} holds {held}");
            }
        }
    }

    #[test]
    fn a_degraded_broker_gets_copies_only_for_its_rack_and_keeps_its_excerpts() {
        let cases = [(["a"; 4], 2), (["a", "b", "c", "c"], 2), (["a", "a", "a", "b"], 0)];
        for (racks, position) in cases {
            let (healthy, node) = (cluster(&racks), NodeId(4));
            let mut image = healthy.clone();
            apply(&mut image, MarkDegraded { node, symptom: Some(Symptom::SlowDisk) });
            for object in (1..=50).map(ObjectId) {
                assert_eq!(targets(&image, NodeId(1), object, &[NodeId(1)])[position], node, "{racks:?}");
                assert_eq!(keepers(&image, object), keepers(&healthy, object));
            }
        }
    }

    #[test]
    fn a_lost_copy_is_replaced_in_the_rack_that_has_none() {
        let image = cluster(&["a", "a", "b", "b", "c", "c"]);
        let first = |object| targets(&image, NodeId(1), ObjectId(object), &[NodeId(1), NodeId(3)])[0];
        assert_eq!((1..=50).map(first).collect::<BTreeSet<_>>(), [NodeId(5), NodeId(6)].into());
    }
}
