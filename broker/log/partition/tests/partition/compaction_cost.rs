//! The reads, writes and metadata commands of log compaction are proportional to the dirty data.

use std::ops::Range;
use std::time::Duration;

use aquifer_partition::{Partition, PartitionsConfig};
use aquifer_record::{BatchBuilder, Compression, NewRecord};

use crate::batches::produce;
use crate::compaction::{COMPACT, found, read, write};
use crate::machine::{Machine, NODE, Node, PATIENCE, START_MS};

/// With this upload size, partitions above 16 KiB are large, and the rewrite of ranges from 32 KiB on can be deferred.
const UPLOAD_BYTES: u64 = 256 << 10;
/// Compacts when 4 % of a partition are dirty.
const TOLERANT: [(&str, &str); 3] =
    [("cleanup.policy", "compact"), ("segment.ms", "1"), ("min.cleanable.dirty.ratio", "0.04")];

async fn machine_with_small_uploads(seed: u64) -> Machine {
    let mut machine = Machine::new(seed).await;
    machine.streams.upload_bytes = UPLOAD_BYTES;
    machine
}

/// Writes one batch for each 100 keys, and uploads the batches.
async fn upload(node: &Node, partition: &Partition, keys: Range<u32>, value: Option<&str>) {
    let keys: Vec<_> = keys.map(|key| key.to_string()).collect();
    for keys in keys.chunks(100) {
        write(partition, &keys.iter().map(|key| (key.as_str(), value)).collect::<Vec<_>>()).await;
    }
    node.streams.flush().await.unwrap();
}

/// Runs a round that compacts one partition. Returns the number of removed records, and the bytes read and written.
async fn round(machine: &Machine, node: &Node) -> (u64, u64, u64) {
    machine.hand.advance(10);
    let before = node.partitions.compaction_stats();
    assert_eq!(node.partitions.apply_compaction().await, 1, "{:?}", node.partitions.compaction_stats());
    let after = node.partitions.compaction_stats();
    let removed = after.records_removed - before.records_removed;
    (removed, after.read_bytes - before.read_bytes, after.written_bytes - before.written_bytes)
}

/// The compacted offset and the size of a partition in the metadata.
fn stored(node: &Node, partition: &Partition) -> (u64, u64) {
    let image = node.metadata.image();
    image.stream(partition.stream_id()).map(|stream| (stream.compacted, stream.bytes)).unwrap()
}

#[tokio::test]
async fn small_partitions_share_one_object_and_its_commands() {
    let machine = Machine::new(94).await;
    let node = machine.start().await;
    node.create("t", 40, &COMPACT).await;
    let partitions: Vec<_> = (0..40).map(|index| node.partitions.get_by_name("t", index).unwrap()).collect();
    for upload in 0..3 {
        let writes = partitions.iter().map(async |partition| {
            write(partition, &[("key", Some(&format!("{}-{upload}", partition.id().index)))]).await;
        });
        futures::future::join_all(writes).await;
        node.streams.flush().await.unwrap();
    }
    machine.hand.advance(10);
    let before = node.metadata.image().applied().get();
    assert_eq!(node.partitions.apply_compaction().await, 40);
    let image = node.metadata.image();
    assert!(
        image.applied().get() - before <= 5,
        "two for an upload of checkpoints, two for the object, and one mark"
    );
    let object = |partition: &Partition| image.range_at(partition.stream_id(), 0).unwrap().object;
    for (index, partition) in partitions.iter().enumerate() {
        assert_eq!((object(partition), stored(&node, partition).0), (object(&partitions[0]), 3));
        assert_eq!(read(partition, 0).await, [found(2, "key", Some(&format!("{index}-2")))]);
    }
}

