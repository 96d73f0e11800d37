//! The share partitions of a broker.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use aquifer_coordinator::Parts;
use aquifer_group_configs::{GroupOptions, IsolationLevel, ShareSettings};
use aquifer_image::features::SHARE_VERSION;
use aquifer_partition::HandoverListener;
use aquifer_partition::config::BrokerOptions;
use aquifer_peer::{Listener, Peers};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_share_state::ShareStates;
use aquifer_types::TopicId;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

use crate::metrics::Counters;
use crate::missing_state::MissingStateWarning;
use crate::{DeliveryRules, ShareError, SharePartition, ShareStats, dead_letters, owner};

/// The `share.version` that enables dead-letter topics.
const DEAD_LETTERS_FROM: i16 = 2;
/// How long a handover waits for the acknowledgements of acquired records.
const HANDOVER_ACK_WAIT: Duration = Duration::from_millis(200);
/// How long it then waits until these acknowledgements are stored.
const HANDOVER_STORE_WAIT: Duration = Duration::from_millis(100);
/// How long acquisitions stop for a handover that does not go on to hold the partition.
const HANDOVER_PAUSE: Duration = Duration::from_millis(500);

/// The configuration of the share partitions of a broker.
#[derive(Clone, Debug)]
pub struct SharesConfig {
    /// The broker's options for groups.
    pub options: Arc<GroupOptions>,
    /// The broker options that give topics their defaults.
    pub topic_defaults: BrokerOptions,
    /// `num.partitions`, for dead-letter topics that are created automatically.
    pub default_partitions: i32,
    /// `default.replication.factor`, for the same topics.
    pub default_replication_factor: i16,
    /// The highest number of open share partitions.
    pub max_partitions: usize,
    /// The time without a fetch after which a share partition is closed.
    pub idle_limit: Duration,
    /// The memory for all batches of dead letters that are being written.
    pub dead_letter_bytes: u32,
}

impl Default for SharesConfig {
    fn default() -> Self {
        Self {
            options: Arc::default(),
            topic_defaults: BrokerOptions::new(),
            default_partitions: 1,
            default_replication_factor: 1,
            max_partitions: 100_000,
            idle_limit: Duration::from_secs(300),
            dead_letter_bytes: 64 << 20,
        }
    }
}

/// The share partitions of the partitions that this broker leads. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Shares(Arc<Inner>);

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) config: SharesConfig,
    pub(crate) parts: Parts,
    pub(crate) states: ShareStates,
    /// A standalone node has none.
    pub(crate) peers: Option<Peers>,
    pub(crate) counters: Arc<Counters>,
    /// When the metadata quorum last confirmed that this broker leads a partition.
    pub(crate) leadership_checked_at: Mutex<Option<Instant>>,
    /// The unclaimed part of [`SharesConfig::dead_letter_bytes`].
    pub(crate) dead_letter_memory: Semaphore,
    tasks: TaskGroup,
    open: Mutex<BTreeMap<Key, Arc<SharePartition>>>,
    pub(crate) missing_state: MissingStateWarning,
}

/// The topic, the partition and the group.
type Key = (TopicId, i32, Arc<str>);

impl Shares {
    /// Serves share partitions until `tasks` stops. `port` is the internal port of a broker in a cluster.
    pub fn start(
        config: SharesConfig,
        parts: Parts,
        states: ShareStates,
        port: Option<(&Peers, &Listener)>,
        tasks: &TaskGroup,
    ) -> Self {
        if let Some((_, listener)) = port {
            dead_letters::serve(listener, parts.partitions.clone());
        }
        let inner = Arc::new(Inner {
            dead_letter_memory: Semaphore::new(config.dead_letter_bytes as usize),
            config,
            parts,
            states,
            peers: port.map(|(peers, _)| peers.clone()),
            counters: Arc::default(),
            leadership_checked_at: Mutex::default(),
            tasks: tasks.clone(),
            open: Mutex::default(),
            missing_state: MissingStateWarning::default(),
        });
        inner.parts.partitions.listen_to_handovers(Arc::downgrade(&inner) as Weak<dyn HandoverListener>);
        let (following, stopping) = (inner.clone(), tasks.stopping().clone());
        tasks.spawn("share partitions", OnEnd::Continue, async move {
            stopping.run_until_cancelled(following.follow_partitions()).await;
            Ok::<_, Infallible>(())
        });
        Self(inner)
    }

    /// The broker's options for groups.
    pub fn options(&self) -> &GroupOptions {
        &self.0.config.options
    }

    /// The current delivery rules of a group.
    pub fn rules(&self, group_id: &str) -> DeliveryRules {
        self.0.rules(group_id)
    }

