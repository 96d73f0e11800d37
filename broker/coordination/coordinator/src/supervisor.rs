//! Starts an owner for each partition of the topic that this node leads, and stops the owner when the
//! leadership ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use aquifer_image::Image;
use aquifer_partition::{LookupError, Partition};
use aquifer_record::Compression;
use aquifer_runtime::{OnEnd, TaskGroup};
use parking_lot::{RwLock, RwLockWriteGuard};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};

use crate::{
    Parts, Shard,
    owner::{Inbox, MAILBOX, Message, Owner},
};

/// The delay before an owner is restarted after it failed to load or write.
const RESTART_AFTER: Duration = Duration::from_secs(1);

/// The state that callers share with the supervisor.
pub(crate) struct Owners<S: Shard> {
    /// The running owners, by partition index.
    pub(crate) running: BTreeMap<i32, Route<S>>,
    /// The partitions whose last attempt to open or load failed. They are retried indefinitely.
    pub(crate) unreadable: BTreeSet<i32>,
}

/// The handle of a running owner.
pub(crate) struct Route<S: Shard> {
    pub(crate) requests: mpsc::Sender<Message<S::Request, S::Response>>,
    pub(crate) queries: mpsc::Sender<Message<S::Query, S::View>>,
    /// Set once the owner has loaded its partition.
    pub(crate) loaded: Arc<AtomicBool>,
}

impl<S: Shard> Route<S> {
    pub(crate) fn is_loaded(&self) -> bool {
        self.loaded.load(Ordering::Acquire)
    }
}

pub(crate) struct Supervisor<S: Shard> {
    pub(crate) topic: &'static str,
    pub(crate) compression: Compression,
    pub(crate) parts: Parts,
    /// Makes the shard of a new owner.
    pub(crate) empty: Box<dyn Fn() -> S + Send + Sync>,
    pub(crate) owners: Arc<RwLock<Owners<S>>>,
    pub(crate) tasks: TaskGroup,
    /// The partition of each owner.
    pub(crate) owned: BTreeMap<i32, Arc<Partition>>,
    pub(crate) ended: Arc<Notify>,
    /// The metadata for the owners, renewed only when topics, features, configs or ACLs change.
    pub(crate) topics: watch::Sender<Arc<Image>>,
}

impl<S: Shard> Supervisor<S> {
    pub(crate) async fn run(mut self) -> Result<(), Infallible> {
        let stopping = self.tasks.stopping().clone();
        let mut opened = self.parts.partitions.changes();
        let mut images = self.parts.metadata.changes();
        images.mark_changed();
        let mut restart_at = None;
        loop {
            let restart = tokio::time::sleep_until(restart_at.unwrap_or_else(Instant::now));
            tokio::select! {
                () = stopping.cancelled() => break,
                () = restart, if restart_at.is_some() => restart_at = None,
                changed = opened.changed() => if changed.is_err() { break },
                changed = images.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    images.mark_unchanged();
                }
                () = self.ended.notified() => {
                    restart_at = Some(Instant::now() + RESTART_AFTER);
                    continue;
                }
            }
            self.follow();
        }
        self.write().running.clear();
        Ok(())
    }

    /// Starts and stops owners to match the partitions that are open on this node.
    fn follow(&mut self) {
        let image = self.parts.metadata.image();
        // Update the image before starting owners, so that it is at least as new as any record that they
        // load.
        self.publish_topic_changes(&image);
        let count = image.topic_by_name(self.topic).map_or(0, |topic| topic.partition_count);
        let mut open = BTreeMap::new();
        let mut unreadable = BTreeSet::new();
        for index in 0..count {
            match self.parts.partitions.get_by_name(self.topic, index) {
                Ok(partition) => drop(open.insert(index, partition)),
                Err(LookupError::Failed { .. }) => drop(unreadable.insert(index)),
                Err(_) => {}
            }
        }
        let mut owners = self.owners.write();
        // An owner that exited before it finished loading could not read its partition. The partition counts
        // as unreadable until a new owner has loaded it.
        unreadable.extend(open.keys().filter(|index| match owners.running.get(index) {
            Some(route) if route.is_loaded() => false,
            Some(route) if route.requests.is_closed() => true,
            _ => owners.unreadable.contains(index),
        }));
        self.owned.retain(|index, owned| {
            let same = open.get(index).is_some_and(|partition| Arc::ptr_eq(partition, owned));
            same && owners.running.get(index).is_some_and(|route| !route.requests.is_closed())
        });
        // An owner exits when its mailbox is dropped.
        owners.running.retain(|index, _| self.owned.contains_key(index));
        owners.unreadable = unreadable;
        drop(owners);
        for (index, partition) in open {
            if !self.owned.contains_key(&index) {
                self.start(index, partition);
            }
        }
    }

    fn start(&mut self, index: i32, partition: Arc<Partition>) {
        let (requests, requested) = mpsc::channel(MAILBOX);
        let (queries, queried) = mpsc::channel(MAILBOX);
        let loaded = Arc::new(AtomicBool::new(false));
        let owner = Owner::new(
            (self.empty)(),
            (Arc::clone(&partition), self.compression),
            &self.parts,
            self.topics.subscribe(),
            Inbox { requests: requested, queries: queried },
            self.tasks.stopping().clone(),
        );
        let (sets, ended) = (Arc::clone(&loaded), Arc::clone(&self.ended));
        self.tasks.spawn("coordinator-owner", OnEnd::Continue, async move {
            owner.run(sets).await;
            ended.notify_one();
            Ok::<_, Infallible>(())
        });
        self.owned.insert(index, partition);
        self.write().running.insert(index, Route { requests, queries, loaded });
    }

    fn publish_topic_changes(&self, image: &Arc<Image>) {
        self.topics.send_if_modified(|seen| {
            let (before, now) = (seen.changed(), image.changed());
            let changed = (before.topics, before.features, before.configs, before.security)
                != (now.topics, now.features, now.configs, now.security);
            if changed {
                *seen = Arc::clone(image);
            }
            changed
        });
    }

    fn write(&self) -> RwLockWriteGuard<'_, Owners<S>> {
        self.owners.write()
    }
}
