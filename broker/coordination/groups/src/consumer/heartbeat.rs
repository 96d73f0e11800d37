//! The heartbeat of a member: it updates the member's metadata, the group epoch, the target assignment and the member's assignment.

use std::{borrow::Cow, collections::BTreeSet, sync::Arc};

use uuid::Uuid;

use super::{
    ConsumerGroup, ConsumerHeartbeat, ConsumerHeartbeatResponse, PartitionId,
    assignor::Problem,
    model::{ConsumerModel, Metadata, Subscription},
};
use crate::{
    DetailedError, GroupError,
    epochs::{Deadline, Member, MemberState, STATIC_LEAVE_EPOCH, Step, Transition, topics_hash},
};

impl ConsumerGroup {
    /// Handles a heartbeat whose epoch is not negative. Also returns the member's regular expression if the caller must resolve it.
    pub(crate) fn heartbeat(
        &mut self,
        mut request: ConsumerHeartbeat,
        uuid: Uuid,
        step: &mut Step<'_>,
    ) -> Result<(ConsumerHeartbeatResponse, Option<String>), DetailedError> {
        let settings = step.config.options.consumer_group(step.image, step.group_id);
        if request.member_id.is_empty() {
            request.member_id = uuid.to_string();
        }
        self.core.check_capacity(&request.member_id, request.instance_id.as_deref(), settings.max_size)?;
        let known = self.find_sender(&request)?;
        // A client sends all fields after an error, when it may have missed a response.
        let is_full = request.rebalance_timeout_ms.is_some()
            && (request.topics.is_some() || request.regex.is_some())
            && request.owned.is_some();
        let metadata = self.updated_metadata(known.map(|member| &member.metadata), &mut request);
        self.check_regex_capacity(&metadata.subscription.regex)?;
        let member_id = request.member_id;
        let joins = request.member_epoch == 0;
        if let Some(old_id) =
            known.filter(|_| joins && request.instance_id.is_some()).map(|it| Arc::clone(&it.id))
        {
            self.core.replace_member(&old_id, &member_id, step);
        }
        if joins {
            tracing::info!(group = step.group_id, member_id, "a member joined the consumer group");
            self.core.cancel_deadline(Deadline::Join, &member_id);
            self.core.cancel_deadline(Deadline::Sync, &member_id);
        }

        let subscription_changed = self.update_member(&member_id, metadata, step);
        self.assign_if_due(settings.assignment_interval_ms, step);
        let assignment_changed =
            self.reconcile(&member_id, request.owned.as_ref(), subscription_changed, step);
        self.core.set_deadline(Deadline::Session, &member_id, settings.session_timeout_ms.into(), step.now);

        let member = self.member(&member_id)?;
        let subscription = Arc::clone(&member.metadata.subscription);
        let response = ConsumerHeartbeatResponse {
            member_epoch: member.current.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment: (joins || is_full || assignment_changed).then(|| member.assigned()),
            member_id,
        };
        Ok((response, self.request_resolution(&subscription.regex, step)))
    }

    /// The member that sent a heartbeat, or the static member that it replaces. `None` for a new member.
    fn find_sender(
        &self,
        request: &ConsumerHeartbeat,
    ) -> Result<Option<&Member<ConsumerModel>>, DetailedError> {
        let instance_id = request.instance_id.as_deref();
        if request.member_epoch != 0 {
            let member = self.core.identify(&request.member_id, instance_id)?;
            member.current.check_epoch(request.member_epoch, request.owned.as_ref())?;
            return Ok(Some(member));
        }
        let Some(owner) = instance_id.and_then(|id| self.core.static_member(id)) else {
            return Ok(self.core.members().get(request.member_id.as_str()));
        };
        // A classic member does not announce that it stops. The owner itself joins again if it was fenced or missed a response.
        let is_released = owner.current.epoch == STATIC_LEAVE_EPOCH || owner.metadata.classic.is_some();
        if is_released || *owner.id == *request.member_id {
            return Ok(Some(owner));
        }
        Err(GroupError::UnreleasedInstanceId.with(format!(
            "Instance id {} is in use by member {}, which has not left the group.",
            instance_id.unwrap_or_default(),
            owner.id
        )))
    }

