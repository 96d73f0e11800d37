//! The repairs of a copy whose source is lost.

use std::time::Duration;

use aquifer_image::{LinkChange, LinkState};
use aquifer_partition::{AppendError, Partition};
use aquifer_record::{BatchHeader, patch_offset_and_epoch};
use bytes::BytesMut;
use tokio::time::sleep;

use crate::batches::{append_admitted, consume_committed, numbered, produce, transactional};
use crate::forwarding::{advance, change, following};
use crate::interruptions::{is_out_of_order, wait_until_stable};
use crate::machine::{Machine, Node};

fn copy(partition: &Partition, mut batch: BytesMut) -> Result<(), AppendError> {
    patch_offset_and_epoch(&mut batch, partition.log_end_offset(), 0);
    partition.append_copy(BatchHeader::parse(&batch).unwrap(), batch.freeze(), 0)
}

async fn fail_over(node: &Node, partition: &Partition, next_offset: i64) {
    advance(node, partition, &[LinkState::FailingOver]).await;
    assert!(copy(partition, numbered(9, 0, 0, &["late"])).is_err());
    let offsets = vec![(partition.log_end_offset(), next_offset)];
    change(node, LinkChange::CompleteFailover(vec![(partition.id().topic_id, offsets)])).await;
    change(node, LinkChange::Delete { force: false }).await;
    sleep(Duration::from_millis(100)).await;
}

/// Sends a batch after a sequence gap, and retries once if it is told to. Returns the batch's offset.
async fn skip_to(partition: &Partition, id: i64, sequence: i32) -> i64 {
    let send = || produce(partition, numbered(id, 0, sequence, &["new"]));
    match send().await {
        Err(AppendError::BehindRefused { .. }) => send().await.unwrap().base_offset,
        appended => appended.unwrap().base_offset,
    }
}

#[tokio::test(start_paused = true)]
async fn a_failover_skips_the_lost_offsets_and_sequences_and_aborts_only_the_copied_transactions() {
    let machine = Machine::new(1).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    for batch in [numbered(1, 0, 0, &["a"]), transactional(2, 0, 0, &["open"]), numbered(3, 0, 0, &["b"])] {
        copy(&partition, batch).unwrap();
    }
    fail_over(&node, &partition, 5_000_000_000).await;
    wait_until_stable(&partition).await;
    assert!(produce(&partition, numbered(1, 0, 0, &["a"])).await.unwrap().duplicate);
    assert_eq!(skip_to(&partition, 1, 50).await, 5_000_000_001);
    append_admitted(&node, &partition, transactional(4, 0, 0, &["later"])).await;
    machine.kill(node).await;
    let node = machine.start().await;
    let partition = node.get("t");
    assert!(partition.has_transaction(4, 0) && is_out_of_order(&partition, 1, 60).await);
    assert_eq!(skip_to(&partition, 3, 50).await, 5_000_000_003);
    assert_eq!(consume_committed(&partition, 0, 1 << 20).await.0, ["a", "b", "new"]);
}

#[tokio::test(start_paused = true)]
async fn a_producer_continues_in_a_copy_that_is_empty() {
    let machine = Machine::new(2).await;
    let node = machine.start().await;
    let partition = following(&machine, &node).await;
    fail_over(&node, &partition, 0).await;
    assert_eq!(skip_to(&partition, 1, 50).await, 0);
}
