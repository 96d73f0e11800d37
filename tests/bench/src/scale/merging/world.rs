//! The storage layer of one broker, with a simulated disk, a simulated store and a quorum in memory.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_checksum::{Checksum, SummedBytes};
use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::{
    CreateTopic, Endpoint, Image, ObjectState, RegisterBroker, SecurityProtocol, TrimStreams,
};
use aquifer_objects::{SimulatedStore, StoreFaults, StoreLatency, StoreOptions};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Clock, Random, SimulatedClock, TaskGroup};
use aquifer_stream::{
    Batch, CheckpointReply, CheckpointRequest, NewCheckpoint, Stream, StreamOwner, Streams, StreamsConfig,
    StreamsParts,
};
use aquifer_types::{DiskId, NodeId, ObjectId, StreamId, TopicId};
use aquifer_wal::{Identity, WalConfig};
use bytes::Bytes;
use tokio::time::{Instant, sleep};

use crate::BenchError;
use crate::scale::{BROKER_PARTITIONS, CHECKPOINT_BYTES, RECORD_BYTES, START_MS, failed};

pub(super) const LATENCY: StoreLatency =
    StoreLatency { get: Duration::from_millis(10), put: Duration::from_millis(500) };
/// The default `batch.size` of Kafka's producer.
pub(super) const BATCH_BYTES: usize = 16 << 10;
const NODE: NodeId = NodeId(1);
/// The WAL is smaller than by default, because the simulated disk is in memory.
const WAL_BYTES: u64 = 512 << 20;
const MIN_WAL_BYTES: u64 = 16 << 20;
/// The time that a broker gets for the requests that follow its start.
const SETTLE: Duration = Duration::from_secs(2);
const STOP_LIMIT: Duration = Duration::from_secs(600);

/// Everything that outlives the broker's process.
pub(super) struct World {
    /// The simulated broker has this many times fewer partitions and bytes than a whole one.
    pub(super) divisor: u64,
    pub(super) config: StreamsConfig,
    pub(super) store: SimulatedStore,
    /// The content of every batch.
    pub(super) payload: SummedBytes,
    disk: SimulatedDisk,
    disk_id: DiskId,
    topic: TopicId,
    quorum: Quorum,
    metadata: MetadataClient,
    tasks: TaskGroup,
    clock: Clock,
    hand: SimulatedClock,
    created: Instant,
    random: Random,
}

/// A running broker.
pub(super) struct Broker {
    pub(super) streams: Streams,
    pub(super) partitions: Vec<Arc<Partition>>,
    tasks: TaskGroup,
    /// The broker's number in the simulated store.
    process: u64,
}

/// A partition that writes a small checkpoint with every upload.
pub(super) struct Partition {
    pub(super) stream: Stream,
}

impl World {
    pub(super) async fn new(divisor: u64) -> Result<Self, BenchError> {
        let (tasks, random, (clock, hand)) =
            (TaskGroup::new(), Random::seeded(1), Clock::simulated(START_MS));
        let formation = Formation::Bootstrap(BTreeMap::from([(NODE, String::new())]));
        let config = QuorumConfig::new(NODE, Storage::Memory(MemoryStorage::new()), formation);
        let quorum = Quorum::start(config, Router::new(random.clone()).endpoint(NODE), &random, &tasks).await;
        let quorum = quorum.map_err(failed("start the quorum"))?;
        let metadata = MetadataClient::start(quorum.clone(), ClientConfig::default(), &random, &tasks).await;
        let store = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        store.set_latency(LATENCY);
        let (defaults, payload) = (StreamsConfig::default(), Bytes::from(vec![1; BATCH_BYTES]));
        Ok(Self {
            divisor,
            config: StreamsConfig {
                upload_bytes: defaults.upload_bytes / divisor,
                unoffloaded_max_bytes: defaults.unoffloaded_max_bytes / divisor,
                log_cache_bytes: defaults.log_cache_bytes / divisor,
                merged_object_bytes: defaults.merged_object_bytes / divisor,
                min_merge_rate: defaults.min_merge_rate / divisor,
                ..defaults
            },
            store,
            payload: SummedBytes::new(payload.clone(), Checksum::of(&payload)),
            disk: SimulatedDisk::new(1, SimulatedFaults::default()),
            disk_id: DiskId(random.uuid()),
            topic: TopicId(random.uuid()),
            quorum,
            metadata: metadata.map_err(failed("follow the metadata"))?,
            tasks,
            clock,
            hand,
            created: Instant::now(),
            random,
        })
    }

    pub(super) fn image(&self) -> Arc<Image> {
        self.metadata.image()
    }

    pub(super) fn data_stream(&self, partition: usize) -> StreamId {
        self.image().partition(self.topic, partition as i32).expect("the topic was created").data
    }

    /// Sets the wall clock to the simulated time, and returns it.
    pub(super) fn advance_clock(&self) -> i64 {
        self.hand.set(START_MS + self.created.elapsed().as_millis() as i64);
        self.clock.wall_ms()
    }

