//! Routes the requests of consumer groups, and converts groups from and to that kind.

use aquifer_coordinator::{Now, ReplyId};
use uuid::Uuid;

use super::{Group, GroupShard, Membership, steps::not_found};
use crate::{
    ConsumerHeartbeat, DetailedError, GroupKind, GroupPhase,
    consumer::{ConsumerGroup, Resolution},
    epochs::Step,
    event::{Effect, Response, View},
};

impl GroupShard {
    pub(super) fn consumer_heartbeat(
        &mut self,
        request: ConsumerHeartbeat,
        to: ReplyId,
        uuid: Uuid,
        now: Now,
    ) -> Vec<Effect> {
        self.step(&request.group_id.clone(), to, now, |group, step| {
            group.check_not_lost(request.member_epoch, step)?;
            if request.member_epoch == 0 {
                group.upgrade(step)?;
            }
            let (response, resolve) = group.consumer(step)?.heartbeat(request, uuid, step)?;
            Ok(Response::ConsumerHeartbeat { response, resolve })
        })
    }

    pub(super) fn regex_resolved(
        &mut self,
        group_id: &str,
        resolution: Resolution,
        to: ReplyId,
        now: Now,
    ) -> Vec<Effect> {
        self.consumer_step(group_id, to, now, |group, step| {
            group.resolved(resolution, step);
            Response::Done
        })
    }

    pub(super) fn describe_consumer_group(&self, group_id: &str) -> View {
        match self.groups.get(group_id) {
            Some(Group { membership: Membership::Consumer(group), .. }) => {
                View::DescribeConsumer(group.describe(group_id, &self.config))
            }
            other => View::Failed(not_found(group_id, GroupKind::Consumer, other)),
        }
    }

    pub(super) fn is_consumer_group(&self, group_id: &str) -> bool {
        self.groups.get(group_id).is_some_and(|group| group.kind() == GroupKind::Consumer)
    }

    /// Runs a step on an existing consumer group.
    pub(super) fn consumer_step(
        &mut self,
        group_id: &str,
        to: ReplyId,
        now: Now,
        change: impl FnOnce(&mut ConsumerGroup, &mut Step<'_>) -> Response,
    ) -> Vec<Effect> {
        self.step(group_id, to, now, |group, step| Ok(change(group.consumer(step)?, step)))
    }
}

impl Group {
    fn consumer(&mut self, step: &Step<'_>) -> Result<&mut ConsumerGroup, DetailedError> {
        if self.kind() != GroupKind::Consumer {
            return Err(not_found(step.group_id, GroupKind::Consumer, Some(self)));
        }
        let Membership::Consumer(group) = &mut self.membership else { unreachable!("the kind was checked") };
        Ok(group)
    }

    /// Converts a classic group to a consumer group. Leaves other kinds unchanged.
    fn upgrade(&mut self, step: &mut Step<'_>) -> Result<(), DetailedError> {
        let Some(classic) = self.classic() else { return Ok(()) };
        if classic.members.is_empty() {
            self.convert(step, |step| Membership::Consumer(Box::new(ConsumerGroup::create(step))));
            return Ok(());
        }
        let was_stable = classic.phase() == GroupPhase::Stable;
        let mut group = ConsumerGroup::upgrade(classic, step)?;
        self.convert(step, |step| {
            group.write_upgraded(was_stable, step);
            Membership::Consumer(Box::new(group))
        });
        Ok(())
    }

    /// Converts a consumer group to a classic group if the step has removed its last member of the consumer protocol.
    pub(super) fn downgrade_if_wanted(&mut self, step: &mut Step<'_>) {
        if let Membership::Consumer(group) = &mut self.membership
            && let Some((classic, record)) = group.take_downgrade(step)
        {
            self.convert(step, |step| {
                step.write(record);
                Membership::Classic(Box::new(classic))
            });
        }
    }
}
