//! The image's part in disaster recovery, and the images that a cluster restarts from after a disaster.
//!
//! The lost end of the metadata log may have assigned ids and epochs that clients, WALs and the store still know. A recovered image
//! therefore continues far above all counters.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_types::{LeaderEpoch, LogIndex, NodeId, ObjectId, ProducerId, StreamId, TopicId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::entities::is_default;
use crate::kept::Kept;
use crate::points::Points;
use crate::renames::Renames;
use crate::snapshot::derive;
use crate::{
    Broker, Command, ConfigResource, DeletedTopic, ExpirePrepared, FenceBroker, Generation, Generations,
    Image, Partition, Point, RegisterBroker, StoreChange, TopicRestore,
};

/// Log indexes are also broker epochs and the ids of WAL segments and restore points.
const SKIPPED_ENTRIES: u64 = 1 << 32;
const SKIPPED_STREAMS: u64 = 1 << 24;
/// The search for orphaned objects lists two folders for each thousand of these ids.
const SKIPPED_OBJECTS: u64 = 1_000_000;
const SKIPPED_PRODUCERS: i64 = 1 << 32;
const SKIPPED_LEADER_EPOCHS: i32 = 10_000;

/// The state that exists from [`Level::RECOVERY`](crate::Level::RECOVERY) on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recovery {
    pub(crate) points: Points,
    pub(crate) deleted: OrdMap<TopicId, Arc<DeletedTopic>>,
    pub(crate) undeleted: OrdMap<TopicId, LeaderEpoch>,
    pub(crate) store_change: Option<StoreChange>,
    pub(crate) store_switched_at: LogIndex,
    pub(crate) restored: Option<Restored>,
    #[serde(default, skip_serializing_if = "Renames::is_empty")]
    pub(crate) renames: Renames,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) kept: Kept,
    /// By the entry that began them.
    #[serde(default, skip_serializing_if = "OrdMap::is_empty")]
    pub(crate) restores: OrdMap<LogIndex, Arc<TopicRestore>>,
}

/// The last restore of a cluster from its store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// Lower producer ids were assigned before the restore. The cluster may have lost writes of these producers.
    pub first_producer: ProducerId,
    /// Streams with lower ids were restored.
    pub first_stream: StreamId,
    /// The leader epoch that all restored partitions got. Lower epochs precede the restore.
    pub leader_epoch: LeaderEpoch,
}

/// The parameters of [`Image::restore`].
#[derive(Debug, Clone, Copy)]
pub struct Restore<'a> {
    /// The newest known state of the old cluster, which may be later than the restore point.
    pub newest: &'a Image,
    /// The brokers that share the partitions at first; at least one.
    pub brokers: &'a BTreeSet<NodeId>,
    /// The generation that has fenced the old cluster in the store.
    pub generation: Generation,
    /// Whether the restored cluster still has the other store of a change that was in progress.
    pub keeps_other_store: bool,
    /// The wall clock.
    pub now_ms: i64,
}

impl Image {
    /// The last restore of this cluster from its store.
    pub fn restored(&self) -> Option<Restored> {
        self.recovery.restored
    }

    /// How often this cluster was restored or given a new quorum.
    pub fn recoveries(&self) -> u64 {
        self.applied.get() / SKIPPED_ENTRIES
    }

    /// Whether the newest restore point is from before the cluster was given a new quorum.
    pub fn lacks_point_since_recovery(&self) -> bool {
        self.restore_point().is_some_and(|point| point.id.get() / SKIPPED_ENTRIES < self.recoveries())
    }

    /// Whether a restore or a new quorum separates two entries of the metadata log.
    pub fn is_recovery_between(one: LogIndex, other: LogIndex) -> bool {
        one.get() / SKIPPED_ENTRIES != other.get() / SKIPPED_ENTRIES
    }

    /// Raises all ids and epochs to those of another history of the cluster, after a number of further `recoveries` of that history.
    /// Precedes [`restore`](Self::restore) or [`survive`](Self::survive).
    pub fn continue_after(&mut self, other: &Image, recoveries: u16) {
        let times = u64::from(recoveries);
        self.applied = self.applied.max(LogIndex(other.applied.get() + times * SKIPPED_ENTRIES));
        self.next_stream = self.next_stream.max(other.next_stream + times * SKIPPED_STREAMS);
        let serial = other.next_object_serial() + times * SKIPPED_OBJECTS;
        self.set_next_object_serial(self.next_object_serial().max(serial));
        self.next_producer =
            self.next_producer.max(other.next_producer + i64::from(recoveries) * SKIPPED_PRODUCERS);
        let epoch =
            other.highest_leader_epoch().get().saturating_add(i32::from(recoveries) * SKIPPED_LEADER_EPOCHS);
        for key in self.partitions.keys().copied().collect::<Vec<_>>() {
            let partition = self.partitions.get_mut(&key).expect("just listed");
            partition.leader_epoch = partition.leader_epoch.max(LeaderEpoch(epoch));
        }
    }

    /// Whether a producer id was assigned before the last restore.
    pub fn is_producer_from_before_restore(&self, producer_id: i64) -> bool {
        self.restored().is_some_and(|restored| (0..restored.first_producer.get()).contains(&producer_id))
    }

    /// The first leader epoch of a partition after the last restore; `None` if the partition was not restored.
    pub fn restored_epoch(&self, partition: &Partition) -> Option<LeaderEpoch> {
        let restored = self.restored().filter(|restored| partition.data < restored.first_stream);
        restored.map(|restored| restored.leader_epoch)
    }

