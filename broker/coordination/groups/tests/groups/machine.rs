//! A machine that outlives its node: a disk, a store and a quorum's storage.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_controller::place;
use aquifer_coordinator::{Parts, partition_for};
use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_groups::{GroupConfig, GroupError, Groups, OFFSETS_TOPIC};
use aquifer_image::{
    CreateTopic, DeleteTopic, Endpoint, Image, MovePartition, MovePartitions, Outcome, RegisterBroker,
    Restore, SecurityProtocol,
};
use aquifer_objects::{Store, StoreOptions};
use aquifer_partition::{
    AppendRequest, Partition, Partitions, PartitionsConfig, ReadRequest, VerificationGuard,
};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_record::{BatchBuilder, Batches, Compression, NewRecord, Records};
use aquifer_runtime::{Clock, Random, TaskGroup};
use aquifer_share_state::{SHARE_STATE_TOPIC, ShareStates};
use aquifer_stream::{Streams, StreamsConfig, StreamsParts};
use aquifer_types::{DiskId, NodeId, TopicId};
use aquifer_wal::{Identity, WalConfig};
use bytes::Bytes;
use uuid::Uuid;

const NODE: NodeId = NodeId(1);
/// A small number, so that the partitions open quickly.
pub(crate) const OFFSETS_PARTITIONS: usize = 5;
/// The id of the topic `t`.
pub(crate) const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(7));
const STOP_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Machine {
    pub(crate) disk: SimulatedDisk,
    disk_id: DiskId,
    metadata: MemoryStorage,
    store: Store,
    clock: Clock,
    random: Random,
}

pub(crate) struct Node {
    pub(crate) groups: Groups,
    pub(crate) share_states: ShareStates,
    partitions: Partitions,
    pub(crate) metadata: MetadataClient,
    streams: Streams,
    quorum: Quorum,
    tasks: TaskGroup,
    random: Random,
}

impl Machine {
    pub(crate) async fn new(seed: u64) -> Self {
        let random = Random::seeded(seed);
        let (clock, _) = Clock::simulated(1_700_000_000_000);
        let options = StoreOptions::default();
        let store = aquifer_objects::open("memory://", &options, clock.clone(), random.clone()).await;
        Self {
            disk: SimulatedDisk::new(seed, SimulatedFaults::default()),
            disk_id: DiskId(random.uuid()),
            metadata: MemoryStorage::new(),
            store: store.expect("memory is always there"),
            clock,
            random,
        }
    }

    /// A node with its offsets topic and a topic `t`, its groups loaded.
    pub(crate) async fn start(&self, config: GroupConfig) -> Node {
        let node = self.start_with(config, None).await;
        if node.metadata.image().topic_by_name("t").is_none() {
            node.create("t", 1, &[]).await;
        }
        self.loaded(node).await
    }

    /// Starts a node, and deletes `topic` before the group coordinator runs.
    pub(crate) async fn start_without(&self, topic: &str) -> Node {
        let node = self.start_with(GroupConfig::default(), Some(topic)).await;
        self.loaded(node).await
    }

    /// A node with the topics that the machine already has.
    pub(crate) async fn restart(&self) -> Node {
        let node = self.start_with(GroupConfig::default(), None).await;
        self.loaded(node).await
    }

