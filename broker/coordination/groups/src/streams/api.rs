//! The methods of [`Groups`] for streams groups, and the checks that need no state.

use aquifer_image::features::STREAMS_VERSION;

use super::{
    StreamsGroupDescription, StreamsHeartbeat, StreamsHeartbeatRequest, TaskOffsets,
    topology::{MAX_SUBTOPOLOGY_ID_BYTES, Topology},
};
use crate::{
    DetailedError, GroupError, GroupKind, Groups, LeaveHeartbeat,
    epochs::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH},
    event::{Query, Request, Response, View},
    groups::fits,
};

/// The maximum number of client tags per member.
const MAX_CLIENT_TAGS: usize = 100;
/// The largest size of all keys and values of a member's client tags.
const MAX_CLIENT_TAG_BYTES: usize = 16 * 1024;
/// The maximum number of task offsets, and of task end offsets, kept per member. They are only hints, so any
/// excess is ignored.
const MAX_TASK_OFFSETS: usize = 10_000;

impl Groups {
    /// StreamsGroupHeartbeat. Returns once the changes to the group are durable.
    pub async fn streams_heartbeat(
        &self,
        mut request: StreamsHeartbeatRequest,
    ) -> Result<StreamsHeartbeat, DetailedError> {
        self.require_feature(STREAMS_VERSION)?;
        prepare(&mut request)?;
        let (group_id, member_epoch) = (request.group_id.clone(), request.member_epoch);
        if matches!(member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            let StreamsHeartbeatRequest { member_id, instance_id, shutdown_application, .. } = request;
            let (kind, epoch) = (GroupKind::Streams, member_epoch);
            let leave =
                LeaveHeartbeat { kind, group_id, member_id, instance_id, epoch, shutdown_application };
            self.leave_by_heartbeat(leave).await?;
            return Ok(StreamsHeartbeat { member_epoch, ..StreamsHeartbeat::default() });
        }
        match self.request(&group_id, Request::StreamsHeartbeat(Box::new(request))).await? {
            Response::StreamsHeartbeat(response) => Ok(*response),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    /// Ends an attempt to create [`StreamsHeartbeat::create_topics`]. The coordinator reports a `failure` to all members, and waits for
    /// two heartbeat intervals before the next attempt. Without a failure, the next heartbeat creates the topics that are still missing.
    pub async fn report_topic_creation(&self, group_id: &str, failure: Option<String>) {
        let request = Request::StreamsTopicsCreated { group_id: group_id.to_owned(), failure };
        if let Err(error) = self.request(group_id, request).await {
            tracing::debug!(group = group_id, %error, "could not report the creation of internal topics");
        }
    }

    /// StreamsGroupDescribe, for one group.
    pub async fn describe_streams_group(
        &self,
        group_id: &str,
    ) -> Result<StreamsGroupDescription, DetailedError> {
        self.require_feature(STREAMS_VERSION)?;
        if group_id.is_empty() {
            return Err(GroupError::InvalidGroupId.into());
        }
        match self.query(group_id, Query::DescribeStreams(group_id.to_owned())).await? {
            View::DescribeStreams(description) => Ok(*description),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }
}

fn require(condition: bool, message: &str) -> Result<(), DetailedError> {
    if condition { Ok(()) } else { Err(GroupError::InvalidRequest.with(message)) }
}

/// Validates a heartbeat, and sorts its lists so that the coordinator can compare them.
fn prepare(request: &mut StreamsHeartbeatRequest) -> Result<(), DetailedError> {
    let mut subtopologies = request.topology.iter().flat_map(|topology| &topology.subtopologies);
    let has_regex = subtopologies.any(|it| !it.source_topic_regex.is_empty());
    require(!has_regex, "Streams groups do not support regular expressions for source topics.")?;
    check_names(request)?;
    match request.member_epoch {
        0 => check_join(request)?,
        epoch => {
            require(epoch >= STATIC_LEAVE_EPOCH, "The member epoch must be at least -2.")?;
            let is_identified = epoch != STATIC_LEAVE_EPOCH || request.instance_id.is_some();
            require(is_identified, "Only a member with an instance id can leave with epoch -2.")?;
            require(request.topology.is_none(), "A member may send its topology only when it joins.")?;
        }
    }
    let mut owned = request.owned.iter().flatten();
    require(
        owned.all(|task| task.id.subtopology.len() <= MAX_SUBTOPOLOGY_ID_BYTES),
        "The id of a subtopology is longer than 255 bytes.",
    )?;
    if let Some(tags) = &mut request.client_tags {
        let bytes: usize = tags.iter().map(|(key, value)| key.len() + value.len()).sum();
        let is_small = tags.len() <= MAX_CLIENT_TAGS && bytes <= MAX_CLIENT_TAG_BYTES;
        require(is_small, "A member may have at most 100 client tags of 16 KiB in total.")?;
        tags.sort_unstable();
        require(tags.windows(2).all(|pair| pair[0].0 != pair[1].0), "Two client tags have the same key.")?;
    }
    request.task_offsets.iter_mut().chain(&mut request.task_end_offsets).try_for_each(prepare_offsets)
}

fn check_names(request: &StreamsHeartbeatRequest) -> Result<(), DetailedError> {
    let required = [
        ("member id", Some(&request.member_id)),
        ("group id", Some(&request.group_id)),
        ("instance id", request.instance_id.as_ref()),
        ("rack id", request.rack_id.as_ref()),
    ];
    if let Some((name, _)) = required.iter().find(|(_, value)| value.is_some_and(|it| it.trim().is_empty())) {
        return Err(GroupError::InvalidRequest.with(format!("The {name} must not be empty.")));
    }
    let host = request.user_endpoint.as_ref().map(|endpoint| &endpoint.host);
    let others = [Some(&request.client_id), request.process_id.as_ref(), host];
    let mut names = required.into_iter().map(|(_, value)| value).chain(others).flatten();
    require(names.all(fits), "An id or the host name is longer than 16 KiB.")
}

fn check_join(request: &StreamsHeartbeatRequest) -> Result<(), DetailedError> {
    require(request.rebalance_timeout_ms.is_some(), "A member that joins must send its rebalance timeout.")?;
    let owns_nothing = request.owned.as_ref().is_some_and(super::Tasks::is_empty);
    require(owns_nothing, "A member that joins must send empty lists of tasks.")?;
    let Some(topology) = &request.topology else {
        return require(false, "A member that joins must send its topology.");
    };
    if topology.epoch < 0 {
        return Err(GroupError::InvalidTopologyEpoch.into());
    }
    Topology::new(topology.clone()).validate().map_err(|message| GroupError::InvalidTopology.with(message))
}

fn prepare_offsets(offsets: &mut TaskOffsets) -> Result<(), DetailedError> {
    offsets.retain(|(task, _)| task.subtopology.len() <= MAX_SUBTOPOLOGY_ID_BYTES);
    offsets.truncate(MAX_TASK_OFFSETS);
    offsets.shrink_to_fit();
    offsets.sort_unstable();
    require(
        offsets.windows(2).all(|pair| pair[0].0 != pair[1].0),
        "The member reports two offsets for one task.",
    )
}