#[tokio::test]
async fn records_of_different_ages_share_a_range_only_if_they_do_not_expire() {
    for (policy, ranges) in [("compact", 1), ("compact,delete", 2)] {
        let machine = Machine::new(95).await;
        let node = machine.start().await;
        let partition = node.create("t", 1, &[&COMPACT[1..], &[("cleanup.policy", policy)]].concat()).await;
        for (age_ms, keys) in [(60_000, ["a", "old"]), (0, ["a", "a"])] {
            let mut builder = BatchBuilder::new(Compression::None);
            for key in keys {
                let (timestamp_ms, key) = (START_MS - age_ms, Some(key.as_bytes()));
                builder.push(NewRecord { timestamp_ms, key, value: Some(b"v"), headers: &[] });
            }
            produce(&partition, builder.build()).await.unwrap();
            node.streams.flush().await.unwrap();
        }
        assert_eq!(round(&machine, &node).await.0, 2);
        assert_eq!(read(&partition, 0).await, [found(1, "old", Some("v")), found(3, "a", Some("v"))]);
        assert_eq!(node.metadata.image().stream(partition.stream_id()).unwrap().ranges, ranges, "{policy}");
    }
}

#[tokio::test(start_paused = true)]
async fn repeated_compactions_do_not_postpone_retention() {
    let machine = Machine::new(101).await;
    let node = machine.start().await;
    let expiring =
        [("cleanup.policy", "compact,delete"), ("retention.ms", "15000"), ("min.compaction.lag.ms", "5000")];
    let partition = node.create("t", 1, &[&COMPACT[1..], &expiring[..]].concat()).await;
    write(&partition, &[("once", Some("v")), ("often", Some("v"))]).await;
    for second in 1..=22 {
        node.streams.flush().await.unwrap();
        machine.hand.advance(1_000);
        node.partitions.apply_compaction().await;
        node.partitions.apply_retention().await;
        let mut builder = BatchBuilder::new(Compression::None);
        let timestamp_ms = START_MS + second * 1_000;
        builder.push(NewRecord { timestamp_ms, key: Some(b"often"), value: Some(b"v"), headers: &[] });
        produce(&partition, builder.build()).await.unwrap();
    }
    assert!(node.partitions.compaction_stats().records_removed > 0);
    assert!(partition.log_start_offset() > 0, "the first record has outlived 1.5 times its retention");
}

