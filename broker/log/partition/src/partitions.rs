//! All partitions that this node leads, following the metadata image.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_image::{Image, Partition as PartitionMetadata, Topic};
use aquifer_options::{Kind, MILLIS, POSITIVE, Update, kafka, options, ours};
use aquifer_record::Decompressors;
use aquifer_runtime::{Clock, TaskGroup};
use aquifer_stream::{Reservation, Streams};
use aquifer_types::{NodeId, StreamId, TopicId};
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::compaction::{Compaction, CompactionStats, Schedule};
use crate::config::{BrokerOptions, ConfigSources, TopicConfig};
use crate::error::{LookupError, OpenError};
use crate::expiry::ExpirySchedule;
use crate::first_batch::DeletedTopics;
use crate::fresh::is_fresh;
use crate::handover_barrier::HandoverBarrier;
use crate::handover_listener::HandoverListener;
use crate::interruptions::Interruptions;
use crate::lead::LeadershipCheck;
use crate::linked::LinkRole;
use crate::partition::{Partition, PartitionId};
use crate::recent_rejections::RecentRejections;
use crate::replay::ReplayInput;
use crate::shared::Shared;
use crate::traffic::{Topics, Traffic};
use crate::usage::{PartitionUsage, UsedPartitions};
use crate::verification::{VerificationClock, VerificationGuard};

/// The maximum number of concurrent checkpoint reads when a node starts or takes over many partitions.
const OPENS_IN_FLIGHT: usize = 16;

/// How long appends wait for a partition to open, measured from the start of the opening. The limit keeps a
/// slow opening from blocking batches for other partitions on the same connections.
const OPENING_HOLD: Duration = Duration::from_secs(5);

options! {
    /// What concerns idempotent producers. It can change while the broker runs, so it is read when it is used.
    #[derive(Clone, Debug)]
    pub struct ProducerConfig {
        /// The time without writes after which the broker discards the state of an idempotent producer.
        pub id_expiration_ms: i64 =
            kafka("producer.id.expiration.ms", POSITIVE).default("86400000").update(Update::ClusterWide),
    }
}

options! {
    /// The broker settings that the partition registry uses.
    #[derive(Clone, Debug)]
    pub struct PartitionsConfig {
        /// How often the broker checks for records that retention can delete.
        pub retention_interval: Duration = kafka("log.retention.check.interval.ms", MILLIS).default("300000"),
        /// How often the broker checks for producers that have exceeded `producer.id.expiration.ms`.
        pub producer_expiry_interval: Duration =
            kafka("producer.id.expiration.check.interval.ms", POSITIVE).default("600000"),
        /// Whether the broker decompresses and validates compressed batches before storing them, as Kafka does, so that it can
        /// reject batches that consumers could not read. This validation accounts for most of the cost of storing a compressed
        /// batch. Set `false` only if you trust all producers: an invalid batch permanently blocks every consumer of its
        /// partition.
        pub check_compressed: bool = ours("produce.check.compressed", Kind::Bool).default("true"),
    } and {
        /// How long an aborted transaction is remembered after compaction removed its records. A slow fetch may still hold some of them, and
        /// must report the transaction to its consumer.
        pub forget_aborted_after: Duration = Duration::from_secs(600),
        /// The number of aborted transactions that are stored, and read, together. Every checkpoint lists fewer than this many itself.
        pub aborted_per_chunk: usize = 8_192,
        /// This node.
        pub node: NodeId = NodeId(0),
        /// The explicitly set broker options that provide defaults for topic configs.
        pub options: BrokerOptions = BrokerOptions::new(),
    }
}

impl PartitionsConfig {
    /// The default settings for this node.
    pub fn new(node: NodeId) -> Self {
        Self { node, ..Self::default() }
    }
}

type Key = (TopicId, i32);

/// The partitions of this node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Partitions(pub(crate) Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) config: PartitionsConfig,
    pub(crate) streams: Streams,
    pub(crate) metadata: MetadataClient,
    pub(crate) tasks: TaskGroup,
    slots: RwLock<HashMap<Key, Slot>>,
    /// Ticks when a partition opens, closes or changes its leader epoch.
    changed: watch::Sender<u64>,
    pub(crate) opening: Semaphore,
    /// Slots that are not open.
    unopened: AtomicUsize,
    /// The [`Changed::topics`](aquifer_image::Changed) of the last image that was applied to the partitions.
    followed: AtomicU64,
    /// Whether a hand-over holds appends.
    pub(crate) holding: AtomicBool,
    pub(crate) barrier: HandoverBarrier,
    pub(crate) handover_listener: OnceLock<Weak<dyn HandoverListener>>,
    refusals: Mutex<RecentRejections>,
    deleted_topics: Mutex<DeletedTopics>,
    pub(crate) expiry: Mutex<ExpirySchedule>,
    pub(crate) compaction: Compaction,
    pub(crate) shared: Arc<Shared>,
}

