//! Tests that acks=1 waits for the leader's disk, and that acks=all waits for every copy.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use aquifer_image::{MovePartition, MovePartitions};
use aquifer_objects::StoreFaults;
use aquifer_partition::{AppendError, AppendRequest, Appended, CommitTicket, PartitionId, Unsettled};
use aquifer_stream::{Connect, Mirroring};
use aquifer_wal::{Mirror, MirrorAcks};
use bytes::Bytes;
use tokio::time::{sleep, timeout};

use crate::batches::{batch, consume, leader_request, numbered, request};
use crate::machine::{Machine, NODE, PATIENCE};

/// How long a test waits to confirm that an event does not occur.
const OBSERVATION_TIME: Duration = Duration::from_millis(200);

/// A mirror that receives frames, but acknowledges them only when the test allows it.
#[derive(Clone, Debug, Default)]
struct DelayedMirror(Arc<Mutex<Sent>>);

#[derive(Debug, Default)]
struct Sent {
    speaks: bool,
    connections: Vec<(MirrorAcks, u64)>,
}

/// The connection to the mirror's copy of one segment.
#[derive(Debug)]
struct Connection {
    mirror: DelayedMirror,
    place: usize,
}

impl DelayedMirror {
    /// A machine whose WAL has this mirror.
    async fn machine(&self, seed: u64) -> Machine {
        self.machine_with(seed, 2, None).await
    }

    async fn machine_with(&self, seed: u64, min_copies: usize, needed: Option<usize>) -> Machine {
        let mirror = self.clone();
        let connect: Connect = Arc::new(move |_, _, acks| mirror.connect(acks));
        let mut machine = Machine::new(seed).await;
        machine.mirroring = Some(Mirroring { copies: 2, min_copies, needed, connect, responds: None });
        machine
    }

    fn connect(&self, acks: MirrorAcks) -> Box<dyn Mirror> {
        acks.granted(64 << 20);
        let mut told = self.0.lock().unwrap();
        told.connections.push((acks, 0));
        Box::new(Connection { mirror: self.clone(), place: told.connections.len() - 1 })
    }

    fn start_acknowledging(&self) {
        let mut told = self.0.lock().unwrap();
        told.speaks = true;
        told.connections.iter().for_each(|(acks, frames)| acks.durable(*frames));
    }
}

impl Mirror for Connection {
    fn send(&mut self, _frame: Bytes) {
        let mut told = self.mirror.0.lock().unwrap();
        let speaks = told.speaks;
        let (acks, frames) = &mut told.connections[self.place];
        *frames += 1;
        if speaks {
            acks.durable(*frames);
        }
    }
}

async fn answered(ticket: CommitTicket) -> Result<(), Unsettled> {
    timeout(PATIENCE, ticket.wait()).await.expect("it is answered")
}

async fn waits(ticket: CommitTicket) {
    assert!(timeout(OBSERVATION_TIME, ticket.wait()).await.is_err(), "a mirror has not synced it");
}

