//! The guarantees that every shard relies on, in simulated time.

mod broker;
mod table;

use std::{sync::Arc, time::Duration};

use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::{CreateTopic, MovePartition, MovePartitions};
use aquifer_partition::Partition;
use aquifer_record::Compression;
use aquifer_runtime::TaskGroup;
use aquifer_types::{NodeId, TopicId};
use futures::future::join_all;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use self::table::{NEW_FORMAT, NEW_TYPE, Put, Rows, Table};
use crate::{Coordinator, OFFSETS_TOPIC, Parts, Refusal};

const NODE: NodeId = NodeId(1);
const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(7));
const LIMIT: Duration = Duration::from_secs(300);

/// The coordinator of a topic with one partition.
struct Fixture {
    disk: SimulatedDisk,
    parts: Parts,
    coordinator: Coordinator<Table>,
    tasks: TaskGroup,
}

fn coordinate(parts: &Parts, is_older_release: bool) -> (Coordinator<Table>, TaskGroup) {
    let (empty, tasks) = (move || Table { rows: Rows::new(), is_older_release }, TaskGroup::new());
    (Coordinator::start(OFFSETS_TOPIC, Compression::None, parts.clone(), empty, &tasks), tasks)
}

impl Fixture {
    async fn start() -> Self {
        let disk = SimulatedDisk::new(1, SimulatedFaults::default());
        let parts = broker::start(NODE, &disk).await;
        let (coordinator, tasks) = coordinate(&parts, false);
        let topic = CreateTopic {
            name: OFFSETS_TOPIC.to_owned(),
            id: TOPIC_ID,
            replication_factor: 1,
            configs: [("cleanup.policy".to_owned(), "compact".to_owned())].into(),
            leaders: vec![NODE],
        };
        parts.metadata.propose(topic).await.unwrap();
        until(|| coordinator.still_loading() == 0).await;
        Self { disk, parts, coordinator, tasks }
    }

    async fn restart(&mut self, is_older_release: bool) {
        self.tasks.shutdown(LIMIT).await.unwrap();
        (self.coordinator, self.tasks) = coordinate(&self.parts, is_older_release);
    }

    async fn put(&self, key: &str, value: Option<&str>) -> Result<i64, Refusal> {
        self.coordinator.ask(key, Put(key.to_owned(), value.map(str::to_owned))).await?
    }

    /// The table as `key=value`, once it is loaded.
    async fn rows(&self) -> Vec<String> {
        until(|| self.coordinator.still_loading() == 0).await;
        let rows = self.coordinator.run_query("", ()).await.unwrap();
        rows.iter().map(|(key, value)| format!("{key}={value}")).collect()
    }

    fn partition(&self) -> Arc<Partition> {
        self.parts.partitions.get(TOPIC_ID, 0).unwrap()
    }
}

async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "the condition was not met within {LIMIT:?}");
        sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_waits_until_its_write_is_durable() {
    let fixture = Fixture::start().await;
    fixture.disk.set_latency_ms(50);
    for end in 1..=10 {
        assert_eq!(fixture.put("a", Some("1")).await, Ok(end));
        assert_eq!(fixture.partition().high_watermark(), end);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_requests_share_a_batch_and_keep_their_order() {
    let mut fixture = Fixture::start().await;
    // The deletion does not share a batch, and must not overtake the writes before it.
    let requests = [("a", Some("1")), ("b", Some("1")), ("a", None), ("b", Some("2"))];
    let ends = join_all(requests.map(|(key, value)| fixture.put(key, value))).await;
    assert_eq!(ends, [Ok(2), Ok(2), Ok(3), Ok(4)]);
    assert_eq!(fixture.rows().await, ["b=2"]);
    fixture.restart(false).await;
    assert_eq!(fixture.rows().await, ["b=2"]);
}

#[tokio::test(start_paused = true)]
async fn an_oversized_record_is_rejected_and_the_owner_continues() {
    let fixture = Fixture::start().await;
    let value = "x".repeat(fixture.partition().config().rules.max_message_bytes);
    assert_eq!(fixture.put("a", Some(&value)).await, Err(Refusal::RecordTooLarge));
    assert_eq!(fixture.put("b", Some("1")).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_keeps_the_live_state_and_the_records_of_a_newer_release() {
    let mut fixture = Fixture::start().await;
    for key in ["a", "b", NEW_TYPE, "new-deleted"] {
        fixture.put(key, Some("1")).await.unwrap();
    }
    let originals_end = fixture.put("new-deleted", None).await.unwrap();
    fixture.restart(true).await;
    assert_eq!(fixture.rows().await, ["a=1", "b=1"]);

    let filler = "x".repeat(64 << 10);
    for _ in 0..24 {
        fixture.put("filler", Some(&filler)).await.unwrap();
    }
    fixture.put("filler", None).await.unwrap();
    let partition = fixture.partition();
    until(|| partition.log_start_offset() >= originals_end).await;
    assert!(
        partition.offloaded_end_offset() > partition.log_start_offset(),
        "the checkpoint is only in the WAL"
    );
    fixture.restart(false).await;
    assert_eq!(fixture.rows().await, ["a=1", "b=1", "new=1"]);
}

#[tokio::test(start_paused = true)]
async fn a_partially_loaded_state_is_never_served() {
    let mut fixture = Fixture::start().await;
    fixture.put("a", Some("1")).await.unwrap();
    fixture.put("b", Some(NEW_FORMAT)).await.unwrap();
    fixture.restart(true).await;
    assert_eq!(fixture.coordinator.query_all_owners(|| ()).await, Err(Refusal::LoadInProgress));

    // Between two attempts to load.
    sleep(Duration::from_millis(3_333)).await;
    assert_eq!(fixture.put("a", None).await, Err(Refusal::LoadInProgress));
    assert_eq!(fixture.coordinator.run_query("a", ()).await, Err(Refusal::LoadInProgress));
    assert_eq!(fixture.coordinator.query_all_owners(|| ()).await, Ok(Vec::new()));
    fixture.restart(false).await;
    assert_eq!(fixture.rows().await, ["a=1", "b=version 2"]);
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_rejects_requests_and_names_the_next_leader() {
    let fixture = Fixture::start().await;
    fixture.put("a", Some("1")).await.unwrap();
    let (next, Parts { metadata, random, .. }) = (NodeId(2), &fixture.parts);
    broker::register(metadata, next, random).await;
    let moves = vec![MovePartition { topic: TOPIC_ID, index: 0, to: Some(next), replicas: None }];
    metadata.propose(MovePartitions { moves }).await.unwrap();
    until(|| fixture.coordinator.leader_of("a") == Some(next)).await;
    assert_eq!(fixture.put("a", None).await, Err(Refusal::NotCoordinator));
    assert_eq!(fixture.coordinator.run_query("a", ()).await, Err(Refusal::NotCoordinator));
}
