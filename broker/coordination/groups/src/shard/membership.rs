//! The kinds of group. They share one namespace of ids, and a group keeps its offsets when its kind changes.

use std::collections::BTreeSet;

use aquifer_coordinator::{LogRecord, Now};

use crate::{
    GroupKind, GroupPhase, ListedGroup, RebalanceHistory,
    consumer::{self, ConsumerGroup},
    epochs::{EpochKind, RecordType, Step, StoredRecords},
    group::{GroupState, group_key},
    offsets::Offsets,
    share::{self, ShareGroup},
    streams::{self, StreamsGroup},
};

/// The members of a group, in the form that its protocol needs.
#[derive(Debug)]
pub(crate) enum Membership {
    /// Also a group that only stores offsets.
    Classic(Box<GroupState>),
    Consumer(Box<ConsumerGroup>),
    Share(Box<ShareGroup>),
    Streams(Box<StreamsGroup>),
}

/// The record types of a kind with epochs, and the function that builds a group from such records.
pub(super) struct KindRecords {
    pub(super) types: &'static [RecordType],
    load: fn(&StoredRecords, &Step<'_>) -> Membership,
}

pub(super) const KINDS: &[KindRecords] = &[
    // Consumer groups (KIP-848).
    KindRecords {
        types: consumer::RECORD_TYPES,
        load: |stored, step| Membership::Consumer(Box::new(ConsumerGroup::load(stored, step))),
    },
    // Share groups (KIP-932).
    KindRecords {
        types: share::RECORD_TYPES,
        load: |stored, step| Membership::Share(Box::new(ShareGroup::load(stored, step))),
    },
    // Streams groups (KIP-1071).
    KindRecords {
        types: streams::RECORD_TYPES,
        load: |stored, step| Membership::Streams(Box::new(StreamsGroup::load(stored, step))),
    },
];

impl Membership {
    /// `None` for a classic group.
    pub(crate) fn epochs(&self) -> Option<&dyn EpochKind> {
        match self {
            Self::Classic(_) => None,
            Self::Consumer(group) => Some(&**group),
            Self::Share(group) => Some(&**group),
            Self::Streams(group) => Some(&**group),
        }
    }

    pub(crate) fn epochs_mut(&mut self) -> Option<&mut dyn EpochKind> {
        match self {
            Self::Classic(_) => None,
            Self::Consumer(group) => Some(&mut **group),
            Self::Share(group) => Some(&mut **group),
            Self::Streams(group) => Some(&mut **group),
        }
    }

    /// A classic group without members or a record.
    pub(super) fn vacant(group_id: &str, now: Now) -> Self {
        Self::Classic(Box::new(GroupState::new(group_id.to_owned(), now)))
    }

    /// Builds the group that `stored` describes, with fresh deadlines.
    pub(super) fn load(stored: &StoredRecords, step: &Step<'_>) -> Self {
        let kind = KINDS.iter().find(|kind| kind.types.iter().any(|it| stored.has_type(it.id)));
        kind.map_or_else(|| Self::vacant(step.group_id, step.now), |kind| (kind.load)(stored, step))
    }
}

/// A group with its offsets.
#[derive(Debug)]
pub(crate) struct Group {
    pub(super) membership: Membership,
    pub(super) offsets: Offsets,
    pub(super) stored: StoredRecords,
    /// The classic group that the current step replaces. It is restored if the step fails.
    pub(super) replaced: Option<Box<GroupState>>,
    /// After the log has rejected a step, further steps fail until this time, because each failure rebuilds the group.
    pub(super) paused_until_ms: i64,
    /// The wall time at which this coordinator last saw members in a group with epochs.
    pub(super) active_at_ms: i64,
    /// Its entry in [`GroupShard::wakes`](super::GroupShard::wakes).
    pub(super) wake_ms: Option<i64>,
    /// Whether the last expiry check would have removed the group if it had no offsets of deleted topics.
    pub(super) has_lapsed: bool,
    pub(super) rebalances: RebalanceHistory,
}

impl Group {
    pub(super) fn new(group_id: &str, now: Now) -> Self {
        Self {
            membership: Membership::vacant(group_id, now),
            offsets: Offsets::default(),
            stored: StoredRecords::default(),
            replaced: None,
            paused_until_ms: i64::MIN,
            active_at_ms: i64::MIN,
            wake_ms: None,
            has_lapsed: false,
            rebalances: RebalanceHistory::new(now.wall_ms),
        }
    }

