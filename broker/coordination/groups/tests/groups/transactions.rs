//! Tests of transactional offsets on a real log. Late requests must have no effect.

use aquifer_coordinator::{OffsetsLog, Refusal, TransactionalProducer};
use aquifer_groups::{CommitRequest, GroupConfig, GroupError};
use aquifer_partition::VerificationGuard;
use aquifer_record::EndMarker;

use crate::{
    GROUP, commit, committed,
    machine::{Machine, Node},
};

const PRODUCER: i64 = 7;

async fn commit_in_transaction(
    node: &Node,
    epoch: i16,
    admitted: VerificationGuard,
    offset: i64,
) -> Result<(), GroupError> {
    let transaction = Some(TransactionalProducer { id: PRODUCER, epoch, admitted });
    let request = CommitRequest { transaction, ..commit(None, 0..1, offset) };
    node.groups.commit_offsets(request).await.map(drop)
}

async fn end(node: &Node, producer_epoch: i16, commit: bool) -> Result<(), Refusal> {
    let marker = EndMarker { producer_id: PRODUCER, producer_epoch, coordinator_epoch: 0, commit };
    let index = node.groups.partition_of(GROUP).expect("the topic is there");
    node.groups.end_transaction(index, marker, 1).await
}

#[tokio::test(start_paused = true)]
async fn a_marker_that_is_refused_commits_no_offset() {
    let machine = Machine::new(16).await;
    let node = machine.start(GroupConfig::default()).await;
    commit_in_transaction(&node, 1, node.verification_guard(), 5).await.expect("taken");
    node.stop().await;
    // After a load, the coordinator cannot know whether a checkpoint followed the offset, so it rewrites the
    // offset before the marker.
    let node = machine.start(GroupConfig::default()).await;
    assert_eq!(end(&node, 0, true).await, Err(Refusal::ProducerFenced));
    node.stop().await;
    let node = machine.start(GroupConfig::default()).await;
    assert_eq!(committed(&node.groups).await, []);
    end(&node, 1, true).await.expect("it is the present epoch");
    assert_eq!(committed(&node.groups).await, [(0, 5, "at 5".to_owned())]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn offsets_that_arrive_after_the_end_of_their_transaction_open_no_new_transaction() {
    let machine = Machine::new(17).await;
    let node = machine.start(GroupConfig::default()).await;
    let admitted = node.verification_guard();
    end(&node, 0, false).await.expect("written");
    let late = commit_in_transaction(&node, 0, admitted, 5).await;
    assert_eq!(late, Err(GroupError::CoordinatorNotAvailable), "the client asks again, and is told then");
    let partition = node.partition_of(GROUP);
    assert_eq!(partition.last_stable_offset(), partition.high_watermark(), "nothing is open");
    commit_in_transaction(&node, 0, node.verification_guard(), 6).await.expect("it belongs to the next one");
    drop(partition);
    node.stop().await;
    // A new leader cannot know which markers were written before it opened the partition.
    let node = machine.start(GroupConfig::default()).await;
    end(&node, 0, false).await.expect("written");
    let earlier = commit_in_transaction(&node, 0, VerificationGuard::default(), 7).await;
    assert_eq!(earlier, Err(GroupError::CoordinatorNotAvailable));
    commit_in_transaction(&node, 0, node.verification_guard(), 8).await.expect("the coordinator goes on");
    node.stop().await;
}
