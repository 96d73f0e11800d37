//! Tests of transactions: their visibility to read_committed consumers, and their recovery.

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_partition::{
    AppendError, AppendRequest, EndError, OffsetSpec, Partition, ReadRequest, VerificationGuard,
};
use aquifer_record::EndMarker;
use aquifer_runtime::Random;

use crate::batches::{
    admitted, append_admitted, consume_committed, numbered, produce, request, transactional,
};
use crate::machine::{Machine, Node, OTHER, START_MS};
use crate::moves::{ask, served};

/// The end of producer `id`'s transaction.
fn end(id: i64, epoch: i16, commit: bool) -> EndMarker {
    EndMarker { producer_id: id, producer_epoch: epoch, coordinator_epoch: 0, commit }
}

async fn finish(partition: &Partition, id: i64, commit: bool) {
    partition.end_transaction(end(id, 0, commit), 0).await.unwrap();
}

/// High watermark and last stable offset.
fn ends(partition: &Partition) -> (i64, i64) {
    (partition.high_watermark(), partition.last_stable_offset())
}

#[tokio::test]
async fn read_committed_stops_before_an_open_transaction_and_skips_an_aborted_one() {
    let machine = Machine::new(60).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    produce(&partition, numbered(9, 0, 0, &["plain"])).await.unwrap();
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a", "b"])).await;
    append_admitted(&node, &partition, transactional(2, 0, 0, &["x"])).await;
    produce(&partition, numbered(9, 0, 1, &["later"])).await.unwrap();
    assert_eq!(ends(&partition), (5, 1));
    assert_eq!(consume_committed(&partition, 0, 1).await, (vec!["plain".to_owned()], 1));

    finish(&partition, 2, false).await;
    assert_eq!(ends(&partition), (6, 1), "the older one is still open");
    finish(&partition, 1, true).await;
    assert_eq!(ends(&partition), (7, 7));
    for piece in [1, 200, 1 << 20] {
        let (values, _) = consume_committed(&partition, 0, piece).await;
        assert_eq!(values, ["plain", "a", "b", "later"]);
    }
    let all = partition.read(&ReadRequest::new(0, 1 << 20)).await.unwrap();
    assert_eq!((all.records.len(), all.aborted), (6, None), "others get everything, markers too");
}

#[tokio::test]
async fn read_committed_offset_lookups_end_at_the_last_stable_offset() {
    let machine = Machine::new(61).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    produce(&partition, numbered(9, 0, 0, &["plain"])).await.unwrap();
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    let latest = |committed| partition.list_offset(OffsetSpec::Latest, committed, None);
    assert_eq!((latest(true).await.unwrap().offset, latest(false).await.unwrap().offset), (1, 2));
    let at = |committed| partition.list_offset(OffsetSpec::Timestamp(START_MS), committed, None);
    assert_eq!(at(true).await.unwrap().offset, 0);
    partition.raise_log_start(1).await.unwrap();
    assert_eq!((at(true).await.unwrap().offset, at(false).await.unwrap().offset), (-1, 1));
}

#[tokio::test]
async fn a_transaction_survives_a_kill_with_its_records_in_the_store_and_in_the_log() {
    let machine = Machine::new(62).await;
    let mut node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    append_admitted(&node, &partition, transactional(2, 0, 0, &["x"])).await;
    drop(partition);
    // The first time everything is in the log, then in objects, then in both.
    for sequence in 1..4 {
        machine.kill(node).await;
        node = machine.start().await;
        let partition = node.get("t");
        assert_eq!(partition.last_stable_offset(), 0);
        let producers = partition.producers();
        assert_eq!(producers.iter().map(|one| one.transaction_start).collect::<Vec<_>>(), [Some(0), Some(1)]);
        if sequence == 1 {
            node.streams.flush().await.unwrap();
        }
        append_admitted(&node, &partition, transactional(1, 0, sequence, &["b"])).await;
    }
    finish(&node.get("t"), 1, false).await;
    finish(&node.get("t"), 2, true).await;
    for _ in 0..2 {
        machine.kill(node).await;
        node = machine.start().await;
        let partition = node.get("t");
        assert_eq!(consume_committed(&partition, 0, 1).await, (vec!["x".to_owned()], 7));
        node.streams.flush().await.unwrap();
    }
}

