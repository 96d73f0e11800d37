//! Compares the spooled objects in the metadata with this broker's replicas. Pure.
//!
//! A spool can hold hundreds of thousands of objects, so an update visits only the objects that have changed in the image or on the
//! disk. It visits all of them only after the state of a broker has changed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::{Image, ObjectState, Parked};
use aquifer_types::{NodeId, ObjectId};

use crate::SpoolFiles;
use crate::content::Key;
use crate::placement::{self, COPIES};
use crate::spool::may_be_committed;

/// Sums over the committed objects of the whole cluster that are not in the store yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
    /// The size of the objects of which this broker is a replica.
    pub(crate) held_bytes: u64,
    /// The size of the live ranges. Unlike `bytes`, it does not change when objects are merged.
    pub(crate) live_bytes: u64,
    pub(crate) ranges: u64,
    /// Objects with one replica on a live broker.
    pub(crate) single_objects: u64,
    /// Objects without a replica on a live broker.
    pub(crate) unreadable_objects: u64,
}

impl Totals {
    /// The contribution of one object.
    fn of(image: &Image, node: NodeId, object: ObjectId) -> Self {
        let Some(parked) = image.parked(object) else { return Self::default() };
        let Some(&ObjectState::Committed { live_ranges, live_bytes, .. }) = image.object(object) else {
            return Self::default();
        };
        let live_replicas = parked.holders.iter().filter(|holder| image.is_live(**holder)).count();
        Self {
            objects: 1,
            bytes: parked.size_bytes,
            held_bytes: if parked.holders.contains(&node) { parked.size_bytes } else { 0 },
            live_bytes,
            ranges: live_ranges,
            single_objects: u64::from(live_replicas == 1),
            unreadable_objects: u64::from(live_replicas == 0),
        }
    }

    fn replace(&mut self, old: Self, new: Self) {
        self.objects = self.objects + new.objects - old.objects;
        self.bytes = self.bytes + new.bytes - old.bytes;
        self.held_bytes = self.held_bytes + new.held_bytes - old.held_bytes;
        self.live_bytes = self.live_bytes + new.live_bytes - old.live_bytes;
        self.ranges = self.ranges + new.ranges - old.ranges;
        self.single_objects = self.single_objects + new.single_objects - old.single_objects;
        self.unreadable_objects = self.unreadable_objects + new.unreadable_objects - old.unreadable_objects;
    }
}

/// What a broker knows about the spooled objects as of its last update.
#[derive(Debug)]
pub(crate) struct Inventory {
    node: NodeId,
    /// The image of the last update.
    image: Option<Arc<Image>>,
    pub(crate) totals: Totals,
    /// Objects of which the metadata lists a replica on this broker, although that replica is missing or damaged.
    pub(crate) missing: BTreeSet<ObjectId>,
    /// Under-replicated objects that this broker may be able to repair, by their number of replicas and then newest first.
    pub(crate) repairable: BTreeSet<(usize, Reverse<ObjectId>)>,
    /// Replicas of objects that are not committed yet. Such an object can come and go between two images without a difference.
    uncommitted: BTreeSet<ObjectId>,
}

impl Inventory {
    pub(crate) fn new(node: NodeId) -> Self {
        Self {
            node,
            image: None,
            totals: Totals::default(),
            missing: BTreeSet::new(),
            repairable: BTreeSet::new(),
            uncommitted: BTreeSet::new(),
        }
    }

    /// Follows the changes since the last update. Returns the objects whose replicas on this broker must be deleted.
    pub(crate) fn update(&mut self, image: &Arc<Image>, files: Option<&SpoolFiles>) -> Vec<ObjectId> {
        let mut objects = files.map(SpoolFiles::take_changed).unwrap_or_default();
        let previous = self.image.take().filter(|previous| previous.brokers().eq(image.brokers()));
        if let Some(previous) = &previous {
            objects.extend(image.object_changes(previous));
            objects.extend(std::mem::take(&mut self.uncommitted));
        } else {
            *self = Self::new(self.node);
            objects.extend(image.backlog().map(|(object, _)| object));
            objects.extend(files.into_iter().flat_map(SpoolFiles::replicas));
        }
        self.image = Some(Arc::clone(image));

        let mut unneeded = Vec::new();
        for object in objects {
            let old = previous.as_ref().map(|previous| Totals::of(previous, self.node, object));
            self.totals.replace(old.unwrap_or_default(), Totals::of(image, self.node, object));
            self.missing.remove(&object);
            for copies in 0..COPIES {
                self.repairable.remove(&(copies, Reverse(object)));
            }
            let is_intact =
                files.and_then(|files| files.entry(Key::Whole(object))).map(|entry| entry.damaged.is_none());
            let is_committed = matches!(image.object(object), Some(ObjectState::Committed { .. }));
            match image.parked(object).filter(|_| is_committed) {
                Some(parked) => self.classify(image, object, parked, is_intact),
                None if is_intact.is_none() => {}
                // The metadata lists an object of a dead process until its time limit, but it cannot be committed any more.
                None if may_be_committed(image, object) => drop(self.uncommitted.insert(object)),
                None => unneeded.push(object),
            }
        }
        unneeded
    }

