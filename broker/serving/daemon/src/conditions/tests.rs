use std::time::Duration;

use aquifer_image::{
    Bootstrap, Command, CommitObject, CreateTopic, DrainBroker, Endpoint, Erasure, ErasureStage, FenceBroker,
    Image, OfferMirror, OpenSegment, ParkObject, PrepareObjects, RegisterBroker, SecurityProtocol,
    SegmentMember, StreamRange,
};
use aquifer_types::{ClusterId, DiskId, ObjectId, TopicId};
use tokio::sync::watch;
use tokio::time::advance;
use uuid::Uuid;

use super::*;

const NODE: NodeId = NodeId(1);

fn apply(image: &mut Image, command: impl Into<Command>) {
    image.apply(image.applied().next(), &command.into()).unwrap();
}

fn register(image: &mut Image, node: NodeId) {
    let (listener, host) = ("PLAINTEXT".to_owned(), "localhost".to_owned());
    let endpoint = Endpoint { listener, host, port: 9092, security: SecurityProtocol::Plaintext };
    apply(
        image,
        RegisterBroker::new(node, Uuid::from_u128(image.applied().get().into()), vec![endpoint], None),
    );
    apply(image, OfferMirror { node, broker_epoch: image.broker_epoch(node).unwrap(), disk: DiskId::ZERO });
}

fn fence(image: &mut Image, node: NodeId) {
    apply(image, FenceBroker { node, broker_epoch: image.broker_epoch(node).unwrap() });
}

/// A cluster in which broker 1 has these mirrors, and has spooled an object on them.
fn cluster(brokers: u32, mirrors: &[u32]) -> Image {
    let mut image = Image::new();
    apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(1))));
    (1..=brokers).for_each(|node| register(&mut image, NodeId(node)));
    let (node, broker_epoch, disk) = (NODE, image.broker_epoch(NODE).unwrap(), DiskId::ZERO);
    let members = mirrors.iter().map(|node| SegmentMember { node: NodeId(*node), disk }).collect();
    apply(&mut image, OpenSegment { node, broker_epoch, disk, members, needed: 0 });

    let (name, id, object) = ("t".to_owned(), TopicId(Uuid::from_u128(9)), image.next_object());
    apply(
        &mut image,
        CreateTopic { name, id, replication_factor: 1, configs: Vec::new(), leaders: vec![node] },
    );
    apply(&mut image, PrepareObjects { node, broker_epoch, count: 1, now_ms: 0, time_limit_ms: 1_000 });
    let (holders, seen) = ([&[1], mirrors].concat().into_iter().map(NodeId).collect(), image.applied());
    apply(&mut image, ParkObject { node, broker_epoch, object, size_bytes: 100, holders, seen });
    let stream = image.partition(id, 0).unwrap().data;
    let range = StreamRange {
        stream,
        first: 0,
        end: 1,
        records: 1,
        bytes: 60,
        max_timestamp_ms: -1,
        replaces_older: false,
    };
    let ranges = vec![range];
    apply(
        &mut image,
        CommitObject {
            node,
            broker_epoch,
            object,
            size_bytes: 100,
            now_ms: 0,
            ranges,
            index_bytes: 0,
            is_final: false,
        },
    );
    image
}

/// The nodes that must not stop because of the WAL and because of the spool; `None` if the copies are complete.
fn blocked(image: &Image) -> [Option<Vec<i32>>; 2] {
    let findings = [copies::of_wals(image, Some(NODE)).next(), copies::of_spools(image, &Mutex::default())];
    findings.map(|finding| Some(finding?.blocks_stop_of))
}

#[test]
fn a_controller_reports_that_its_metadata_differs_while_it_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("excluded.json"), r#"{"Diverged": "entry 7"}"#).unwrap();
    let monitor = Monitor::new(NODE, true, vec![dir.path().to_owned()], watch::channel(None).1);
    monitor.read_damage_reports();
    assert!(monitor.probe(None).iter().any(|finding| finding.is(Condition::METADATA_DIFFERS)));
}

#[test]
fn copies_are_not_reduced_if_the_cluster_cannot_hold_more() {
    let mut drained = cluster(3, &[2]);
    apply(&mut drained, DrainBroker { node: NodeId(3), for_good: false });
    for image in [cluster(1, &[]), cluster(2, &[2]), cluster(5, &[2, 3]), drained] {
        assert_eq!(blocked(&image), [None, None]);
    }
    assert_eq!(copies::of_wals(&cluster(3, &[]), None).count(), 0, "wal.mode=local");
}

#[test]
fn reduced_copies_block_the_stop_of_the_remaining_ones() {
    let mut failed = cluster(3, &[2, 3]);
    fence(&mut failed, NodeId(3));
    for image in [cluster(3, &[2]), failed] {
        assert_eq!(blocked(&image), [Some(vec![2]), Some(vec![1, 2])]);
    }
    assert_eq!(blocked(&cluster(2, &[])), [Some(Vec::new()), Some(vec![1])]);
}

#[tokio::test(start_paused = true)]
async fn a_stuck_spool_repair_permits_stops_until_a_broker_returns() {
    let (mut image, repair) = (cluster(3, &[2]), Mutex::default());
    let blocks = |image: &Image| !copies::of_spools(image, &repair).unwrap().blocks_stop_of.is_empty();
    fence(&mut image, NodeId(3));
    assert!(blocks(&image));
    advance(copies::STUCK_AFTER).await;
    assert!(!blocks(&image));
    register(&mut image, NodeId(3));
    assert!(blocks(&image));
}

#[tokio::test(start_paused = true)]
async fn a_condition_is_reported_after_an_uninterrupted_delay() {
    let monitor = Monitor::new(NODE, true, Vec::new(), watch::channel(None).1);
    let (condition, second) = (Condition::WAL_COPIES_REDUCED, Duration::from_secs(1));
    let is_reported = |node| !monitor.lasting(vec![condition.found_on(node, "")]).is_empty();
    for node in [1, 2, 1] {
        assert!(!is_reported(node));
        advance(condition.delay.unwrap() - second).await;
        assert!(!is_reported(node));
    }
    advance(second).await;
    assert!(is_reported(1));
}

#[test]
fn an_erasure_is_late_in_the_last_quarter_of_its_time() {
    let erasure = Erasure {
        first_ms: 1_000,
        last_ms: 1_000,
        deadline_ms: 5_000,
        stage: ErasureStage::Cutting,
        uncut: Default::default(),
        unsearched: ObjectId(0)..ObjectId(0),
    };
    let is_late = |now_ms| probes::late_erasures([&erasure].into_iter(), now_ms).is_some();
    assert_eq!([0, 4_000, 4_001, 9_000].map(is_late), [false, false, true, true]);
}
