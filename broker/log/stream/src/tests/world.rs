use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_checksum::{Checksum, SummedBytes};
use aquifer_client::{ClientConfig, MetadataClient};
use aquifer_disk::{SimulatedDisk, SimulatedFaults};
use aquifer_image::features::AQUIFER_VERSION;
use aquifer_image::{
    CreateTopic, DeleteTopic, Endpoint, Level, OfferMirror, Outcome, RegisterBroker, SecurityProtocol,
};
use aquifer_objects::{Store, StoreOptions};
use aquifer_quorum::{Formation, MemoryStorage, Quorum, QuorumConfig, Router, Storage};
use aquifer_runtime::{Clock, Random, SimulatedClock, TaskGroup};
use aquifer_spool::{CacheLimits, DiskCache, SimulatedCache, Spool, SpoolConfig, SpoolFiles, SpoolParts};
use aquifer_types::{BrokerEpoch, DiskId, NodeId, TopicId};
use aquifer_wal::{Identity, WalConfig};
use bytes::{BufMut, Bytes, BytesMut};
use futures::future::OptionFuture;
use parking_lot::Mutex;
use uuid::Uuid;

use crate::{
    AppendError, Batch, CheckpointReply, CheckpointRequest, Description, Lsn, Mirroring, NewCheckpoint,
    OpenError, ReadError, ReadRequest, Stream, StreamOwner, Streams, StreamsConfig, StreamsParts,
};

pub(super) const NODE: NodeId = NodeId(1);
/// Brokers that offer to mirror the WAL, where it is mirrored.
pub(super) const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(600);
/// The initial wall-clock time.
pub(super) const NOON_MS: i64 = 1_700_000_000_000;

/// The state that survives a process restart: the disk, the stored metadata and the store.
pub(super) struct World {
    pub(super) disk: SimulatedDisk,
    pub(super) storage: MemoryStorage,
    pub(super) store: Store,
    pub(super) clock: Clock,
    pub(super) hand: SimulatedClock,
    random: Random,
    pub(super) config: StreamsConfig,
    pub(super) wal: WalConfig,
    pub(super) mirroring: Option<Mirroring>,
    /// `None`: the node has no spool.
    pub(super) spool: Option<SpoolConfig>,
    pub(super) spool_disk: SimulatedDisk,
    /// The directory of the disk cache, which requires a spool.
    pub(super) cache: Option<Arc<SimulatedCache>>,
    /// The level of `aquifer.version` at which the cluster is founded.
    pub(super) level: Level,
    disk_id: DiskId,
}

/// A process.
pub(super) struct Node {
    pub(super) tasks: TaskGroup,
    pub(super) quorum: Quorum,
    pub(super) metadata: MetadataClient,
    pub(super) streams: Streams,
    /// Partitions live as long as the process.
    owners: Mutex<Vec<Arc<Owner>>>,
}

pub(super) async fn memory_store(clock: &Clock, seed: u64) -> Store {
    let options = StoreOptions::default();
    let opened = aquifer_objects::open("memory://", &options, clock.clone(), Random::seeded(seed));
    opened.await.expect("memory")
}

impl World {
    pub(super) async fn new(seed: u64) -> World {
        let (clock, hand) = Clock::simulated(NOON_MS);
        let random = Random::seeded(seed);
        World {
            disk: SimulatedDisk::new(seed, SimulatedFaults::default()),
            storage: MemoryStorage::new(),
            store: memory_store(&clock, seed).await,
            clock,
            hand,
            config: StreamsConfig {
                unoffloaded_max_bytes: 8 << 20,
                upload_bytes: 64 << 10,
                upload_age: Duration::from_secs(3600),
                retain_after_offload: Duration::ZERO,
                ..StreamsConfig::default()
            },
            wal: WalConfig { capacity_bytes: 32 << 20, ..WalConfig::default() },
            mirroring: None,
            spool: None,
            spool_disk: SimulatedDisk::new(seed, SimulatedFaults::default()),
            cache: None,
            level: Level::NEWEST,
            disk_id: DiskId(random.uuid()),
            random,
        }
    }

    pub(super) async fn start(&self) -> Node {
        self.try_start().await.expect("the node starts")
    }

