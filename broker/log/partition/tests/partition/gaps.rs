//! Fetches from logs with gaps have a shape that every client can pass.

use std::sync::Arc;
use std::time::Duration;

use aquifer_partition::{FetchDeadline, JoinedLimits, Partition, ReadRequest, filler};
use aquifer_record::{BatchBuilder, BatchHeader, Compression, EndMarker, NewRecord, Records};
use bytes::BytesMut;
use tokio::time::Instant;

use crate::batches::{append_admitted, consume_committed, produce};
use crate::compaction::{COMPACT, compact, write};
use crate::machine::{Machine, Node, START_MS};

/// Replaces the stored batches that begin at these offsets by fillers, as earlier releases' compaction and lost spools leave them.
pub(crate) async fn erase(node: &Node, partition: &Partition, offsets: &[u64]) {
    node.streams.flush().await.unwrap();
    let id = partition.id();
    let metadata = *node.metadata.image().partition(id.topic_id, id.index).unwrap();
    let stream = node.streams.stream(metadata.data, metadata.meta).unwrap();
    for range in stream.ranges() {
        let mut scan = stream.scan(range.first, range.end).await.unwrap().unwrap();
        let mut new = scan.rewrite().await.unwrap();
        while let Some(batches) = scan.next().await.unwrap() {
            for batch in batches {
                let is_erased = offsets.contains(&batch.first);
                for batch in if is_erased { filler(batch.first..batch.end) } else { vec![batch] } {
                    new.add(batch).await.unwrap();
                }
            }
        }
        assert!(new.commit().await.unwrap());
    }
    stream.mark_compacted(stream.offloaded_end()).await.unwrap();
}

/// A transactional batch of one record, whose key is its value.
pub(crate) fn in_transaction(producer_id: i64, sequence: i32, key: &str) -> BytesMut {
    let mut builder = BatchBuilder::new(Compression::None).producer(producer_id, 0, sequence).transactional();
    let key = Some(key.as_bytes());
    builder.push(NewRecord { timestamp_ms: START_MS, key, value: key, headers: &[] });
    builder.build()
}

pub(crate) async fn end(partition: &Partition, producer_id: i64, commit: bool) {
    let marker = EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: 0, commit };
    partition.end_transaction(marker, 0).await.unwrap();
}

/// The batches of one response, each with the offsets of its records.
async fn fetch(partition: &Partition, request: ReadRequest) -> Vec<(BatchHeader, Vec<i64>)> {
    let read = partition.read(&request).await.unwrap();
    if let Some(cached) = partition.read_cached(&request) {
        assert_eq!(cached.unwrap(), read);
    }
    let parse = |batch| {
        let offsets = Records::new(batch).unwrap().map(|record| record.unwrap().offset);
        (BatchHeader::parse(batch).unwrap(), offsets.collect())
    };
    read.records.iter().map(parse).collect()
}

/// From every offset up to the last of the `expected` records, a response has the next record in its first batch, and no empty batch.
async fn assert_readable(partition: &Partition, expected: &[i64]) {
    let last = *expected.last().unwrap();
    for from in partition.log_start_offset()..=last {
        let expected = &expected[expected.partition_point(|offset| *offset < from)..];
        for (max_bytes, read_committed) in
            [(1, false), (1, true), (200, false), (1 << 20, false), (1 << 20, true)]
        {
            let request = ReadRequest { read_committed, ..ReadRequest::new(from, max_bytes) };
            let batches = fetch(partition, request).await;
            assert!(batches[0].1.contains(&expected[0]), "{request:?}: {batches:?}");
            assert!(batches.iter().all(|(_, records)| !records.is_empty()), "{request:?}: {batches:?}");
            let records = batches.into_iter().flat_map(|(_, records)| records);
            let records: Vec<_> = records.filter(|offset| *offset >= from).collect();
            assert!(expected.starts_with(&records), "{request:?}: {records:?}");
        }
    }
}

/// Compares a joined read of all offsets with separate reads.
async fn assert_joined_reads_agree(partition: &Arc<Partition>) {
    let request = |offset| ReadRequest { read_committed: true, ..ReadRequest::new(offset, 1 << 20) };
    let offsets = partition.log_start_offset()..partition.last_stable_offset();
    let requests: Vec<_> = offsets.map(|offset| (partition.clone(), request(offset))).collect();
    let (until, reader) = (Instant::now() + Duration::from_secs(600), partition.stream_id());
    let deadline = FetchDeadline::new(Instant::now(), until);
    let limits = JoinedLimits { max_bytes: 1 << 30, memory_bytes: 1 << 30, deadline, reader };
    let reads = Partition::read_joined(&requests, limits).await;
    assert_eq!(reads.len(), requests.len());
    for ((_, request), joined) in requests.iter().zip(reads) {
        let (joined, separate) = (joined.result.unwrap().unwrap(), partition.read(request).await.unwrap());
        assert_eq!((joined.records, joined.aborted), (separate.records, separate.aborted), "{request:?}");
    }
}

#[tokio::test]
async fn a_joined_read_lists_aborted_transactions_and_stops_before_an_open_one() {
    let machine = Machine::new(184).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    for producer_id in 1..=4 {
        append_admitted(&node, &partition, in_transaction(producer_id, 0, "a")).await;
        if producer_id < 4 {
            end(&partition, producer_id, producer_id == 2).await;
        }
        node.streams.flush().await.unwrap();
    }
    // The rewrite evicts the records from the log cache.
    erase(&node, &partition, &[]).await;
    assert!(partition.read_cached(&ReadRequest::new(0, 1)).is_none());
    assert_joined_reads_agree(&partition).await;
}

