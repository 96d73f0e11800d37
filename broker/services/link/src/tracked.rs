//! The linked partitions that this broker leads, and what it has learned about them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::TopicLink;
use aquifer_kafka_client::TopicPartition;
use aquifer_partition::Partition;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::context::Context;
use crate::delay::{Completeness, Delay};
use crate::writers::{Writer, Writers};
use crate::{Key, LinkError};

/// A partition is cut off when its copy has failed for this time. That is longer than a failover of the source takes, and shorter than
/// the clients' default timeout.
pub(crate) const CUT_OFF_AFTER: Duration = Duration::from_secs(30);

/// The order in which partitions receive the link's rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Priority {
    Current,
    /// The topics that will be current within moments, and the partitions whose backlog is unknown.
    SmallBacklog,
    /// The smallest of the other backlogs, so that its topic catches up however many partitions have history.
    NextBacklog,
    History,
}

/// A linked partition that this broker leads.
pub(crate) struct Tracked {
    pub(crate) key: Key,
    /// Its name on both clusters.
    pub(crate) place: TopicPartition,
    pub(crate) partition: Arc<Partition>,
    pub(crate) state: Mutex<Track>,
}

/// What the broker has learned about a linked partition since it opened it, or since the direction of the link changed.
pub(crate) struct Track {
    /// The topic's link in the newest image.
    pub(crate) link: Arc<TopicLink>,
    /// Whether a lane has stopped the partition in this state of the topic.
    pub(crate) is_stopped: bool,
    /// Why the last attempt failed.
    pub(crate) failure: Option<LinkError>,
    /// Since when the copy has failed without interruption.
    pub(crate) failing_since: Option<Instant>,
    pub(crate) source_start: i64,
    pub(crate) source_end: Option<i64>,
    /// The highest end of the source that a response to a client has shown.
    pub(crate) announced_end: Option<i64>,
    pub(crate) complete: Completeness,
    /// When the tracking began.
    pub(crate) opened: Instant,
    /// The source's last stable offset.
    pub(crate) source_stable: i64,
    pub(crate) priority: Priority,
    /// Since when no fetch has reached the source's end.
    pub(crate) behind_since: Option<Instant>,
    /// The mean size of an offset in the last fetch with records.
    pub(crate) offset_bytes: Option<u64>,
    /// The source's leader epoch of the last copied batch.
    pub(crate) last_epoch: Option<i32>,
    /// When the copy was last seen to be current.
    pub(crate) current_ms: Option<i64>,
    /// When the first batch was copied into the empty log.
    pub(crate) began_ms: i64,
    /// When the copy last had no open transaction, or 0.
    pub(crate) decided_ms: i64,
    /// The offsets before this one are deleted on the source, and are skipped.
    pub(crate) skipped_to: i64,
    pub(crate) writers: Writers,
    /// How far the source is behind while it is kept current, and how far the last stable offset is.
    pub(crate) return_delay: Delay,
    pub(crate) stable_delay: Delay,
    /// The sequence of the next returned record, if the end of the source is known exactly.
    pub(crate) next_sequence: Option<i32>,
    /// No lane works on the partition before this time.
    pub(crate) not_before: Instant,
}

impl Track {
    /// Whether the lanes copy the partition with this index.
    pub(crate) fn is_copied(&self, index: i32) -> bool {
        self.link.state.follows() && !self.link.stopped.contains_key(&index)
    }

    pub(crate) fn is_cut_off(&self) -> bool {
        self.failing_since.is_some_and(|since| since.elapsed() >= CUT_OFF_AFTER)
    }
}

impl Tracked {
    /// No lane works on the partition before `pause` has passed.
    pub(crate) fn new(
        context: &Context,
        partition: Arc<Partition>,
        link: Arc<TopicLink>,
        pause: Duration,
    ) -> Self {
        let id = partition.id();
        // The log remembers the idempotent producers that an earlier leader has seen.
        let (mut writers, now_ms) = (Writers::default(), context.broker.now_ms());
        for it in partition.producers() {
            if link.state.follows() && it.last_sequence >= 0 && !context.is_own(it.producer_id) {
                writers.note(Writer {
                    producer_id: it.producer_id,
                    last_write_ms: it.last_timestamp_ms.min(now_ms),
                });
            }
        }
        let state = Track {
            link,
            is_stopped: false,
            failure: None,
            failing_since: None,
            source_start: 0,
            source_end: None,
            announced_end: None,
            complete: Completeness::default(),
            opened: Instant::now(),
            source_stable: 0,
            priority: Priority::SmallBacklog,
            behind_since: None,
            offset_bytes: None,
            last_epoch: partition.last_source_epoch(),
            current_ms: None,
            began_ms: 0,
            decided_ms: 0,
            skipped_to: 0,
            writers,
            return_delay: Delay::default(),
            stable_delay: Delay::default(),
            next_sequence: None,
            not_before: Instant::now() + pause,
        };
        let (key, place) = ((id.topic_id, id.index), TopicPartition::new(&*id.topic, id.index));
        Self { key, place, partition, state: Mutex::new(state) }
    }

    /// Records a failure. The partition is tried again after `pause`.
    pub(crate) fn fail(&self, reason: LinkError, pause: Duration) {
        let mut state = self.state.lock();
        (state.failure, state.not_before) = (Some(reason), Instant::now() + pause);
    }

    /// Sets the ends that fetch responses report.
    pub(crate) fn announce_ends(&self, state: &Track) {
        let is_expected = state.is_copied(self.key.1) && !state.is_cut_off();
        if let Some(end) = if is_expected { state.source_end } else { Some(0) } {
            self.partition.expect_ends(end, state.source_stable.min(end));
        }
    }
}

/// The partitions of a lane. The channel closes when the lane is no longer needed.
pub(crate) type Assigned = watch::Receiver<Vec<Arc<Tracked>>>;

/// The link's partitions that this broker leads. Only the [assignment](crate::assignment) changes the set.
#[derive(Default)]
pub(crate) struct TrackedPartitions(Mutex<HashMap<Key, Arc<Tracked>>>);

impl TrackedPartitions {
    pub(crate) fn get(&self, key: Key) -> Option<Arc<Tracked>> {
        self.0.lock().get(&key).cloned()
    }

    /// In no particular order.
    pub(crate) fn all(&self) -> Vec<Arc<Tracked>> {
        self.0.lock().values().cloned().collect()
    }

    pub(crate) fn replace(&self, partitions: HashMap<Key, Arc<Tracked>>) {
        *self.0.lock() = partitions;
    }

    /// Records that a client has learned of the source's offsets before `end`, so that a failover does not assign them again.
    pub(crate) fn note_announced(&self, key: Key, end: i64) {
        let Some(tracked) = self.get(key) else { return };
        let announced = &mut tracked.state.lock().announced_end;
        *announced = Some(end).max(*announced);
    }
}
