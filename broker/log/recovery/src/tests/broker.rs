use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_fixture::{Fixture, NODE, START_MS, open_wal, registration};
use aquifer_image::{CreateTopic, DeleteTopic, Image, PrepareObjects};
use aquifer_objects::{SimulatedStore, Store, StoreFaults, StoreOptions};
use aquifer_runtime::{Random, SimulatedClock, TaskGroup};
use aquifer_stream::{
    Batch, CheckpointReply, CheckpointRequest, NewCheckpoint, StoreSet, Stream, StreamOwner, Streams,
    StreamsConfig, StreamsParts,
};
use aquifer_tier::object_key;
use aquifer_types::{DiskId, LogIndex, NodeId, TopicId};
use aquifer_wal::Identity;
use bytes::Bytes;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::error::Result;
use crate::{
    JournalConfig, Recovery, RecoveryParts, RestoreOptions, RestorePlan, VerifyOptions, VerifyReport,
};

pub(super) const BATCH_BYTES: usize = 10_000;
pub(super) const TOPIC: &str = "orders";

/// A broker that leads one partition. Nothing merges or deletes its objects.
pub(super) struct Broker {
    pub(super) recovery: Recovery,
    /// The contents and faults of `store.url` and `store.secondary.url`.
    pub(super) backends: [SimulatedStore; 2],
    pub(super) stores: [Store; 2],
    partition: Arc<Partition>,
    hand: SimulatedClock,
    recovery_tasks: TaskGroup,
}

struct Partition(Stream);

impl StreamOwner for Partition {
    fn checkpoint(&self, _: CheckpointRequest) -> (u64, CheckpointReply) {
        let state = Bytes::from_static(b"state");
        (self.0.end(), CheckpointReply::Write(NewCheckpoint { state, ..NewCheckpoint::default() }))
    }

    fn high_watermark_advanced(&self, _: u64) {}
}

pub(super) fn batch(offsets: Range<u64>, records: u32) -> Batch {
    let payload = Bytes::from(vec![7; BATCH_BYTES]).into();
    Batch { first: offsets.start, end: offsets.end, records, max_timestamp_ms: START_MS, payload }
}

pub(super) async fn register(metadata: &MetadataClient, node: NodeId, random: &Random) {
    metadata.propose(registration(node, random.uuid(), "localhost", 9091 + node.get() as u16)).await.unwrap();
}

async fn create_partition(metadata: &MetadataClient, streams: &Streams, id: TopicId) -> Arc<Partition> {
    let (name, configs) = (TOPIC.to_owned(), Vec::new());
    let create = CreateTopic { name, id, replication_factor: 1, configs, leaders: vec![NODE] };
    metadata.propose(create).await.unwrap();
    let created = *metadata.image().partition(id, 0).unwrap();
    let partition = Arc::new(Partition(streams.stream(created.data, created.meta).unwrap()));
    let owner: Weak<Partition> = Arc::downgrade(&partition);
    partition.0.attach(owner);
    partition
}

impl Broker {
    pub(super) async fn start() -> Self {
        let (fixture, tasks) = (Fixture::new(1).await, TaskGroup::new());
        let (clock, random) = (fixture.clock.clone(), fixture.random.clone());
        let backends = [1, 2].map(|seed| SimulatedStore::new(seed, StoreFaults::default(), clock.clone()));
        let stores = backends
            .each_ref()
            .map(|it| it.attach(&StoreOptions::default(), clock.clone(), random.clone()).0);
        let metadata = fixture.follow(fixture.start_quorum(&tasks).await, &tasks).await;
        register(&metadata, NODE, &random).await;
        let wal =
            open_wal(&fixture.disk, Identity { cluster: 7, disk: 1, owner: NODE.get() }, 32 << 20).await;
        let parts = StreamsParts {
            stores: StoreSet::new(stores[0].clone(), Some(stores[1].clone())),
            disk: DiskId(random.uuid()),
            ..fixture.parts(NODE, wal, &metadata, &tasks)
        };
        let streams_config =
            StreamsConfig { upload_age: Duration::from_secs(3600), ..StreamsConfig::default() };
        let streams = Streams::open(streams_config.clone(), parts).await.unwrap();
        let partition = create_partition(&metadata, &streams, TopicId(random.uuid())).await;
        let journal = JournalConfig { interval: Some(Duration::from_secs(33)), ..JournalConfig::default() };
        let parts = RecoveryParts { journal, streams_config, streams, metadata, clock, random };
        let recovery_tasks = TaskGroup::new();
        let recovery = Recovery::start(parts, &recovery_tasks);
        Self { recovery, backends, stores, partition, hand: fixture.hand, recovery_tasks }
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.recovery.parts.metadata.image()
    }

