//! Every aborted transaction that a consumer is told about ends with a marker, also after compaction and a restart.

use std::sync::Arc;
use std::time::Duration;

use aquifer_partition::{Partition, PartitionsConfig, ReadRequest};
use aquifer_record::{BatchBuilder, BatchHeader, Compression, NewRecord};

use crate::batches::{append_admitted, consume_committed, headers, produce};
use crate::compaction::COMPACT;
use crate::gaps::{end, erase, in_transaction};
use crate::machine::{Machine, NODE, Node, START_MS};

/// A partition with an aborted transaction at offsets 0 and 1, and a committed one of the same producer at 2 and 3.
async fn aborted_then_committed(node: &Node, configs: &[(&str, &str)]) -> Arc<Partition> {
    let partition = node.create("t", 1, configs).await;
    for (sequence, (key, commit)) in (0..).zip([("aborted", false), ("committed", true)]) {
        append_admitted(node, &partition, in_transaction(1, sequence, key)).await;
        end(&partition, 1, commit).await;
    }
    node.streams.flush().await.unwrap();
    partition
}

/// Uploads a record that can be compacted once the clock has advanced by `delay_ms`.
async fn upload_tombstone(node: &Node, partition: &Partition, delay_ms: i64) {
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(NewRecord { timestamp_ms: START_MS + delay_ms, key: Some(b"late"), ..NewRecord::default() });
    produce(partition, builder.build()).await.unwrap();
    node.streams.flush().await.unwrap();
}

async fn markers(partition: &Partition) -> Vec<i64> {
    let headers = headers(partition).await;
    headers.iter().filter(|header| header.is_control()).map(|header| header.base_offset).collect()
}

#[tokio::test]
async fn a_marker_stays_while_the_stored_checkpoint_lists_its_transaction() {
    let machine = Machine::new(89).await;
    let config = PartitionsConfig { forget_aborted_after: Duration::ZERO, ..PartitionsConfig::new(NODE) };
    let node = machine.start_with(config.clone()).await;
    let partition =
        aborted_then_committed(&node, &[&COMPACT[..], &[("min.compaction.lag.ms", "1")]].concat()).await;
    upload_tombstone(&node, &partition, 10_000).await;
    upload_tombstone(&node, &partition, 20_000).await;
    // No upload stores a new checkpoint between these compactions.
    for advance_ms in [10, 10_000, 10_000] {
        machine.hand.advance(advance_ms);
        assert_eq!(node.partitions.apply_compaction().await, 1);
    }
    assert_eq!(partition.aborted(0, 4).await.unwrap(), [], "the leader has forgotten the transaction");
    drop(partition);
    machine.kill(node).await;
    let node = machine.start_with(config).await;
    let partition = node.get("t");
    assert_eq!(partition.aborted(0, 4).await.unwrap().len(), 1, "the checkpoint has not");
    let first = partition.read(&ReadRequest::new(0, 1)).await.unwrap();
    let first = BatchHeader::parse(&first.records[0]).unwrap();
    assert!(first.is_control() && first.base_offset == 1, "the abort marker is missing: {first:?}");
    assert_eq!(consume_committed(&partition, 0, 1 << 20).await.0, ["committed"]);

    // With new checkpoints the marker is removed in the end.
    for _ in 0..4 {
        upload_tombstone(&node, &partition, 0).await;
        machine.hand.advance(10_000);
        assert_eq!(node.partitions.apply_compaction().await, 1);
    }
    assert_eq!(markers(&partition).await, [3]);
}

#[tokio::test]
async fn a_missing_marker_neither_hides_committed_records_nor_shows_aborted_ones() {
    // Compaction by an earlier release removed the records too. A lost object may have held only the marker.
    for erased in [&[0, 1][..], &[1]] {
        let machine = Machine::new(90).await;
        let node = machine.start().await;
        let partition = aborted_then_committed(&node, &[]).await;
        erase(&node, &partition, erased).await;
        drop(partition);
        machine.kill(node).await;
        let node = machine.start().await;
        let partition = node.get("t");
        assert_eq!((partition.aborted(0, 4).await.unwrap().len(), markers(&partition).await), (1, vec![3]));
        for (from, max_bytes) in [(0, 1), (0, 1 << 20), (1, 1), (1, 1 << 20)] {
            let read = consume_committed(&partition, from, max_bytes).await;
            assert_eq!(read, (vec!["committed".to_owned()], 4), "{erased:?} erased, from {from}");
        }
    }
}