    /// Returns the share partition for a member that begins to fetch from it. Its state is loaded in the background.
    ///
    /// # Errors
    /// This broker does not serve the partition, or has too many share partitions.
    pub fn open(
        &self,
        group_id: &Arc<str>,
        topic: TopicId,
        index: i32,
    ) -> Result<Arc<SharePartition>, ShareError> {
        let inner = &self.0;
        let partition = inner.parts.partitions.get(topic, index)?;
        let key = (topic, index, group_id.clone());
        let mut open = inner.open.lock();
        match open.get(&key) {
            Some(known) if Arc::ptr_eq(&known.partition, &partition) && known.join() => {
                return Ok(known.clone());
            }
            None if open.len() >= inner.config.max_partitions => {
                return Err(ShareError::TooManyPartitions(inner.config.max_partitions));
            }
            // The replaced share partition may still have to learn that its partition is closed.
            Some(replaced) => replaced.storing.notify_one(),
            None => {}
        }
        let share = Arc::new(SharePartition::new(group_id.clone(), partition, inner.counters.clone()));
        open.insert(key.clone(), share.clone());
        drop(open);
        let (shares, owned) = (inner.clone(), share.clone());
        inner.tasks.spawn("share partition", OnEnd::Continue, async move {
            let running = Box::pin(owner::run(&shares, &owned));
            let reason = shares.tasks.stopping().run_until_cancelled(running).await;
            owned.close(reason.unwrap_or(ShareError::NotLeader));
            let mut open = shares.open.lock();
            if open.get(&key).is_some_and(|known| Arc::ptr_eq(known, &owned)) {
                open.remove(&key);
            }
            Ok::<_, Infallible>(())
        });
        Ok(share)
    }

    /// Returns a share partition that is open, for an acknowledgement.
    ///
    /// # Errors
    /// This broker does not serve the partition, or no member has fetched from it.
    pub fn get(
        &self,
        group_id: &Arc<str>,
        topic: TopicId,
        index: i32,
    ) -> Result<Arc<SharePartition>, ShareError> {
        self.0.parts.partitions.get(topic, index)?;
        self.0.open.lock().get(&(topic, index, group_id.clone())).cloned().ok_or(ShareError::NotOpen)
    }

    /// The values of the metrics.
    pub fn stats(&self) -> ShareStats {
        let open: Vec<_> = self.0.open.lock().values().cloned().collect();
        let locked = open.iter().filter_map(|share| share.inspect(|window| window.locked_records())).sum();
        self.0.counters.stats(open.len(), locked)
    }
}

impl Inner {
    pub(crate) fn settings(&self, group_id: &str) -> ShareSettings {
        let image = self.parts.metadata.image();
        let mut settings = self.config.options.share_group(&image, group_id);
        if image.group_feature(SHARE_VERSION) < DEAD_LETTERS_FROM {
            settings.dead_letter = None;
        }
        settings
    }

    pub(crate) fn rules(&self, group_id: &str) -> DeliveryRules {
        let settings = self.settings(group_id);
        DeliveryRules {
            lock_duration: Duration::from_millis(settings.record_lock_duration_ms.unsigned_abs().into()),
            delivery_limit: settings.delivery_count_limit,
            max_locks: settings.partition_max_record_locks.into(),
            may_renew: settings.renew_acknowledge_enable,
            read_committed: settings.isolation_level == IsolationLevel::ReadCommitted,
            has_dead_letters: settings.dead_letter.is_some(),
        }
    }

    /// Wakes the owners and the waiting fetches of partitions that have moved away or were deleted.
    async fn follow_partitions(&self) {
        let mut changes = self.parts.partitions.changes();
        while changes.changed().await.is_ok() {
            for share in self.open.lock().values().filter(|share| share.partition.is_closed()) {
                share.storing.notify_one();
                share.fetches.send_replace(());
            }
        }
    }
}

impl HandoverListener for Inner {
    /// Clients discard their pending acknowledgements when the leader changes, so every lock that is left means a second delivery.
    fn prepare<'a>(&'a self, partitions: &'a [(TopicId, i32)]) -> BoxFuture<'a, ()> {
        let (open, first_group) = (self.open.lock(), Arc::<str>::from(""));
        let mut moving = Vec::new();
        for &(topic, index) in partitions {
            let from = open.range((topic, index, first_group.clone())..);
            moving.extend(
                from.take_while(|(key, _)| (key.0, key.1) == (topic, index)).map(|(_, it)| it.clone()),
            );
        }
        drop(open);
        Box::pin(async move {
            let until = Instant::now() + HANDOVER_PAUSE;
            moving.iter().for_each(|share| share.pause(&mut share.state.lock(), until));
            // After a timeout, the next leader delivers the remaining records again, and the interrupted delivery is not counted.
            let _ = timeout(HANDOVER_ACK_WAIT, join_all(moving.iter().map(|share| share.unlocked()))).await;
            // After a timeout, the next leader may fence the writes, which fails their acknowledgements.
            let _ = timeout(HANDOVER_STORE_WAIT, join_all(moving.iter().map(|share| share.stored()))).await;
        })
    }
}
