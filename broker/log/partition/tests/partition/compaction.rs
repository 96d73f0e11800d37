//! Log compaction, from the producer to the consumer.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_partition::{Partition, PartitionsConfig, ReadRequest};
use aquifer_record::{BatchBuilder, Batches, Compression, EndMarker, NewRecord, Records};
use bytes::BytesMut;

use crate::batches::{append_admitted, produce};
use crate::machine::{Machine, NODE, Node, START_MS};

/// Topic configs that make uploaded records eligible for compaction almost immediately.
pub(crate) const COMPACT: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("segment.ms", "1"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1000"),
];

/// Offset, key and value.
pub(crate) type Found = (i64, String, Option<String>);

fn keyed(records: &[(&str, Option<&str>)]) -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None);
    for (key, value) in records {
        let (key, value) = (Some(key.as_bytes()), value.map(str::as_bytes));
        builder.push(NewRecord { timestamp_ms: START_MS, key, value, headers: &[] });
    }
    builder.build()
}

pub(crate) async fn write(partition: &Partition, records: &[(&str, Option<&str>)]) {
    produce(partition, keyed(records)).await.unwrap();
}

/// All records that a consumer can read from `from` without waiting.
pub(crate) async fn read(partition: &Partition, from: i64) -> Vec<Found> {
    let text = |bytes: bytes::Bytes| String::from_utf8_lossy(&bytes).into_owned();
    let (mut next, mut found) = (from, Vec::new());
    while next < partition.high_watermark() {
        let read = partition.read(&ReadRequest::new(next, 1)).await.unwrap();
        for batch in read.records.into_iter().flat_map(Batches::new) {
            let (header, batch) = batch.unwrap();
            assert!(header.end_offset() > next, "the consumer gets on");
            let records = Records::new(&batch).unwrap().map(Result::unwrap);
            let wanted = records.filter(|record| record.offset >= next);
            found.extend(wanted.map(|r| (r.offset, text(r.key.unwrap()), r.value.map(text))));
            next = header.end_offset();
        }
    }
    found
}

pub(crate) fn found(offset: i64, key: &str, value: Option<&str>) -> Found {
    (offset, key.to_owned(), value.map(str::to_owned))
}

/// Uploads all records, restarts the node to clear its memory, and compacts.
pub(crate) async fn compact(machine: &Machine, node: Node) -> (Node, usize) {
    node.streams.flush().await.unwrap();
    machine.kill(node).await;
    machine.hand.advance(10);
    let node = machine.start().await;
    let compacted = node.partitions.apply_compaction().await;
    (node, compacted)
}

#[tokio::test]
async fn the_newest_value_of_each_key_stays_and_consumers_pass_the_gaps() {
    let machine = Machine::new(80).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    write(&partition, &[("a", Some("1")), ("b", Some("1"))]).await;
    write(&partition, &[("a", Some("2"))]).await;
    write(&partition, &[("c", Some("1")), ("a", Some("3")), ("b", None)]).await;
    write(&partition, &[("d", Some("1")), ("d", Some("2"))]).await;
    drop(partition);
    let (node, compacted) = compact(&machine, node).await;
    let partition = node.get("t");
    assert_eq!(compacted, 1, "{:?}", node.partitions.compaction_stats());
    let left =
        [found(3, "c", Some("1")), found(4, "a", Some("3")), found(5, "b", None), found(7, "d", Some("2"))];
    assert_eq!((partition.log_start_offset(), partition.high_watermark()), (0, 8));
    for from in 0..8 {
        let expected: Vec<_> = left.iter().filter(|found| found.0 >= from).cloned().collect();
        assert_eq!(read(&partition, from).await, expected, "from {from}");
    }
    let stats = node.partitions.compaction_stats();
    assert_eq!((stats.partitions, stats.records_removed, stats.failures), (1, 4, 0));
    assert_eq!(node.partitions.apply_compaction().await, 0, "nothing is dirty");

    // New records trigger the next compaction, which removes the tombstone.
    machine.hand.advance(2_000);
    write(&partition, &[("c", Some("2"))]).await;
    drop(partition);
    let (node, compacted) = compact(&machine, node).await;
    assert_eq!(compacted, 1);
    let left = [found(4, "a", Some("3")), found(7, "d", Some("2")), found(8, "c", Some("2"))];
    assert_eq!(read(&node.get("t"), 0).await, left);
}