    /// Starts the broker, and creates its topic at the first start.
    pub(super) async fn start(&self) -> Result<Broker, BenchError> {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let register = RegisterBroker::new(NODE, self.random.uuid(), vec![endpoint], None);
        self.metadata.propose(register).await.map_err(failed("register the broker"))?;
        if self.image().topic(self.topic).is_none() {
            let (name, leaders) =
                ("load".to_owned(), vec![NODE; (BROKER_PARTITIONS / self.divisor) as usize]);
            let create =
                CreateTopic { name, id: self.topic, replication_factor: 1, configs: Vec::new(), leaders };
            self.metadata.propose(create).await.map_err(failed("create the topic"))?;
        }
        let (image, tasks) = (self.image(), TaskGroup::new());
        let (store, process) =
            self.store.attach(&self.store_options(), self.clock.clone(), self.random.clone());
        let wal = WalConfig {
            capacity_bytes: (WAL_BYTES / self.divisor).max(MIN_WAL_BYTES),
            needed: aquifer_stream::not_offloaded(&image),
            ..WalConfig::default()
        };
        let identity = Identity { cluster: 1, disk: self.disk_id.get().as_u128(), owner: NODE.get() };
        let disk = self.disk.attach().map_err(failed("attach the disk"))?;
        let parts = StreamsParts {
            wal: aquifer_wal::open(wal, disk, identity).await.map_err(failed("open the WAL"))?,
            stores: store.into(),
            spool: None,
            metadata: self.metadata.clone(),
            node: NODE,
            broker_epoch: image.broker_epoch(NODE).expect("the broker has registered"),
            disk: self.disk_id,
            mirroring: None,
            // The broker always stops gracefully, so no batch is recovered from the WAL.
            describe: |_| None,
            clock: self.clock.clone(),
            tasks: tasks.clone(),
        };
        let streams = Streams::open(self.config.clone(), parts).await.map_err(failed("open the streams"))?;
        aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
        let mut partitions = Vec::new();
        for (_, found) in image.partitions_of(self.topic) {
            let stream = streams.stream(found.data, found.meta).map_err(failed("open a stream"))?;
            let partition = Arc::new(Partition { stream });
            let owner: Weak<Partition> = Arc::downgrade(&partition);
            partition.stream.attach(owner);
            partitions.push(partition);
        }
        sleep(SETTLE).await;
        Ok(Broker { streams, partitions, tasks, process })
    }

    fn store_options(&self) -> StoreOptions {
        let (defaults, divisor) = (StoreOptions::default(), self.divisor as usize);
        StoreOptions {
            part_bytes: defaults.part_bytes / divisor,
            upload_bytes_in_flight: defaults.upload_bytes_in_flight / divisor,
            background_upload_bytes_in_flight: defaults.background_upload_bytes_in_flight / divisor,
            ..defaults
        }
    }

    pub(super) async fn stop(&self, broker: Broker) -> Result<(), BenchError> {
        broker.streams.shutdown(STOP_LIMIT).await.map_err(failed("stop the broker"))?;
        let _ = broker.tasks.shutdown(STOP_LIMIT).await;
        self.disk.kill();
        self.store.kill(broker.process);
        Ok(())
    }

    /// Moves the start of streams. This goes directly to the metadata, so that the load does not wait for an upload.
    pub(super) async fn trim(&self, broker: &Broker, trims: Vec<(StreamId, u64)>) -> Result<(), BenchError> {
        if trims.is_empty() {
            return Ok(());
        }
        let ((node, broker_epoch), now_ms) = (broker.streams.registration(), self.clock.wall_ms());
        let trim = TrimStreams { node, broker_epoch, now_ms, trims };
        self.metadata.propose(trim).await.map(drop).map_err(failed("trim the streams"))
    }

    /// Frees the memory of the objects that await deletion. The broker still sends its DELETE requests after the usual delay.
    pub(super) fn free_marked_objects(&self) {
        let image = self.image();
        for key in self.store.objects().keys() {
            let id = key.strip_prefix("data/").and_then(|path| path.rsplit('/').next()?.parse().ok());
            if matches!(id.and_then(|id| image.object(ObjectId(id))), Some(ObjectState::Marked { .. })) {
                self.store.remove(key);
            }
        }
    }

    /// Stops the quorum, and frees the memory of all objects.
    pub(super) async fn close(self) {
        self.quorum.shutdown().await;
        let _ = self.tasks.shutdown(STOP_LIMIT).await;
        self.store.objects().keys().for_each(|key| self.store.remove(key));
    }
}

impl Partition {
    pub(super) fn append(&self, payload: &SummedBytes, now_ms: i64) -> Result<(), BenchError> {
        let (first, records) = (self.stream.end(), BATCH_BYTES as u64 / RECORD_BYTES);
        let (end, records, payload) = (first + records, records as u32, payload.clone());
        let batch = Batch { first, end, records, max_timestamp_ms: now_ms, payload };
        self.stream.append(batch, BATCH_BYTES).map(drop).map_err(failed("append a batch"))
    }
}

impl StreamOwner for Partition {
    fn checkpoint(&self, _: CheckpointRequest) -> (u64, CheckpointReply) {
        let state = Bytes::from_static(&[0; CHECKPOINT_BYTES as usize]);
        (self.stream.end(), CheckpointReply::Write(NewCheckpoint { state, ..NewCheckpoint::default() }))
    }
}