    pub(super) async fn try_start(&self) -> Result<Node, OpenError> {
        let tasks = TaskGroup::new();
        let formation = Formation::Bootstrap(BTreeMap::from([(NODE, String::new())]));
        let mut config = QuorumConfig::new(NODE, Storage::Memory(self.storage.clone()), formation);
        config.features.retain(|(feature, _)| feature != AQUIFER_VERSION);
        config.features.push((AQUIFER_VERSION.to_owned(), self.level.0));
        let router = Router::new(self.random.clone());
        // As in a real node, the exit of this task group stops no other task.
        let deciding = TaskGroup::new();
        let started = Quorum::start(config, router.endpoint(NODE), &self.random, &deciding).await;
        let quorum = started.expect("the quorum starts");
        let config = ClientConfig::default();
        let metadata = MetadataClient::start(quorum.clone(), config, &self.random, &tasks).await;
        let metadata = metadata.expect("the metadata is followed");
        let refused = async |error| {
            self.disk.kill();
            self.storage.crash();
            quorum.shutdown().await;
            let _ = tasks.shutdown(SHUTDOWN_LIMIT).await;
            Err(error)
        };
        let wal = match Box::pin(self.open_wal(&metadata)).await {
            Ok(wal) => wal,
            Err(error) => return refused(error).await,
        };
        let epoch = self.register(&metadata, NODE).await;
        if self.mirroring.is_some() {
            for node in OTHERS {
                let broker_epoch = self.register(&metadata, node).await;
                let offer = OfferMirror { node, broker_epoch, disk: DiskId(self.random.uuid()) };
                metadata.propose(offer).await.expect("taken");
            }
        }
        aquifer_tier::generation::accept_store_state(
            &self.config,
            &self.store.clone().into(),
            &metadata,
            (NODE, epoch),
        )
        .await;
        let parts = StreamsParts {
            spool: self.start_spool(&metadata, epoch, &tasks).await,
            wal,
            stores: self.store.clone().into(),
            metadata: metadata.clone(),
            node: NODE,
            broker_epoch: epoch,
            disk: self.disk_id,
            mirroring: self.mirroring.clone(),
            describe,
            clock: self.clock.clone(),
            tasks: tasks.clone(),
        };
        match Streams::open(self.config.clone(), parts).await {
            Ok(streams) => {
                aquifer_maintenance::start(streams.tier(), Arc::new(streams.clone()));
                let owners = Mutex::default();
                Ok(Node { tasks, quorum, metadata, streams, owners })
            }
            Err(error) => refused(error).await,
        }
    }

    async fn open_wal(&self, metadata: &MetadataClient) -> Result<aquifer_wal::Opened, OpenError> {
        metadata.wait_until_current().await;
        let (image, disk) = (metadata.image(), self.disk.attach().expect("nobody else has the disk"));
        let identity = Identity { cluster: 7, disk: self.disk_id.get().as_u128(), owner: NODE.get() };
        let mut wal =
            aquifer_wal::open(crate::wal_config(&image, NODE, self.wal.clone()), disk, identity).await?;
        crate::check_metadata_age(&image, &mut wal, self.wal.accept_loss)?;
        Ok(wal)
    }

    async fn start_spool(
        &self,
        metadata: &MetadataClient,
        broker_epoch: BrokerEpoch,
        tasks: &TaskGroup,
    ) -> Option<Spool> {
        let (config, cluster) = (self.spool.as_ref()?, metadata.image().cluster_id()?);
        self.spool_disk.kill();
        let limits = CacheLimits::new(
            config.cache_bytes,
            self.config.log_cache_bytes,
            self.config.unoffloaded_max_bytes,
        );
        let cache = OptionFuture::from(self.cache.clone().map(|files| DiskCache::open(files, limits))).await;
        let config = SpoolConfig { cache: cache.clone(), ..config.clone() };
        let files = SpoolFiles::open(&config, self.spool_disk.attach().expect("free"), cluster).await;
        let parts = SpoolParts {
            files: Some(files.expect("the disk works")),
            cache,
            peers: None,
            metadata: metadata.clone(),
            node: NODE,
            broker_epoch,
            min_copies: 1,
            accept_missing: self.config.accept_blank_wal,
            tasks: tasks.clone(),
        };
        Some(Spool::start(parts).await.expect("nothing is missing"))
    }

    pub(super) fn replace_spool_disk(&mut self) {
        self.spool_disk = SimulatedDisk::new(self.random.next_u64(), SimulatedFaults::default());
    }

    pub(super) async fn register(&self, metadata: &MetadataClient, node: NodeId) -> BrokerEpoch {
        self.register_in(metadata, node, None).await
    }

