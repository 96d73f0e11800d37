//! A test machine with the dependencies of partitions: a simulated disk, an in-memory store and a single-node
//! quorum.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_disk::SimulatedDisk;
use aquifer_fixture::{Fixture, open_wal, register, start_streams};
pub(crate) use aquifer_fixture::{NODE, START_MS};
use aquifer_image::{AlterConfigs, ConfigResource, CreateTopic, DeleteTopic, OfferMirror};
use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
use aquifer_partition::{Partition, Partitions, PartitionsConfig, describe};
use aquifer_quorum::Quorum;
use aquifer_runtime::{Random, TaskGroup};
use aquifer_spool::{Spool, SpoolConfig, SpoolFiles, SpoolParts};
use aquifer_stream::{Durability, Mirroring, Streams, StreamsConfig, StreamsParts};
use aquifer_types::{BrokerEpoch, DiskId, NodeId, TopicId};
use aquifer_wal::Identity;

/// A timeout that only a bug can reach.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// A second node.
pub(crate) const OTHER: NodeId = NodeId(2);

/// The state that survives a process restart.
pub(crate) struct Machine {
    fixture: Fixture,
    /// The disk of the spool, if the machine has one.
    pub(crate) spool_disk: Option<SimulatedDisk>,
    /// The stream settings of all brokers.
    pub(crate) streams: StreamsConfig,
    /// How the WAL is mirrored. If set, [`OTHER`] registers as a mirror.
    pub(crate) mirroring: Option<Mirroring>,
    /// A topic that is deleted after a starting broker has recovered its WAL, and before it opens its partitions.
    pub(crate) deleted_during_start: Option<TopicId>,
}

impl Deref for Machine {
    type Target = Fixture;

    fn deref(&self) -> &Fixture {
        &self.fixture
    }
}

impl DerefMut for Machine {
    fn deref_mut(&mut self) -> &mut Fixture {
        &mut self.fixture
    }
}

/// A broker process on a machine.
pub(crate) struct Node {
    pub(crate) partitions: Partitions,
    pub(crate) streams: Streams,
    pub(crate) metadata: MetadataClient,
    random: Random,
    quorum: Quorum,
    tasks: TaskGroup,
}

impl Machine {
    pub(crate) async fn new(seed: u64) -> Self {
        let (fixture, streams) = (Fixture::new(seed).await, StreamsConfig::default());
        Self { fixture, streams, spool_disk: None, mirroring: None, deleted_during_start: None }
    }

    /// Creates a machine whose brokers acknowledge records only after their object is committed.
    pub(crate) async fn durable_in_store(seed: u64) -> Self {
        let upload_age = Duration::from_millis(20);
        let streams = StreamsConfig { durability: Durability::Store, upload_age, ..StreamsConfig::default() };
        Self { streams, ..Self::new(seed).await }
    }

    /// The same as [`new`](Self::new), with a store that counts its requests and can be made slow.
    pub(crate) async fn with_simulated_store(seed: u64) -> (Self, SimulatedStore) {
        let mut machine = Self::new(seed).await;
        let simulated = SimulatedStore::new(seed, StoreFaults::default(), machine.clock.clone());
        (machine.store, _) =
            simulated.attach(&StoreOptions::default(), machine.clock.clone(), Random::seeded(seed));
        (machine, simulated)
    }

    /// Starts a process, which recovers the data of the previous process.
    pub(crate) async fn start(&self) -> Node {
        self.start_with(PartitionsConfig::new(NODE)).await
    }

    pub(crate) async fn start_with(&self, config: PartitionsConfig) -> Node {
        let tasks = TaskGroup::new();
        let quorum = self.start_quorum(&tasks).await;
        self.broker(config, quorum, &self.disk, tasks).await
    }

    /// Starts a second broker, [`OTHER`], beside `first`: a disk of its own, the same store and quorum.
    pub(crate) async fn join(&self, first: &Node, disk: &SimulatedDisk) -> Node {
        self.broker(PartitionsConfig::new(OTHER), first.quorum.clone(), disk, TaskGroup::new()).await
    }

