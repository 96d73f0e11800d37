//! Tests that excerpts are small, and that partitions open from them without the store.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::StreamKind;
use aquifer_objects::{SimulatedStore, StoreFaults};
use aquifer_record::EndMarker;
use tokio::time::sleep;

use crate::batches::{admitted, append_admitted, numbered, request, transactional};
use crate::compaction::COMPACT;
use crate::gaps::{end, in_transaction};
use crate::machine::{Machine, Node};

async fn machine(seed: u64) -> (Machine, SimulatedStore) {
    let (mut machine, store) = Machine::with_simulated_store(seed).await;
    machine.spool_disk = Some(SimulatedDisk::new(seed, SimulatedFaults::default()));
    (machine, store)
}

async fn state(node: &Node) -> impl Debug + PartialEq + use<> {
    let mut states = BTreeMap::new();
    for partition in node.partitions.open() {
        let offsets = (partition.last_stable_offset(), partition.high_watermark());
        let aborted = partition.aborted(0, i64::MAX).await.unwrap();
        states.insert(partition.id().index, (partition.producers(), offsets, aborted));
    }
    states
}

async fn assert_opens_without_store(machine: &Machine, store: &SimulatedStore, node: Node) {
    assert!(node.metadata.image().streams().any(|stream| stream.replay_from.is_some()));
    let before = state(&node).await;
    store.set_faults(StoreFaults { down: true, ..StoreFaults::default() });
    machine.kill(node).await;
    assert_eq!(state(&machine.start().await).await, before);
}

/// Each range has a single batch of 4 kB, which is the worst case for the size of the index.
#[tokio::test(start_paused = true)]
async fn excerpts_are_less_than_a_tenth_of_the_records_and_restore_the_exact_state() {
    const PARTITIONS: usize = 70;
    const UPLOADS: i32 = 75;
    let value = "v".repeat(3_930);
    for producers in [1, 15, UPLOADS] {
        let (machine, store) = machine(420).await;
        let node = machine.start().await;
        drop(node.create("t", PARTITIONS, &[]).await);
        let mut excerpts = BTreeMap::new();
        for upload in 0..UPLOADS {
            let (producer_id, sequence) = (i64::from(upload % producers), upload / producers);
            for partition in node.partitions.open() {
                if partition.id().index % 2 == 0 {
                    drop(
                        partition.append(numbered(producer_id, 0, sequence, &[&value]), &request()).unwrap(),
                    );
                    continue;
                }
                let batch = transactional(producer_id, 0, sequence, &[&value]);
                drop(partition.append(batch, &admitted(&node.partitions)).unwrap());
                if upload % 4 != 2 {
                    let commit = upload % 4 != 1;
                    let marker =
                        EndMarker { producer_id, producer_epoch: 0, coordinator_epoch: upload, commit };
                    drop(partition.append_end(marker, 0).unwrap());
                }
            }
            node.streams.flush().await.unwrap();
            let files = machine.spool_disk.iter().flat_map(SimulatedDisk::files);
            excerpts.extend(
                files.filter(|file| file.name.contains("excerpt")).map(|file| (file.name, file.length)),
            );
            sleep(Duration::from_secs(1)).await;
        }
        let image = node.metadata.image();
        let (data, meta): (Vec<_>, Vec<_>) =
            image.streams().copied().partition(|stream| stream.kind == StreamKind::Data);
        assert!(data.iter().all(|stream| stream.ranges < 50), "uncovered ranges are merged");
        assert!(meta.iter().all(|stream| stream.end <= UPLOADS as u64 / 16), "checkpoints are rare");
        let (excerpts, records) =
            (excerpts.values().sum::<u64>(), data.iter().map(|stream| stream.bytes).sum::<u64>());
        assert!(excerpts * 10 < records, "{producers} producers: {excerpts} of {records} bytes");
        assert_opens_without_store(&machine, &store, node).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_compacted_range_that_continues_after_the_checkpoint_keeps_its_headers() {
    let (mut machine, store) = machine(421).await;
    machine.streams.merge_from = 4;
    let node = machine.start().await;
    let partition = node.create("t", 1, &COMPACT).await;
    let data = *node.metadata.image().partition(partition.id().topic_id, 0).unwrap();
    // The first transaction of producer 99 stays open, so the compaction needs no later checkpoint.
    for id in 0..40 {
        if id == 10 {
            node.streams.stream(data.data, data.meta).unwrap().cover(u64::MAX).await;
            append_admitted(&node, &partition, in_transaction(99, 0, "open")).await;
        }
        append_admitted(&node, &partition, in_transaction(id, 0, "key")).await;
        end(&partition, id, true).await;
        if id % 5 == 4 {
            node.streams.flush().await.unwrap();
        }
    }
    sleep(machine.streams.merge_interval + Duration::from_secs(1)).await;
    let range = || node.metadata.image().range_at(data.data, 0).unwrap();
    let merged = range();
    machine.hand.advance(10_000);
    assert_eq!(node.partitions.apply_compaction().await, 1);
    let replay_from = node.metadata.image().stream(data.data).unwrap().replay_from.unwrap();
    assert!(range().object != merged.object && range().end > replay_from, "{:?}", range());
    drop(partition);
    assert_opens_without_store(&machine, &store, node).await;
}