#[tokio::test]
async fn only_uploaded_records_of_compacted_topics_are_compacted() {
    let machine = Machine::new(81).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    write(&partition, &[("a", Some("1"))]).await;
    write(&partition, &[("a", Some("2"))]).await;
    machine.hand.advance(10);
    assert_eq!(node.partitions.apply_compaction().await, 0, "nothing is in objects");
    let kept = node.create("kept", 1, &[]).await;
    write(&kept, &[("a", Some("1")), ("a", Some("2"))]).await;
    drop((partition, kept));
    let (node, compacted) = compact(&machine, node).await;
    assert_eq!(compacted, 1);
    assert_eq!(read(&node.get("t"), 0).await, [found(1, "a", Some("2"))]);
    assert_eq!(read(&node.get("kept"), 0).await.len(), 2, "it is not a compacted topic");
}

/// Combines many uploads with merges and with kills during compactions.
#[tokio::test]
async fn no_kill_loses_the_newest_value() {
    let machine = Machine::new(82).await;
    let mut node = machine.start().await;
    node.create("t", 1, &COMPACT).await;
    let mut newest = BTreeMap::new();
    for round in 0..12 {
        let partition = node.get("t");
        for upload in 0..5 {
            for number in 0..20 {
                let (key, value) =
                    (format!("k{}", (number * (round + 3)) % 31), format!("{round}-{upload}-{number}"));
                write(&partition, &[(key.as_str(), Some(value.as_str()))]).await;
                newest.insert(key, value);
            }
            node.streams.flush().await.unwrap();
        }
        machine.hand.advance(10);
        // The process dies after some steps of the compaction.
        let compaction = node.partitions.apply_compaction();
        let limit = Duration::from_micros(300 * round);
        let _ = tokio::time::timeout(limit, compaction).await;
        drop(partition);
        machine.kill(node).await;
        node = machine.start().await;
        let found: BTreeMap<_, _> =
            read(&node.get("t"), 0).await.into_iter().map(|(_, key, value)| (key, value.unwrap())).collect();
        assert_eq!(found, newest, "after round {round}");
    }
    node.partitions.apply_compaction().await;
    assert_eq!(read(&node.get("t"), 0).await.len(), newest.len());
}

#[tokio::test]
async fn compaction_removes_aborted_records_and_read_committed_consumers_see_the_rest() {
    let machine = Machine::new(83).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    let part = |id, sequence, records: &[(&str, &str)]| {
        let mut builder = BatchBuilder::new(Compression::None).producer(id, 0, sequence).transactional();
        for (key, value) in records {
            let (key, value) = (Some(key.as_bytes()), Some(value.as_bytes()));
            builder.push(NewRecord { timestamp_ms: START_MS, key, value, headers: &[] });
        }
        builder.build()
    };
    let end = |id, commit| EndMarker { producer_id: id, producer_epoch: 0, coordinator_epoch: 0, commit };
    write(&partition, &[("a", Some("old")), ("b", Some("old"))]).await;
    append_admitted(&node, &partition, part(1, 0, &[("a", "committed"), ("c", "committed")])).await;
    append_admitted(&node, &partition, part(2, 0, &[("a", "aborted"), ("d", "aborted")])).await;
    partition.end_transaction(end(2, false), 0).await.unwrap();
    partition.end_transaction(end(1, true), 0).await.unwrap();
    append_admitted(&node, &partition, part(3, 0, &[("b", "open")])).await;
    write(&partition, &[("a", Some("behind the open one"))]).await;
    drop(partition);
    let (node, compacted) = compact(&machine, node).await;
    assert_eq!(compacted, 1);
    let partition = node.get("t");
    let left = read(&partition, 0).await;
    let values: Vec<_> =
        left.iter().filter_map(|(offset, _, value)| Some((*offset, value.as_deref()?))).collect();
    let markers = [6, 7];
    let records: Vec<_> = values.iter().filter(|(offset, _)| !markers.contains(offset)).copied().collect();
    let expected = [(1, "old"), (2, "committed"), (3, "committed"), (8, "open"), (9, "behind the open one")];
    assert_eq!(records, expected);
    assert_eq!(values.len(), 7, "both markers are there");
    partition.end_transaction(end(3, true), 0).await.unwrap();
    drop(partition);
    let (node, _) = compact(&machine, node).await;
    let left = read(&node.get("t"), 0).await;
    let offsets: Vec<_> =
        left.iter().map(|(offset, ..)| *offset).filter(|offset| !markers.contains(offset)).collect();
    assert_eq!(offsets, [3, 8, 9, 10]);
}