#[derive(Debug)]
enum Slot {
    Open(Arc<Partition>),
    Opening { since: Instant },
    Failed { reason: String },
}

impl Slot {
    fn is_open(&self) -> bool {
        matches!(self, Self::Open(_))
    }
}

impl Partitions {
    /// Opens the partitions that this node leads, and follows the image until `tasks` stops.
    pub fn start(
        config: PartitionsConfig,
        streams: Streams,
        metadata: MetadataClient,
        clock: Clock,
        tasks: &TaskGroup,
    ) -> Self {
        let (node, options) = (config.node, config.options.clone());
        let removal_delay_ms = streams.tier().context.config.removal_delay_ms;
        streams.set_merge_policy(move |image, topic| {
            let sources = ConfigSources::new(image, node, &options, Some(&topic.configs));
            TopicConfig::of_topic(&topic.name, &sources).merge_policy(removal_delay_ms)
        });
        let lead = LeadershipCheck::new(config.node, metadata.clone());
        let (check_compressed, decompressors) = (config.check_compressed, Decompressors::default());
        let (verification_clock, traffic) = (VerificationClock::default(), Topics::default());
        let shared = Arc::new(Shared {
            clock,
            lead,
            check_compressed,
            aborted_per_chunk: config.aborted_per_chunk,
            decompressors,
            verification_clock,
            traffic,
            used: UsedPartitions::default(),
            compaction_schedule: Schedule::default(),
        });
        let inner = Arc::new(Inner {
            config,
            streams,
            metadata,
            tasks: tasks.clone(),
            slots: RwLock::default(),
            changed: watch::Sender::new(0),
            opening: Semaphore::new(OPENS_IN_FLIGHT),
            unopened: AtomicUsize::new(0),
            followed: AtomicU64::new(0),
            deleted_topics: Mutex::default(),
            expiry: Mutex::default(),
            holding: AtomicBool::new(false),
            barrier: HandoverBarrier::default(),
            handover_listener: OnceLock::new(),
            refusals: Mutex::default(),
            compaction: Compaction::default(),
            shared,
        });
        crate::follow::start(&inner);
        crate::hand_over::start(&inner);
        crate::compaction::start(&inner);
        Self(inner)
    }

    /// Looks up a partition by topic id, without waiting. A new partition is opened immediately. A partition
    /// with stored data may briefly return [`LookupError::Opening`].
    pub fn get(&self, topic: TopicId, index: i32) -> Result<Arc<Partition>, LookupError> {
        match self.0.slots().get(&(topic, index)) {
            Some(Slot::Open(partition)) => return Ok(partition.clone()),
            Some(Slot::Opening { .. }) => return Err(LookupError::Opening),
            Some(Slot::Failed { reason }) => return Err(LookupError::Failed { reason: reason.clone() }),
            None => {}
        }
        self.0.missing(topic, index)
    }

    /// Like [`get`](Self::get), for a client's batch. A rejection is recorded, so that the client's
    /// subsequent batches cannot leave a gap.
    pub fn get_for_append(&self, topic: TopicId, index: i32) -> Result<Arc<Partition>, LookupError> {
        let found = self.get(topic, index);
        if let Err(LookupError::NotLeader { .. } | LookupError::Opening | LookupError::Failed { .. }) = &found
        {
            let (key, now) = ((topic, index), Instant::now());
            self.0.refusals().note(key, now);
            // The partition may have opened after the lookup and before the rejection was recorded.
            if let Some(partition) = self.0.opened(key) {
                partition.refused_at(now);
            }
        }
        found
    }

    /// A partition by topic name.
    pub fn get_by_name(&self, topic: &str, index: i32) -> Result<Arc<Partition>, LookupError> {
        let id = self.0.metadata.image().topic_by_name(topic).map(|topic| topic.id);
        let id = id.ok_or(LookupError::UnknownTopic)?;
        self.get(id, index).map_err(|error| match error {
            LookupError::UnknownTopicId => LookupError::UnknownTopic,
            other => other,
        })
    }

