//! Share groups (KIP-932): members consume partitions together, so a partition can have several members and needs no revocation.
//!
//! The delivery state of each partition is stored by the share coordinator. This module decides when that state is created, reset and
//! deleted, and assigns only partitions that have it:
//!
//! ```text
//!   request ──> the group records its intent, and returns Work ──> Groups calls the share coordinator ──> the group records the result
//! ```

mod assignor;
mod handle;
mod model;
mod partitions;
mod request;
#[cfg(test)]
mod tests;
mod work;

use std::{collections::BTreeSet, sync::Arc};

use aquifer_types::{LogIndex, TopicId};
use uuid::Uuid;

pub(crate) use model::RECORD_TYPES;
pub(crate) use request::{ShareAction, ShareGroupPartitions};
pub use request::{
    ShareDescription, ShareGroupProgress, ShareHeartbeat, ShareHeartbeatResponse, ShareMemberDescription,
    ShareOffset, ShareProgress,
};
pub(crate) use work::Work;

use self::{
    model::{Metadata, ShareModel},
    partitions::StatePartitions,
};
use crate::{
    CommitRequest, DetailedError, FetchingMember, GroupError, GroupKind, GroupPhase, LeaveHeartbeat,
    epochs::{Current, Deadline, EpochGroup, EpochKind, Step, StoredRecords},
};

#[derive(Debug)]
pub(crate) struct ShareGroup {
    core: EpochGroup<ShareModel>,
    partitions: StatePartitions,
    /// The metadata index at which the subscribed topics needed no work.
    checked_at: Option<LogIndex>,
    /// Only one [`Work`] runs at a time, so that a deletion cannot overtake a later initialization.
    lease: Option<Lease>,
}

#[derive(Debug, Clone, Copy)]
struct Lease {
    token: Uuid,
    until_ms: i64,
}

impl ShareGroup {
    /// Creates an empty group.
    pub(crate) fn create(step: &mut Step<'_>) -> Self {
        let core = EpochGroup::new(ShareModel::default());
        core.write_group(step);
        Self { core, partitions: StatePartitions::default(), checked_at: None, lease: None }
    }

    pub(crate) fn load(stored: &StoredRecords, step: &Step<'_>) -> Self {
        let mut core = model::load(stored);
        let session_ms = step.config.options.share_group(step.image, step.group_id).session_timeout_ms;
        core.start_deadlines(step.now, |_| (session_ms.into(), 0));
        let partitions = StatePartitions::load(stored);
        // The previous coordinator may still be deleting.
        let lease = partitions
            .is_deleting()
            .then(|| Lease { token: Uuid::nil(), until_ms: step.now.timer_ms + work::LIMIT_MS });
        Self { core, partitions, checked_at: None, lease }
    }

    /// Handles a heartbeat whose epoch is not negative. Also returns the work that the caller must do. `token` identifies that work.
    pub(crate) fn heartbeat(
        &mut self,
        request: ShareHeartbeat,
        token: Uuid,
        step: &mut Step<'_>,
    ) -> Result<(ShareHeartbeatResponse, Option<Work>), DetailedError> {
        let ShareHeartbeat { member_id, member_epoch, rack_id, client_id, client_host, topics, .. } = request;
        let settings = step.config.options.share_group(step.image, step.group_id);
        self.core.check_capacity(&member_id, None, settings.max_size)?;
        if member_epoch != 0 {
            self.core
                .identify(&member_id, None)?
                .current
                .check_epoch(member_epoch, Some(&BTreeSet::new()))?;
        }

        // A client sends its subscription after an error, when it may have missed a response.
        let is_full = topics.is_some();
        let before = self.core.members().get(member_id.as_str()).map(|member| member.metadata.clone());
        if before.is_none() {
            tracing::info!(group = step.group_id, member_id, "a member joined the share group");
        }
        let before = before.unwrap_or_default();
        let topics = topics.map(BTreeSet::from_iter).filter(|topics| *topics != *before.topics);
        let subscription_changed = topics.is_some();
        if subscription_changed {
            self.raise_epoch(step);
            self.checked_at = None;
        }
        let topics = topics.map_or(before.topics, Arc::new);
        let metadata = Metadata { rack_id: rack_id.or(before.rack_id), client_id, client_host, topics };
        self.core.set_metadata(&member_id, metadata, step);
        self.core.set_deadline(Deadline::Session, &member_id, settings.session_timeout_ms.into(), step.now);

        let work = self.follow_topics(token, step);
        if self.core.is_assignment_due(settings.assignment_interval_ms.into(), step.now) {
            self.assign(step);
        }
        let assignment_changed = self.reconcile(&member_id, subscription_changed, step);
        let current = &self.core.identify(&member_id, None)?.current;
        let response = ShareHeartbeatResponse {
            member_epoch: current.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment: (is_full || assignment_changed).then(|| current.assigned.keys().copied().collect()),
        };
        Ok((response, work))
    }

