//! A test machine with the dependencies of partitions: a simulated disk, an in-memory store and a single-node
//! quorum.

use std::sync::Arc;
use std::time::Duration;

use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::{
    AlterConfigs, ConfigResource, CreateTopic, DeleteTopic, Endpoint, Image, OfferMirror, Outcome,
    RegisterBroker, Restore, SecurityProtocol,
};
use aquifer_objects::{SimulatedStore, Store, StoreFaults, StoreOptions};
use aquifer_partition::{Partition, Partitions, PartitionsConfig, describe};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Clock, Random, SimulatedClock, TaskGroup};
use aquifer_spool::{Spool, SpoolConfig, SpoolFiles, SpoolParts};
use aquifer_stream::{Durability, Mirroring, Streams, StreamsConfig, StreamsParts};
use aquifer_types::{BrokerEpoch, DiskId, NodeId, TopicId};
use aquifer_wal::{Identity, WalConfig};

/// A timeout that only a bug can reach.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// When the clock of every test starts.
pub(crate) const START_MS: i64 = 1_700_000_000_000;
/// The node under test.
pub(crate) const NODE: NodeId = NodeId(1);

/// A second node.
pub(crate) const OTHER: NodeId = NodeId(2);

/// The state that survives a process restart.
pub(crate) struct Machine {
    pub(crate) disk: SimulatedDisk,
    /// The disk of the spool, if the machine has one.
    pub(crate) spool_disk: Option<SimulatedDisk>,
    pub(crate) store: Store,
    pub(crate) random: Random,
    /// The stream settings of all brokers.
    pub(crate) streams: StreamsConfig,
    metadata: MemoryStorage,
    pub(crate) clock: Clock,
    /// Moves the wall clock.
    pub(crate) hand: SimulatedClock,
    /// How the WAL is mirrored. If set, [`OTHER`] registers as a mirror.
    pub(crate) mirroring: Option<Mirroring>,
    /// A topic that is deleted after a starting broker has recovered its WAL, and before it opens its partitions.
    pub(crate) deleted_during_start: Option<TopicId>,
    /// The feature levels at the first start.
    pub(crate) features: Vec<(String, i16)>,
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
        let (clock, hand) = Clock::simulated(START_MS);
        let random = Random::seeded(seed);
        let options = StoreOptions::default();
        let store =
            aquifer_objects::open("memory://", &options, clock.clone(), random.clone()).await.unwrap();
        let disk = SimulatedDisk::new(seed, SimulatedFaults::default());
        let streams = StreamsConfig::default();
        Self {
            disk,
            store,
            random,
            streams,
            metadata: MemoryStorage::new(),
            clock,
            hand,
            spool_disk: None,
            mirroring: None,
            deleted_during_start: None,
            features: aquifer_image::features::newest_levels(),
        }
    }

    /// Creates a machine whose brokers acknowledge records only after their object is committed.
    pub(crate) async fn durable_in_store(seed: u64) -> Self {
        let upload_age = Duration::from_millis(20);
        let streams = StreamsConfig { durability: Durability::Store, upload_age, ..StreamsConfig::default() };
        Self { streams, ..Self::new(seed).await }
    }

    /// The same as [`new`](Self::new), with a store that counts its requests and can be made slow.
    pub(crate) async fn with_simulated_store(seed: u64) -> (Self, SimulatedStore) {
        let machine = Self::new(seed).await;
        let simulated = SimulatedStore::new(seed, StoreFaults::default(), machine.clock.clone());
        let (store, _) =
            simulated.attach(&StoreOptions::default(), machine.clock.clone(), Random::seeded(seed));
        (Self { store, ..machine }, simulated)
    }

    /// Starts a process, which recovers the data of the previous process.
    pub(crate) async fn start(&self) -> Node {
        self.start_with(PartitionsConfig::new(NODE)).await
    }

    pub(crate) async fn start_with(&self, config: PartitionsConfig) -> Node {
        let tasks = TaskGroup::new();
        let router = Router::new(self.random.clone());
        let formation = Formation::Bootstrap([(NODE, String::new())].into());
        let quorum = QuorumConfig::new(NODE, Storage::Memory(self.metadata.clone()), formation);
        let quorum = QuorumConfig { features: self.features.clone(), ..quorum };
        let quorum = Quorum::start(quorum, router.endpoint(NODE), &self.random, &tasks).await.unwrap();
        router.attach(&quorum);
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
        let metadata = MetadataClient::start(quorum.clone(), ClientConfig::default(), &self.random, &tasks)
            .await
            .unwrap();
        let epoch = self.register(&metadata, id).await;
        if self.mirroring.is_some() {
            let broker_epoch = self.register(&metadata, OTHER).await;
            let offer = OfferMirror { node: OTHER, broker_epoch, disk: DiskId(self.random.uuid()) };
            metadata.propose(offer).await.unwrap();
        }
        let identity = Identity { cluster: 1, disk: 1, owner: id.get() };
        let wal = WalConfig { capacity_bytes: 16 << 20, ..WalConfig::default() };
        let wal = aquifer_wal::open(wal, disk.attach().unwrap(), identity).await.unwrap();
        let parts = StreamsParts {
            spool: self.start_spool(&metadata, epoch, &tasks).await,
            wal,
            stores: self.store.clone().into(),
            metadata: metadata.clone(),
            node: id,
            broker_epoch: epoch,
            disk: DiskId::ZERO,
            mirroring: self.mirroring.clone(),
            describe,
            clock: self.clock.clone(),
            tasks: tasks.clone(),
        };
        let streams = Streams::open(self.streams.clone(), parts).await.unwrap();
        aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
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

    async fn register(&self, metadata: &MetadataClient, node: NodeId) -> BrokerEpoch {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "127.0.0.1".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let incarnation = self.random.uuid();
        let register = RegisterBroker::new(node, incarnation, vec![endpoint], None);
        let Outcome::BrokerRegistered { epoch } = metadata.propose(register).await.unwrap() else {
            panic!("registering is answered with an epoch");
        };
        epoch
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
        let mut image = Image::clone(&newest);
        image.restore(Restore {
            newest: &newest,
            brokers: &[NODE].into(),
            generation: newest.generations().confirmed.unwrap(),
            keeps_other_store: false,
            now_ms: START_MS,
        });
        self.disk = SimulatedDisk::new(0, SimulatedFaults::default());
        self.metadata = MemoryStorage::new();
        aquifer_quorum::create_in_memory(&self.metadata, NODE, "", &image).unwrap();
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