#[tokio::test]
async fn a_fetch_skips_fillers_within_and_across_objects() {
    let machine = Machine::new(84).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    for _ in 0..10 {
        for _ in 0..3 {
            write(&partition, &[("a", Some("1"))]).await;
        }
        node.streams.flush().await.unwrap();
    }
    let left = [10, 12, 14, 28, 29];
    let erased: Vec<_> = (0..30).filter(|offset| !left.contains(&(*offset as i64))).collect();
    erase(&node, &partition, &erased).await;
    let before = node.streams.stats().block_misses;
    assert_eq!(fetch(&partition, ReadRequest::new(0, 1)).await[0].1, [10]);
    assert_eq!(node.streams.stats().block_misses - before, 1, "objects without records are not read");
    assert_readable(&partition, &left).await;
    assert_joined_reads_agree(&partition).await;

    let too_small = ReadRequest { min_one_batch: false, ..ReadRequest::new(0, 65) };
    let read = partition.read(&too_small).await.unwrap();
    assert!(read.records.is_empty() && read.more, "a filler would fit, but the next record does not");

    assert_eq!(partition.delete_records(19).await.unwrap(), 19);
    assert_readable(&partition, &left).await;
}

#[tokio::test]
async fn a_fetch_after_the_last_record_of_a_batch_begins_with_the_next_batch() {
    let machine = Machine::new(85).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    write(&partition, &[("x", Some("1"))]).await;
    let mut builder = BatchBuilder::new(Compression::Zstd);
    for key in [b"x", b"a", b"x", b"b", b"x"] {
        builder.push(NewRecord { timestamp_ms: START_MS, key: Some(key), value: Some(b"1"), headers: &[] });
    }
    produce(&partition, builder.build()).await.unwrap();
    for _ in 0..5 {
        write(&partition, &[("x", Some("2"))]).await;
    }
    drop(partition);
    let (node, _) = compact(&machine, node).await;
    assert_readable(&node.get("t"), &[2, 4, 10]).await;
}

#[tokio::test]
async fn markers_stay_between_the_gaps_of_transactions() {
    let machine = Machine::new(86).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    for (sequence, (key, commit)) in (0..).zip([("a", true), ("b", false), ("c", true), ("a", true)]) {
        append_admitted(&node, &partition, in_transaction(1, sequence, key)).await;
        end(&partition, 1, commit).await;
    }
    drop(partition);
    let (node, _) = compact(&machine, node).await;
    let partition = node.get("t");
    assert_readable(&partition, &[1, 3, 4, 5, 6, 7]).await;
    for max_bytes in [1, 1 << 20] {
        assert_eq!(consume_committed(&partition, 0, max_bytes).await, (vec!["c".into(), "a".into()], 8));
    }
}

#[tokio::test]
async fn a_gap_at_the_end_is_one_batch_that_reaches_the_high_watermark() {
    let machine = Machine::new(87).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    write(&partition, &[("a", Some("1"))]).await;
    drop(partition);
    machine.kill(node).await;
    let node = machine.start().await;
    let partition = node.get("t");
    for _ in 0..4 {
        write(&partition, &[("b", Some("1"))]).await;
        node.streams.flush().await.unwrap();
    }
    erase(&node, &partition, &[1, 2, 3, 4]).await;
    assert_readable(&partition, &[0]).await;
    let shape = async |from| {
        let batches = fetch(&partition, ReadRequest::new(from, 1 << 20)).await;
        let [(header, records)] = &batches[..] else { panic!("{batches:?}") };
        assert_eq!((header.end_offset(), header.partition_leader_epoch), (5, partition.leader_epoch()));
        (header.base_offset, records.clone())
    };
    for from in 1..5 {
        assert_eq!(shape(from).await, (0, vec![0]), "the last batch with records is extended");
    }
    partition.delete_records(2).await.unwrap();
    assert_eq!(shape(3).await, (3, vec![]), "deleted records are not sent again");
    write(&partition, &[("c", Some("1"))]).await;
    assert_readable(&partition, &[5]).await;
}

#[tokio::test]
async fn compaction_leaves_no_gap_at_the_end() {
    let machine = Machine::new(88).await;
    let node = machine.start().await;
    let keyless = node.create("keyless", 1, &COMPACT[1..]).await;
    produce(&keyless, crate::batches::batch(&["1", "2", "3"])).await.unwrap();
    node.set("keyless", "cleanup.policy", "compact").await;
    let open = node.create("open", 1, &COMPACT).await;
    for (producer_id, sequence) in [(1, 0), (1, 1), (2, 0)] {
        append_admitted(&node, &open, in_transaction(producer_id, sequence, "a")).await;
    }
    end(&open, 1, false).await;
    drop((keyless, open));
    let (node, compacted) = compact(&machine, node).await;
    assert_eq!(compacted, 2);
    assert_readable(&node.get("keyless"), &[2]).await;
    let open = node.get("open");
    let committed = ReadRequest { read_committed: true, ..ReadRequest::new(0, 1 << 20) };
    assert_eq!(fetch(&open, committed).await[0].1, [1], "the batch before the last stable offset stays");
    assert_eq!(consume_committed(&open, 0, 1).await, (vec![], 2));
}