    /// Decides on a change of the share state. Returns the work that the caller must do, if there is any.
    pub(crate) fn act(
        &mut self,
        action: ShareAction,
        token: Uuid,
        step: &mut Step<'_>,
    ) -> Result<Option<Work>, DetailedError> {
        let topics = match action {
            ShareAction::Finish { work, completed } => {
                return self.finish(&work, &completed, step).map(|()| None);
            }
            ShareAction::Alter(offsets) => {
                self.check_idle(step)?;
                self.partitions.begin_alter(&offsets, step)?
            }
            ShareAction::Import(mut offsets) => {
                self.check_not_busy(step)?;
                for partition in self.partitions.initialized() {
                    offsets.remove(&partition);
                }
                self.partitions.begin_alter(&offsets, step)?
            }
            ShareAction::Delete(topic_ids) => {
                self.check_idle(step)?;
                self.partitions.begin_delete(topic_ids.as_ref(), step)
            }
        };
        self.checked_at = None;
        Ok(self.start_work(topics, token, step))
    }

    /// Whether the share coordinator may have state of this group.
    pub(crate) fn has_state(&self) -> bool {
        !self.partitions.is_empty()
    }

    pub(crate) fn initialized(&self, group_id: &str) -> ShareGroupPartitions {
        ShareGroupPartitions {
            group_id: group_id.to_owned(),
            members: self.core.members().len(),
            partitions: self.partitions.initialized().collect(),
        }
    }

    pub(crate) fn describe(&self) -> ShareDescription {
        let members = self.core.members().values().map(|member| ShareMemberDescription {
            member_id: member.id.to_string(),
            rack_id: member.metadata.rack_id.clone(),
            epoch: member.current.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            topics: member.metadata.topics.iter().cloned().collect(),
            assignment: member.current.assigned.keys().copied().collect(),
        });
        ShareDescription {
            state: self.phase(),
            group_epoch: self.core.epoch(),
            assignment_epoch: self.core.assignment_epoch(),
            assignor: assignor::NAME,
            members: members.collect(),
        }
    }

    /// The metadata hash is not used, because the assignment depends only on the subscriptions and the initialized partitions.
    fn raise_epoch(&mut self, step: &mut Step<'_>) {
        self.core.raise_epoch(self.core.metadata_hash(), step);
    }

    /// Forgets deleted topics, and starts to initialize the new partitions of subscribed topics.
    fn follow_topics(&mut self, token: Uuid, step: &mut Step<'_>) -> Option<Work> {
        let index = Some(step.image.changed().topics);
        if self.checked_at == index || self.is_busy(step) {
            return None;
        }
        if self.partitions.has_deleted_topics(step.image) {
            self.raise_epoch(step);
        }
        let topics = self.partitions.begin_initialize(self.core.model.topics(), step);
        self.checked_at = index.filter(|_| topics.is_empty());
        self.start_work(topics, token, step)
    }

    fn is_busy(&self, step: &Step<'_>) -> bool {
        self.lease.is_some_and(|lease| step.now.timer_ms < lease.until_ms)
    }

    fn check_idle(&self, step: &Step<'_>) -> Result<(), DetailedError> {
        if !self.core.members().is_empty() {
            return Err(GroupError::NonEmptyGroup.into());
        }
        self.check_not_busy(step)
    }

    fn check_not_busy(&self, step: &Step<'_>) -> Result<(), DetailedError> {
        if self.is_busy(step) {
            let message = "Another change of the group's share state is in progress.";
            return Err(GroupError::CoordinatorLoadInProgress.with(message));
        }
        Ok(())
    }

