//! A cluster of three processes is killed and rebalanced while producers write to it.

use std::cell::Cell;

use aquifer_kafka_client::{Client, Compression, NewTopic, ProducedRecord, Producer, TopicPartition};
use aquifer_runtime::Clock;
use bytes::Bytes;
use futures::future::{join, join_all};
use tokio::time::{Duration, sleep};

use crate::client::{connect, offsets, read, request};
use crate::fixture::{Quickstart, until};

const TOPIC: &str = "events";
const NODES: [u16; 3] = [1, 2, 3];
const PARTITIONS: i32 = 6;
const BATCH_RECORDS: i64 = 10;
/// The records that each partition must accept between two faults.
const STEP_RECORDS: i64 = 300;
const BATCH_PAUSE: Duration = Duration::from_millis(5);
/// The test chooses the leaders itself. `demo.rs` covers automatic balancing.
const ARGUMENTS: &str = "--set auto.leader.rebalance.enable=false";

fn value(partition: i32, offset: i64) -> Option<Bytes> {
    Some(format!("{partition}-{offset} ").repeat(20).into())
}

/// One idempotent producer for each partition.
#[derive(Default)]
struct Load {
    acknowledged: [Cell<i64>; PARTITIONS as usize],
    stopped: Cell<bool>,
}

impl Load {
    async fn produce(&self, bootstrap: &str, partition: i32) {
        let (client, acknowledged) = (&connect(bootstrap), &self.acknowledged[partition as usize]);
        let mut producer = request(async move || Producer::new(client, TOPIC, Compression::None).await).await;
        while !self.stopped.get() {
            let (first, timestamp_ms) = (acknowledged.get(), Clock::system().wall_ms());
            let record = |offset| ProducedRecord {
                timestamp_ms,
                value: value(partition, offset),
                ..Default::default()
            };
            let batch: Vec<_> = (first..first + BATCH_RECORDS).map(record).collect();
            let written = request(async || producer.send(Some(partition), &batch).await).await;
            assert_eq!(written[0].offset, first, "partition {partition} has lost or duplicated records");
            acknowledged.set(first + BATCH_RECORDS);
            sleep(BATCH_PAUSE).await;
        }
    }

    async fn until_progress(&self) {
        for (before, now) in self.acknowledged.clone().iter().zip(&self.acknowledged) {
            until("every partition accepts records", async || {
                (now.get() >= before.get() + STEP_RECORDS).then_some(())
            })
            .await;
        }
    }

    async fn verify(&self, client: &Client) {
        for (index, acknowledged) in (0..).zip(&self.acknowledged) {
            let (partition, end) = (TopicPartition::new(TOPIC, index), acknowledged.get());
            assert_eq!(offsets(client, &partition).await, 0..end, "{partition}");
            let records = read(client, &partition, 0..end).await;
            assert_eq!(records.len() as i64, end, "{partition}");
            for (offset, (record, _)) in (0..).zip(records) {
                assert_eq!((record.offset, record.value), (offset, value(index, offset)), "{partition}");
            }
        }
    }
}

/// Spreads the partitions evenly over the nodes. Another `shift` gives every partition another leader.
async fn rebalance(client: &Client, shift: i32) {
    let leader = |index: i32| 1 + (index + shift) % NODES.len() as i32;
    until("the partitions have moved", async || {
        let metadata = request(async || client.metadata(Some(&[TOPIC])).await).await;
        let misplaced = metadata.topics[0].partitions.iter().filter(|it| it.leader != Some(leader(it.index)));
        let targets: Vec<_> = misplaced
            .map(|it| (TopicPartition::new(TOPIC, it.index), Some(vec![leader(it.index)])))
            .collect();
        request(async || client.reassign(&targets).await).await;
        targets.is_empty().then_some(())
    })
    .await;
}

async fn kill_and_rebalance(cluster: &mut Quickstart, client: &Client, load: &Load) {
    rebalance(client, 0).await;
    for node in NODES {
        cluster.until_metric(&[node], "aquifer_quorum_voters 3").await;
        cluster.until_metric(&[node], "aquifer_wal_copies 3").await;
    }
    let victim = cluster.until_metric(&NODES, "aquifer_quorum_leader 1").await;
    load.until_progress().await;
    cluster.kill(victim);
    load.until_progress().await;

    let mut restarted = cluster.serve(victim);
    restarted.until_ready(&cluster.http(victim)).await;
    for shift in [1, 2] {
        rebalance(client, shift).await;
        load.until_progress().await;
    }

    // All nodes are killed together, so the newest records are only in the WALs.
    NODES.into_iter().filter(|node| *node != victim).for_each(|node| cluster.kill(node));
    drop(restarted);
    cluster.stop().await;
    cluster.start(ARGUMENTS).await;
    load.until_progress().await;
    load.stopped.set(true);
}

#[tokio::test]
async fn acknowledged_records_are_read_once_and_in_order_after_kills_and_moves_under_load() {
    let mut cluster = Quickstart::new(3).await;
    cluster.start(ARGUMENTS).await;
    let (bootstrap, load) = (cluster.bootstrap(), Load::default());
    let client = connect(&bootstrap);
    let topic = NewTopic { name: TOPIC.to_owned(), partitions: Some(PARTITIONS), ..NewTopic::default() };
    request(async || client.create_topic(&topic, false).await).await;

    let producers = join_all((0..PARTITIONS).map(|partition| load.produce(&bootstrap, partition)));
    join(producers, kill_and_rebalance(&mut cluster, &client, &load)).await;
    load.verify(&client).await;
}
