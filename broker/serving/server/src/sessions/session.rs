//! The partitions of one fetch session.
//!
//! A partition that its consumer has read to the end is *quiet*: fetches skip it until the client changes it, or until the session's
//! subscription reports a change. All other partitions are *active*.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use aquifer_partition::{Partition, ReadResult, Subscribed, Subscription};

use super::{RequestedPartition, TopicKey};

/// Memory of one partition in a session's maps and in its subscription, including their unused capacity.
const PARTITION_BYTES: usize = 400;

/// What a response has for a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PartitionUpdate<'a> {
    pub(crate) wanted: &'a RequestedPartition,
    /// `None` for an error. An error is always reported, and so is the next success.
    pub(crate) result: Option<&'a ReadResult>,
    pub(crate) partition: Option<&'a Arc<Partition>>,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) epoch: i32,
    pub(super) topic_ids: bool,
    pub(super) read_committed: bool,
    /// Estimated memory of its partitions.
    pub(super) bytes: usize,
    /// Its keys are turns.
    pub(super) subscription: Subscription,
    /// The partitions in serving order. A partition that returned records moves to the end, so that none starves.
    turns: BTreeMap<u64, Entry>,
    by_topic: HashMap<TopicKey, HashMap<i32, u64>>,
    active: BTreeSet<u64>,
    next_turn: u64,
}

#[derive(Debug)]
struct Entry {
    wanted: RequestedPartition,
    /// The high watermark and the log start offset of the last response. An incremental response omits the partition while they are
    /// unchanged.
    reported: Option<(i64, i64)>,
    quiet: Option<Subscribed>,
}

impl TopicKey {
    /// Estimated memory of one partition of this topic in a session. Each of two maps may hold its own copy of the name.
    pub(super) fn partition_bytes(&self) -> usize {
        match self {
            Self::Name(name) => PARTITION_BYTES + 2 * name.len(),
            Self::Id(_) => PARTITION_BYTES,
        }
    }
}

impl Session {
    pub(super) fn len(&self) -> usize {
        self.turns.len()
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicKey> {
        self.by_topic.keys()
    }

    pub(super) fn want(&mut self, wanted: RequestedPartition) {
        let turns = self.by_topic.entry(wanted.topic.clone()).or_default();
        let turn = *turns.entry(wanted.index).or_insert(self.next_turn);
        self.active.insert(turn);
        if let Some(entry) = self.turns.get_mut(&turn) {
            (entry.wanted, entry.quiet) = (wanted, None);
            return;
        }
        self.bytes += wanted.topic.partition_bytes();
        self.turns.insert(turn, Entry { wanted, reported: None, quiet: None });
        self.next_turn += 1;
    }

    pub(super) fn forget(&mut self, topic: &TopicKey, index: i32) {
        let Some(turns) = self.by_topic.get_mut(topic) else { return };
        let Some(turn) = turns.remove(&index) else { return };
        turns.shrink_to(2 * turns.len());
        if turns.is_empty() {
            self.by_topic.remove(topic);
            self.by_topic.shrink_to(2 * self.by_topic.len());
        }
        self.turns.remove(&turn);
        self.active.remove(&turn);
        self.bytes -= topic.partition_bytes();
    }

    pub(super) fn activate_all(&mut self) {
        self.active.extend(self.turns.keys());
        self.turns.values_mut().for_each(|entry| entry.quiet = None);
    }

    /// The partitions that are active by now, in serving order.
    pub(super) fn active(&mut self) -> Vec<RequestedPartition> {
        for turn in self.subscription.take_news() {
            if let Some(entry) = self.turns.get_mut(&turn) {
                entry.quiet = None;
                self.active.insert(turn);
            }
        }
        self.active.iter().map(|turn| self.turns[turn].wanted.clone()).collect()
    }

    /// Returns whether an incremental response must include the partition.
    pub(super) fn record_response(&mut self, update: PartitionUpdate<'_>) -> bool {
        let PartitionUpdate { wanted, result, partition } = update;
        let turn = self.by_topic.get_mut(&wanted.topic).and_then(|turns| turns.get_mut(&wanted.index));
        let Some(turn) = turn else { return true };
        let entry = self.turns.get_mut(turn).expect("both maps have the same partitions");
        let offsets = result.map(|result| (result.reported_ends().0, result.log_start_offset));
        let has_changed = std::mem::replace(&mut entry.reported, offsets) != offsets;
        entry.quiet = None;
        match result.filter(|result| result.diverging_epoch.is_none()) {
            Some(result) if result.bytes == 0 => {
                // A request on another connection may have changed the entry meanwhile.
                let partition = partition.filter(|_| !result.more && entry.wanted == *wanted);
                let subscribe = |it| self.subscription.add(*turn, it, result, wanted.current_leader_epoch);
                entry.quiet = partition.map(subscribe);
                match entry.quiet {
                    Some(_) => self.active.remove(turn),
                    None => self.active.insert(*turn),
                };
                return has_changed;
            }
            Some(_) => {
                self.active.remove(turn);
                let entry = self.turns.remove(turn).expect("it was found above");
                *turn = self.next_turn;
                self.next_turn += 1;
                self.turns.insert(*turn, entry);
            }
            None => {}
        }
        self.active.insert(*turn);
        true
    }
}