    async fn broker(
        &self,
        config: PartitionsConfig,
        quorum: Quorum,
        disk: &SimulatedDisk,
        tasks: TaskGroup,
    ) -> Node {
        let id = config.node;
        let metadata = self.follow(quorum.clone(), &tasks).await;
        let epoch = register(&metadata, id, &self.random).await;
        if self.mirroring.is_some() {
            let broker_epoch = register(&metadata, OTHER, &self.random).await;
            let offer = OfferMirror { node: OTHER, broker_epoch, disk: DiskId(self.random.uuid()) };
            metadata.propose(offer).await.unwrap();
        }
        let wal = open_wal(disk, Identity { cluster: 1, disk: 1, owner: id.get() }, 16 << 20).await;
        let (spool, mirroring) = (self.start_spool(&metadata, epoch, &tasks).await, self.mirroring.clone());
        let parts = StreamsParts { spool, mirroring, describe, ..self.parts(id, wal, &metadata, &tasks) };
        let streams = start_streams(self.streams.clone(), parts).await;
        if let Some(id) = self.deleted_during_start {
            assert!(streams.stats().unoffloaded_bytes > 0, "the WAL had no records to recover");
            metadata.propose(DeleteTopic { id, now_ms: START_MS }).await.unwrap();
        }
        let partitions =
            Partitions::start(config, streams.clone(), metadata.clone(), self.clock.clone(), &tasks);
        let node = Node { partitions, streams, metadata, random: self.random.clone(), quorum, tasks };
        node.wait_open().await;
        node
    }

    async fn start_spool(
        &self,
        metadata: &MetadataClient,
        broker_epoch: BrokerEpoch,
        tasks: &TaskGroup,
    ) -> Option<Spool> {
        let (disk, cluster) = (self.spool_disk.as_ref()?, metadata.image().cluster_id()?);
        disk.kill();
        let files = SpoolFiles::open(&SpoolConfig::default(), disk.attach().unwrap(), cluster).await.unwrap();
        let parts = SpoolParts {
            cache: None,
            files: Some(files),
            peers: None,
            metadata: metadata.clone(),
            node: NODE,
            broker_epoch,
            min_copies: 1,
            accept_missing: false,
            tasks: tasks.clone(),
        };
        Some(Spool::start(parts).await.unwrap())
    }

    /// Kills a process like `kill -9`: disk writes in flight complete, and nothing else happens.
    pub(crate) async fn kill(&self, node: Node) {
        self.disk.kill();
        node.end().await;
    }

    /// Kills a process, and replaces the machine with one that is restored from the store.
    pub(crate) async fn restore(&mut self, node: Node) {
        let newest = node.metadata.image();
        self.kill(node).await;
        self.restore_from(&newest, START_MS);
    }

    /// Kills a process by cutting the power.
    pub(crate) async fn crash(&self, node: Node) {
        self.disk.crash();
        node.end().await;
    }
}

impl Node {
    async fn end(self) {
        self.tasks.stopping().cancel();
        self.quorum.shutdown().await;
        self.tasks.shutdown(PATIENCE).await.expect("all tasks watch the group");
    }

    /// Makes the metadata quorum unavailable while the process keeps running.
    pub(crate) async fn lose_quorum(&self) {
        self.quorum.shutdown().await;
    }

    /// Waits until all partitions that this node leads are open.
    pub(crate) async fn wait_open(&self) {
        let mut changes = self.partitions.changes();
        tokio::time::timeout(PATIENCE, async {
            while !self.partitions.all_open() {
                changes.changed().await.expect("the registry lives");
            }
        })
        .await
        .expect("partitions open");
    }

    /// Creates a topic with replication factor 1, and returns its partition 0.
    pub(crate) async fn create(
        &self,
        name: &str,
        partitions: usize,
        configs: &[(&str, &str)],
    ) -> Arc<Partition> {
        self.create_replicated(name, partitions, 1, configs).await
    }

    /// Creates a topic with the given replication factor, and returns its partition 0.
    pub(crate) async fn create_replicated(
        &self,
        name: &str,
        partitions: usize,
        replication_factor: i16,
        configs: &[(&str, &str)],
    ) -> Arc<Partition> {
        let id = TopicId(self.random.uuid());
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        let leaders = vec![NODE; partitions];
        let create = CreateTopic { name: name.to_owned(), id, replication_factor, configs, leaders };
        self.metadata.propose(create).await.unwrap();
        self.partitions.get(id, 0).expect("a new partition is there at once")
    }

    pub(crate) async fn delete(&self, topic: TopicId, now_ms: i64) {
        self.metadata.propose(DeleteTopic { id: topic, now_ms }).await.unwrap();
    }

    pub(crate) async fn set(&self, topic: &str, name: &str, value: &str) {
        let resource = ConfigResource::Topic(topic.to_owned());
        let changes = vec![(name.to_owned(), Some(value.to_owned()))];
        self.metadata.propose(AlterConfigs { resource, changes, expected: Vec::new() }).await.unwrap();
    }

    /// Partition 0 of a topic.
    pub(crate) fn get(&self, topic: &str) -> Arc<Partition> {
        self.partitions.get_by_name(topic, 0).unwrap()
    }
}