    pub(super) async fn register_in(
        &self,
        metadata: &MetadataClient,
        node: NodeId,
        rack: Option<&str>,
    ) -> BrokerEpoch {
        let endpoint = Endpoint {
            listener: "PLAINTEXT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
            security: SecurityProtocol::Plaintext,
        };
        let incarnation = self.random.uuid();
        let rack = rack.map(str::to_owned);
        let register = RegisterBroker::new(node, incarnation, vec![endpoint], rack);
        let Ok(Outcome::BrokerRegistered { epoch }) = metadata.propose(register).await else {
            panic!("the broker registers");
        };
        epoch
    }

    /// Kills the process: nothing of it happens after this moment.
    pub(super) async fn kill(&self, node: Node) {
        self.disk.kill();
        self.end(node).await;
    }

    /// Cuts the power, which tears the writes that were not synced.
    pub(super) async fn cut_power(&self, node: Node) {
        self.disk.crash();
        self.spool_disk.crash();
        self.end(node).await;
    }

    async fn end(&self, node: Node) {
        self.storage.crash();
        node.tasks.stopping().cancel();
        node.quorum.shutdown().await;
        let _ = node.tasks.shutdown(SHUTDOWN_LIMIT).await;
        node.streams.0.dissolve();
    }

    /// Stops the process gracefully.
    pub(super) async fn stop(&self, node: Node) {
        node.streams.shutdown(SHUTDOWN_LIMIT).await.expect("everything is offloaded");
        node.quorum.shutdown().await;
        let _ = node.tasks.shutdown(SHUTDOWN_LIMIT).await;
        self.disk.kill();
        self.storage.crash();
    }

    /// Keys of all data objects in the store.
    pub(super) async fn objects(&self) -> Vec<String> {
        self.store.list("data").await.expect("listed").into_iter().map(|info| info.key).collect()
    }
}

impl Node {
    /// Creates a topic, and returns its id.
    pub(super) async fn create_topic(&self, name: &str, partitions: usize) -> TopicId {
        let mut id = [0; 16];
        id.iter_mut().zip(name.bytes()).for_each(|(byte, letter)| *byte = letter);
        let id = TopicId(Uuid::from_bytes(id));
        let create = CreateTopic {
            name: name.to_owned(),
            id,
            replication_factor: 1,
            configs: Vec::new(),
            leaders: vec![NODE; partitions],
        };
        self.metadata.propose(create).await.expect("created");
        id
    }

    pub(super) async fn delete_topic(&self, id: TopicId, now_ms: i64) {
        self.metadata.propose(DeleteTopic { id, now_ms }).await.expect("deleted");
    }

    /// Opens a partition as its owner does: state from the checkpoint, then the tail.
    pub(super) async fn open(&self, topic: TopicId, partition: i32) -> Arc<Owner> {
        let image = self.metadata.image();
        let found = *image.partition(topic, partition).expect("exists");
        let stream = self.streams.stream(found.data, found.meta).expect("in the metadata");
        let mut sum = 0;
        if let Some(checkpoint) = stream.load_checkpoint().await.expect("readable") {
            sum = u64::from_le_bytes(checkpoint[..].try_into().expect("as written"));
        }
        for batch in stream.tail() {
            sum = add(sum, &batch.payload);
        }
        let owner = Arc::new(Owner {
            stream,
            sum: Mutex::new(sum),
            defers: Mutex::new(false),
            committed: Mutex::new(Vec::new()),
        });
        let weak = Arc::downgrade(&owner);
        let weak: Weak<dyn StreamOwner> = weak;
        owner.stream.attach(weak);
        self.owners.lock().push(Arc::clone(&owner));
        owner
    }

    /// Evicts all offloaded records from the caches.
    pub(super) fn empty_caches(&self) {
        let shared = &self.streams.0;
        shared.tier.cold.clear();
        for stream in shared.streams.lock().values() {
            let freed = stream.evict(u64::MAX, u64::MAX);
            shared.gauges.log_cache_bytes.fetch_sub(freed, std::sync::atomic::Ordering::Relaxed);
        }
    }
}

/// A partition whose state is a checksum over everything appended.
pub(super) struct Owner {
    pub(super) stream: Stream,
    sum: Mutex<u64>,
    /// Whether it defers every checkpoint that is not required.
    pub(super) defers: Mutex<bool>,
    committed: Mutex<Vec<u64>>,
}

