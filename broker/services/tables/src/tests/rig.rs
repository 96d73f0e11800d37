//! One broker in memory, with the topic `t` and a simulated warehouse.

use std::future::ready;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_fixture::{Fixture, NODE, open_wal, register};
use aquifer_image::{AlterConfigs, ConfigResource, CreateTopic};
use aquifer_objects::{SimulatedStore, Store, StoreFaults, StoreOptions};
use aquifer_partition::{AppendRequest, Partitions, PartitionsConfig, describe};
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::{Streams, StreamsConfig, StreamsParts};
use aquifer_types::tables::{TableContent, TableState, TableStatus};
use aquifer_types::{DiskId, TopicId};
use aquifer_wal::Identity;
use futures::FutureExt as _;
use tokio::time::sleep;

use crate::{TableOptions, Tables, TablesParts};

pub(super) const DAY_MS: i64 = 86_400_000;
const URL: &str = "memory://warehouse";
/// The seconds within which a table must have reacted. The longest pause between its attempts is 30 s.
const PATIENCE_S: u32 = 300;

pub(super) struct Rig {
    pub(super) fixture: Fixture,
    pub(super) metadata: MetadataClient,
    pub(super) partitions: Partitions,
    pub(super) warehouse: SimulatedStore,
    /// Another program's access to the warehouse.
    pub(super) store: Store,
    pub(super) tables: Tables,
}

impl Rig {
    /// The topic has two partitions and the given configs. Its table commits every second.
    pub(super) async fn new(configs: &[(&str, &str)]) -> Self {
        let (fixture, tasks) = (Fixture::new(1).await, TaskGroup::new());
        let metadata = fixture.follow(fixture.start_quorum(&tasks).await, &tasks).await;
        let (clock, random) = (fixture.clock.clone(), fixture.random.clone());
        let disk = DiskId(random.uuid());
        let wal =
            open_wal(&fixture.disk, Identity { cluster: 1, disk: disk.0.as_u128(), owner: NODE.0 }, 32 << 20)
                .await;
        register(&metadata, NODE, &random).await;
        let parts = StreamsParts { disk, describe, ..fixture.parts(NODE, wal, &metadata, &tasks) };
        let streams = Streams::open(StreamsConfig::default(), parts).await.unwrap();
        let partitions =
            Partitions::start(PartitionsConfig::new(NODE), streams, metadata.clone(), clock.clone(), &tasks);

        let warehouse = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        let (store, _) = warehouse.attach(&StoreOptions::default(), clock.clone(), random.clone());
        let opened = store.clone();
        let parts = TablesParts {
            node: NODE,
            options: TableOptions { store_url: Some(URL.to_owned()), ..TableOptions::default() },
            topic_defaults: [].into(),
            open_warehouse: Box::new(move |_| ready(Ok(opened.clone())).boxed()),
            registry: None,
            metadata: metadata.clone(),
            partitions: partitions.clone(),
            clock,
            random,
        };
        let tables = Tables::new(parts, None);
        tasks.spawn("tables", OnEnd::Continue, tables.run().map(Ok::<_, String>));
        let rig = Self { fixture, metadata, partitions, warehouse, store, tables };
        rig.create_topic(configs).await;
        rig
    }

    pub(super) async fn create_topic(&self, configs: &[(&str, &str)]) {
        let defaults = [("retention.ms", "-1"), ("table.commit.interval.ms", "1000")];
        let configs = defaults
            .iter()
            .chain(configs)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let id = TopicId(self.fixture.random.uuid());
        let topic =
            CreateTopic { name: "t".to_owned(), id, replication_factor: 1, configs, leaders: vec![NODE; 2] };
        self.metadata.propose(topic).await.unwrap();
        self.pass(1).await;
    }

    pub(super) async fn set(&self, name: &str, value: &str) {
        let changes = vec![(name.to_owned(), Some(value.to_owned()))];
        let resource = ConfigResource::Topic("t".to_owned());
        self.metadata.propose(AlterConfigs { resource, changes, expected: Vec::new() }).await.unwrap();
    }

    pub(super) fn now_ms(&self) -> i64 {
        self.fixture.clock.wall_ms()
    }

    /// Writes one batch with these values to partition 0.
    pub(super) async fn write(&self, values: &[&str]) {
        self.write_at(&Vec::from_iter(values.iter().map(|value| (self.now_ms(), *value)))).await;
    }

    pub(super) async fn write_at(&self, records: &[(i64, &str)]) {
        let mut batch = BatchBuilder::new(Compression::None);
        for (timestamp_ms, value) in records {
            batch.push(NewRecord {
                timestamp_ms: *timestamp_ms,
                value: Some(value.as_bytes()),
                ..NewRecord::default()
            });
        }
        let appended =
            self.partitions.get_by_name("t", 0).unwrap().append(batch.build(), &AppendRequest::client());
        appended.unwrap().ticket.wait().await.unwrap();
    }

    pub(super) async fn pass(&self, seconds: u32) {
        for _ in 0..seconds {
            self.fixture.hand.advance(1_000);
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Waits until the status of the table `t` meets a condition.
    pub(super) async fn until(&self, condition: impl Fn(&TableStatus) -> bool) -> TableStatus {
        for _ in 0..PATIENCE_S {
            self.pass(1).await;
            if let Some(status) = self.tables.status(Some("t")).await.unwrap().pop().filter(&condition) {
                return status;
            }
        }
        panic!("the condition is not met by {:#?}", self.tables.status(None).await);
    }

    pub(super) async fn until_rows(&self, rows: u64) -> TableContent {
        let has_rows = |status: &TableStatus| {
            status.state == TableState::Current
                && status.content.as_ref().is_some_and(|content| content.rows == rows)
        };
        self.until(has_rows).await.content.unwrap()
    }

    /// Returns the error.
    pub(super) async fn until_paused(&self) -> String {
        self.until(|status| status.state == TableState::Paused).await.error.unwrap()
    }

    /// The keys of the warehouse that contain a text.
    pub(super) fn keys(&self, text: &str) -> Vec<String> {
        self.warehouse.objects().into_keys().filter(|key| key.contains(text)).collect()
    }

    pub(super) fn folder(&self) -> String {
        let image = self.metadata.image();
        image.table(image.topic_by_name("t").unwrap().id).unwrap().folder.to_string()
    }
}
