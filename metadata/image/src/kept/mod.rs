//! Kept points: restore points that stay usable after newer ones have been published.
//!
//! A point is kept while it has a [`Claim`], and *holds* the objects that it may need until then:
//!
//! | Claim for | The point holds an object that is older than the point | At the end of the claim |
//! |---|---|---|
//! | the cluster | when the object's last range is released. Only the newest such point records it. | The next older point takes over. |
//! | a topic | when a range of the topic or of the transaction log is released | The point lets go. |
//!
//! An upload that is merged between two kept points is therefore deleted as usual. Only the published point can get a claim, because
//! the objects of earlier points may be gone already.

mod expiry;
mod holds;

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_types::{LogIndex, NodeId, ObjectId, TopicId};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

pub(crate) use self::holds::{Held, Hold, Scope};
use crate::retention::Retention;
use crate::{Image, ObjectState, Point};

/// The number of calls of DeleteRecords for which one topic keeps points at a time, and separately the number of changes of configs.
pub const MAX_KEPT_CHANGES: usize = 8;
/// A change that repeats an earlier one within this time belongs to it, as the requests of one command to several brokers do.
const SAME_CHANGE_MS: i64 = 10_000;
/// With this many kept points, only a topic's first change gets further ones. Routine deletions then cannot use up the last limit.
const MAX_POINTS_FOR_REPEATED_CHANGES: usize = 256;
const MAX_POINTS_FOR_CHANGES: usize = 1_024;

/// Why a point is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeepReason {
    /// `store.journal.keep.ms`
    Schedule,
    /// It precedes a call of DeleteRecords.
    DeleteRecords,
    /// It precedes a lower retention.
    Retention,
    /// It precedes another `cleanup.policy`.
    CleanupPolicy,
    /// Topics are being restored from it.
    Restore,
}

/// One reason to keep a point.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The [first id](Image::first_topic_id) of the topic that can be restored. `None` keeps the whole cluster.
    pub topic: Option<TopicId>,
    /// The reason.
    pub reason: KeepReason,
    /// The time of the change. All claims of one change have the same time.
    pub at_ms: i64,
    /// See [`Image::claim_ends_ms`].
    pub(crate) until_ms: i64,
}

/// A restore point that is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeptPoint {
    /// Its name and time.
    pub point: Point,
    /// The point needs no object from this id on.
    pub(crate) below: ObjectId,
    /// Never empty.
    pub claims: Vec<Claim>,
    /// The number of its held objects that an erasure has deleted.
    pub erased_objects: u64,
}

/// The rules by which a topic loses records.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cleanup {
    /// `retention.ms`, unless it is unlimited.
    pub retention_ms: Option<i64>,
    /// `retention.bytes`, unless it is unlimited.
    pub retention_bytes: Option<u64>,
    /// Whether the cleanup policy applies the retention.
    pub has_retention: bool,
    /// Whether the topic is compacted.
    pub is_compacted: bool,
}

/// The options of one broker that concern kept points.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepSettings {
    /// `store.journal.enable`
    pub writes_points: bool,
    /// `store.journal.keep.ms`
    pub keep_ms: i64,
    /// The cleanup of topics without dynamic configs.
    pub default_cleanup: Cleanup,
}

/// Whether points are kept for a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    /// The change gets its own claims.
    New,
    /// The claims of a change a moment ago cover it.
    Repeated,
    /// The topic or the cluster has too many claims.
    LimitReached,
}

/// A claim for the next point, which has the last writes before a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Awaited {
    pub(crate) claim: Claim,
    /// Only a point that begins after this entry counts.
    pub(crate) asked_at: LogIndex,
    /// A point that begins later may follow the change.
    pub(crate) latest_ms: i64,
}

/// The state that exists from [`Level::KEPT_POINTS`](crate::Level::KEPT_POINTS) on.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Kept {
    pub(crate) points: OrdMap<LogIndex, Arc<KeptPoint>>,
    pub(crate) holds: OrdMap<Hold, ()>,
    pub(crate) awaited: Vec<Awaited>,
    pub(crate) settings: OrdMap<NodeId, KeepSettings>,
    /// The number of points that a full store has cost.
    pub(crate) given_up: u64,
}

impl KeepReason {
    /// Whether the reason is a change that removes records.
    pub fn is_change(self) -> bool {
        matches!(self, Self::DeleteRecords | Self::Retention | Self::CleanupPolicy)
    }

    /// Applications delete records routinely, and must not use up the claims for an administrator's changes of configs.
    fn shares_limit_with(self, other: Self) -> bool {
        self.is_change() && (self == Self::DeleteRecords) == (other == Self::DeleteRecords)
    }
}

impl Cleanup {
    /// The retention that applies.
    pub fn retention(self) -> Retention {
        let retention = Retention { ms: self.retention_ms, bytes: self.retention_bytes };
        if self.has_retention { retention } else { Retention::default() }
    }

