//! The methods of [`Groups`] for share groups: request validation, and the calls to the share coordinator.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use aquifer_image::features::SHARE_VERSION;
use aquifer_share_state::ShareKey;
use aquifer_types::TopicId;
use tokio::time::{Instant, sleep};

use super::{
    ShareAction, ShareDescription, ShareGroupPartitions, ShareGroupProgress, ShareHeartbeat,
    ShareHeartbeatResponse, ShareOffset, ShareProgress, Work,
};
use crate::{
    DetailedError, GroupError, GroupKind, Groups, LeaveHeartbeat, PartitionId,
    epochs::LEAVE_EPOCH,
    event::{Query, Request, Response, View},
    groups::fits,
};

/// The length of a UUID as text, which is Kafka's limit.
const MAX_MEMBER_ID_CHARS: usize = 36;
/// The maximum size of the topic names of a subscription. They are stored in one record.
const MAX_NAMES_BYTES: usize = 512 * 1024;
/// How long a change of offsets waits for an earlier change before the client is told to retry.
const BUSY_LIMIT: Duration = Duration::from_secs(2);
const BUSY_PAUSE: Duration = Duration::from_millis(20);

impl Groups {
    /// ShareGroupHeartbeat. Returns once the member's assignment is durable.
    ///
    /// The heartbeat that finds new partitions also initializes their state. Later heartbeats assign them.
    pub async fn share_heartbeat(
        &self,
        request: ShareHeartbeat,
    ) -> Result<ShareHeartbeatResponse, DetailedError> {
        self.require_feature(SHARE_VERSION)?;
        validate(&request)?;
        let group_id = request.group_id.clone();
        if request.member_epoch == LEAVE_EPOCH {
            let leave = LeaveHeartbeat {
                kind: GroupKind::Share,
                group_id,
                member_id: request.member_id,
                instance_id: None,
                epoch: LEAVE_EPOCH,
                shutdown_application: false,
            };
            self.leave_by_heartbeat(leave).await?;
            return Ok(ShareHeartbeatResponse {
                member_epoch: LEAVE_EPOCH,
                heartbeat_interval_ms: 0,
                assignment: None,
            });
        }
        let (response, work) =
            match self.request(&group_id, Request::ShareHeartbeat(Box::new(request))).await? {
                Response::ShareHeartbeat { response, work } => (response, work),
                other => unreachable!("the response does not match the request: {other:?}"),
            };
        if let Some(work) = work {
            // If the work fails, a later heartbeat repeats it.
            let _ = self.run_share_work(&group_id, work).await;
        }
        Ok(response)
    }