    /// Files a committed, spooled object. `is_intact` is `None` if this broker has no file of it.
    fn classify(&mut self, image: &Image, object: ObjectId, parked: &Parked, is_intact: Option<bool>) {
        let (node, first_holder) = (self.node, placement::first_holder(image, parked));
        let is_listed = parked.holders.contains(&node);
        if is_listed && first_holder.is_some() && is_intact != Some(true) {
            self.missing.insert(object);
        }
        let copies = placement::sound_copies(image, parked);
        let can_send = || {
            first_holder == Some(node) && !placement::targets(image, node, object, &parked.holders).is_empty()
        };
        if copies < COPIES && is_intact.is_some() && (!is_listed || can_send()) {
            self.repairable.insert((copies, Reverse(object)));
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_disk::{SimulatedDisk, SimulatedFaults};
    use aquifer_image::{
        CommitObject, CreateTopic, FenceBroker, MarkStored, ParkObject, PrepareObjects, StreamRange,
        TrimStreams,
    };
    use aquifer_types::{ClusterId, TopicId};
    use bytes::Bytes;
    use futures::{StreamExt as _, stream};
    use uuid::Uuid;

    use super::*;
    use crate::placement::tests::{apply, cluster};
    use crate::{Excerpt, Quota, SpoolConfig};

    const NODE: NodeId = NodeId(1);

    async fn write(files: &SpoolFiles, object: ObjectId) {
        let content = Excerpt::whole(vec![Bytes::from_static(b"records")]).into_content();
        let file = files.reserve(Key::Whole(object), content.length, Quota::Ordinary).await.unwrap();
        file.write(stream::iter(content.parts).map(Ok)).await.unwrap();
    }

    /// Updates the inventory, and checks it against one that is built from scratch.
    async fn update(inventory: &mut Inventory, image: &Image, files: &SpoolFiles) -> Vec<ObjectId> {
        let (image, mut rebuilt) = (Arc::new(image.clone()), Inventory::new(NODE));
        let unneeded = inventory.update(&image, Some(files));
        assert_eq!(rebuilt.update(&image, Some(files)), unneeded);
        assert_eq!(rebuilt.totals, inventory.totals);
        assert_eq!((&rebuilt.missing, &rebuilt.repairable), (&inventory.missing, &inventory.repairable));
        for object in &unneeded {
            files.discard(Key::Whole(*object)).await;
        }
        unneeded
    }

    #[tokio::test(start_paused = true)]
    async fn the_inventory_follows_changes_of_the_image_and_of_the_disk() {
        let disk = SimulatedDisk::new(1, SimulatedFaults::default()).attach().unwrap();
        let files = SpoolFiles::open(&SpoolConfig::default(), disk, ClusterId(Uuid::nil())).await.unwrap();
        let (mut image, mut inventory) = (cluster(&["a"; 4]), Inventory::new(NODE));
        let (node, broker_epoch, id) = (NODE, image.broker_epoch(NODE).unwrap(), TopicId(Uuid::from_u128(9)));
        let (name, configs) = ("t".to_owned(), Vec::new());
        apply(&mut image, CreateTopic { name, id, replication_factor: 1, configs, leaders: vec![node] });
        apply(&mut image, PrepareObjects { node, broker_epoch, count: 300, now_ms: 0, time_limit_ms: 1_000 });
        let stream = image.partition(id, 0).unwrap().data;
        for first in 0..300 {
            let (object, size_bytes, seen) = (ObjectId(first + 1), 100, image.applied());
            if first != 7 {
                write(&files, object).await;
            }
            assert_eq!(update(&mut inventory, &image, &files).await, []);
            let holders = [1, 2, 3].map(NodeId).into();
            apply(&mut image, ParkObject { node, broker_epoch, object, size_bytes, holders, seen });
            let (end, max_timestamp_ms) = (first + 1, -1);
            let range = StreamRange {
                stream,
                first,
                end,
                records: 1,
                bytes: 60,
                max_timestamp_ms,
                replaces_older: false,
            };
            apply(
                &mut image,
                CommitObject {
                    node,
                    broker_epoch,
                    object,
                    size_bytes,
                    now_ms: 0,
                    ranges: vec![range],
                    index_bytes: 0,
                    is_final: false,
                },
            );
        }
        assert_eq!(update(&mut inventory, &image, &files).await, []);
        let Totals { objects, bytes, live_bytes, ranges, .. } = inventory.totals;
        assert_eq!((objects, bytes, live_bytes, ranges), (300, 30_000, 18_000, 300));
        assert_eq!(inventory.missing, [ObjectId(8)].into());

        write(&files, ObjectId(8)).await;
        apply(&mut image, MarkStored { node, broker_epoch, object: ObjectId(150) });
        apply(&mut image, TrimStreams { node, broker_epoch, now_ms: 0, trims: vec![(stream, 1)] });
        assert_eq!(update(&mut inventory, &image, &files).await, [ObjectId(1), ObjectId(150)]);
        assert!(inventory.missing.is_empty() && inventory.repairable.is_empty());

        // A replica can arrive after its object has been uploaded.
        write(&files, ObjectId(150)).await;
        assert_eq!(update(&mut inventory, &image, &files).await, [ObjectId(150)]);

        let broker_epoch = image.broker_epoch(NodeId(2)).unwrap();
        apply(&mut image, FenceBroker { node: NodeId(2), broker_epoch });
        assert_eq!(update(&mut inventory, &image, &files).await, []);
        assert_eq!(inventory.repairable.len(), 298);
        assert_eq!(inventory.repairable.first(), Some(&(2, Reverse(ObjectId(300)))));
    }
}
