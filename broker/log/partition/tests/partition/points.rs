//! A broker's part in a restore point. The tests play the journal's writer and the other brokers.

use std::time::Duration;

use aquifer_image::{PointStep, RegisterBroker, Stage, TakePoint};
use aquifer_record::EndMarker;
use aquifer_types::NodeId;
use tokio::time::{sleep, timeout};

use crate::batches::{append_admitted, numbered, produce, transactional};
use crate::machine::{Machine, NODE, Node, START_MS};

/// Its id is lower than that of [`NODE`], which therefore has the second of 50 places in the spread of the uploads.
const PEER: NodeId = NodeId(0);
const MOMENT: Duration = Duration::from_millis(20);

async fn propose(node: &Node, step: PointStep) {
    let broker_epoch = node.metadata.image().broker_epoch(PEER).unwrap();
    node.metadata.propose(TakePoint { node: PEER, broker_epoch, step }).await.unwrap();
    sleep(MOMENT).await;
}

async fn begin(machine: &Machine, node: &Node) {
    let endpoints = node.metadata.image().broker(NODE).unwrap().endpoints.clone();
    let register = RegisterBroker { node: PEER, incarnation: machine.random.uuid(), endpoints, rack: None };
    node.metadata.propose(register).await.unwrap();
    propose(node, PointStep::Begin { now_ms: START_MS }).await;
}

async fn peer_reaches(node: &Node, stage: Stage) {
    propose(node, PointStep::Reached(node.metadata.image().open_point().unwrap().point.id, stage)).await;
}

fn stage(node: &Node) -> Stage {
    node.metadata.image().open_point().unwrap().brokers[&NODE].1
}

async fn waits(action: impl Future) -> bool {
    timeout(MOMENT, action).await.is_err()
}

#[tokio::test(start_paused = true)]
async fn a_broker_pauses_after_a_slower_one_and_continues_before_it() {
    let machine = Machine::new(1).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    begin(&machine, &node).await;
    for next in [Stage::Ready, Stage::Held] {
        sleep(Duration::from_secs(3)).await;
        assert_eq!(stage(&node), Stage::Ready);
        peer_reaches(&node, next).await;
        assert!(!waits(partition.coordinator_permit()).await);
    }
    sleep(Duration::from_secs(1)).await;
    assert!(matches!(stage(&node), Stage::Uploaded(_)));
}

#[tokio::test(start_paused = true)]
async fn markers_new_transactions_and_deletions_wait_for_the_cut_and_other_batches_do_not() {
    let machine = Machine::new(2).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    begin(&machine, &node).await;
    peer_reaches(&node, Stage::Ready).await;
    assert_eq!(stage(&node), Stage::Held);

    let marker = EndMarker { producer_id: 1, producer_epoch: 0, coordinator_epoch: 0, commit: true };
    assert!(waits(partition.end_transaction(marker, 0)).await);
    assert!(waits(node.partitions.wait_for_cut()).await);
    assert!(waits(Box::pin(partition.delete_records(1))).await);
    produce(&partition, numbered(9, 0, 0, &["plain"])).await.unwrap();
    assert_eq!((partition.log_start_offset(), partition.log_end_offset()), (0, 2));

    peer_reaches(&node, Stage::Held).await;
    partition.end_transaction(marker, 0).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    assert_eq!(partition.offloaded_end_offset(), 2, "the point lacks the marker");
}

#[tokio::test(start_paused = true)]
async fn the_upload_for_a_point_is_deferred_and_the_next_one_is_early() {
    for flushes in [false, true] {
        let mut machine = Machine::new(3).await;
        machine.streams.upload_age = Duration::from_secs(100);
        let node = machine.start().await;
        let partition = node.create("t", 1, &[]).await;
        produce(&partition, numbered(9, 0, 0, &["a"])).await.unwrap();
        begin(&machine, &node).await;
        peer_reaches(&node, Stage::Held).await;
        assert_eq!(partition.offloaded_end_offset(), 0);
        if flushes {
            timeout(MOMENT / 2, node.streams.flush()).await.unwrap().unwrap();
            assert_eq!(partition.offloaded_end_offset(), 1);
            continue;
        }
        produce(&partition, numbered(9, 0, 1, &["b"])).await.unwrap();
        for (seconds, end) in [(1, 1), (96, 1), (2, 2)] {
            sleep(Duration::from_secs(seconds)).await;
            assert_eq!(partition.offloaded_end_offset(), end);
        }
    }
}