    /// The kind of the change to `next`, if `next` may remove records that these rules keep.
    pub fn loss_by(self, next: Self) -> Option<KeepReason> {
        let (old, new) = (self.retention(), next.retention());
        let is_shorter = new.ms.unwrap_or(i64::MAX) < old.ms.unwrap_or(i64::MAX);
        let is_smaller = new.bytes.unwrap_or(u64::MAX) < old.bytes.unwrap_or(u64::MAX);
        let begins_compaction = next.is_compacted && !self.is_compacted;
        if !(is_shorter || is_smaller || begins_compaction) {
            return None;
        }
        let is_same_policy =
            (next.is_compacted, next.has_retention) == (self.is_compacted, self.has_retention);
        Some(if is_same_policy { KeepReason::Retention } else { KeepReason::CleanupPolicy })
    }

    /// The same for defaults. A topic can have its own policy and inherit the retention, or the reverse.
    pub fn loss_by_default(self, next: Self) -> Option<KeepReason> {
        let with_own_policy = |rules| Self { has_retention: true, is_compacted: false, ..rules };
        let with_own_retention = |rules| Self { retention_ms: Some(0), ..rules };
        let by_policy = with_own_retention(self).loss_by(with_own_retention(next));
        by_policy.or(with_own_policy(self).loss_by(with_own_policy(next)))
    }
}

impl KeptPoint {
    /// Whether it keeps the whole cluster.
    pub fn is_whole(&self) -> bool {
        self.claims.iter().any(|claim| claim.topic.is_none())
    }

    /// Whether it keeps the topic with this [first id](Image::first_topic_id).
    pub fn covers(&self, topic: TopicId) -> bool {
        self.claims.iter().any(|claim| claim.topic.is_none_or(|claimed| claimed == topic))
    }
}

impl Image {
    /// The kept points, oldest first.
    pub fn kept_points(&self) -> impl DoubleEndedIterator<Item = &KeptPoint> {
        self.recovery.kept.points.values().map(AsRef::as_ref)
    }

    /// A kept point.
    pub fn kept_point(&self, id: LogIndex) -> Option<&KeptPoint> {
        self.recovery.kept.points.get(&id).map(AsRef::as_ref)
    }

    /// Whether a kept point may need an object, which therefore stays in the store unless it must be erased.
    pub fn is_held(&self, object: ObjectId) -> bool {
        self.held.counts.contains_key(&object)
    }

    /// The size of the objects that only kept points need.
    pub fn held_bytes(&self) -> u64 {
        self.held.bytes
    }

    /// The kept points, oldest first, each with the bytes that are freed when it ends after all older ones. The cost is proportional to
    /// the number of held objects.
    pub fn held_bytes_by_point(&self) -> Vec<(&KeptPoint, u64)> {
        let mut counted = BTreeSet::new();
        let mut points = Vec::new();
        for kept in self.kept_points().rev() {
            let mut bytes = 0;
            for object in self.objects_held_by(kept.point.id) {
                if let Some(ObjectState::Marked { commit: Some(commit), .. }) = self.object(object)
                    && counted.insert(object)
                {
                    bytes += commit.size_bytes;
                }
            }
            points.push((kept, bytes));
        }
        points.reverse();
        points
    }

    /// The number of points that were ever given up because the store was full.
    pub fn given_up_points(&self) -> u64 {
        self.recovery.kept.given_up
    }

    /// The options that a broker has last declared.
    pub fn keep_settings(&self, node: NodeId) -> Option<KeepSettings> {
        self.recovery.kept.settings.get(&node).copied()
    }

    /// The effective `store.journal.keep.ms`. It is the highest value of any broker, so that one wrong file ends no point.
    pub fn keep_ms(&self) -> i64 {
        let declared = self.brokers().filter_map(|broker| self.keep_settings(broker.node));
        declared.map(|settings| settings.keep_ms).max().unwrap_or(0)
    }

    /// When a claim ends at the latest, unless a restore uses its point.
    pub fn claim_ends_ms(&self, claim: &Claim) -> i64 {
        match claim.reason {
            KeepReason::Schedule => claim.at_ms.saturating_add(self.keep_ms()),
            _ => claim.until_ms,
        }
    }

    /// The claims that wait for the next point.
    pub fn awaited_claims(&self) -> impl Iterator<Item = &Claim> {
        self.recovery.kept.awaited.iter().map(|awaited| &awaited.claim)
    }

    /// Decides whether points are kept for a change of the topic with this first id, or of all topics.
    pub fn admit_change(&self, topic: Option<TopicId>, reason: KeepReason, now_ms: i64) -> Admission {
        let claims = self.kept_points().flat_map(|kept| &kept.claims).chain(self.awaited_claims());
        let similar = claims.filter(|claim| claim.topic == topic && claim.reason.shares_limit_with(reason));
        let times: BTreeSet<i64> = similar.map(|claim| claim.at_ms).collect();
        if times.last().is_some_and(|last_ms| now_ms.abs_diff(*last_ms) < SAME_CHANGE_MS.unsigned_abs()) {
            return Admission::Repeated;
        }
        let has_change = |kept: &&KeptPoint| kept.claims.iter().any(|it| it.reason.shares_limit_with(reason));
        let max_points =
            if times.is_empty() { MAX_POINTS_FOR_CHANGES } else { MAX_POINTS_FOR_REPEATED_CHANGES };
        let is_cluster_at_limit = self.kept_points().filter(has_change).count() >= max_points;
        if times.len() >= MAX_KEPT_CHANGES || is_cluster_at_limit {
            Admission::LimitReached
        } else {
            Admission::New
        }
    }
}
