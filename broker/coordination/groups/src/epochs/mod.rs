//! The common part of consumer, share and streams groups, whose assignments the coordinator computes (KIP-848).
//!
//! ```text
//!   members or topics change ──> group epoch ──assignor──> target assignment ──heartbeats──> current assignments
//!                                                          (assignment epoch)                (member epochs)
//! ```
//!
//! [`EpochGroup`] keeps these epochs and assignments for any [`Model`]. Each of its changes adds a record to the current [`Step`].
//! The shard writes the records, and answers the request once they are durable. If the step fails or the log rejects the records,
//! the shard rebuilds the group from the records that are stored.

mod hash;
mod kind;
mod member;
mod reconcile;
mod records;
mod step;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    sync::Arc,
};

use aquifer_coordinator::{LogRecord, Now};

pub(crate) use hash::topics_hash;
pub(crate) use kind::EpochKind;
pub(crate) use member::{Current, LEAVE_EPOCH, Member, MemberId, MemberState, STATIC_LEAVE_EPOCH, Units};
pub(crate) use reconcile::Transition;
pub(crate) use records::{RecordType, StoredRecords, record};
pub(crate) use step::{Step, last_lost_epoch};

use crate::{DetailedError, GroupError, GroupPhase, timers::Timers};

/// The epoch of a new group. Zero is the epoch with which members join.
const FIRST_EPOCH: i32 = 1;

/// The parts of a group that depend on its kind. The value holds the kind's group-wide state, such as indexes over the members.
///
/// The record functions return a tombstone for `None`.
pub(crate) trait Model: Debug {
    /// The unit of assignment: a partition, or a task in one role.
    type Unit: Ord + Clone + Debug;
    /// The properties that a member reports about itself.
    type Metadata: Clone + PartialEq + Debug;

    /// The `group.instance.id` of a static member.
    fn instance_id(metadata: &Self::Metadata) -> Option<&str>;

    /// Updates the indexes when a member is added (`before` is `None`), changed or removed (`after` is `None`), also during a load.
    fn member_changed(&mut self, before: Option<&Self::Metadata>, after: Option<&Self::Metadata>);

    fn group_record(&self, group_id: &str, epoch: i32, metadata_hash: i64) -> LogRecord;

    fn assignment_epoch_record(group_id: &str, epoch: i32, timestamp_ms: i64) -> LogRecord;

    fn metadata_record(group_id: &str, member_id: &str, metadata: Option<&Self::Metadata>) -> LogRecord;

    fn target_record(group_id: &str, member_id: &str, target: Option<&BTreeSet<Self::Unit>>) -> LogRecord;

    fn current_record(group_id: &str, member_id: &str, current: Option<&Current<Self::Unit>>) -> LogRecord;
}

/// A deadline of a member. A member that misses any of them is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Deadline {
    /// For the next heartbeat.
    Session,
    /// For confirming a revocation.
    Revocation,
    /// For the JoinGroup of a member that uses the classic protocol.
    Join,
    /// For the SyncGroup of a member that uses the classic protocol.
    Sync,
}

/// The epochs, members and assignments of one group.
#[derive(Debug)]
pub(crate) struct EpochGroup<M: Model> {
    pub(crate) model: M,
    epoch: i32,
    metadata_hash: i64,
    assignment_epoch: i32,
    /// The wall time of the last assignment; 0 if the next one need not wait.
    assigned_at_ms: i64,
    members: BTreeMap<MemberId, Member<M>>,
    /// Member ids by instance id.
    static_members: BTreeMap<String, MemberId>,
    /// The members that have each unit assigned or have not confirmed its revocation.
    owners: BTreeMap<M::Unit, Vec<MemberId>>,
    timers: Timers<(Deadline, MemberId)>,
}

impl<M: Model> EpochGroup<M> {
    /// An empty group. It has no record until [`write_group`](Self::write_group) or [`raise_epoch`](Self::raise_epoch) is called.
    pub(crate) fn new(model: M) -> Self {
        Self {
            model,
            epoch: FIRST_EPOCH,
            metadata_hash: 0,
            assignment_epoch: FIRST_EPOCH,
            assigned_at_ms: 0,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            owners: BTreeMap::new(),
            timers: Timers::default(),
        }
    }

    pub(crate) fn epoch(&self) -> i32 {
        self.epoch
    }

    pub(crate) fn metadata_hash(&self) -> i64 {
        self.metadata_hash
    }

    pub(crate) fn assignment_epoch(&self) -> i32 {
        self.assignment_epoch
    }

    pub(crate) fn members(&self) -> &BTreeMap<MemberId, Member<M>> {
        &self.members
    }

    pub(crate) fn static_member(&self, instance_id: &str) -> Option<&Member<M>> {
        self.members.get(self.static_members.get(instance_id)?)
    }