#[tokio::test(start_paused = true)]
async fn acks_1_waits_only_for_the_leaders_disk_and_does_not_advance_the_high_watermark() {
    let mirror = DelayedMirror::default();
    let machine = mirror.machine(80).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    let all = partition.append(batch(&["a"]), &request()).unwrap();
    let one = partition.append(batch(&["b"]), &leader_request()).unwrap();
    answered(one.ticket).await.unwrap();
    waits(all.ticket.clone()).await;
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (0, 2));
    mirror.start_acknowledging();
    answered(all.ticket).await.unwrap();
    let values: Vec<_> = consume(&partition, 0, 1 << 20).await.into_iter().map(|(_, value)| value).collect();
    assert_eq!(values, ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_its_own_acks_setting_not_for_that_of_the_first_attempt() {
    let mirror = DelayedMirror::default();
    let machine = mirror.machine(81).await;
    let node = machine.start().await;
    let partition = node.create("t", 1, &[]).await;
    let once = |acks| partition.append(numbered(7, 0, 0, &["once"]), &acks).unwrap();
    let first = once(leader_request());
    assert!(!first.duplicate);
    answered(first.ticket).await.unwrap();
    let Appended { duplicate, base_offset, ticket, .. } = once(leader_request());
    assert_eq!((duplicate, base_offset), (true, 0));
    answered(ticket).await.unwrap();
    let strict = once(request());
    assert!(strict.duplicate);
    waits(strict.ticket.clone()).await;
    assert_eq!(partition.log_end_offset(), 1, "nothing is in the log twice");
    mirror.start_acknowledging();
    answered(strict.ticket).await.unwrap();
    assert_eq!(consume(&partition, 0, 1 << 20).await, [(0, "once".to_owned())]);
}

#[tokio::test(start_paused = true)]
async fn min_insync_replicas_applies_only_to_acks_all() {
    let mirror = DelayedMirror::default();
    mirror.start_acknowledging();
    let machine = mirror.machine(82).await;
    let node = machine.start().await;
    let partition = node.create_replicated("t", 1, 3, &[("min.insync.replicas", "3")]).await;
    let refused = partition.append(batch(&["a"]), &request()).unwrap_err();
    assert!(matches!(refused, AppendError::NotEnoughReplicas { wanted: 3, copies: 2 }), "{refused}");
    let one = partition.append(batch(&["b"]), &leader_request()).unwrap();
    answered(one.ticket).await.unwrap();
}

/// As in Kafka, the required number of copies is capped at the partition's replica count.
#[tokio::test(start_paused = true)]
async fn a_topic_with_fewer_replicas_than_min_insync_replicas_takes_acks_all() {
    let machine = Machine::new(83).await;
    let node = machine.start().await;
    let configs = [("min.insync.replicas", "2")];
    let one = node.create("one", 1, &configs).await;
    answered(one.append(batch(&["a"]), &request()).unwrap().ticket).await.unwrap();
    let three = node.create_replicated("three", 1, 3, &configs).await;
    let refused = three.append(batch(&["a"]), &request()).unwrap_err();
    assert!(matches!(refused, AppendError::NotEnoughReplicas { wanted: 2, copies: 1 }), "{refused}");
    // An explicit assignment overrides the replication factor.
    let replicas = Some(vec![NODE]);
    let PartitionId { topic_id: topic, index, .. } = *three.id();
    let moves = vec![MovePartition { topic, index, to: None, replicas }];
    node.metadata.propose(MovePartitions { moves }).await.unwrap();
    answered(three.append(batch(&["a"]), &request()).unwrap().ticket).await.unwrap();
}

const TWO_COPIES: &[(&str, &str)] = &[("min.insync.replicas", "2")];

/// With `needed`, the mode does not wait for the slowest copy, like `mirror-fast`.
#[tokio::test(start_paused = true)]
async fn a_commit_with_too_few_copies_fails_only_the_appends_that_require_more() {
    for needed in [None, Some(1)] {
        let mirror = DelayedMirror::default();
        mirror.start_acknowledging();
        let machine = mirror.machine_with(84, 1, needed).await;
        let node = machine.start().await;
        let strict = node.create_replicated("strict", 1, 3, TWO_COPIES).await;
        let capped = node.create("capped", 1, TWO_COPIES).await;
        answered(strict.append(batch(&["a"]), &request()).unwrap().ticket).await.unwrap();
        mirror.0.lock().unwrap().speaks = false;
        let requests = [request(), AppendRequest::coordinator()];
        let tickets = requests.map(|request| strict.append(batch(&["b"]), &request).unwrap().ticket);
        let other = capped.append(batch(&["c"]), &request()).unwrap().ticket;
        for ticket in tickets {
            let error = answered(other.clone().join(ticket.clone())).await.unwrap_err();
            assert!(error.reason.contains("min.insync.replicas=2"), "{error}");
            assert!(ticket.lacks_copies() && !ticket.is_met() && other.is_met());
        }
        for request in requests {
            let refused = strict.append(batch(&["d"]), &request).unwrap_err();
            assert!(matches!(refused, AppendError::NotEnoughReplicas { wanted: 2, copies: 1 }), "{refused}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_batch_with_too_few_copies_waits_for_its_upload() {
    let mirror = DelayedMirror::default();
    let (mut machine, store) = Machine::with_simulated_store(85).await;
    machine.mirroring = mirror.machine_with(85, 1, None).await.mirroring;
    mirror.start_acknowledging();
    let node = machine.start().await;
    let partition = node.create_replicated("t", 1, 3, TWO_COPIES).await;
    store.set_faults(StoreFaults { refused_per_mille: 1_000, ..StoreFaults::default() });
    mirror.0.lock().unwrap().speaks = false;
    let send = || partition.append(numbered(7, 0, 0, &["once"]), &request()).unwrap();
    answered(send().ticket).await.unwrap_err();
    mirror.start_acknowledging();
    sleep(Duration::from_secs(10)).await;
    let retry = send();
    assert!(retry.duplicate);
    waits(retry.ticket.clone()).await;
    store.set_faults(StoreFaults::default());
    answered(retry.ticket).await.unwrap();
    assert_eq!(partition.offloaded_end_offset(), 1);
}