#[tokio::test]
async fn a_large_range_is_rewritten_once_its_losses_add_up_even_after_a_restart() {
    let (machine, value) = (machine_with_small_uploads(96).await, "v".repeat(90));
    let node = machine.start().await;
    let partition = node.create("t", 1, &TOLERANT).await;
    upload(&node, &partition, 0..2_000, Some(&value)).await;
    let size = stored(&node, &partition).1;
    assert_eq!(round(&machine, &node).await, (0, size, 0), "distinct keys are read once");

    upload(&node, &partition, 1_950..2_100, Some(&value)).await;
    let (removed, _, written) = round(&machine, &node).await;
    assert_eq!((removed, written, stored(&node, &partition).0), (0, 0, 2_000), "2.5 % may remain");
    machine.hand.advance(1_000_000);
    assert_eq!(node.partitions.apply_compaction().await, 0, "the deferral does not make the partition due");

    upload(&node, &partition, 1_900..1_950, Some(&value)).await;
    drop(partition);
    machine.kill(node).await;
    let node = machine.start().await;
    let partition = node.get("t");
    // The losses are at the end of the range, beyond the part that is kept in memory.
    assert_eq!((round(&machine, &node).await.0, stored(&node, &partition).0), (100, 2_200));
    let offsets: Vec<_> = read(&partition, 0).await.iter().map(|record| record.0).collect();
    assert_eq!(offsets, (0..1_900).chain(2_000..2_200).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_tombstone_or_a_maximum_lag_ends_a_deferral() {
    for has_tombstone in [true, false] {
        let (machine, value) = (machine_with_small_uploads(97).await, "v".repeat(90));
        let node = machine.start().await;
        let partition = node.create("t", 1, &TOLERANT).await;
        upload(&node, &partition, 0..2_000, Some(&value)).await;
        upload(&node, &partition, 0..1, Some("second")).await;
        assert_eq!(round(&machine, &node).await.0, 0);
        if has_tombstone {
            upload(&node, &partition, 0..1, None).await;
            upload(&node, &partition, 0..1, Some("third")).await;
            upload(&node, &partition, 2_000..2_100, Some(&value)).await;
        } else {
            node.set("t", "max.compaction.lag.ms", "5").await;
            while partition.config().compaction.max_lag_ms != 5 {
                tokio::task::yield_now().await;
            }
        }
        round(&machine, &node).await;
        let left: Vec<_> = read(&partition, 0).await.into_iter().filter(|record| record.1 == "0").collect();
        let newest =
            if has_tombstone { found(2_002, "0", Some("third")) } else { found(2_000, "0", Some("second")) };
        assert_eq!(left, [newest]);
    }
}

#[tokio::test]
async fn keys_that_do_not_fit_get_another_pass_only_if_the_rest_is_due() {
    // The smallest table holds 57 344 keys.
    for (ratio, removed, compacted) in [("0.5", 0, 57_344), ("0", 100, 60_100)] {
        let machine = Machine::new(98).await;
        let options = [("log.cleaner.dedupe.buffer.size".to_owned(), "1".to_owned())].into();
        let node = machine.start_with(PartitionsConfig { options, ..PartitionsConfig::new(NODE) }).await;
        let partition =
            node.create("t", 1, &[&COMPACT[..2], &[("min.cleanable.dirty.ratio", ratio)]].concat()).await;
        let keys: Vec<_> = (0..60_000).chain(0..100).map(|key| key.to_string()).collect();
        for keys in keys.chunks(10_000) {
            write(&partition, &keys.iter().map(|key| (key.as_str(), Some(""))).collect::<Vec<_>>()).await;
        }
        node.streams.flush().await.unwrap();
        assert_eq!((round(&machine, &node).await.0, stored(&node, &partition).0), (removed, compacted));
        assert_eq!(node.partitions.apply_compaction().await, 0);
    }
}

#[tokio::test]
async fn an_idle_partition_is_checked_again_at_its_deadline_and_after_an_append() {
    let machine = Machine::new(99).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[&COMPACT[..], &[("min.compaction.lag.ms", "5000")]].concat()).await;
    assert_eq!(node.partitions.apply_compaction().await, 0);
    write(&partition, &[("a", Some("1")), ("a", Some("2"))]).await;
    assert_eq!(node.partitions.apply_compaction().await, 0);
    node.streams.flush().await.unwrap();
    for (advance_ms, compacted) in [(10, 0), (4_989, 0), (1, 1), (10, 0)] {
        machine.hand.advance(advance_ms);
        assert_eq!(node.partitions.apply_compaction().await, compacted, "after {advance_ms} ms");
    }
    upload(&node, &partition, 0..1, Some("1")).await;
    assert_eq!(round(&machine, &node).await.0, 0);
}

#[tokio::test]
async fn sealed_ranges_are_compacted_in_a_group_and_in_a_large_partition() {
    let mut machine = machine_with_small_uploads(100).await;
    (machine.streams.merge_interval, machine.streams.seal_from) = (Duration::from_millis(20), 2);
    // Every object counts as large, so its ranges are sealed instead of merged.
    machine.streams.merged_object_bytes = 8;
    let node = machine.start().await;
    node.create("t", 3, &COMPACT[1..]).await;
    let partitions: Vec<_> = (0..3).map(|index| node.partitions.get_by_name("t", index).unwrap()).collect();
    let values = ["small".to_owned(), "tiny".to_owned(), "v".repeat(10_000)];
    for _ in 0..4 {
        for (partition, value) in partitions.iter().zip(&values) {
            write(partition, &[("a", Some(value))]).await;
        }
        node.streams.flush().await.unwrap();
    }
    let is_sealed =
        |partition: &Partition| node.metadata.image().manifest_at(partition.stream_id(), 0).is_some();
    let sealing = async {
        while !partitions.iter().all(|partition| is_sealed(partition)) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(PATIENCE, sealing).await.expect("old ranges are sealed");
    machine.hand.advance(10);
    node.set("t", "cleanup.policy", "compact").await;
    while !partitions.iter().all(|partition| partition.config().compact) {
        tokio::task::yield_now().await;
    }
    assert_eq!(node.partitions.apply_compaction().await, 3, "{:?}", node.partitions.compaction_stats());
    for (partition, value) in partitions.iter().zip(&values) {
        assert_eq!(read(partition, 0).await, [found(3, "a", Some(value))]);
    }
}