    /// The members that have `unit` assigned or have not confirmed its revocation.
    pub(crate) fn owners(&self, unit: &M::Unit) -> &[MemberId] {
        self.owners.get(unit).map_or(&[], Vec::as_slice)
    }

    /// The state of the group. Takes time in proportion to the number of members.
    pub(crate) fn phase(&self) -> GroupPhase {
        if self.members.is_empty() {
            GroupPhase::Empty
        } else if self.epoch > self.assignment_epoch {
            GroupPhase::Assigning
        } else if self.members.values().all(|member| member.current.is_reconciled(self.assignment_epoch)) {
            GroupPhase::Stable
        } else {
            GroupPhase::Reconciling
        }
    }

    /// The member that sent a request. Fails if it is unknown, or if another member has taken over its instance id.
    pub(crate) fn identify(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
    ) -> Result<&Member<M>, DetailedError> {
        let Some(instance_id) = instance_id else {
            let unknown =
                || GroupError::UnknownMemberId.with(format!("Member {member_id} is not in the group."));
            return self.members.get(member_id).ok_or_else(unknown);
        };
        match self.static_member(instance_id) {
            Some(member) if &*member.id == member_id => Ok(member),
            Some(member) => Err(GroupError::FencedInstanceId
                .with(format!("Instance id {instance_id} now belongs to member {}.", member.id))),
            None => Err(GroupError::UnknownMemberId
                .with(format!("No member of the group has the instance id {instance_id}."))),
        }
    }

    /// Fails if the sender would be a new member of a group that has `max_size` members.
    pub(crate) fn check_capacity(
        &self,
        member_id: &str,
        instance_id: Option<&str>,
        max_size: usize,
    ) -> Result<(), DetailedError> {
        let replaces = instance_id.is_some_and(|id| self.static_members.contains_key(id));
        if self.members.len() < max_size || replaces || self.members.contains_key(member_id) {
            return Ok(());
        }
        Err(GroupError::GroupMaxSizeReached.with(format!("The group is limited to {max_size} members.")))
    }

    /// Writes the group's own record without changing the epoch.
    pub(crate) fn write_group(&self, step: &mut Step<'_>) {
        step.write(self.model.group_record(step.group_id, self.epoch, self.metadata_hash));
    }

    /// Raises the group epoch, which makes a new target assignment necessary.
    ///
    /// A write can end after any record. Call this before the change that causes it, or the change may be stored without it.
    pub(crate) fn raise_epoch(&mut self, metadata_hash: i64, step: &mut Step<'_>) {
        (self.epoch, self.metadata_hash) = (self.epoch.max(last_lost_epoch(step.image)) + 1, metadata_hash);
        step.raises_epoch = true;
        self.write_group(step);
    }

    /// Raises a group epoch from before the last disaster.
    pub(crate) fn skip_lost_epochs(&mut self, step: &mut Step<'_>) {
        if self.epoch < last_lost_epoch(step.image) {
            step.member_change = Some("the cluster was recovered from a disaster".to_owned());
            self.remove_members(&[], step);
        }
    }

    /// Corrects the metadata hash after a change for which the epoch was already raised in this step.
    pub(crate) fn set_metadata_hash(&mut self, metadata_hash: i64, step: &mut Step<'_>) {
        if std::mem::replace(&mut self.metadata_hash, metadata_hash) != metadata_hash {
            self.write_group(step);
        }
    }

    /// Whether the target assignment is outdated and `interval_ms` has passed since it was computed.
    pub(crate) fn is_assignment_due(&self, interval_ms: i64, now: Now) -> bool {
        // The wall clock may have been set back, or the previous coordinator's clock may be ahead.
        let waiting = self.assigned_at_ms..self.assigned_at_ms.saturating_add(interval_ms);
        self.epoch > self.assignment_epoch && !waiting.contains(&now.wall_ms)
    }

    /// Installs the target assignment for the group epoch: one entry for each member, in the order of [`members`](Self::members).
    pub(crate) fn set_targets(&mut self, targets: Vec<BTreeSet<M::Unit>>, step: &mut Step<'_>) {
        assert_eq!(targets.len(), self.members.len(), "an assignor returns one target for each member");
        for (member, target) in self.members.values_mut().zip(targets) {
            if member.target != target {
                step.write(M::target_record(step.group_id, &member.id, Some(&target)));
                member.target = target;
            }
        }
        // This record is last, so an incomplete write leads to another assignment.
        self.finish_assignment(step.now.wall_ms, step);
    }

    fn finish_assignment(&mut self, timestamp_ms: i64, step: &mut Step<'_>) {
        (self.assignment_epoch, self.assigned_at_ms) = (self.epoch, timestamp_ms);
        step.write(M::assignment_epoch_record(step.group_id, self.epoch, timestamp_ms));
    }