#[tokio::test]
async fn a_replaced_producer_and_a_replaced_coordinator_are_fenced() {
    let machine = Machine::new(63).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    let outside = partition.append(numbered(1, 0, 1, &["b"]), &request()).unwrap_err();
    assert!(matches!(outside, AppendError::OutsideTransaction { producer_id: 1 }));
    let newer = EndMarker { coordinator_epoch: 7, ..end(1, 1, false) };
    partition.end_transaction(newer, 2).await.unwrap();
    let stale = partition.append(transactional(1, 0, 1, &["b"]), &request()).unwrap_err();
    assert!(matches!(stale, AppendError::InvalidProducerEpoch { epoch: 0, current: 1, .. }));
    let old = partition.end_transaction(end(1, 1, true), 2).await.unwrap_err();
    assert!(matches!(old, EndError::Refused(AppendError::CoordinatorFenced { epoch: 0, current: 7, .. })));
    partition.end_transaction(newer, 2).await.expect("the same again does no harm");
    append_admitted(&node, &partition, transactional(1, 1, 0, &["c"])).await;
    assert_eq!(partition.last_stable_offset(), 3);
}

#[tokio::test]
async fn a_batch_that_arrives_after_the_end_of_its_transaction_opens_no_new_transaction() {
    let machine = Machine::new(69).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    let unasked = partition.append(transactional(1, 0, 0, &["a"]), &request()).unwrap_err();
    assert!(matches!(unasked, AppendError::NotInTransaction { producer_id: 1 }), "{unasked}");
    // The coordinator verifies the batch, and then aborts the transaction before the batch is appended.
    let early = admitted(&node.partitions);
    finish(&partition, 1, false).await;
    let late = partition.append(transactional(1, 0, 0, &["a"]), &early).unwrap_err();
    assert!(matches!(late, AppendError::NotInTransaction { producer_id: 1 }), "{late}");
    partition.append(transactional(2, 0, 0, &["b"]), &early).expect("the marker was another producer's");
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    drop(partition);
    machine.kill(node).await;

    let node = machine.start().await;
    let elsewhere =
        node.get("t").append(transactional(3, 0, 0, &["c"]), &admitted_before(&node)).unwrap_err();
    assert!(matches!(elsewhere, AppendError::NotLeader), "{elsewhere}");
}

/// A request from before the partitions of `node` were opened.
fn admitted_before(_: &Node) -> AppendRequest {
    AppendRequest { admitted: Some(VerificationGuard::default().into()), ..request() }
}

#[tokio::test]
async fn records_of_an_open_transaction_can_be_deleted() {
    let machine = Machine::new(64).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a", "b"])).await;
    produce(&partition, numbered(9, 0, 0, &["c", "d"])).await.unwrap();
    assert_eq!(partition.delete_records(3).await.unwrap(), 3);
    assert_eq!(ends(&partition), (4, 3));
    finish(&partition, 1, false).await;
    assert_eq!(consume_committed(&partition, 3, 1).await, (vec!["d".to_owned()], 5));
}

#[tokio::test]
async fn a_marker_that_was_lost_with_deleted_records_does_not_block_read_committed() {
    let mut machine = Machine::new(67).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a"])).await;
    node.streams.flush().await.unwrap();
    finish(&partition, 1, true).await;
    assert_eq!(partition.delete_records(-1).await.unwrap(), 2);
    drop(partition);
    machine.kill(node).await;

    // The marker was only on a lost disk, whose records an operator abandons.
    machine.disk = SimulatedDisk::new(68, SimulatedFaults::default());
    machine.streams.accept_blank_wal = true;
    let node = machine.start().await;
    let partition = node.get("t");
    produce(&partition, numbered(9, 0, 0, &["b"])).await.unwrap();
    assert_eq!(consume_committed(&partition, 2, 1).await, (vec!["b".to_owned()], 3));
}

#[tokio::test]
async fn a_producer_whose_batches_were_deleted_before_any_checkpoint_continues_its_sequence() {
    let mut machine = Machine::new(70).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    append_admitted(&node, &partition, transactional(1, 0, 0, &["a", "b"])).await;
    assert_eq!(partition.delete_records(-1).await.unwrap(), 2);
    drop(partition);
    machine.kill(node).await;

    // Like a takeover, this start never sees the deleted batch. The next one learns of the gap from the checkpoint.
    machine.disk = SimulatedDisk::new(71, SimulatedFaults::default());
    machine.streams.accept_blank_wal = true;
    let node = machine.start().await;
    produce(&node.get("t"), numbered(9, 0, 0, &["other"])).await.unwrap();
    node.streams.flush().await.unwrap();
    machine.kill(node).await;

    let node = machine.start().await;
    let partition = node.get("t");
    finish(&partition, 1, true).await;
    append_admitted(&node, &partition, transactional(1, 0, 2, &["c"])).await;
    finish(&partition, 1, true).await;
    assert_eq!(consume_committed(&partition, 2, 1).await.0, ["other", "c"]);
}

