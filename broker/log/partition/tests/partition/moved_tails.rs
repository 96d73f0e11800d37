//! After a handover, the next leader reads the newest records from the former leader's memory instead of the object store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_objects::SimulatedStore;
use aquifer_partition::{Partition, ReadRequest};
use aquifer_stream::{CallFormerLeader, TailServer};
use aquifer_types::NodeId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use crate::batches::{batch, consume, produce};
use crate::compaction::{COMPACT, found, read, write};
use crate::machine::{Machine, NODE, Node, OTHER};
use crate::moves::{ask, served};

/// Stands in for the internal port.
#[derive(Default)]
struct Port {
    servers: Mutex<Vec<(NodeId, TailServer)>>,
    calls: AtomicU64,
    is_silent: AtomicBool,
}

struct Pair {
    machine: Machine,
    store: SimulatedStore,
    first: Node,
    second: Node,
    port: Arc<Port>,
}

impl Pair {
    async fn start(seed: u64) -> Self {
        let (machine, store) = Machine::with_simulated_store(seed).await;
        let first = machine.start().await;
        let second = machine.join(&first, &SimulatedDisk::new(seed + 1, SimulatedFaults::default())).await;
        let port = Arc::new(Port::default());
        for (id, node) in [(NODE, &first), (OTHER, &second)] {
            let shared = Arc::clone(&port);
            let call: CallFormerLeader = Arc::new(move |former, request| {
                let port = Arc::clone(&shared);
                Box::pin(async move {
                    port.calls.fetch_add(1, Ordering::Relaxed);
                    if port.is_silent.load(Ordering::Relaxed) {
                        std::future::pending::<()>().await;
                    }
                    port.servers.lock().iter().find(|(id, _)| *id == former).unwrap().1.respond(&request)
                })
            });
            let server = node.streams.exchange_tails(call);
            port.servers.lock().push((id, server));
        }
        Self { machine, store, first, second, port }
    }

    async fn move_to(&self, partition: &Partition, to: NodeId) -> Arc<Partition> {
        ask(&self.first, partition, Some(to)).await;
        served(if to == NODE { &self.first } else { &self.second }, &partition.id().topic).await
    }

    /// Consumes from `from` on, and checks the records. Returns the number of GET requests and of calls to the former leader.
    async fn cost_of_consuming(&self, partition: &Partition, from: i64, max_bytes: usize) -> (u64, u64) {
        let counts = || (self.store.traffic().gets, self.port.calls.load(Ordering::Relaxed));
        let before = counts();
        let expected: Vec<_> =
            (from..partition.high_watermark()).map(|offset| (offset, value(offset))).collect();
        assert!(consume(partition, from, max_bytes).await == expected);
        (counts().0 - before.0, counts().1 - before.1)
    }
}

fn value(offset: i64) -> String {
    format!("{offset:01000}")
}

async fn fill(partition: &Partition, records: usize) {
    for _ in 0..records {
        produce(partition, batch(&[&value(partition.log_end_offset())])).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_consumer_at_the_tail_does_not_read_from_the_store_after_moves() {
    let pair = Pair::start(700).await;
    let mut partition = pair.first.create("t", 1, &[]).await;
    for to in [OTHER, NODE, OTHER] {
        fill(&partition, 20).await;
        partition = pair.move_to(&partition, to).await;
        let end = partition.high_watermark();
        fill(&partition, 5).await;
        assert_eq!(pair.cost_of_consuming(&partition, end - 10, 1 << 20).await, (0, 1));
        assert_eq!(pair.cost_of_consuming(&partition, end - 10, 1).await, (0, 10));
        assert_eq!(pair.cost_of_consuming(&partition, end, 1).await, (0, 0), "the log cache has the rest");
        let too_small = ReadRequest { min_one_batch: false, ..ReadRequest::new(end - 1, 1) };
        assert!(partition.read(&too_small).await.unwrap().records.is_empty());
    }
    let (gets, calls) = pair.cost_of_consuming(&partition, 0, 1).await;
    assert!(gets > 0, "the former leader has only the records that it has written last");
    assert_eq!(calls, 1 + 25, "one call finds out where its tail begins");
}

#[tokio::test(start_paused = true)]
async fn the_former_leader_frees_a_tail_after_half_a_minute() {
    let pair = Pair::start(702).await;
    let partition = pair.first.create("t", 1, &[]).await;
    fill(&partition, 20).await;
    let partition = pair.move_to(&partition, OTHER).await;
    sleep(Duration::from_secs(20)).await;
    assert_eq!(pair.cost_of_consuming(&partition, 10, 1 << 20).await, (0, 1));
    assert!(pair.first.streams.stats().log_cache_bytes > 20_000);
    sleep(Duration::from_secs(20)).await;
    assert_eq!(pair.first.streams.stats().log_cache_bytes, 0);
    assert!(matches!(pair.cost_of_consuming(&partition, 10, 1 << 20).await, (1.., 0)));
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_former_leader_delays_one_read_and_no_opening() {
    let pair = Pair::start(704).await;
    pair.port.is_silent.store(true, Ordering::Relaxed);
    let mut moved = Vec::new();
    for topic in ["a", "b"] {
        let partition = pair.first.create(topic, 1, &[]).await;
        fill(&partition, 20).await;
        moved.push(pair.move_to(&partition, OTHER).await);
    }
    assert_eq!(pair.port.calls.load(Ordering::Relaxed), 0);
    let began = Instant::now();
    assert!(matches!(pair.cost_of_consuming(&moved[0], 10, 1).await, (1.., 1)));
    assert!(matches!(pair.cost_of_consuming(&moved[1], 10, 1).await, (1.., 0)));
    assert!(began.elapsed() < Duration::from_millis(500));
}

#[tokio::test(start_paused = true)]
async fn records_that_the_next_leader_has_compacted_or_deleted_do_not_return() {
    let pair = Pair::start(706).await;
    let partition = pair.first.create("compacted", 1, &COMPACT).await;
    write(&partition, &[("key", Some("old"))]).await;
    write(&partition, &[("key", Some("new"))]).await;
    let partition = pair.move_to(&partition, OTHER).await;
    assert_eq!(read(&partition, 0).await.len(), 2);
    pair.machine.hand.advance(10);
    assert_eq!(pair.second.partitions.apply_compaction().await, 1);
    assert_eq!(read(&partition, 0).await, [found(1, "key", Some("new"))]);

    let partition = pair.first.create("trimmed", 1, &[]).await;
    fill(&partition, 20).await;
    let partition = pair.move_to(&partition, OTHER).await;
    partition.delete_records(15).await.unwrap();
    assert!(partition.read(&ReadRequest::new(14, 1)).await.is_err());
    assert_eq!(pair.cost_of_consuming(&partition, 15, 1 << 20).await, (0, 1));
}