    fn updated_metadata(&self, before: Option<&Metadata>, request: &mut ConsumerHeartbeat) -> Metadata {
        let before = before.cloned().unwrap_or_default();
        let subscription = match (request.topics.take(), request.regex.take()) {
            (None, None) => before.subscription,
            (topics, regex) => self.core.model.intern(Subscription {
                topics: topics.map_or_else(|| before.subscription.topics.clone(), BTreeSet::from_iter),
                regex: regex.unwrap_or_else(|| before.subscription.regex.clone()),
            }),
        };
        Metadata {
            instance_id: request.instance_id.clone().or(before.instance_id),
            rack_id: request.rack_id.take().or(before.rack_id),
            client_id: std::mem::take(&mut request.client_id),
            client_host: std::mem::take(&mut request.client_host),
            rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(before.rebalance_timeout_ms),
            subscription,
            assignor: request.assignor.take().or(before.assignor),
            classic: None,
        }
    }

    /// Stores a member's metadata, and raises the group epoch if the assignment may have to change. Returns whether the member's
    /// subscription has changed.
    pub(super) fn update_member(&mut self, member_id: &str, metadata: Metadata, step: &mut Step<'_>) -> bool {
        let before =
            self.core.members().get(member_id).map(|member| Arc::clone(&member.metadata.subscription));
        let (before, after) = (before.unwrap_or_default(), Arc::clone(&metadata.subscription));
        let changed = before != after;
        // A member's first regular expression adds topics only once it is resolved.
        let awaits_resolution = changed
            && before.topics == after.topics
            && before.regex.is_empty()
            && self.core.model.resolution(&after.regex).is_none();
        let assignor = self.core.model.assignor(step.config);
        let first_record = step.records.len();
        self.core.set_metadata(member_id, metadata, step);
        self.delete_unused_regexes(step);
        if self.refresh_epoch(
            (changed && !awaits_resolution) || assignor != self.core.model.assignor(step.config),
            step,
        ) {
            // The new epoch must be stored before its cause.
            step.records[first_record..].rotate_right(1);
        }
        changed
    }

    /// Raises the group epoch if `force` is set or the subscribed topics have changed. Returns whether it did.
    pub(super) fn refresh_epoch(&mut self, force: bool, step: &mut Step<'_>) -> bool {
        let hash = self.current_hash(step);
        let raises = force || hash != self.core.metadata_hash();
        if raises {
            self.core.raise_epoch(hash, step);
        }
        raises
    }

    /// The hash of the subscribed topics, which the caller stores. It is computed only if it may have changed.
    pub(super) fn current_hash(&mut self, step: &Step<'_>) -> i64 {
        let index = Some(step.image.changed().topics);
        let subscriptions_changed = std::mem::take(&mut self.core.model.topics_changed);
        if std::mem::replace(&mut self.hashed_at, index) == index && !subscriptions_changed {
            return self.core.metadata_hash();
        }
        topics_hash(step.image, self.core.model.topics())
    }

    pub(super) fn assign_if_due(&mut self, interval_ms: i32, step: &mut Step<'_>) {
        if !self.core.is_assignment_due(interval_ms.into(), step.now) {
            return;
        }
        let assignor = self.core.model.assignor(step.config);
        let targets = assignor.assign(&Problem::of_group(&self.core, step.image));
        self.core.set_targets(targets, step);
        tracing::info!(
            group = step.group_id,
            epoch = self.core.epoch(),
            members = self.core.members().len(),
            assignor = assignor.name(),
            "computed a new target assignment"
        );
    }

    /// Moves a member towards its target. Returns whether its assigned partitions have changed.
    pub(super) fn reconcile(
        &mut self,
        member_id: &str,
        owned: Option<&BTreeSet<PartitionId>>,
        subscription_changed: bool,
        step: &mut Step<'_>,
    ) -> bool {
        let (core, epoch) = (&self.core, self.core.assignment_epoch());
        let Some(Member { id, metadata, target, current }) = core.members().get(member_id) else {
            return false;
        };
        if (current.is_reconciled(epoch) && !subscription_changed) || current.is_revoking(owned) {
            return false;
        }
        let mut target = Cow::Borrowed(target);
        if core.epoch() > epoch {
            // An outdated target may have topics that were deleted, or that the member no longer subscribes to.
            target.to_mut().retain(|partition| {
                let topic = step.image.topic(partition.topic_id);
                topic.is_some_and(|topic| core.model.includes(&metadata.subscription, &topic.name))
            });
        }
        let is_free = |partition: &PartitionId| core.owners(partition).iter().all(|owner| owner == id);
        let next = Transition::new(current, &target, is_free).finish(current, epoch, owned);
        // A classic member has deadlines for JoinGroup and SyncGroup instead.
        let must_revoke = next.state == MemberState::Unrevoked && metadata.classic.is_none();
        if must_revoke {
            let timeout_ms = metadata.rebalance_timeout_ms.into();
            self.core.set_deadline(Deadline::Revocation, member_id, timeout_ms, step.now);
        }
        self.core.set_current(member_id, next, step)
    }
}
