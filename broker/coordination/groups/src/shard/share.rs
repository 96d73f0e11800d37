//! Routes the requests of share groups.

use aquifer_coordinator::{Now, ReplyId};
use uuid::Uuid;

use super::{Group, GroupShard, Membership, steps::not_found};
use crate::{
    DetailedError, GroupKind, ShareHeartbeat,
    epochs::Step,
    event::{Effect, Response, View},
    share::{ShareAction, ShareGroup},
};

impl GroupShard {
    pub(super) fn share_heartbeat(
        &mut self,
        request: ShareHeartbeat,
        to: ReplyId,
        uuid: Uuid,
        now: Now,
    ) -> Vec<Effect> {
        self.step(&request.group_id.clone(), to, now, |group, step| {
            group.check_not_lost(request.member_epoch, step)?;
            let group = group.share_mut(request.member_epoch == 0, step)?;
            let (response, work) = group.heartbeat(request, uuid, step)?;
            Ok(Response::ShareHeartbeat { response, work })
        })
    }

    pub(super) fn share_action(
        &mut self,
        group_id: &str,
        action: ShareAction,
        to: ReplyId,
        uuid: Uuid,
        now: Now,
    ) -> Vec<Effect> {
        self.step(group_id, to, now, |group, step| {
            let group =
                group.share_mut(matches!(action, ShareAction::Alter(_) | ShareAction::Import(_)), step)?;
            group.act(action, uuid, step).map(Response::ShareWork)
        })
    }

    pub(super) fn describe_share_group(&self, group_id: &str) -> View {
        let group = self.groups.get(group_id);
        match group.and_then(Group::share) {
            Some(group) => View::DescribeShare(group.describe()),
            None => View::Failed(not_found(group_id, GroupKind::Share, group)),
        }
    }

    /// The initialized partitions of one share group or of all share groups, without those of deleted topics.
    pub(super) fn share_partitions(&self, group_id: Option<&str>) -> View {
        let initialized = |(id, group): (&String, &Group)| {
            let mut group = group.share()?.initialized(id);
            group.partitions.retain(|partition| self.image.topic(partition.topic_id).is_some());
            Some(group)
        };
        View::SharePartitions(match group_id {
            Some(id) => self.groups.get_key_value(id).and_then(initialized).into_iter().collect(),
            None => self.groups.iter().filter_map(initialized).collect(),
        })
    }
}

impl Group {
    pub(super) fn share(&self) -> Option<&ShareGroup> {
        if let Membership::Share(group) = &self.membership { Some(group) } else { None }
    }

    /// A share group never replaces a group of another kind, because it would hide that group's offsets.
    fn share_mut(&mut self, may_create: bool, step: &mut Step<'_>) -> Result<&mut ShareGroup, DetailedError> {
        if may_create && self.is_unused() {
            self.convert(step, |step| Membership::Share(Box::new(ShareGroup::create(step))));
        }
        if self.kind() != GroupKind::Share {
            return Err(not_found(step.group_id, GroupKind::Share, Some(self)));
        }
        let Membership::Share(group) = &mut self.membership else { unreachable!("the kind was checked") };
        Ok(group)
    }
}
