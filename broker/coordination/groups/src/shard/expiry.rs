//! Removal of offsets that have exceeded `offsets.retention.minutes`, or whose topics were deleted.

use aquifer_coordinator::Now;
use aquifer_image::Image;

use super::{Group, GroupShard, commits::forget_offsets};
use crate::{
    GroupPhase, TopicPartition,
    event::{After, Effect},
    group::GroupState,
    offsets::{offset_record, offset_tombstone},
    retained::{Relocation, retained_id},
    schema::OffsetCommitValue,
};

impl GroupShard {
    /// Deletes expired offsets, and empty groups that have no offsets left.
    pub(crate) fn expire(&self, now: Now) -> Vec<Effect> {
        let retention_ms = self.config.offsets_retention_ms();
        let mut effects = Vec::new();
        for (group_id, group) in &self.groups {
            if group.membership.epochs().is_some_and(|group| !group.has_offsets()) {
                continue;
            }
            let expired: Vec<_> = group.expired(now.expiry_ms, retention_ms).collect();
            let nothing_left = expired.len() == group.offsets.len();
            let is_used =
                group.classic().is_some_and(GroupState::has_pending_members) || group.offsets.has_open();
            if nothing_left && group.is_empty() && !is_used {
                tracing::info!(group = group_id, "removed an empty group that has no committed offsets");
                let tombstones = expired.iter().map(|partition| offset_tombstone(group_id, partition));
                let records = tombstones.chain(group.tombstones(group_id)).collect();
                let after = After::Deleted { group_id: group_id.clone(), reply: None };
                effects.push(Effect::Write { records, after });
            } else if !expired.is_empty() {
                tracing::debug!(group = group_id, offsets = expired.len(), "removed expired offsets");
                effects.push(forget_offsets(group_id, expired, None));
            }
        }
        effects
    }

    /// Whether the producer's open transaction has offsets of a topic that was deleted meanwhile.
    pub(super) fn has_misplaced_offsets(&self, producer_id: i64) -> bool {
        let relocation = Relocation { before: Some(&self.image), image: &self.image };
        let mut groups =
            self.open.get(&producer_id).into_iter().flatten().filter_map(|id| self.groups.get(id));
        groups.any(|group| relocation.follows_transaction(&group.offsets, producer_id))
    }

    /// Retains the offsets of deleted topics, restores those of undeleted topics, and forgets those of topics that no longer exist.
    pub(super) fn relocate_offsets(&self, before: Option<&Image>) -> Vec<Effect> {
        let relocation = Relocation { before, image: &self.image };
        let mut effects = Vec::new();
        for (group_id, group) in &self.groups {
            let changes = relocation.changes(&group.offsets);
            if changes.is_empty() {
                continue;
            }
            let records = changes
                .iter()
                .map(|(key, value)| offset_record(group_id, key, value.as_ref(), self.image.level()))
                .collect();
            let after = After::Offsets { group_id: group_id.clone(), changes, reply: None };
            effects.push(Effect::Write { records, after });
        }
        effects
    }
}

impl Group {
    fn expired(&self, now_ms: i64, retention_ms: i64) -> impl Iterator<Item = TopicPartition> {
        self.offsets.iter().filter_map(move |(partition, value)| {
            let since_ms = self.unused_since_ms(value)?;
            let expired = match value.expire_timestamp_ms {
                Some(at_ms) => now_ms >= at_ms,
                None => now_ms.saturating_sub(since_ms) >= retention_ms,
            };
            let is_used = self.is_subscribed_to(&partition.topic) || self.offsets.is_open(&partition);
            // No member can subscribe to a deleted topic to keep its offsets, so they last for the whole grace period.
            let is_retained = retained_id(&partition.topic).is_some();
            (expired && !is_used && !is_retained).then_some(partition)
        })
    }

    /// The time from which an offset's retention is measured (KIP-211). A group with members keeps the
    /// offsets of its subscribed topics, or all offsets if its subscriptions are unknown. For a simple group,
    /// retention starts at the commit.
    fn unused_since_ms(&self, value: &OffsetCommitValue) -> Option<i64> {
        let Some(state) = self.classic() else {
            // Kafka counts from the commit, so that a consumer of an idle topic can lose its offsets during a restart.
            let emptied_ms = if self.is_empty() { self.active_at_ms } else { i64::MIN };
            return Some(value.commit_timestamp_ms.max(emptied_ms));
        };
        if state.protocol_type.is_none() {
            return Some(value.commit_timestamp_ms);
        }
        match state.phase() {
            GroupPhase::Empty => Some(state.phase_since_ms.unwrap_or(value.commit_timestamp_ms)),
            GroupPhase::Stable if state.is_consumer_group() && state.subscribed_topics.is_some() => {
                Some(value.commit_timestamp_ms)
            }
            _ => None,
        }
    }
}