    /// Adds a member with epoch 0, or changes the metadata of a member. Writes nothing if the metadata is unchanged.
    pub(crate) fn set_metadata(&mut self, member_id: &str, metadata: M::Metadata, step: &mut Step<'_>) {
        if self.members.get(member_id).is_none_or(|member| member.metadata != metadata) {
            if !self.members.contains_key(member_id) {
                step.note_member(member_id, "joined");
            }
            step.write(M::metadata_record(step.group_id, member_id, Some(&metadata)));
            self.load_metadata(member_id, metadata);
        }
    }

    /// Changes the current assignment of a member. Writes nothing if it is unchanged. Returns whether the assigned units changed.
    pub(crate) fn set_current(
        &mut self,
        member_id: &str,
        current: Current<M::Unit>,
        step: &mut Step<'_>,
    ) -> bool {
        let Some(member) = self.members.get(member_id).filter(|member| member.current != current) else {
            return false;
        };
        let changed = !member.current.assigned.keys().eq(current.assigned.keys());
        if current.state != MemberState::Unrevoked {
            self.timers.cancel(&(Deadline::Revocation, Arc::clone(&member.id)));
        }
        step.write(M::current_record(step.group_id, member_id, Some(&current)));
        self.load_current(member_id, current);
        changed
    }

    /// Removes members, and raises the group epoch once. The metadata hash may need [`set_metadata_hash`](Self::set_metadata_hash).
    pub(crate) fn remove_members(&mut self, member_ids: &[MemberId], step: &mut Step<'_>) {
        if let Some(member_id) = member_ids.first() {
            step.note_member(member_id, "left");
        }
        self.raise_epoch(self.metadata_hash, step);
        member_ids.iter().for_each(|member_id| self.remove(member_id, step));
        if self.members.is_empty() {
            self.finish_assignment(0, step);
        }
    }

    /// A static member leaves temporarily. It keeps its assignment until it returns or its session expires.
    pub(crate) fn suspend(&mut self, member_id: &str, step: &mut Step<'_>) {
        let Some(member) = self.members.get(member_id) else { return };
        // Its successor may commit offsets for these units with any epoch.
        let assigned = member.current.assigned.keys().map(|unit| (unit.clone(), 0)).collect();
        let current = Current {
            epoch: STATIC_LEAVE_EPOCH,
            previous_epoch: member.current.previous_epoch,
            state: MemberState::Stable,
            assigned,
            revoking: Units::new(),
        };
        self.set_current(member_id, current, step);
    }

    /// Gives the metadata and the assignments of the static member `old_id` to `new_id`, with epoch 0. The ids may be equal.
    pub(crate) fn replace_member(&mut self, old_id: &str, new_id: &str, step: &mut Step<'_>) {
        let Some(old) = self.members.get(old_id) else { return };
        let (metadata, target) = (old.metadata.clone(), old.target.clone());
        let current = Current { epoch: 0, previous_epoch: 0, ..old.current.clone() };
        if old_id != new_id {
            if self.members.contains_key(new_id) {
                self.remove_members(&[new_id.into()], step);
            }
            // After any prefix of these records no unit has two owners, and a member remains whose expiry raises the epoch.
            self.set_metadata(new_id, metadata, step);
            step.write(M::target_record(step.group_id, new_id, Some(&target)));
            self.load_target(new_id, target);
            self.remove(old_id, step);
        }
        self.set_current(new_id, current, step);
    }

    fn remove(&mut self, member_id: &str, step: &mut Step<'_>) {
        self.load_current(member_id, Current::default());
        let Some(member) = self.members.remove(member_id) else { return };
        step.write(M::current_record(step.group_id, member_id, None));
        step.write(M::target_record(step.group_id, member_id, None));
        step.write(M::metadata_record(step.group_id, member_id, None));
        self.model.member_changed(Some(&member.metadata), None);
        self.release_instance_id(M::instance_id(&member.metadata), member_id);
        for deadline in [Deadline::Session, Deadline::Revocation, Deadline::Join, Deadline::Sync] {
            self.timers.cancel(&(deadline, Arc::clone(&member.id)));
        }
    }

    fn release_instance_id(&mut self, instance_id: Option<&str>, member_id: &str) {
        if let Some(instance_id) = instance_id
            && self.static_members.get(instance_id).is_some_and(|owner| &**owner == member_id)
        {
            self.static_members.remove(instance_id);
        }
    }

    /// Sets or moves a deadline of a member.
    pub(crate) fn set_deadline(&mut self, deadline: Deadline, member_id: &str, timeout_ms: i64, now: Now) {
        if let Some(member) = self.members.get(member_id) {
            self.timers.set((deadline, Arc::clone(&member.id)), now.timer_ms + timeout_ms);
        }
    }

