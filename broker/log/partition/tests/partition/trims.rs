//! DeleteRecords and retention.

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::SoftDeleteTopic;
use aquifer_partition::{DeleteError, ReadError, ReadRequest};
use aquifer_runtime::TimeBounds;

use crate::batches::{batch, consume, produce, timed};
use crate::machine::{Machine, START_MS};
use aquifer_record::Compression;

#[tokio::test]
async fn deleted_records_stay_deleted_and_a_batch_may_begin_before_the_log() {
    let machine = Machine::new(50).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    produce(&partition, batch(&["a", "b", "c"])).await.unwrap();
    produce(&partition, batch(&["d"])).await.unwrap();
    let beyond = partition.delete_records(5).await;
    assert!(matches!(beyond, Err(DeleteError::OutOfRange { offset: 5, high_watermark: 4 })));
    assert!(matches!(partition.delete_records(-2).await, Err(DeleteError::OutOfRange { .. })));
    assert_eq!(partition.delete_records(1).await.unwrap(), 1);
    assert_eq!(partition.delete_records(0).await.unwrap(), 1, "the start never goes back");
    let gone = partition.read(&ReadRequest::new(0, 100)).await;
    assert!(matches!(gone, Err(ReadError::OutOfRange { log_start_offset: 1, .. })));
    assert_eq!(consume(&partition, 1, 1).await.len(), 3);
    drop(partition);
    machine.kill(node).await;

    let node = machine.start().await;
    let partition = node.get("t");
    assert_eq!((partition.log_start_offset(), partition.high_watermark()), (1, 4));
    node.streams.flush().await.unwrap();
    assert_eq!(partition.delete_records(-1).await.unwrap(), 4);
    assert_eq!(produce(&partition, batch(&["e"])).await.unwrap().base_offset, 4);
    assert_eq!(consume(&partition, 4, 1).await, [(4, "e".to_owned())]);
    let compacted = node.create("c", 1, &[("cleanup.policy", "compact")]).await;
    assert!(matches!(compacted.delete_records(-1).await, Err(DeleteError::Policy)));
    let without_policy = node.create("w", 1, &[("cleanup.policy", "")]).await;
    produce(&without_policy, batch(&["a"])).await.unwrap();
    assert_eq!(without_policy.delete_records(-1).await.unwrap(), 1);
}

#[tokio::test]
async fn retention_deletes_uploaded_records_by_time_and_by_size() {
    let machine = Machine::new(51).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[("retention.ms", "1000")]).await;
    let kept = node.create("kept", 1, &[("retention.ms", "-1")]).await;
    for partition in [&partition, &kept] {
        produce(partition, timed(Compression::None, &[START_MS])).await.unwrap();
    }
    node.streams.flush().await.unwrap();
    for partition in [&partition, &kept] {
        produce(partition, timed(Compression::None, &[START_MS + 900])).await.unwrap();
    }
    assert_eq!(node.partitions.apply_retention().await, 0);
    machine.hand.advance(1500);
    assert_eq!(node.partitions.apply_retention().await, 1);
    assert_eq!((partition.log_start_offset(), kept.log_start_offset()), (1, 0));
    machine.hand.advance(10_000);
    // Retention keeps records that are only in the WAL.
    assert_eq!(node.partitions.apply_retention().await, 0);
    node.streams.flush().await.unwrap();
    assert_eq!(node.partitions.apply_retention().await, 1);
    assert_eq!((partition.log_start_offset(), partition.high_watermark()), (2, 2));
    node.set("kept", "retention.bytes", "1").await;
    while kept.config().retention.bytes.is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(node.partitions.apply_retention().await, 1);
    assert_eq!(kept.log_start_offset(), 1, "what stays is not below the limit");
}

#[tokio::test]
async fn a_log_that_lost_its_deleted_records_continues_at_the_log_start_offset() {
    let mut machine = Machine::new(52).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    produce(&partition, batch(&["a", "b", "c"])).await.unwrap();
    assert_eq!(partition.delete_records(2).await.unwrap(), 2);
    drop(partition);
    machine.kill(node).await;

    // Nothing was offloaded, the disk is lost, and an operator abandons its records.
    machine.disk = SimulatedDisk::new(53, SimulatedFaults::default());
    machine.streams.accept_blank_wal = true;
    let node = machine.start().await;
    let partition = node.get("t");
    assert_eq!((partition.log_start_offset(), partition.log_end_offset()), (2, 2));
    assert_eq!(partition.epoch_end_offset(0), Some((0, 2)), "nobody is sent back before the start");
    assert_eq!(produce(&partition, batch(&["d"])).await.unwrap().base_offset, 2);
    assert_eq!(consume(&partition, 2, 4096).await, [(2, "d".to_owned())]);
    node.streams.flush().await.unwrap();
    drop(partition);
    machine.kill(node).await;

    let node = machine.start().await;
    assert_eq!(consume(&node.get("t"), 2, 4096).await, [(2, "d".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn a_clock_that_jumps_deletes_nothing_until_the_new_time_is_certain() {
    const LATER_MS: i64 = START_MS + 30 * 86_400_000;
    let mut machine = Machine::new(59).await;
    machine.clock = machine.clock.guarded();
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    produce(&partition, timed(Compression::None, &[START_MS])).await.unwrap();
    node.streams.flush().await.unwrap();
    let id = node.create("mistake", 1, &[]).await.id().topic_id;
    node.metadata.propose(SoftDeleteTopic { id, now_ms: START_MS, grace_ms: 3_600_000 }).await.unwrap();
    machine.hand.set(LATER_MS);
    for (earliest_ms, latest_ms, deleted) in
        [(START_MS, START_MS, 0), (START_MS, LATER_MS, 0), (LATER_MS, LATER_MS, 1)]
    {
        machine.clock.guard().unwrap().set(TimeBounds { earliest_ms, latest_ms }, 0);
        assert!(machine.clock.wall_ms().abs_diff(latest_ms) < 100_000);
        tokio::time::sleep(2 * machine.streams.sweep_interval).await;
        assert_eq!(node.partitions.apply_retention().await, deleted);
        assert_eq!(node.metadata.image().deleted_topics().count(), 1 - deleted);
    }
}