    /// Writes ten records to the WAL.
    pub(super) async fn write(&self) {
        let stream = &self.partition.0;
        let lsn = stream.append(batch(stream.end()..stream.end() + 10, 10), BATCH_BYTES).unwrap();
        stream.durable(lsn).await.unwrap();
    }

    /// Uploads ten records as an object of their own, and returns its key.
    pub(super) async fn upload(&self) -> String {
        self.write().await;
        self.recovery.parts.streams.flush().await.unwrap();
        object_key(self.image().last_range(self.partition.0.id()).unwrap().object)
    }

    /// Deletes the topic, and lets the deletion delay of its objects pass.
    pub(super) async fn delete_topic(&self) {
        let id = self.image().topics().next().unwrap().id;
        self.recovery.parts.metadata.propose(DeleteTopic { id, now_ms: 0 }).await.unwrap();
    }

    pub(super) async fn trim(&self, start: u64) {
        self.partition.0.trim(start).await.unwrap();
    }

    pub(super) fn pass(&self, duration: Duration) {
        self.hand.advance(duration.as_millis() as i64);
    }

    pub(super) fn pass_deletion_delay(&self) {
        self.hand.advance(self.recovery.parts.streams_config.removal_delay_ms + 1);
    }

    /// Uses up the object ids of one folder.
    pub(super) async fn skip_folder(&self) {
        let parts = &self.recovery.parts;
        let (node, broker_epoch) = parts.streams.registration();
        let count = aquifer_image::OBJECTS_PER_FOLDER as u32;
        let prepare = PrepareObjects { node, broker_epoch, count, now_ms: START_MS, time_limit_ms: 1 };
        parts.metadata.propose(prepare).await.unwrap();
    }

    pub(super) async fn stop_recovery(&self) {
        self.recovery_tasks.shutdown(Duration::from_secs(60)).await.unwrap();
    }

    /// The end of the partition's uploaded records in an image.
    pub(super) fn end_in(&self, image: &Image) -> u64 {
        image.stream(self.partition.0.id()).unwrap().end
    }

    pub(super) async fn wait_for(&self, condition: impl Fn(&Image) -> bool) {
        let mut changes = self.recovery.parts.metadata.changes();
        let reached = timeout(Duration::from_secs(300), changes.wait_for(|image| condition(image))).await;
        assert!(matches!(reached, Ok(Ok(_))), "the metadata did not reach the expected state");
    }

    /// Waits for a restore point that begins after this call.
    pub(super) async fn next_point(&self) -> LogIndex {
        self.hand.advance(1);
        let now = self.image().applied();
        self.wait_for(|image| image.restore_point().is_some_and(|point| point.id > now)).await;
        self.image().restore_point().unwrap().id
    }

    /// Responds late to the next attempt at a restore point, and returns whether the attempt succeeds.
    pub(super) async fn delay_point(&self, delay: Duration) -> bool {
        let permit = self.partition.0.coordinator_permit().await;
        let before = self.image().restore_point();
        self.wait_for(|image| image.open_point().is_some()).await;
        let ended = || self.wait_for(|image| image.open_point().is_none());
        let _ = timeout(delay, ended()).await;
        drop(permit);
        ended().await;
        self.image().restore_point() != before
    }

    pub(super) async fn plan(&self, options: RestoreOptions) -> Result<RestorePlan> {
        RestorePlan::new(self.recovery.parts.streams.stores(), options).await
    }

    pub(super) async fn verify(&self, options: VerifyOptions) -> VerifyReport {
        self.recovery.verify(options, &watch::Sender::default()).await.unwrap()
    }

    /// The key of a restore point in the first store.
    pub(super) fn point_key(&self, point: LogIndex) -> String {
        let prefix = format!("cluster-journal/{:020}.", point.get());
        self.backends[0].objects().into_keys().find(|key| key.starts_with(&prefix)).unwrap()
    }

    /// Inverts one byte of an object in the first store.
    pub(super) async fn damage(&self, key: &str, position: usize) {
        let mut content = self.stores[0].get(key).await.unwrap().to_vec();
        content[position] ^= 0xff;
        self.backends[0].remove(key);
        self.stores[0].put_new(key, vec![Bytes::from(content)]).await.unwrap();
    }
}