#[tokio::test]
async fn a_moved_partition_knows_open_and_aborted_transactions() {
    let machine = Machine::new(65).await;
    let disk = SimulatedDisk::new(66, SimulatedFaults::default());
    let first = machine.start().await;
    let second = machine.join(&first, &disk).await;
    let partition = first.create("t", 1, &[]).await;
    append_admitted(&first, &partition, transactional(1, 0, 0, &["aborted"])).await;
    finish(&partition, 1, false).await;
    append_admitted(&first, &partition, transactional(1, 0, 1, &["open"])).await;
    ask(&first, &partition, Some(OTHER)).await;
    let arrived = served(&second, "t").await;
    assert!(partition.end_transaction(end(1, 0, true), 0).await.is_err(), "it went away");
    assert_eq!(consume_committed(&arrived, 0, 1).await, (Vec::new(), 2));
    finish(&arrived, 1, true).await;
    assert_eq!(consume_committed(&arrived, 0, 1).await, (vec!["open".to_owned()], 4));
}

#[tokio::test]
async fn random_transactions_are_read_whole_or_not_at_all_after_any_crash() {
    for seed in 400..408 {
        History::new(seed).await.run().await;
    }
}

/// The outcome of a record's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Open,
    Committed,
    Aborted,
}

/// Producers that write consecutive transactions, and the records that a reader must see.
struct History {
    machine: Machine,
    random: Random,
    seed: u64,
    /// Offset, producer and fate of each record.
    records: Vec<(i64, i64, Fate)>,
    /// Next sequence of each producer. The first one has no transactions.
    sequences: [i32; 4],
}

impl History {
    async fn new(seed: u64) -> Self {
        let (machine, random) = (Machine::new(seed).await, Random::seeded(seed));
        Self { machine, random, seed, records: Vec::new(), sequences: [0; 4] }
    }

    async fn run(mut self) {
        let mut node = self.machine.start().await;
        drop(node.create("t", 1, &[]).await);
        for _ in 0..60 {
            let partition = node.get("t");
            match self.random.below(12) {
                0 => {
                    drop(partition);
                    self.machine.kill(node).await;
                    node = self.machine.start().await;
                }
                1 => node.streams.flush().await.unwrap(),
                2 => {
                    let spread = partition.high_watermark() - partition.log_start_offset();
                    let deleted = self.random.below(spread.unsigned_abs() / 4 + 1).cast_signed();
                    partition.delete_records(partition.log_start_offset() + deleted).await.unwrap();
                }
                3..6 => self.finish(&partition).await,
                _ => self.append(&node, &partition).await,
            }
            self.check(&node.get("t")).await;
        }
    }

    async fn append(&mut self, node: &Node, partition: &Partition) {
        let producer = self.random.below(4) as usize;
        let (id, sequence) = (producer as i64, self.sequences[producer]);
        let offset = partition.log_end_offset();
        let value = offset.to_string();
        let batch = if id == 0 {
            numbered(id, 0, sequence, &[&value])
        } else {
            transactional(id, 0, sequence, &[&value])
        };
        append_admitted(node, partition, batch).await;
        self.sequences[producer] += 1;
        self.records.push((offset, id, if id == 0 { Fate::Committed } else { Fate::Open }));
    }

    async fn finish(&mut self, partition: &Partition) {
        let (producer, commit) = (1 + self.random.below(3).cast_signed(), self.random.below(2) == 0);
        finish(partition, producer, commit).await;
        let fate = if commit { Fate::Committed } else { Fate::Aborted };
        let ended = self.records.iter_mut().filter(|(_, id, fate)| *id == producer && *fate == Fate::Open);
        ended.for_each(|record| record.2 = fate);
    }

    async fn check(&self, partition: &Partition) {
        let (start, seed) = (partition.log_start_offset(), self.seed);
        let open = self.records.iter().find(|(_, _, fate)| *fate == Fate::Open).map(|(offset, ..)| *offset);
        let stable = open.unwrap_or(i64::MAX).max(start).min(partition.high_watermark());
        let from = start + self.random.below((stable - start).unsigned_abs() + 1).cast_signed();
        let seen = |(offset, _, fate): &&(i64, i64, Fate)| {
            (from..stable).contains(offset) && *fate == Fate::Committed
        };
        let expected: Vec<_> =
            self.records.iter().filter(seen).map(|(offset, ..)| offset.to_string()).collect();
        let piece = [1, 300, 1 << 20][self.random.below(3) as usize];
        assert_eq!(consume_committed(partition, from, piece).await, (expected, stable), "seed {seed}");
    }
}
