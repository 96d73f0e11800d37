//! Tests that checkpoints are deferred until the records outweigh them, and that the state still survives
//! restarts.

use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_format::{ObjectWriter, Origin, StreamKind};
use aquifer_image::{MergeRanges, MergedRange, Outcome, PrepareObjects, Stream, objects_read};
use aquifer_partition::{Partition, PartitionsConfig};
use aquifer_stream::Batch;
use bytes::Bytes;
use tokio::time::sleep;

use crate::batches::{append_admitted, consume_committed, numbered, produce, request, transactional};
use crate::compaction::COMPACT;
use crate::gaps::{end, in_transaction};
use crate::machine::{Machine, NODE, Node, OTHER, PATIENCE, START_MS};
use crate::moves::{ask, served};

const PRODUCERS: i64 = 50;

/// The data stream and the meta stream of partition 0 of topic `t`.
fn streams(node: &Node) -> (Stream, Stream) {
    let image = node.metadata.image();
    let partition = image.partition(image.topic_by_name("t").unwrap().id, 0).unwrap();
    (*image.stream(partition.data).unwrap(), *image.stream(partition.meta).unwrap())
}

fn is_deferred(node: &Node) -> bool {
    streams(node).0.replay_from.is_some()
}

/// Uploads one small batch of each producer.
async fn upload_round(node: &Node, partition: &Partition, sequence: i32) {
    let append = |id| partition.append(numbered(id, 0, sequence, &["v"]), &request()).unwrap();
    let last = (0..PRODUCERS).map(append).fold(None, |_, appended| Some(appended));
    last.unwrap().ticket.wait().await.unwrap();
    node.streams.flush().await.unwrap();
}