    /// Turns a restore point into the first image of a cluster whose nodes are all new.
    ///
    /// The brokers are registered as starting. One that does not start is fenced, and the others take over its partitions.
    ///
    /// # Panics
    /// Without brokers.
    pub fn restore(&mut self, restore: Restore<'_>) {
        let Restore { newest, brokers, generation, keeps_other_store, now_ms } = restore;
        assert!(!brokers.is_empty(), "a restored cluster has a broker");
        let highest_epoch = self.highest_leader_epoch().max(newest.highest_leader_epoch());
        let leader_epoch = LeaderEpoch(highest_epoch.get().saturating_add(SKIPPED_LEADER_EPOCHS));
        self.skip_lost_ids(newest);
        self.forget_nodes(brokers);
        self.generations = Generations { confirmed: Some(generation), pending: None };
        self.recovery.store_change.take_if(|_| !keeps_other_store);
        self.recovery.restored = Some(Restored {
            first_producer: self.next_producer(),
            first_stream: self.next_stream(),
            leader_epoch,
        });
        let keys: Vec<_> = self.partitions.keys().copied().collect();
        for (key, leader) in keys.into_iter().zip(brokers.iter().copied().cycle()) {
            let partition = self.partitions.get_mut(&key).expect("just listed");
            *partition = Partition { leader: Some(leader), leader_epoch, moving: None, ..*partition };
        }
        for &node in brokers {
            let endpoints = RegisterBroker::new(node, Uuid::nil(), Vec::new(), None).starting().endpoints;
            let (epoch, incarnation) = (self.applied.into(), Uuid::nil());
            let (rack, mirror_disk, store, fenced, leaving) = (None, None, None, None, None);
            let broker =
                Broker { node, epoch, incarnation, endpoints, rack, mirror_disk, store, fenced, leaving };
            self.brokers.insert(node, Arc::new(broker));
        }
        derive(self);
        self.apply_offline(&ExpirePrepared { now_ms: i64::MAX }.into());
        self.remark(now_ms);
        let at_ms = self.restore_point().map_or(now_ms, |point| point.at_ms);
        let published = Some(Point { id: self.applied, at_ms });
        self.recovery.points = Points { published, ..Points::default() };
    }

    /// Turns a surviving controller's image into the first image of a new quorum. All brokers are fenced, so they restart and their
    /// WALs are recovered. `generation` has fenced the old quorum in the store.
    pub fn survive(&mut self, generation: Option<Generation>) {
        self.skip_lost_ids(&self.clone());
        self.recovery.points.abandon();
        if generation.is_some() {
            self.generations = Generations { confirmed: generation, pending: None };
        }
        let keys: Vec<_> = self.partitions.keys().copied().collect();
        for key in keys {
            let partition = self.partitions.get_mut(&key).expect("just listed");
            partition.leader_epoch.0 = partition.leader_epoch.get().saturating_add(SKIPPED_LEADER_EPOCHS);
        }
        let fence = |broker: &Broker| FenceBroker { node: broker.node, broker_epoch: broker.epoch };
        for command in self.brokers().map(fence).collect::<Vec<_>>() {
            self.apply_offline(&command.into());
        }
    }

    fn apply_offline(&mut self, command: &Command) {
        self.apply(self.applied.next(), command).expect("the command is valid in every image of a cluster");
    }

    pub(crate) fn highest_leader_epoch(&self) -> LeaderEpoch {
        let deleted = self.deleted_topics().flat_map(|deleted| &deleted.partitions);
        let epochs = self.partitions.values().chain(deleted).map(|partition| partition.leader_epoch);
        epochs.max().unwrap_or_default()
    }

    fn skip_lost_ids(&mut self, newest: &Image) {
        self.applied = LogIndex(self.applied.max(newest.applied).get() + SKIPPED_ENTRIES);
        self.next_stream = self.next_stream.max(newest.next_stream) + SKIPPED_STREAMS;
        let serial = self.next_object_serial().max(newest.next_object_serial());
        self.set_next_object_serial(serial + SKIPPED_OBJECTS);
        self.next_producer = self.next_producer.max(newest.next_producer) + SKIPPED_PRODUCERS;
        (self.changed.topics, self.changed.brokers) = (self.applied, self.applied);
    }

    /// Removes everything that describes the old nodes. The dynamic configs of the ids in `reused` remain.
    fn forget_nodes(&mut self, reused: &BTreeSet<NodeId>) {
        for node in self.brokers.keys().filter(|node| !reused.contains(node)) {
            self.configs.remove(&ConfigResource::Broker(Some(*node)));
        }
        self.brokers.clear();
        self.decommissioned.clear();
        self.degraded.clear();
        self.disks.clear();
        self.assigned.clear();
        self.reassignments.clear();
        self.segments.clear();
        self.parked.clear();
    }

    /// Restarts the deletion delay of all unreferenced objects.
    fn remark(&mut self, now_ms: i64) {
        let marked: Vec<ObjectId> = self.marked_until(i64::MAX).collect();
        for object in &marked {
            if let Some(crate::ObjectState::Marked { at_ms, .. }) = self.objects.get_mut(object) {
                *at_ms = now_ms;
            }
        }
        self.marked = marked.into_iter().map(|object| (now_ms, object)).collect();
    }
}