    pub(super) fn classic(&self) -> Option<&GroupState> {
        if let Membership::Classic(state) = &self.membership { Some(state) } else { None }
    }

    pub(super) fn kind(&self) -> GroupKind {
        self.membership.epochs().map_or(GroupKind::Classic, EpochKind::kind)
    }

    pub(super) fn member_count(&self) -> usize {
        let classic = self.classic().map_or(0, |state| state.members.len());
        self.membership.epochs().map_or(classic, EpochKind::member_count)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.classic().map_or(self.member_count() == 0, GroupState::is_empty)
    }

    /// Whether the group has neither records nor offsets nor members, like a group that does not exist.
    pub(super) fn is_unused(&self) -> bool {
        let is_vacant =
            |state: &GroupState| state.is_empty() && !state.has_pending_members() && state.written.is_none();
        self.classic().is_some_and(is_vacant) && self.offsets.is_empty() && self.stored.is_empty()
    }

    /// Whether the group exists only for the offsets of topics in their grace period.
    pub(super) fn has_only_retained_offsets(&self) -> bool {
        let is_idle = self.is_empty() && !self.offsets.has_open() && !self.offsets.is_empty();
        is_idle && self.offsets.retained_len() == self.offsets.len()
    }

    /// Whether Kafka would have removed the group by now. Such a group is neither listed nor described.
    pub(super) fn is_hidden(&self) -> bool {
        self.has_lapsed && self.has_only_retained_offsets()
    }

    pub(super) fn is_subscribed_to(&self, topic: &str) -> bool {
        self.classic().is_some_and(|state| state.is_subscribed_to(topic))
            || self.membership.epochs().is_some_and(|group| group.is_subscribed_to(topic))
    }

    pub(super) fn next_ms(&self) -> Option<i64> {
        match self.membership.epochs() {
            Some(group) => group.next_ms().map(|at_ms| at_ms.max(self.paused_until_ms)),
            None => self.classic()?.timers.next_ms(),
        }
    }

    pub(super) fn listed(&self, group_id: &str) -> ListedGroup {
        self.classic().map(GroupState::listed).unwrap_or_else(|| ListedGroup {
            group_id: group_id.to_owned(),
            kind: self.kind(),
            protocol_type: self.kind().name().to_owned(),
            state: self.membership.epochs().map_or(GroupPhase::Dead, EpochKind::phase),
        })
    }

    /// Updates the history of rebalances after a successful step.
    pub(super) fn note_rebalance(&mut self, step: &Step<'_>) {
        if let Some(reason) = step.rebalance_reason() {
            self.rebalances.begin(reason, step.now.wall_ms);
        }
        // The phase changes only with a record, and computing it takes time in a large group.
        if let Some(group) = self.membership.epochs().filter(|_| !step.records.is_empty()) {
            self.rebalances.observe(|| group.phase(), step.now.wall_ms);
        }
    }

    /// Changes the kind of the group, and deletes the records of the previous kind. `build` writes the records of the new kind.
    ///
    /// A load prefers the record of a classic group to all others. That record is deleted last and written first, so a conversion
    /// from or to a classic group takes effect completely or not at all. Other groups change their kind only while they are empty.
    pub(super) fn convert(&mut self, step: &mut Step<'_>, build: impl FnOnce(&mut Step<'_>) -> Membership) {
        let written = step.records.iter().filter(|record| record.value.is_some()).map(|record| &record.key);
        let old_keys: BTreeSet<_> = self.stored.keys().chain(written).cloned().collect();
        let tombstones = old_keys.into_iter().rev().map(|key| LogRecord::new(key, None));
        let first_new = step.records.len();
        let new = build(step);
        let at = if new.epochs().is_some() { first_new } else { step.records.len() };
        step.records.splice(at..at, tombstones);
        if let Membership::Classic(old) = std::mem::replace(&mut self.membership, new) {
            self.replaced = Some(old);
        }
    }

    /// The tombstones for all records of the group apart from its offsets.
    pub(super) fn tombstones(&self, group_id: &str) -> impl Iterator<Item = LogRecord> {
        let doubtful = self.stored.repairs().into_iter().map(|record| record.key);
        let classic = group_key(group_id);
        let keys: BTreeSet<_> = self.stored.keys().cloned().chain(doubtful).chain([classic]).collect();
        keys.into_iter().rev().map(|key| LogRecord::new(key, None))
    }
}