    /// ShareGroupDescribe for one group.
    pub async fn describe_share_group(&self, group_id: &str) -> Result<ShareDescription, DetailedError> {
        self.check_share_request(group_id)?;
        match self.query(group_id, Query::DescribeShare(group_id.to_owned())).await? {
            View::DescribeShare(description) => Ok(description),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// The initialized partitions of a share group, sorted. Empty if there is no such share group.
    pub async fn share_partitions(&self, group_id: &str) -> Result<Vec<PartitionId>, DetailedError> {
        self.require_feature(SHARE_VERSION)?;
        match self.query(group_id, Query::SharePartitions(Some(group_id.to_owned()))).await? {
            View::SharePartitions(groups) => {
                Ok(groups.into_iter().flat_map(|group| group.partitions).collect())
            }
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// DescribeShareGroupOffsets: the start offset and the lag of each partition, in the given order. It works on any broker.
    pub async fn share_offsets(&self, group_id: &str, partitions: &[PartitionId]) -> Vec<ShareOffset> {
        let progress = self.share_states.progress(&keys(group_id, partitions)).await;
        let offsets = partitions.iter().zip(progress);
        offsets.map(|(partition, progress)| ShareOffset { partition: *partition, progress }).collect()
    }

    /// The start offsets and lags of the share groups that this broker coordinates, limited to
    /// `most_partitions` in total. It fails like [`list`](Self::list).
    pub async fn share_progress(&self, most_partitions: usize) -> Result<ShareProgress, GroupError> {
        let views = self.coordinator.query_all_owners(|| Query::SharePartitions(None)).await?;
        let mut groups: Vec<ShareGroupPartitions> = Vec::new();
        for view in views {
            let View::SharePartitions(found) = view else {
                unreachable!("the response does not match the request: {view:?}")
            };
            groups.extend(found);
        }
        groups.sort_unstable_by(|a, b| a.group_id.cmp(&b.group_id));
        let (all, mut left) = (groups.len(), most_partitions);
        groups.retain(|group| {
            let rest = left.checked_sub(group.partitions.len());
            left = rest.unwrap_or(left);
            rest.is_some()
        });
        let left_out = all - groups.len();
        let all_keys: Vec<_> =
            groups.iter().flat_map(|group| keys(&group.group_id, &group.partitions)).collect();
        let mut progress = self.share_states.progress(&all_keys).await.into_iter();
        let groups = groups.into_iter().map(|ShareGroupPartitions { group_id, members, partitions }| {
            let offsets = partitions.into_iter().zip(progress.by_ref());
            let offsets = offsets.map(|(partition, progress)| ShareOffset { partition, progress }).collect();
            ShareGroupProgress { group_id, members, offsets }
        });
        Ok(ShareProgress { groups: groups.collect(), left_out })
    }

    /// AlterShareGroupOffsets: gives partitions of an empty or new group a start offset, and discards their delivery state.
    ///
    /// The caller has checked that the partitions exist and that no offset is below -1. After an error, some offsets may have changed.
    pub async fn alter_share_offsets(
        &self,
        group_id: &str,
        offsets: BTreeMap<PartitionId, i64>,
    ) -> Result<(), DetailedError> {
        self.check_share_request(group_id)?;
        self.change_share_state(group_id, ShareAction::Alter(offsets)).await.map(drop)
    }

    /// Gives the partitions that have no state the start offsets of another cluster, even if the group has members.
    pub async fn import_share_offsets(
        &self,
        group_id: &str,
        offsets: BTreeMap<PartitionId, i64>,
    ) -> Result<(), DetailedError> {
        self.check_share_request(group_id)?;
        self.change_share_state(group_id, ShareAction::Import(offsets)).await.map(drop)
    }

    /// DeleteShareGroupOffsets: deletes an empty group's state for these topics. Returns the topics that had state.
    pub async fn delete_share_offsets(
        &self,
        group_id: &str,
        topic_ids: BTreeSet<TopicId>,
    ) -> Result<BTreeSet<TopicId>, DetailedError> {
        self.check_share_request(group_id)?;
        self.change_share_state(group_id, ShareAction::Delete(Some(topic_ids))).await
    }

    /// Returns the topics whose state was changed.
    pub(crate) async fn change_share_state(
        &self,
        group_id: &str,
        action: ShareAction,
    ) -> Result<BTreeSet<TopicId>, DetailedError> {
        let deadline = Instant::now() + BUSY_LIMIT;
        loop {
            match self.share_action(group_id, action.clone()).await {
                Ok(Some(work)) => return self.run_share_work(group_id, work).await,
                Ok(None) => return Ok(BTreeSet::new()),
                Err(busy)
                    if busy.error == GroupError::CoordinatorLoadInProgress && Instant::now() < deadline => {}
                Err(error) => return Err(error),
            }
            sleep(BUSY_PAUSE).await;
        }
    }

    async fn run_share_work(&self, group_id: &str, work: Work) -> Result<BTreeSet<TopicId>, DetailedError> {
        let completed = work.run(group_id, &self.share_states).await;
        let is_complete = completed.len() == work.topics.len();
        self.share_action(group_id, ShareAction::Finish { work, completed: completed.clone() }).await?;
        if !is_complete {
            return Err(GroupError::CoordinatorNotAvailable.with("The share coordinator is not available."));
        }
        Ok(completed)
    }

    async fn share_action(&self, group_id: &str, action: ShareAction) -> Result<Option<Work>, DetailedError> {
        match self.request(group_id, Request::Share { group_id: group_id.to_owned(), action }).await? {
            Response::ShareWork(work) => Ok(work),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    fn check_share_request(&self, group_id: &str) -> Result<(), DetailedError> {
        self.require_feature(SHARE_VERSION)?;
        if group_id.is_empty() { Err(GroupError::InvalidGroupId.into()) } else { Ok(()) }
    }
}

fn keys(group_id: &str, partitions: &[PartitionId]) -> Vec<ShareKey> {
    let group: Arc<str> = group_id.into();
    partitions.iter().map(|it| ShareKey::new(Arc::clone(&group), it.topic_id, it.index)).collect()
}

/// The checks that need no group.
fn validate(request: &ShareHeartbeat) -> Result<(), DetailedError> {
    let is_blank = |text: &str| text.trim().is_empty();
    let topics = request.topics.as_deref().unwrap_or_default();
    let mut texts = [&request.group_id, &request.client_id].into_iter().chain(&request.rack_id).chain(topics);
    let problems = [
        (
            is_blank(&request.member_id) || request.member_id.chars().count() > MAX_MEMBER_ID_CHARS,
            "MemberId must have between 1 and 36 characters.",
        ),
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (request.rack_id.as_deref().is_some_and(is_blank), "RackId must not be empty."),
        (request.member_epoch == 0 && topics.is_empty(), "A joining member must set SubscribedTopicNames."),
        (request.member_epoch < LEAVE_EPOCH, "MemberEpoch must be at least -1."),
        (!texts.all(fits), "An id or a name is longer than 16 KiB."),
        (
            topics.iter().map(|name| name.len() + 2).sum::<usize>() > MAX_NAMES_BYTES,
            "SubscribedTopicNames is larger than 512 KiB.",
        ),
    ];
    match problems.into_iter().find(|(applies, _)| *applies) {
        Some((_, message)) => Err(GroupError::InvalidRequest.with(message)),
        None => Ok(()),
    }
}