    fn start_work(&mut self, topics: Vec<work::TopicWork>, token: Uuid, step: &Step<'_>) -> Option<Work> {
        if topics.is_empty() {
            return None;
        }
        // The work starts only when this step is durable, and must have ended before the lease does.
        let commit_ms = i64::try_from(step.config.offsets_commit_timeout_ms).unwrap_or(i64::from(i32::MAX));
        let retry_ms = i64::from(step.config.options.share.initialize_retry_interval_ms);
        let until_ms = step.now.timer_ms + retry_ms.max(commit_ms + work::LIMIT_MS);
        self.lease = Some(Lease { token, until_ms });
        Some(Work { token, state_epoch: self.core.epoch(), topics })
    }

    /// Records the topics for which `work` has completed. The work for the other topics is repeated later.
    fn finish(
        &mut self,
        work: &Work,
        completed: &BTreeSet<TopicId>,
        step: &mut Step<'_>,
    ) -> Result<(), DetailedError> {
        if self.lease.take_if(|lease| lease.token == work.token).is_none() {
            return Err(
                GroupError::CoordinatorNotAvailable.with("The change of the share state was interrupted.")
            );
        }
        let completed: Vec<_> = work.topics.iter().filter(|topic| completed.contains(&topic.id)).collect();
        if !self.core.members().is_empty() && completed.iter().any(|topic| !topic.starts.is_empty()) {
            self.raise_epoch(step);
        }
        self.partitions.finish(&completed, step);
        self.checked_at = None;
        Ok(())
    }

    fn assign(&mut self, step: &mut Step<'_>) {
        let members = self.core.members().values();
        let members: Vec<_> = members
            .map(|member| assignor::Subscriber { topics: &member.metadata.topics, previous: &member.target })
            .collect();
        let targets = assignor::assign(&members, &self.partitions.assignable().collect::<Vec<_>>());
        tracing::info!(
            group = step.group_id,
            epoch = self.core.epoch(),
            members = targets.len(),
            "computed a new target assignment"
        );
        self.core.set_targets(targets, step);
    }

    /// Gives a member its target assignment. Returns whether its partitions have changed.
    fn reconcile(&mut self, member_id: &str, subscription_changed: bool, step: &mut Step<'_>) -> bool {
        let epoch = self.core.assignment_epoch();
        let Some(member) = self.core.members().get(member_id) else { return false };
        let before = &member.current;
        if before.epoch == epoch && !subscription_changed {
            return false;
        }
        // An outdated target may have topics that were deleted, or that the member no longer subscribes to.
        let assigned = member.target.iter().filter(|partition| {
            self.partitions.name(partition.topic_id).is_some_and(|name| member.metadata.topics.contains(name))
        });
        let current = Current {
            epoch,
            previous_epoch: if before.epoch == epoch { before.previous_epoch } else { before.epoch },
            assigned: assigned.map(|partition| (*partition, 0)).collect(),
            ..Current::default()
        };
        self.core.set_current(member_id, current, step)
    }
}

impl EpochKind for ShareGroup {
    fn kind(&self) -> GroupKind {
        GroupKind::Share
    }

    fn phase(&self) -> GroupPhase {
        if self.core.members().is_empty() { GroupPhase::Empty } else { GroupPhase::Stable }
    }

    fn member_count(&self) -> usize {
        self.core.members().len()
    }

    fn next_ms(&self) -> Option<i64> {
        self.core.next_ms()
    }

    fn tick(&mut self, step: &mut Step<'_>) {
        let expired = self.core.take_expired(step);
        if !expired.is_empty() {
            self.core.remove_members(&expired, step);
        }
    }

    fn skip_lost_epochs(&mut self, step: &mut Step<'_>) {
        self.core.skip_lost_epochs(step);
    }

    fn leave(&mut self, request: &LeaveHeartbeat, step: &mut Step<'_>) -> Result<(), DetailedError> {
        let member_id = Arc::clone(&self.core.identify(&request.member_id, None)?.id);
        tracing::info!(group = step.group_id, %member_id, "a member left the share group");
        self.core.remove_members(&[member_id], step);
        Ok(())
    }

    fn has_offsets(&self) -> bool {
        false
    }

    fn is_subscribed_to(&self, _topic: &str) -> bool {
        false
    }

    fn check_commit(&self, _request: &CommitRequest) -> Result<(), GroupError> {
        Err(GroupError::GroupIdNotFound)
    }

    fn check_fetch(&self, _member: &FetchingMember) -> Result<(), GroupError> {
        Err(GroupError::GroupIdNotFound)
    }
}