async fn assert_duplicates(partition: &Partition, sequence: i32) {
    for id in 0..PRODUCERS {
        assert!(
            produce(partition, numbered(id, 0, sequence, &["v"])).await.unwrap().duplicate,
            "producer {id}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn checkpoints_are_a_twentieth_of_the_records_and_a_crash_replays_the_rest() {
    let machine = Machine::new(400).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    let (mut checkpoints, mut bytes, mut sequence) = (0, 0, 0);
    while checkpoints < 3 {
        upload_round(&node, &partition, sequence).await;
        sequence += 1;
        let (data, meta) = streams(&node);
        if meta.end > checkpoints {
            (checkpoints, bytes) = (meta.end, bytes + meta.bytes);
        }
        assert!(bytes * 20 <= data.bytes && sequence < 100, "{bytes} of {} bytes", data.bytes);
    }
    for sequence in sequence..sequence + 3 {
        upload_round(&node, &partition, sequence).await;
    }
    assert!(is_deferred(&node));
    drop(partition);
    machine.kill(node).await;

    let node = machine.start().await;
    assert_duplicates(&node.get("t"), sequence + 2).await;
    sleep(Duration::from_secs(1)).await;
    assert!(!is_deferred(&node), "the new leader writes a checkpoint");
}

#[tokio::test(start_paused = true)]
async fn a_handover_a_shutdown_and_idleness_write_the_deferred_checkpoint() {
    let (machine, disk) = (Machine::new(401).await, SimulatedDisk::new(402, SimulatedFaults::default()));
    let first = machine.start().await;
    let second = machine.join(&first, &disk).await;
    let partition = first.create("t", 1, &[]).await;
    upload_round(&first, &partition, 0).await;
    sleep(Duration::from_secs(300)).await;
    assert!(is_deferred(&first));
    sleep(Duration::from_secs(900)).await;
    assert!(!is_deferred(&first), "idle");

    upload_round(&first, &partition, 1).await;
    assert!(is_deferred(&first));
    ask(&first, &partition, Some(OTHER)).await;
    let partition = served(&second, "t").await;
    assert!(!is_deferred(&second), "handed over");

    upload_round(&second, &partition, 2).await;
    assert!(is_deferred(&second));
    second.streams.shutdown(PATIENCE).await.unwrap();
    assert!(!is_deferred(&second), "shut down");
}

#[tokio::test(start_paused = true)]
async fn producers_and_open_transactions_survive_the_deletion_of_uncovered_records() {
    let machine = Machine::new(403).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(99, 0, 0, &["open"])).await;
    upload_round(&node, &partition, 0).await;
    assert!(is_deferred(&node));
    partition.delete_records(-1).await.unwrap();
    drop(partition);
    machine.kill(node).await;

    let node = machine.start().await;
    assert!(node.get("t").has_transaction(99, 0));
    assert_duplicates(&node.get("t"), 0).await;
}

#[tokio::test(start_paused = true)]
async fn each_producer_expires_at_its_own_time() {
    let machine = Machine::new(406).await;
    let interval = Duration::from_secs(1);
    let config = PartitionsConfig { producer_expiry_interval: interval, ..PartitionsConfig::new(NODE) };
    let node = machine.start_with(config).await;
    let partition = node.create("t", 1, &[]).await;
    for (id, left) in [(Some(1), 1), (Some(2), 1), (None, 0), (None, 0), (Some(3), 1), (None, 0)] {
        if let Some(id) = id {
            produce(&partition, numbered(id, 0, 0, &["v"])).await.unwrap();
        }
        machine.hand.advance(50_000_000);
        sleep(2 * interval).await;
        assert_eq!(partition.producers().len(), left);
    }
}

#[tokio::test(start_paused = true)]
async fn compaction_writes_the_checkpoint_that_it_needs() {
    let machine = Machine::new(404).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    for id in 0..PRODUCERS {
        append_admitted(&node, &partition, in_transaction(id, 0, "key")).await;
        end(&partition, id, true).await;
    }
    node.streams.flush().await.unwrap();
    assert!(is_deferred(&node));
    machine.hand.advance(10_000);
    assert_eq!(node.partitions.apply_compaction().await, 1);
    assert_eq!(consume_committed(&partition, 0, 1 << 20).await.0, ["key"]);
}

#[tokio::test(start_paused = true)]
async fn old_aborted_transactions_are_read_from_chunks_and_deleted_with_their_records() {
    let machine = Machine::new(405).await;
    let config = PartitionsConfig { aborted_per_chunk: 4, ..PartitionsConfig::new(NODE) };
    let mut node = machine.start_with(config.clone()).await;
    drop(node.create("t", 1, &[]).await);
    let mut committed = Vec::new();
    for sequence in 0..90 {
        let (partition, value, commit) = (node.get("t"), sequence.to_string(), sequence % 3 == 0);
        append_admitted(&node, &partition, transactional(1, 0, sequence, &[&value])).await;
        end(&partition, 1, commit).await;
        committed.extend(commit.then_some(value));
        let (data, meta) = streams(&node);
        node.streams.stream(data.id, meta.id).unwrap().renew_checkpoint();
        sleep(Duration::from_secs(1)).await;
        assert!(!is_deferred(&node));
        assert!(meta.end - meta.start <= 15 + 12, "{meta:?} keeps too many checkpoints");
        if sequence % 30 == 29 {
            assert_eq!(consume_committed(&partition, 0, 1 << 20).await.0, committed);
            drop(partition);
            machine.kill(node).await;
            node = machine.start_with(config.clone()).await;
            assert_eq!(consume_committed(&node.get("t"), 0, 1).await.0, committed);
        }
    }
    assert_eq!(node.get("t").aborted(0, i64::MAX).await.unwrap().len(), 60);
    node.get("t").delete_records(-1).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    let (_, meta) = streams(&node);
    assert_eq!((meta.end - meta.start, meta.ranges), (1, 1));
}

/// Replaces the oldest range of the meta stream with an empty entry, as the recovery from a lost spool does.
async fn lose_oldest_entries(machine: &Machine, node: &Node) {
    let (image, (_, broker_epoch)) = (node.metadata.image(), node.streams.registration());
    let lost = image.ranges(streams(node).1.id, 0).next().unwrap();
    let prepare =
        PrepareObjects { node: NODE, broker_epoch, count: 1, now_ms: START_MS, time_limit_ms: 60_000 };
    let Ok(Outcome::ObjectsPrepared { first: object, .. }) = node.metadata.propose(prepare).await else {
        panic!("no object id was allocated");
    };
    let cluster = *image.cluster_id().unwrap().get().as_bytes();
    let origin = Origin {
        object: object.get(),
        cluster,
        node: 1,
        broker_epoch: broker_epoch.get(),
        created_ms: START_MS,
    };
    let (stream, first, end) = (lost.stream, lost.first, lost.end);
    let mut writer = ObjectWriter::new(origin);
    let empty = Batch { first, end, records: 1, max_timestamp_ms: -1, payload: Bytes::new().into() };
    writer.add(StreamKind::Meta, stream.get(), empty);
    let written = writer.finish();
    let key = format!("data/{:017}/{:020}", 0, object.get());
    machine.store.put_new(&key, written.parts.into_iter().map(Bytes::from).collect()).await.unwrap();
    let ranges = vec![MergedRange { stream, first, end, read: objects_read([lost.object]), kept: None }];
    let size_bytes = written.object_bytes;
    let merge = MergeRanges {
        node: NODE,
        broker_epoch,
        object,
        size_bytes,
        now_ms: START_MS,
        ranges,
        index_bytes: 0,
    };
    node.metadata.propose(merge).await.unwrap();
    assert_eq!(node.metadata.image().range_at(stream, first).unwrap().object, object);
}

#[tokio::test(start_paused = true)]
async fn lost_chunks_are_rebuilt_from_the_markers() {
    let machine = Machine::new(407).await;
    let config = PartitionsConfig { aborted_per_chunk: 3, ..PartitionsConfig::new(NODE) };
    let node = machine.start_with(config.clone()).await;
    let partition = node.create("t", 1, &[]).await;
    // The transactions of the two producers overlap, also across the ends of chunks.
    append_admitted(&node, &partition, transactional(0, 0, 0, &["v"])).await;
    for turn in 1..20 {
        append_admitted(&node, &partition, transactional(i64::from(turn % 2), 0, turn / 2, &["v"])).await;
        end(&partition, i64::from(1 - turn % 2), turn % 5 == 0).await;
        if turn == 12 {
            node.streams.flush().await.unwrap();
        }
    }
    node.streams.flush().await.unwrap();
    let aborted = partition.aborted(0, i64::MAX).await.unwrap();
    assert_eq!((aborted.len(), streams(&node).1.ranges), (16, 2));
    lose_oldest_entries(&machine, &node).await;
    drop(partition);
    machine.kill(node).await;

    let node = machine.start_with(config).await;
    assert_eq!(node.get("t").aborted(0, i64::MAX).await.unwrap(), aborted);
}
