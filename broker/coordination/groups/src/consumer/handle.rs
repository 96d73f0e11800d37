//! The methods of [`Groups`] for consumer groups: request validation, and the resolution of regular expressions.

use std::{collections::BTreeSet, time::Duration};

use aquifer_image::features::GROUP_VERSION;
use tokio::{task::yield_now, time::Instant};

use super::{
    ConsumerDescription, ConsumerHeartbeat, ConsumerHeartbeatResponse, Resolution, assignor::Assignor,
    pattern,
};
use crate::{
    DetailedError, GroupConfig, GroupError, GroupKind, Groups, LeaveHeartbeat,
    epochs::{LEAVE_EPOCH, STATIC_LEAVE_EPOCH},
    event::{Query, Request, Response, View},
    groups::fits,
};

/// The maximum size of the topic names of a subscription or a regular expression. They are stored in one record.
const MAX_NAMES_BYTES: usize = 512 * 1024;
/// How long a resolution matches topic names before it lets other tasks run. The time for one name depends on the expression.
const TURN: Duration = Duration::from_millis(1);

impl Groups {
    /// ConsumerGroupHeartbeat. Returns once the member's assignment is durable.
    ///
    /// `may_describe` reports whether the member may describe a topic. A regular expression matches only such topics.
    pub async fn consumer_heartbeat(
        &self,
        request: ConsumerHeartbeat,
        may_describe: impl Fn(&str) -> bool,
    ) -> Result<ConsumerHeartbeatResponse, DetailedError> {
        self.require_feature(GROUP_VERSION)?;
        validate(&request, &self.config)?;
        let group_id = request.group_id.clone();
        if matches!(request.member_epoch, LEAVE_EPOCH | STATIC_LEAVE_EPOCH) {
            let ConsumerHeartbeat { member_id, member_epoch, instance_id, .. } = request;
            let leave = LeaveHeartbeat {
                kind: GroupKind::Consumer,
                group_id,
                member_id: member_id.clone(),
                instance_id,
                epoch: member_epoch,
                shutdown_application: false,
            };
            self.leave_by_heartbeat(leave).await?;
            return Ok(ConsumerHeartbeatResponse {
                member_id,
                member_epoch,
                heartbeat_interval_ms: 0,
                assignment: None,
            });
        }
        let (response, regex) =
            match self.request(&group_id, Request::ConsumerHeartbeat(Box::new(request))).await? {
                Response::ConsumerHeartbeat { response, resolve } => (response, resolve),
                other => unreachable!("the response does not match the request: {other:?}"),
            };
        if let Some(regex) = regex {
            let resolution = self.resolve(regex, may_describe).await?;
            // If this request fails, a later heartbeat resolves the expression again.
            let _ = self
                .request(&group_id, Request::RegexResolved { group_id: group_id.clone(), resolution })
                .await;
        }
        Ok(response)
    }

    /// ConsumerGroupDescribe for one group.
    pub async fn describe_consumer_group(
        &self,
        group_id: &str,
    ) -> Result<ConsumerDescription, DetailedError> {
        self.require_feature(GROUP_VERSION)?;
        if group_id.is_empty() {
            return Err(GroupError::InvalidGroupId.into());
        }
        match self.query(group_id, Query::DescribeConsumer(group_id.to_owned())).await? {
            View::DescribeConsumer(description) => Ok(description),
            other => unreachable!("the response does not match the request: {other:?}"),
        }
    }

    async fn resolve(
        &self,
        regex: String,
        may_describe: impl Fn(&str) -> bool,
    ) -> Result<Resolution, DetailedError> {
        let (compiled, image) = (pattern::compile(&regex)?, self.image());
        let names: Vec<&str> = image.topics().map(|topic| &*topic.name).collect();
        let (mut topics, mut turn_began) = (BTreeSet::new(), Instant::now());
        for name in names {
            if compiled.is_match(name.as_bytes()) && may_describe(name) {
                topics.insert(name.to_owned());
            }
            if turn_began.elapsed() >= TURN {
                yield_now().await;
                turn_began = Instant::now();
            }
        }
        if !names_fit(&topics) {
            let message =
                format!("The names of the topics that match `{regex}` exceed {MAX_NAMES_BYTES} bytes.");
            return Err(GroupError::InvalidRegularExpression.with(message));
        }
        Ok(Resolution { regex, topics, version: image.applied(), timestamp_ms: 0 })
    }
}

fn names_fit<'a>(names: impl IntoIterator<Item = &'a String>) -> bool {
    names.into_iter().map(|name| name.len() + 2).sum::<usize>() <= MAX_NAMES_BYTES
}

/// The checks that need no group.
pub(super) fn validate(request: &ConsumerHeartbeat, config: &GroupConfig) -> Result<(), DetailedError> {
    let is_blank = |text: &str| text.trim().is_empty();
    let (epoch, joins) = (request.member_epoch, request.member_epoch == 0);
    let texts = [&request.group_id, &request.member_id, &request.client_id].into_iter();
    let mut texts = texts.chain(&request.instance_id).chain(&request.rack_id).chain(&request.regex);
    let problems = [
        (!joins && is_blank(&request.member_id), "MemberId must not be empty."),
        (is_blank(&request.group_id), "GroupId must not be empty."),
        (request.instance_id.as_deref().is_some_and(is_blank), "InstanceId must not be empty."),
        (request.rack_id.as_deref().is_some_and(is_blank), "RackId must not be empty."),
        (joins && request.rebalance_timeout_ms.is_none(), "A joining member must set RebalanceTimeoutMs."),
        (
            joins && request.owned.as_ref().is_none_or(|owned| !owned.is_empty()),
            "A joining member must send an empty list in TopicPartitions.",
        ),
        (
            joins && request.topics.is_none() && request.regex.is_none(),
            "A joining member must set SubscribedTopicNames or SubscribedTopicRegex.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "Only a static member can leave with epoch -2.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch must be at least -2."),
        (
            !texts.all(fits) || !request.topics.iter().flatten().all(fits),
            "An id, a name or the regular expression is longer than 16 KiB.",
        ),
        (!names_fit(request.topics.iter().flatten()), "SubscribedTopicNames is larger than 512 KiB."),
    ];
    if let Some((_, message)) = problems.into_iter().find(|(applies, _)| *applies) {
        return Err(GroupError::InvalidRequest.with(message));
    }
    if let Some(name) = &request.assignor
        && !Assignor::enabled(config).any(|assignor| assignor.name() == name)
    {
        let enabled: Vec<_> = Assignor::enabled(config).map(Assignor::name).collect();
        let message = format!("The assignor is not supported. Use one of: {}.", enabled.join(", "));
        return Err(GroupError::UnsupportedAssignor.with(message));
    }
    match request.regex.as_deref() {
        Some(regex) if !regex.is_empty() && epoch >= 0 => pattern::compile(regex).map(drop),
        _ => Ok(()),
    }
}
