//! Routes the requests of streams groups to their group.

use aquifer_coordinator::{Now, ReplyId};

use super::{Group, GroupShard, membership::Membership, steps::not_found};
use crate::{
    GroupKind,
    event::{Effect, Response, View},
    streams::StreamsHeartbeatRequest,
};

impl GroupShard {
    /// A member that joins creates the group, or converts an empty classic group, which keeps its offsets.
    pub(super) fn streams_heartbeat(
        &mut self,
        request: StreamsHeartbeatRequest,
        to: ReplyId,
        now: Now,
    ) -> Vec<Effect> {
        let group_id = request.group_id.clone();
        self.step(&group_id, to, now, |group, step| {
            group.check_not_lost(request.member_epoch, step)?;
            if request.member_epoch == 0 && group.kind() == GroupKind::Classic && group.is_empty() {
                group.convert(step, |_| Membership::Streams(Box::default()));
            }
            let Membership::Streams(streams) = &mut group.membership else {
                return Err(not_found(step.group_id, GroupKind::Streams, Some(group)));
            };
            Ok(Response::StreamsHeartbeat(Box::new(streams.heartbeat(request, step)?)))
        })
    }

    pub(super) fn streams_topics_created(&mut self, group_id: &str, failure: Option<String>) -> Response {
        if let Some(Group { membership: Membership::Streams(streams), .. }) = self.groups.get_mut(group_id) {
            streams.topics_created(failure);
        }
        Response::Done
    }

    pub(super) fn describe_streams(&self, group_id: &str) -> View {
        match self.groups.get(group_id) {
            Some(Group { membership: Membership::Streams(streams), .. }) => {
                View::DescribeStreams(Box::new(streams.describe(&self.image)))
            }
            other => View::Failed(not_found(group_id, GroupKind::Streams, other)),
        }
    }
}