impl StreamOwner for Owner {
    fn checkpoint(&self, request: CheckpointRequest) -> (u64, CheckpointReply) {
        let sum = self.sum.lock();
        if *self.defers.lock() && !request.required {
            return (self.stream.end(), CheckpointReply::Defer { idle_limit: Duration::from_secs(86_400) });
        }
        let state = Bytes::copy_from_slice(&sum.to_le_bytes());
        (self.stream.end(), CheckpointReply::Write(NewCheckpoint { state, ..NewCheckpoint::default() }))
    }

    fn high_watermark_advanced(&self, end: u64) {
        self.committed.lock().push(end);
    }
}

impl Owner {
    /// Appends one batch of `records` records and `size` bytes.
    pub(super) fn append(&self, records: u32, size: usize) -> Result<Lsn, AppendError> {
        self.append_at(records, size, NOON_MS)
    }

    pub(super) fn append_at(&self, records: u32, size: usize, timestamp_ms: i64) -> Result<Lsn, AppendError> {
        let mut sum = self.sum.lock();
        let first = self.stream.end();
        let batch = batch(self.stream.id().get(), first, records, size, timestamp_ms);
        let payload = batch.payload.clone();
        let lsn = self.stream.append(batch, size)?;
        *sum = add(*sum, &payload);
        Ok(lsn)
    }

    /// Appends one batch, and waits until it is durable.
    pub(super) async fn write(&self, records: u32, size: usize) {
        let lsn = self.append(records, size).expect("there is room");
        self.stream.durable(lsn).await.expect("the disk works");
    }

    pub(super) fn sum(&self) -> u64 {
        *self.sum.lock()
    }

    /// The high watermarks that were published, in order.
    pub(super) fn published(&self) -> Vec<u64> {
        self.committed.lock().clone()
    }

    /// Reads everything from `offset` to the committed end in portions.
    pub(super) async fn read_from(&self, offset: u64, max_bytes: usize) -> Result<Vec<Batch>, ReadError> {
        let mut all = Vec::new();
        let mut next = offset;
        while next < self.stream.committed_end() {
            let part = self.stream.read(&ReadRequest::new(next, max_bytes)).await?;
            assert!(!part.is_empty(), "a reader always gets on; stuck at {next}");
            for batch in part {
                assert!(batch.first <= next && next < batch.end, "no offset is skipped or repeated");
                next = batch.end;
                all.push(batch);
            }
        }
        Ok(all)
    }

    /// Reads everything and compares it with what was written.
    pub(super) async fn check_all(&self, max_bytes: usize) {
        let read = self.read_from(self.stream.start(), max_bytes).await.expect("readable");
        for found in &read {
            check(self.stream.id().get(), found);
        }
    }
}

/// A batch whose payload is derived from its stream and offset.
pub(super) fn batch(stream: u64, first: u64, records: u32, size: usize, timestamp_ms: i64) -> Batch {
    let mut payload = BytesMut::with_capacity(size);
    payload.put_u32_le(records);
    payload.put_i64_le(timestamp_ms);
    let mut word = (stream << 32) ^ first ^ 0x9e37_79b9_7f4a_7c15;
    while payload.len() < size {
        word = word.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        payload.put_u64_le(word);
    }
    payload.truncate(size.max(12));
    // A batch from a producer has a known checksum, but one from an older part of the log does not.
    let payload = payload.freeze();
    let checksum = Checksum::of(&payload);
    Batch {
        first,
        end: first + u64::from(records),
        records,
        max_timestamp_ms: timestamp_ms,
        payload: if first.is_multiple_of(2) { SummedBytes::new(payload, checksum) } else { payload.into() },
    }
}

/// Whether a batch that was read is the one that was written there.
pub(super) fn check(stream: u64, found: &Batch) {
    let size = found.payload.len();
    let written = batch(stream, found.first, found.records, size, found.max_timestamp_ms);
    assert_eq!(*found, written, "stream {stream}, offset {}", found.first);
}

pub(super) fn describe(payload: &[u8]) -> Option<Description> {
    let (records, rest) = payload.split_first_chunk::<4>()?;
    let (timestamp, _) = rest.split_first_chunk::<8>()?;
    Some(Description {
        records: u32::from_le_bytes(*records),
        max_timestamp_ms: i64::from_le_bytes(*timestamp),
    })
}

fn add(sum: u64, payload: &[u8]) -> u64 {
    sum.rotate_left(5) ^ u64::from(aquifer_checksum::crc32c(payload))
}