#[tokio::test(start_paused = true)]
async fn a_configuration_that_protects_records_stops_a_running_compaction() {
    for (name, value) in [("cleanup.policy", "delete"), ("min.compaction.lag.ms", "60000")] {
        let machine = Machine::new(91).await;
        // Each batch takes about half a second to read, and as long to write.
        let options = [("log.cleaner.io.max.bytes.per.second".to_owned(), "160".to_owned())].into();
        let node = machine.start_with(PartitionsConfig { options, ..PartitionsConfig::new(NODE) }).await;
        node.create("t", 2, &COMPACT).await;
        let partitions = [0, 1].map(|index| node.partitions.get_by_name("t", index).unwrap());
        for partition in &partitions {
            write(partition, &[("a", Some("1")), ("a", Some("2"))]).await;
        }
        node.streams.flush().await.unwrap();
        machine.hand.advance(10);
        let size = partitions[0].read(&ReadRequest::new(0, 1)).await.unwrap().bytes as u64;
        let reconfigure = async {
            // The second read of the first partition belongs to its rewrite.
            while node.partitions.compaction_stats().read_bytes < 2 * size {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            node.set("t", name, value).await;
        };
        let (compacted, ()) = tokio::join!(node.partitions.apply_compaction(), reconfigure);
        let stats = node.partitions.compaction_stats();
        assert_eq!((compacted, stats.failures, stats.read_bytes), (0, 0, 2 * size), "{name}");
        for partition in &partitions {
            let stored = node.metadata.image().stream(partition.stream_id()).unwrap().records;
            assert_eq!(stored, 2, "{name}");
        }
    }
}

#[tokio::test]
async fn records_that_exceed_the_maximum_lag_are_uploaded_and_compacted_in_one_round() {
    let machine = Machine::new(92).await;
    let node = machine.start().await;
    let configs = [("cleanup.policy", "compact"), ("max.compaction.lag.ms", "100")];
    let partition = node.create("t", 1, &configs).await;
    write(&partition, &[("a", Some("1"))]).await;
    machine.hand.advance(100);
    assert_eq!(node.partitions.apply_compaction().await, 0);
    assert!(partition.tail_bytes() > 0, "nothing is uploaded early before it is overdue");
    // A new record in the same upload does not delay the overdue one.
    machine.hand.advance(1);
    let mut builder = BatchBuilder::new(Compression::None);
    builder.push(NewRecord {
        timestamp_ms: START_MS + 101,
        key: Some(b"a"),
        value: Some(b"2"),
        headers: &[],
    });
    produce(&partition, builder.build()).await.unwrap();
    assert_eq!(node.partitions.apply_compaction().await, 1);
    assert_eq!(read(&partition, 0).await, [found(1, "a", Some("2"))]);
}

#[tokio::test]
async fn records_with_old_timestamps_are_compacted_once_per_segment_not_once_per_upload() {
    for limit in ["max.compaction.lag.ms", "segment.ms"] {
        let machine = Machine::new(93).await;
        machine.hand.advance(1_000_000);
        let node = machine.start().await;
        let configs = [("cleanup.policy", "compact"), ("min.cleanable.dirty.ratio", "0"), (limit, "1000")];
        let partition = node.create("t", 1, &configs).await;
        let mut compacted_in = Vec::new();
        for round in 1..=12 {
            write(&partition, &[("a", Some("1"))]).await;
            node.streams.flush().await.unwrap();
            machine.hand.advance(300);
            if node.partitions.apply_compaction().await > 0 {
                compacted_in.push(round);
            }
        }
        assert_eq!(compacted_in, [4, 8, 12], "{limit}");
        assert_eq!(read(&partition, 0).await, [found(11, "a", Some("1"))]);
    }
}