    async fn loaded(&self, node: Node) -> Node {
        if node.metadata.image().topic_by_name(OFFSETS_TOPIC).is_none() {
            node.create(OFFSETS_TOPIC, OFFSETS_PARTITIONS, &[("cleanup.policy", "compact")]).await;
        }
        loop {
            match node.groups.describe("orders").await {
                Ok(_) | Err(GroupError::GroupIdNotFound) => return node,
                Err(GroupError::CoordinatorLoadInProgress | GroupError::NotCoordinator) => {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                Err(error) => panic!("the coordinator does not come up: {error}"),
            }
        }
    }

    pub(crate) async fn start_without_offsets_topic(&self) -> Node {
        self.start_with(GroupConfig::default(), None).await
    }

    async fn start_with(&self, config: GroupConfig, without: Option<&str>) -> Node {
        let tasks = TaskGroup::new();
        let router = Router::new(self.random.clone());
        let formation = Formation::Bootstrap(BTreeMap::from([(NODE, String::new())]));
        let quorum_config = QuorumConfig::new(NODE, Storage::Memory(self.metadata.clone()), formation);
        let quorum =
            Quorum::start(quorum_config, router.endpoint(NODE), &self.random, &tasks).await.expect("quorum");
        router.attach(&quorum);
        let metadata = MetadataClient::start(quorum.clone(), ClientConfig::default(), &self.random, &tasks)
            .await
            .expect("a view");
        let register = RegisterBroker::new(NODE, self.random.uuid(), vec![endpoint()], None);
        let Ok(Outcome::BrokerRegistered { epoch }) = metadata.propose(register).await else {
            panic!("the broker registers")
        };
        if let Some(topic) = without {
            let id = metadata.image().topic_by_name(topic).expect("it is there").id;
            metadata.propose(DeleteTopic { id, now_ms: 1_700_000_000_000 }).await.expect("deleted");
        }
        let identity = Identity { cluster: 1, disk: self.disk_id.0.as_u128(), owner: NODE.0 };
        let wal_config = WalConfig { capacity_bytes: 32 << 20, ..WalConfig::default() };
        let disk = self.disk.attach().expect("the last process is gone");
        let parts = StreamsParts {
            spool: None,
            wal: aquifer_wal::open(wal_config, disk, identity).await.expect("a readable WAL"),
            stores: self.store.clone().into(),
            metadata: metadata.clone(),
            node: NODE,
            broker_epoch: epoch,
            disk: self.disk_id,
            mirroring: None,
            describe: aquifer_partition::describe,
            clock: self.clock.clone(),
            tasks: tasks.clone(),
        };
        let streams = Streams::open(StreamsConfig::default(), parts).await.expect("streams");
        aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
        let partitions = Partitions::start(
            PartitionsConfig::new(NODE),
            streams.clone(),
            metadata.clone(),
            self.clock.clone(),
            &tasks,
        );
        let parts = Parts {
            node: NODE,
            partitions: partitions.clone(),
            metadata: metadata.clone(),
            clock: self.clock.clone(),
            random: self.random.clone(),
        };
        let share_states =
            ShareStates::start(config.options.share_state.clone(), parts.clone(), None, &tasks);
        let groups = Groups::start(config, parts, share_states.clone(), None, &tasks);
        Node {
            groups,
            share_states,
            partitions,
            metadata,
            streams,
            quorum,
            tasks,
            random: self.random.clone(),
        }
    }

    /// Stops the node, and replaces the machine by a new one that is restored from the store.
    pub(crate) async fn restore(&mut self, node: Node) {
        node.streams.flush().await.expect("uploaded");
        let newest = node.metadata.image();
        node.kill().await;
        let mut image = Image::clone(&newest);
        image.restore(Restore {
            newest: &newest,
            brokers: &[NODE].into(),
            generation: newest.generations().confirmed.expect("the store has a generation"),
            keeps_other_store: false,
            now_ms: self.clock.wall_ms(),
        });
        self.disk = SimulatedDisk::new(0, SimulatedFaults::default());
        self.metadata = MemoryStorage::new();
        aquifer_quorum::create_in_memory(&self.metadata, NODE, "", &image).expect("created");
    }

    /// Kills the node, and makes it the only voter of a new quorum.
    pub(crate) async fn force_quorum(&mut self, node: Node) {
        let metadata = node.metadata.clone();
        node.kill().await;
        self.crash();
        let mut image = Image::clone(&metadata.image());
        image.survive(None);
        self.metadata = MemoryStorage::new();
        aquifer_quorum::create_in_memory(&self.metadata, NODE, "", &image).expect("created");
    }

    /// Cuts the power.
    pub(crate) fn crash(&self) {
        self.disk.crash();
        self.metadata.crash();
    }
}

fn endpoint() -> Endpoint {
    Endpoint {
        listener: "PLAINTEXT".to_owned(),
        host: "127.0.0.1".to_owned(),
        port: 9092,
        security: SecurityProtocol::Plaintext,
    }
}

impl Node {
    async fn create(&self, name: &str, partitions: usize, configs: &[(&str, &str)]) {
        let configs = configs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let create = CreateTopic {
            name: name.to_owned(),
            id: if name == "t" { TOPIC_ID } else { TopicId(self.random.uuid()) },
            replication_factor: 1,
            configs: configs.collect(),
            leaders: place(&self.metadata.image(), partitions).expect("a broker is registered"),
        };
        self.metadata.propose(create).await.expect("created");
    }

