//! A machine that outlives its node: a disk, a store and a quorum's storage.

use std::{sync::Arc, time::Duration};

use aquifer_client::MetadataClient;
use aquifer_controller::place;
use aquifer_coordinator::{Parts, partition_for};
use aquifer_fixture::{Fixture, NODE, START_MS, open_wal, register, start_streams};
use aquifer_groups::{GroupConfig, GroupError, Groups, OFFSETS_TOPIC};
use aquifer_image::{CreateTopic, DeleteTopic, Image, MovePartition, MovePartitions};
use aquifer_partition::{
    AppendRequest, Partition, Partitions, PartitionsConfig, ReadRequest, VerificationGuard, describe,
};
use aquifer_quorum::Quorum;
use aquifer_record::{BatchBuilder, Batches, Compression, NewRecord, Records};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_share_state::{SHARE_STATE_TOPIC, ShareStates};
use aquifer_stream::{Streams, StreamsConfig, StreamsParts};
use aquifer_types::{DiskId, NodeId, TopicId};
use aquifer_wal::Identity;
use bytes::Bytes;
use uuid::Uuid;

/// A small number, so that the partitions open quickly.
pub(crate) const OFFSETS_PARTITIONS: usize = 5;
/// The id of the topic `t`.
pub(crate) const TOPIC_ID: TopicId = TopicId(Uuid::from_u128(7));
const STOP_LIMIT: Duration = Duration::from_secs(60);

pub(crate) struct Machine {
    pub(crate) fixture: Fixture,
    disk_id: DiskId,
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
        let fixture = Fixture::new(seed).await;
        Self { disk_id: DiskId(fixture.random.uuid()), fixture }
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
        let (fixture, tasks) = (&self.fixture, TaskGroup::new());
        let (clock, random) = (fixture.clock.clone(), fixture.random.clone());
        let quorum = fixture.start_quorum(&tasks).await;
        let metadata = fixture.follow(quorum.clone(), &tasks).await;
        register(&metadata, NODE, &random).await;
        if let Some(topic) = without {
            let id = metadata.image().topic_by_name(topic).expect("it is there").id;
            metadata.propose(DeleteTopic { id, now_ms: START_MS }).await.expect("deleted");
        }
        let identity = Identity { cluster: 1, disk: self.disk_id.0.as_u128(), owner: NODE.0 };
        let wal = open_wal(&fixture.disk, identity, 32 << 20).await;
        let parts =
            StreamsParts { disk: self.disk_id, describe, ..fixture.parts(NODE, wal, &metadata, &tasks) };
        let streams = start_streams(StreamsConfig::default(), parts).await;
        let partitions = Partitions::start(
            PartitionsConfig::new(NODE),
            streams.clone(),
            metadata.clone(),
            clock.clone(),
            &tasks,
        );
        let parts =
            Parts { node: NODE, partitions: partitions.clone(), metadata: metadata.clone(), clock, random };
        let share_states =
            ShareStates::start(config.options.share_state.clone(), parts.clone(), None, &tasks);
        let groups = Groups::start(config, parts, share_states.clone(), None, &tasks);
        let random = fixture.random.clone();
        Node { groups, share_states, partitions, metadata, streams, quorum, tasks, random }
    }

    /// Stops the node, and replaces the machine by a new one that is restored from the store.
    pub(crate) async fn restore(&mut self, node: Node) {
        node.streams.flush().await.expect("uploaded");
        let newest = node.metadata.image();
        node.kill().await;
        self.fixture.restore_from(&newest, self.fixture.clock.wall_ms());
    }

    /// Kills the node, and makes it the only voter of a new quorum.
    pub(crate) async fn force_quorum(&mut self, node: Node) {
        let metadata = node.metadata.clone();
        node.kill().await;
        self.crash();
        let mut image = Image::clone(&metadata.image());
        image.survive(None);
        self.fixture.replace_metadata(&image);
    }

    /// Cuts the power.
    pub(crate) fn crash(&self) {
        self.fixture.disk.crash();
        self.fixture.storage.crash();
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
        self.metadata.propose(DeleteTopic { id, now_ms: START_MS }).await.expect("deleted");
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
        register(&self.metadata, other, &self.random).await;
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