    /// The current verification guard. Take it before verifying a batch with the transaction coordinator.
    pub fn verification_guard(&self) -> VerificationGuard {
        self.0.shared.verification_clock.now()
    }

    /// Waits while this broker is paused for a restore point. Call it after the coordinator has added a partition to a transaction,
    /// and before the first append. The point could otherwise contain a transaction that no coordinator would end.
    pub async fn wait_for_cut(&self) {
        self.0.streams.wait_for_cut().await;
    }

    /// Returns all open partitions, in no particular order.
    pub fn open(&self) -> Vec<Arc<Partition>> {
        self.0.open()
    }

    /// Returns a receiver that is notified whenever a partition opens, closes or changes its leader epoch.
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    /// Reserves space in the WAL for appends of this many batches and bytes, to any partitions. `None` if it is full. Cheap.
    pub fn try_reserve_wal_space(&self, batches: usize, bytes: usize) -> Option<Reservation> {
        self.0.streams.try_reserve(batches, bytes)
    }

    /// Reserves space in the WAL, and waits if the WAL is full.
    pub async fn reserve_wal_space(&self, batches: usize, bytes: usize) -> Reservation {
        self.0.streams.reserve(batches, bytes).await
    }

    /// Whether the WAL has more records queued than it takes to keep its disk and its mirrors busy. Cheap.
    pub fn has_long_wal_queue(&self) -> bool {
        self.0.streams.has_long_wal_queue()
    }

    /// Waits until the WAL's queue is no longer [long](Self::has_long_wal_queue).
    pub async fn wal_queue_shortened(&self) {
        self.0.streams.wal_queue_shortened().await;
    }

    /// Whether some partition may be about to open, or in the middle of a hand-over. Cheap.
    pub fn holds_any(&self) -> bool {
        self.0.holding.load(Ordering::Relaxed)
            || self.0.unopened.load(Ordering::Relaxed) > 0
            || self.0.followed.load(Ordering::Relaxed) != self.0.metadata.image().changed().topics.get()
    }

    /// Delays handovers between a caller's check of the image and its append.
    pub fn handover_barrier(&self) -> &HandoverBarrier {
        &self.0.barrier
    }

    /// Waits while a partition that this node leads is opening or being handed over. The caller must apply a
    /// timeout, and a subsequent append may still be rejected.
    pub async fn appendable(&self, topic: TopicId, index: i32) {
        let mut changes = self.changes();
        loop {
            match self.get(topic, index) {
                Ok(partition) if partition.is_held() => partition.released().await,
                Err(LookupError::Opening) => {
                    let limit = self.0.opening_since((topic, index)) + OPENING_HOLD;
                    if timeout_at(limit, changes.changed()).await.is_err() {
                        return;
                    }
                }
                Ok(_) | Err(_) => return,
            }
        }
    }

    /// Whether every partition that this node leads by the current image is open.
    pub fn all_open(&self) -> bool {
        let image = self.0.metadata.image();
        let is_followed = self.0.followed.load(Ordering::Acquire) == image.changed().topics.get();
        let slots = self.0.slots();
        // Every health check calls this. Once the slots match the image, the counter answers without a scan.
        if is_followed && slots.len() == image.led_count(self.0.config.node) {
            return self.0.unopened.load(Ordering::Relaxed) == 0;
        }
        image.led_by(self.0.config.node).all(|key| slots.get(&key).is_some_and(Slot::is_open))
    }

    /// How long to mute a producer's connection after an append. The pause is zero while uploads keep up and
    /// grows as the WAL fills, so producers slow down before appends are rejected. Cheap to call.
    pub fn produce_pause(&self) -> Duration {
        self.0.streams.backpressure().pause()
    }

    /// The copies of this broker's WAL, or `None` if acknowledgements wait for the store instead.
    pub fn wal_copies(&self) -> Option<i32> {
        self.0.streams.wal_copies()
    }

    /// Applies retention now, and returns the number of partitions whose log start advanced. Retention also
    /// runs every [`PartitionsConfig::retention_interval`].
    pub async fn apply_retention(&self) -> usize {
        self.apply_retention_to(self.open()).await
    }

    /// Applies retention to these partitions now.
    pub async fn apply_retention_to(&self, partitions: Vec<Arc<Partition>>) -> usize {
        self.0.apply_retention(partitions).await
    }

    /// Whether the image has all entries that were committed at the time of the call. Concurrent callers share one query to the quorum.
    pub async fn confirm_image(&self) -> bool {
        self.0.shared.lead.catch_up().await
    }