    pub(crate) async fn delete_topic(&self, name: &str) {
        let id = self.metadata.image().topic_by_name(name).expect("it is there").id;
        self.metadata.propose(DeleteTopic { id, now_ms: 1_700_000_000_000 }).await.expect("deleted");
    }

    /// The node's current verification guard.
    pub(crate) fn verification_guard(&self) -> VerificationGuard {
        self.partitions.verification_guard()
    }

    pub(crate) fn partition_of(&self, group_id: &str) -> Arc<Partition> {
        let index = partition_for(group_id, OFFSETS_PARTITIONS as u32);
        self.partitions.get_by_name(OFFSETS_TOPIC, index).expect("open")
    }

    /// The log start offset of the first partition of `__share_group_state`.
    pub(crate) fn share_log_start(&self) -> i64 {
        self.partitions.get_by_name(SHARE_STATE_TOPIC, 0).expect("open").log_start_offset()
    }

    /// Moves a group's partition to a broker that is not running, and waits until it has left this node.
    pub(crate) async fn move_away(&self, group_id: &str) {
        let other = NodeId(2);
        let register = RegisterBroker::new(other, self.random.uuid(), vec![endpoint()], None);
        self.metadata.propose(register).await.expect("the broker registers");
        let partition = self.partition_of(group_id);
        let (topic, index) = (partition.id().topic_id, partition.id().index);
        let moves = vec![MovePartition { topic, index, to: Some(other), replicas: None }];
        self.metadata.propose(MovePartitions { moves }).await.expect("asked");
        while !partition.is_closed() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    /// Writes records directly to the partition, bypassing the coordinator.
    pub(crate) fn append(&self, group_id: &str, records: &[(&[u8], Option<&[u8]>)]) {
        let mut batch = BatchBuilder::new(Compression::None);
        for (key, value) in records {
            batch.push(NewRecord { timestamp_ms: 0, key: Some(key), value: *value, headers: &[] });
        }
        let appended = self.partition_of(group_id).append(batch.build(), &AppendRequest::coordinator());
        appended.expect("appended");
    }

    /// All records of a group's partition, as keys and values.
    pub(crate) async fn records(&self, group_id: &str) -> Vec<(Bytes, Option<Bytes>)> {
        let partition = self.partition_of(group_id);
        let (mut offset, mut records) = (partition.log_start_offset(), Vec::new());
        while offset < partition.high_watermark() {
            let read = partition.read(&ReadRequest::new(offset, 1 << 20)).await.expect("read");
            for (header, batch) in read.records.into_iter().flat_map(Batches::new).map(Result::unwrap) {
                let all = Records::new(&batch).expect("a batch").map(Result::unwrap);
                let new = all.filter(|record| record.offset >= offset);
                records.extend(new.map(|record| (record.key.expect("a key"), record.value)));
                offset = header.end_offset();
            }
        }
        records
    }

    /// Stops as an operator would.
    pub(crate) async fn stop(self) {
        self.streams.shutdown(STOP_LIMIT).await.expect("everything is offloaded");
        self.kill().await;
    }

    /// Kills the node without offloading.
    pub(crate) async fn kill(self) {
        self.quorum.shutdown().await;
        self.tasks.shutdown(STOP_LIMIT).await.expect("every task ends");
    }
}
