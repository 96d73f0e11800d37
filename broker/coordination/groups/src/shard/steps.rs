//! Runs changes of groups with epochs, writes their records, and undoes the changes that fail.

use aquifer_coordinator::{LogRecord, Now, Reader, Replayed, ReplyId, SchemaError};
use bytes::Bytes;

use super::{
    Group, GroupShard,
    membership::{KINDS, Membership},
};
use crate::{
    DetailedError, GroupError, GroupKind, LeaveHeartbeat,
    epochs::Step,
    event::{After, AfterStep, Effect, Response},
    group::{GroupState, group_key},
    schema::is_classic_key,
};

/// How long a group rejects changes after the log has rejected its records.
const PAUSE_AFTER_FAILED_WRITE_MS: i64 = 500;

/// The error for a request to a group that does not exist or is of another kind.
pub(super) fn not_found(group_id: &str, wanted: GroupKind, group: Option<&Group>) -> DetailedError {
    GroupError::GroupIdNotFound.with(match group.filter(|group| !group.is_unused()) {
        Some(group) => {
            format!("Group {group_id} is a {} group, not a {} group.", group.kind().name(), wanted.name())
        }
        None => format!("Group {group_id} not found."),
    })
}

impl GroupShard {
    /// Answers a request with the result of `change`, once the records of the change are durable.
    ///
    /// If the group does not exist, `change` receives one for which [`Group::is_unused`] holds. If `change` fails or the log rejects
    /// its records, the change is undone and the response is [`Response::Failed`]. Undoing rebuilds the group and restarts its
    /// deadlines, so `change` should check the request before it writes a record.
    pub(super) fn step(
        &mut self,
        group_id: &str,
        to: ReplyId,
        now: Now,
        change: impl FnOnce(&mut Group, &mut Step<'_>) -> Result<Response, DetailedError>,
    ) -> Vec<Effect> {
        self.run_step(group_id, now, |group, step| Ok(AfterStep::Reply(to, Box::new(change(group, step)?))))
            .unwrap_or_else(|error| vec![Effect::Reply { to, response: Response::Failed(error) }])
    }

    /// Like [`step`](Self::step), for a change that no request waits for.
    pub(super) fn background_step(
        &mut self,
        group_id: &str,
        now: Now,
        change: impl FnOnce(&mut Group, &mut Step<'_>),
    ) -> Vec<Effect> {
        let effects = self.run_step(group_id, now, |group, step| {
            change(group, step);
            Ok(AfterStep::Nothing)
        });
        effects.unwrap_or_default()
    }

    pub(super) fn run_step(
        &mut self,
        group_id: &str,
        now: Now,
        change: impl FnOnce(&mut Group, &mut Step<'_>) -> Result<AfterStep, DetailedError>,
    ) -> Result<Vec<Effect>, DetailedError> {
        let is_new = !self.groups.contains_key(group_id);
        if is_new {
            self.group_or_new(group_id, now);
        }
        let (group, mut step) = self.begin_step(group_id, now);
        if now.timer_ms < group.paused_until_ms {
            return Err(GroupError::CoordinatorNotAvailable.into());
        }
        if group.member_count() > 0 {
            group.active_at_ms = now.wall_ms;
        }
        let result = change(group, &mut step);
        if result.is_ok() {
            group.downgrade_if_wanted(&mut step);
            if group.replaced.as_ref().is_some_and(|classic| classic.written.is_some()) {
                // The conversion takes effect with this record; see `Group::convert`.
                step.write(LogRecord::new(group_key(group_id), None));
            }
            group.note_rebalance(&step);
        }
        let Step { mut records, .. } = step;
        let has_changed = !records.is_empty() || group.replaced.is_some();
        records.splice(..0, group.stored.repairs());
        let effects = match result {
            Ok(then) if records.is_empty() && !has_changed => Ok(self.continue_after(then, now)),
            Ok(then) => {
                let after = After::Step { group_id: group_id.to_owned(), records: records.clone(), then };
                Ok(vec![Effect::Write { records, after }])
            }
            Err(error) => {
                if has_changed {
                    self.undo(group_id, now);
                }
                Err(error)
            }
        };
        let is_written = has_changed && effects.is_ok();
        if is_new && !is_written && self.groups.get(group_id).is_some_and(Group::is_unused) {
            self.forget(group_id);
        }
        self.schedule(group_id);
        effects
    }

    fn begin_step<'a>(&'a mut self, group_id: &'a str, now: Now) -> (&'a mut Group, Step<'a>) {
        let step = Step {
            group_id,
            config: &self.config,
            image: &self.image,
            visibility_changed: self.names_changed.max(self.image.changed().security),
            now,
            records: Vec::new(),
            raises_epoch: false,
            member_change: None,
        };
        (self.groups.get_mut(group_id).expect("steps run on existing groups"), step)
    }

    /// The log has accepted or rejected the records of a step.
    pub(super) fn step_written(
        &mut self,
        group_id: &str,
        records: Vec<LogRecord>,
        then: AfterStep,
        taken: Result<(), GroupError>,
        now: Now,
    ) -> Vec<Effect> {
        let mut effects = Vec::new();
        let Some(group) = self.groups.get_mut(group_id) else { return self.continue_after(then, now) };
        if let Err(error) = taken {
            // A classic group that existed before the step still has its record, because that record is deleted last.
            let was_classic = group.replaced.is_some() || group.stored.is_empty();
            let doubtful = records.into_iter().filter(|record| !(was_classic && is_classic_key(&record.key)));
            doubtful.for_each(|record| group.stored.doubt(record.key));
            if error != GroupError::RecordTooLarge {
                group.paused_until_ms = now.timer_ms + PAUSE_AFTER_FAILED_WRITE_MS;
            }
            self.undo(group_id, now);
            self.schedule(group_id);
            return then.fail(error).into_iter().collect();
        }
        let became_classic = group.classic().is_some() && !group.stored.is_empty();
        for record in records {
            // The state of a classic group keeps its own record.
            let value = record.value.filter(|_| !is_classic_key(&record.key));
            group.stored.apply(LogRecord::new(record.key, value));
        }
        if let Some(replaced) = group.replaced.take() {
            replaced.abandon(&mut effects);
        }
        if became_classic {
            self.cx(group_id, now, &mut effects, GroupState::loaded);
        }
        effects.extend(self.continue_after(then, now));
        effects
    }

    fn continue_after(&mut self, then: AfterStep, now: Now) -> Vec<Effect> {
        match then {
            AfterStep::Nothing => Vec::new(),
            AfterStep::Reply(to, response) => vec![Effect::Reply { to, response: *response }],
            AfterStep::Join(to, request, uuid) => self.join(*request, to, uuid, now),
        }
    }

    /// Returns a group to the state that its stored records describe.
    fn undo(&mut self, group_id: &str, now: Now) {
        let (group, step) = self.begin_step(group_id, now);
        if let Some(classic) = group.replaced.take() {
            group.membership = Membership::Classic(classic);
        } else if !group.stored.is_empty() {
            group.membership = Membership::load(&group.stored, &step);
        }
    }

    /// Keeps a record of a group with epochs during the load.
    pub(super) fn replay_stored(&mut self, record: &LogRecord, now: Now) -> Result<Replayed, SchemaError> {
        let mut key = Reader::new("coordinator key", &record.key);
        let id = key.int16()?;
        let Some(record_type) = KINDS.iter().flat_map(|kind| kind.types).find(|it| it.id == id) else {
            return Ok(Replayed::Unknown);
        };
        (record_type.check)(record)?;
        let group_id = key.string()?;
        if record.value.is_none() && !self.groups.contains_key(&group_id) {
            return Ok(Replayed::Known);
        }
        // A slice would keep the whole batch in memory.
        let value = record.value.as_deref().map(Bytes::copy_from_slice);
        let group = self.group_or_new(&group_id, now);
        group.stored.apply(LogRecord::new(Bytes::copy_from_slice(&record.key), value));
        if group.is_unused() {
            self.forget(&group_id);
        }
        Ok(Replayed::Known)
    }

    /// Builds a group from its stored records at the end of the load.
    pub(super) fn load_stored(&mut self, group_id: &str, now: Now) -> Vec<Effect> {
        let (group, step) = self.begin_step(group_id, now);
        if group.stored.is_empty() {
            return Vec::new();
        }
        if group.classic().is_some_and(|state| state.written.is_some()) {
            group.stored.discard();
        } else {
            if step.image.recoveries() > 0 {
                group.forget_orphaned_assignments();
            }
            group.membership = Membership::load(&group.stored, &step);
        }
        self.background_step(group_id, now, |group, step| {
            if let Some(group) = group.membership.epochs_mut() {
                group.skip_lost_epochs(step);
            }
        })
    }

    /// A heartbeat with epoch -1 or -2.
    pub(super) fn leave_by_heartbeat(
        &mut self,
        request: &LeaveHeartbeat,
        to: ReplyId,
        now: Now,
    ) -> Vec<Effect> {
        self.step(&request.group_id, to, now, |group, step| {
            match group.membership.epochs_mut().filter(|group| group.kind() == request.kind) {
                Some(group) => group.leave(request, step).map(|()| Response::Done),
                None => Err(not_found(step.group_id, request.kind, Some(group))),
            }
        })
    }
}