    /// Sets a deadline of a member unless it is already set.
    pub(crate) fn ensure_deadline(&mut self, deadline: Deadline, member_id: &str, timeout_ms: i64, now: Now) {
        if !self.timers.has(&(deadline, member_id.into())) {
            self.set_deadline(deadline, member_id, timeout_ms, now);
        }
    }

    pub(crate) fn cancel_deadline(&mut self, deadline: Deadline, member_id: &str) {
        self.timers.cancel(&(deadline, member_id.into()));
    }

    /// The earliest deadline.
    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.timers.next_ms()
    }

    /// The members that have missed a deadline. The caller removes them.
    pub(crate) fn take_expired(&mut self, step: &mut Step<'_>) -> Vec<MemberId> {
        let mut expired = BTreeSet::new();
        while let Some((deadline, member_id)) = self.timers.pop_due(step.now.timer_ms) {
            tracing::info!(group = step.group_id, %member_id, ?deadline, "removing a member that missed a deadline");
            let change = match deadline {
                Deadline::Session => "sent no heartbeat within the session timeout",
                Deadline::Revocation => "did not release its partitions within the rebalance timeout",
                Deadline::Join | Deadline::Sync => "did not rejoin within the rebalance timeout",
            };
            step.note_member(&member_id, change);
            expired.insert(member_id);
        }
        expired.into_iter().collect()
    }

    /// Restores the group's own record. Call the `load_` functions in the order in which they are declared.
    pub(crate) fn load_group(&mut self, epoch: i32, metadata_hash: i64) {
        (self.epoch, self.metadata_hash) = (epoch, metadata_hash);
    }

    pub(crate) fn load_assignment_epoch(&mut self, epoch: i32, timestamp_ms: i64) {
        (self.assignment_epoch, self.assigned_at_ms) = (epoch, timestamp_ms);
        // An incomplete deletion may have removed the group's own record.
        self.epoch = self.epoch.max(epoch);
    }

    pub(crate) fn load_metadata(&mut self, member_id: &str, metadata: M::Metadata) {
        let before = self.members.get(member_id).map(|member| &member.metadata);
        self.model.member_changed(before, Some(&metadata));
        let old_instance_id = before.and_then(M::instance_id).map(str::to_owned);
        self.release_instance_id(old_instance_id.as_deref(), member_id);
        let id: MemberId = member_id.into();
        if let Some(instance_id) = M::instance_id(&metadata) {
            self.static_members.insert(instance_id.to_owned(), Arc::clone(&id));
        }
        if let Some(member) = self.members.get_mut(member_id) {
            member.metadata = metadata;
        } else {
            let member = Member {
                id: Arc::clone(&id),
                metadata,
                target: BTreeSet::new(),
                current: Current::default(),
            };
            self.members.insert(id, member);
        }
    }

    /// Ignores a member that has no metadata.
    pub(crate) fn load_target(&mut self, member_id: &str, target: BTreeSet<M::Unit>) {
        if let Some(member) = self.members.get_mut(member_id) {
            member.target = target;
        }
    }

    /// Ignores a member that has no metadata.
    pub(crate) fn load_current(&mut self, member_id: &str, current: Current<M::Unit>) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        for unit in member.current.held().filter(|unit| !current.holds(unit)) {
            if let Some(owners) = self.owners.get_mut(unit) {
                owners.retain(|owner| *owner != member.id);
                if owners.is_empty() {
                    self.owners.remove(unit);
                }
            }
        }
        for unit in current.held().filter(|unit| !member.current.holds(unit)) {
            self.owners.entry(unit.clone()).or_default().push(Arc::clone(&member.id));
        }
        member.current = current;
    }

    /// Ends a load by starting the deadlines. `timeouts` returns the session and the rebalance timeout of a member.
    pub(crate) fn start_deadlines(&mut self, now: Now, timeouts: impl Fn(&M::Metadata) -> (i64, i64)) {
        for member in self.members.values() {
            let (session_ms, rebalance_ms) = timeouts(&member.metadata);
            self.timers.set((Deadline::Session, Arc::clone(&member.id)), now.timer_ms + session_ms);
            if member.current.state == MemberState::Unrevoked {
                self.timers.set((Deadline::Revocation, Arc::clone(&member.id)), now.timer_ms + rebalance_ms);
            }
        }
    }

    /// Writes all records of a group that was built with the `load_` functions.
    pub(crate) fn write_all(&self, step: &mut Step<'_>) {
        self.write_group(step);
        for Member { id, metadata, target, current } in self.members.values() {
            step.write(M::metadata_record(step.group_id, id, Some(metadata)));
            step.write(M::target_record(step.group_id, id, Some(target)));
            step.write(M::current_record(step.group_id, id, Some(current)));
        }
        step.write(M::assignment_epoch_record(step.group_id, self.assignment_epoch, self.assigned_at_ms));
    }
}