    /// Compacts the due partitions now, and returns their number. Compaction also runs every
    /// `log.cleaner.backoff.ms`.
    pub async fn apply_compaction(&self) -> usize {
        self.0.apply_compaction().await
    }

    /// This node's traffic since its start, by topic and in total. The total includes deleted topics.
    pub fn traffic(&self) -> (HashMap<TopicId, Traffic>, Traffic) {
        self.0.shared.traffic.now()
    }

    /// The work for each partition that was used since the previous call, ordered by topic id and index.
    pub fn take_usage(&self) -> Vec<PartitionUsage> {
        self.0.shared.used.take()
    }

    /// Compaction statistics, including the partitions that could not be compacted.
    pub fn compaction_stats(&self) -> CompactionStats {
        self.0.compaction.stats()
    }
}

impl Inner {
    fn slots(&self) -> RwLockReadGuard<'_, HashMap<Key, Slot>> {
        self.slots.read()
    }

    fn slots_mut(&self) -> RwLockWriteGuard<'_, HashMap<Key, Slot>> {
        self.slots.write()
    }

    pub(crate) fn open(&self) -> Vec<Arc<Partition>> {
        let slots = self.slots();
        let open = slots.values().filter_map(|slot| match slot {
            Slot::Open(partition) => Some(partition.clone()),
            Slot::Opening { .. } | Slot::Failed { .. } => None,
        });
        open.collect()
    }

    fn refusals(&self) -> MutexGuard<'_, RecentRejections> {
        self.refusals.lock()
    }

    pub(crate) fn deleted_topics(&self) -> MutexGuard<'_, DeletedTopics> {
        self.deleted_topics.lock()
    }

    /// Records that `image` has been applied, although some partitions may still be opening.
    pub(crate) fn followed_to(&self, image: &Image) {
        self.followed.store(image.changed().topics.get(), Ordering::Release);
    }

    /// Sets or removes a partition's slot, and returns the previous slot.
    fn set(&self, slots: &mut HashMap<Key, Slot>, key: Key, slot: Option<Slot>) -> Option<Slot> {
        let waits = |slot: Option<&Slot>| slot.is_some_and(|slot| !slot.is_open());
        // A partition that has just opened may have producers of any age.
        self.expiry.lock().set(key, slot.as_ref().is_some_and(Slot::is_open).then_some(i64::MIN));
        match &slot {
            Some(Slot::Open(open)) if open.config().compact => {
                self.shared.compaction_schedule.check_soon(key);
            }
            _ => self.shared.compaction_schedule.remove(key),
        }
        let old = match slot {
            Some(slot) => slots.insert(key, slot),
            None => slots.remove(&key),
        };
        let after = usize::from(waits(slots.get(&key)));
        let before = usize::from(waits(old.as_ref()));
        if after > before {
            self.unopened.fetch_add(1, Ordering::Relaxed);
        } else if before > after {
            self.unopened.fetch_sub(1, Ordering::Relaxed);
        }
        old
    }

    fn tick(&self) {
        self.changed.send_modify(|count| *count += 1);
    }

    /// Resolves a partition that has no slot from the image. A client may write to a new topic before the
    /// task that follows the image has opened its partitions.
    fn missing(&self, topic: TopicId, index: i32) -> Result<Arc<Partition>, LookupError> {
        let image = self.metadata.image();
        let Some(found) = image.topic(topic) else { return Err(LookupError::UnknownTopicId) };
        let Some(partition) = image.partition(topic, index) else {
            return Err(LookupError::UnknownPartition { index });
        };
        if partition.leader != Some(self.config.node) {
            return Err(LookupError::NotLeader {
                leader: partition.leader,
                leader_epoch: partition.leader_epoch,
            });
        }
        if !is_fresh(&image, partition) {
            return Err(LookupError::Opening);
        }
        self.open_now(&image, found, index, partition, ReplayInput::default()).map_err(|error| match error {
            OpenError::Stale | OpenError::Retiring => LookupError::Opening,
            error => LookupError::Failed { reason: error.to_string() },
        })
    }

    /// Opens a partition whose replay input is already loaded, unless the partition is open.
    pub(crate) fn open_now(
        &self,
        image: &Image,
        topic: &Topic,
        index: i32,
        metadata: &PartitionMetadata,
        replay: ReplayInput,
    ) -> Result<Arc<Partition>, OpenError> {
        let config = Arc::new(self.topic_config(image, topic));
        let mut slots = self.slots_mut();
        if let Some(Slot::Open(partition)) = slots.get(&(topic.id, index)) {
            return Ok(partition.clone());
        }
        // The caller's image may be old: since then the partition may have been opened here, handed over and closed.
        let now = self.metadata.image();
        if now.partition(topic.id, index).is_none_or(|now| now.leader_epoch != metadata.leader_epoch) {
            return Err(OpenError::Stale);
        }
        let stream = self.streams.stream(metadata.data, metadata.meta)?;
        let id = PartitionId { topic: topic.name.clone(), topic_id: topic.id, index };
        let epoch = metadata.leader_epoch.get();
        let role = LinkRole::of(&now, now.topic(topic.id).unwrap_or(topic), index);
        let partition = Partition::open(id, self.shared.clone(), epoch, stream, replay, config, role)?;
        let key = (topic.id, index);
        if let Some(refused_at) = self.refusals().take(key) {
            partition.refused_at(refused_at);
        }
        let continuing_below = self.deleted_topics().continuing_below(&topic.name);
        partition.state().allow_continuing(continuing_below, Instant::now());
        partition.state().resume_after(Interruptions::of(image, topic.id, metadata));
        partition.repair(&self.tasks);
        self.set(&mut slots, key, Some(Slot::Open(partition.clone())));
        drop(slots);
        self.tick();
        Ok(partition)
    }

    /// Marks a partition as opening. Returns false if it is already open or opening.
    pub(crate) fn begin_opening(&self, key: Key) -> bool {
        let mut slots = self.slots_mut();
        let vacant = !slots.contains_key(&key);
        if vacant {
            self.set(&mut slots, key, Some(Slot::Opening { since: Instant::now() }));
        }
        vacant
    }

    /// Whether the opening of a partition should continue.
    pub(crate) fn still_opening(&self, key: Key) -> bool {
        self.slots().get(&key).is_some_and(|slot| !slot.is_open())
    }

    /// When the opening began, or the current time if it has not begun.
    fn opening_since(&self, key: Key) -> Instant {
        match self.slots().get(&key) {
            Some(Slot::Opening { since }) => *since,
            _ => Instant::now(),
        }
    }

    /// Records a failed attempt to open a partition. The caller retries.
    pub(crate) fn opening_failed(&self, key: Key, reason: String) {
        let mut slots = self.slots_mut();
        if let Some(slot) = slots.get_mut(&key).filter(|slot| !slot.is_open()) {
            *slot = Slot::Failed { reason };
        }
    }

    /// A partition that is open.
    pub(crate) fn opened(&self, key: Key) -> Option<Arc<Partition>> {
        match self.slots().get(&key) {
            Some(Slot::Open(partition)) => Some(partition.clone()),
            _ => None,
        }
    }

    /// Closes a partition that was deleted, and removes its stream. The lock keeps an undeleted partition from opening on that stream.
    pub(crate) fn close(&self, key: Key, data: StreamId) {
        let mut slots = self.slots_mut();
        let removed = self.set(&mut slots, key, None);
        if let Some(Slot::Open(partition)) = &removed {
            partition.close();
        }
        self.streams.remove(data);
        drop(slots);
        if removed.is_some() {
            self.tick();
        }
    }

    /// Closes a partition and releases its stream, unless it was opened under a later leader epoch than that of `metadata`.
    ///
    /// A request opens an empty partition as soon as the newest image allows it, while the follower may still be applying an earlier
    /// image. The lock keeps the follower from discarding the records of such a request.
    pub(crate) fn release(&self, key: Key, metadata: &PartitionMetadata) {
        let mut slots = self.slots_mut();
        if let Some(Slot::Open(open)) = slots.get(&key) {
            if open.leader_epoch() > metadata.leader_epoch.get() {
                return;
            }
            open.close();
        }
        let removed = self.set(&mut slots, key, None);
        self.streams.release(metadata.data);
        drop(slots);
        if removed.is_some() {
            self.tick();
        }
    }

    /// Advances an open partition to a newer leader epoch.
    pub(crate) fn lead(&self, partition: &Partition, leader_epoch: i32) {
        if partition.leader_epoch() < leader_epoch {
            partition.lead(leader_epoch);
            self.tick();
        }
    }

    /// Returns the effective configs of a topic.
    pub(crate) fn topic_config(&self, image: &Image, topic: &Topic) -> TopicConfig {
        let own = Some(&topic.configs);
        TopicConfig::of_topic(
            &topic.name,
            &ConfigSources::new(image, self.config.node, &self.config.options, own),
        )
    }
}
