//! Describes a group. Each kind has its own API, which does not find groups of the other kinds.

use std::collections::BTreeMap;

use aquifer_guard::{check_response, shapes::responses};
use aquifer_runtime::boxed;
use bytes::{Buf, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DescribeGroupsRequest, ListGroupsRequest,
    ShareGroupDescribeRequest, StreamsGroupDescribeRequest, consumer_group_describe_response as consumer,
    describe_groups_response as classic, share_group_describe_response as share,
    streams_group_describe_response as streams,
};
use kafka_protocol::protocol::Decodable;

use super::assignment::numbers;
use super::{Assignment, Group, GroupKind, Member, about, group_id, listed_kind, only};
use crate::client::Client;
use crate::error::{ClientError, accepted};

/// The `member_type` of a member of a consumer group that uses the classic protocol.
const CLASSIC_MEMBER: i8 = 0;

impl Client {
    /// A group of any kind, with its members.
    ///
    /// # Errors
    /// The group does not exist, its kind is disabled, or the client may not describe it.
    #[boxed]
    pub async fn group(&self, id: &str) -> Result<Group, ClientError> {
        self.with_retries(|| async {
            let coordinator = self.coordinator(id).await?;
            for kind in GroupKind::ALL {
                if let Some(mut group) = self.describe_as(&coordinator, id, kind).await? {
                    group.members.sort_by(|a, b| (&a.client_id, &a.id).cmp(&(&b.client_id, &b.id)));
                    return Ok(group);
                }
            }
            let not_found =
                ClientError::Refused { what: about(id), code: ResponseError::GroupIdNotFound, message: None };
            Err(Box::pin(self.disabled_error(&coordinator, id)).await.unwrap_or(not_found))
        })
        .await
    }

    /// The coordinator's explanation, if it lists the group but has disabled the group's kind. A disabled API fails in the same way
    /// for every group id, so only the list shows whether the group exists.
    async fn disabled_error(&self, coordinator: &str, id: &str) -> Option<ClientError> {
        let groups = self.to(coordinator, &ListGroupsRequest::default()).await.ok()?.groups;
        let kind = listed_kind(&groups.iter().find(|group| group.group_id.as_str() == id)?.group_type)?;
        let error = self.request_description(coordinator, id, kind).await.err()?;
        (error.code() == Some(ResponseError::UnsupportedVersion)).then_some(error)
    }

    /// Whether a share group with this id exists. It needs only the Describe permission on the group.
    ///
    /// # Errors
    /// The client may not describe the group, or its coordinator does not respond.
    #[boxed]
    pub async fn is_share_group(&self, id: &str) -> Result<bool, ClientError> {
        self.with_retries(|| async {
            match self.describe_as(&self.coordinator(id).await?, id, GroupKind::Share).await {
                // The broker checks the topics only after it has found the group.
                Err(error) if error.code() == Some(ResponseError::TopicAuthorizationFailed) => Ok(true),
                described => described.map(|group| group.is_some()),
            }
        })
        .await
    }

    /// `None` if the coordinator has no such group of this kind, or does not support the kind.
    async fn describe_as(
        &self,
        coordinator: &str,
        id: &str,
        kind: GroupKind,
    ) -> Result<Option<Group>, ClientError> {
        use ResponseError::{GroupIdNotFound, InvalidGroupId, UnsupportedVersion};
        match Box::pin(self.request_description(coordinator, id, kind)).await {
            Ok(group) => Ok(Some(group).filter(|group| kind != GroupKind::Classic || group.state != "Dead")),
            // Only classic groups can have an empty id.
            Err(
                ClientError::Unsupported { .. }
                | ClientError::Refused { code: GroupIdNotFound | InvalidGroupId | UnsupportedVersion, .. },
            ) if kind != GroupKind::Classic => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn request_description(
        &self,
        coordinator: &str,
        id: &str,
        kind: GroupKind,
    ) -> Result<Group, ClientError> {
        let ids = vec![group_id(id)];
        match kind {
            GroupKind::Classic => {
                let request = DescribeGroupsRequest::default().with_groups(ids);
                let found = only(id, self.to(coordinator, &request).await?.groups)?;
                accepted(about(id), found.error_code, found.error_message.as_deref())?;
                Ok(classic_group(&found))
            }
            GroupKind::Consumer => {
                let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids);
                let found = only(id, self.to(coordinator, &request).await?.groups)?;
                accepted(about(id), found.error_code, found.error_message.as_deref())?;
                Ok(consumer_group(&found))
            }
            GroupKind::Share => {
                let request = ShareGroupDescribeRequest::default().with_group_ids(ids);
                let found = only(id, self.to(coordinator, &request).await?.groups)?;
                accepted(about(id), found.error_code, found.error_message.as_deref())?;
                Ok(share_group(&found))
            }
            GroupKind::Streams => {
                let request = StreamsGroupDescribeRequest::default().with_group_ids(vec![group_id(id)]);
                let found = only(id, self.to(coordinator, &request).await?.groups)?;
                accepted(about(id), found.error_code, found.error_message.as_deref())?;
                Ok(streams_group(&found))
            }
        }
    }
}

fn member(id: &str, client_id: &str, host: &str) -> Member {
    Member {
        id: id.to_owned(),
        client_id: client_id.to_owned(),
        host: host.trim_start_matches('/').to_owned(),
        ..Member::default()
    }
}

fn classic_group(group: &classic::DescribedGroup) -> Group {
    let members = group.members.iter().map(|it| Member {
        instance_id: it.group_instance_id.as_deref().map(str::to_owned),
        is_classic: true,
        // Members that do not consume, such as Connect workers, have assignments in their own format.
        assignment: match &*group.protocol_type {
            "consumer" => classic_assignment(&it.member_assignment).unwrap_or_default(),
            _ => Assignment::default(),
        },
        ..member(&it.member_id, &it.client_id, &it.client_host)
    });
    Group {
        id: group.group_id.to_string(),
        kind: GroupKind::Classic,
        state: group.group_state.to_string(),
        assignor: group.protocol_data.to_string(),
        group_epoch: None,
        assignment_epoch: None,
        members: members.collect(),
        subtopologies: BTreeMap::new(),
    }
}

/// Decodes an assignment that another client wrote. `None` if it is malformed.
fn classic_assignment(assignment: &Bytes) -> Option<Assignment> {
    let mut bytes = assignment.clone();
    let version = bytes.try_get_i16().ok()?.clamp(0, 3);
    // Validates the counts first, because the decoder allocates memory for any count.
    check_response(&responses::CONSUMER_PROTOCOL_ASSIGNMENT, version, &bytes).ok()?;
    let topics = ConsumerProtocolAssignment::decode(&mut bytes, version).ok()?.assigned_partitions;
    Some(Assignment::of_partitions(topics.iter().map(|topic| (&*topic.topic.0, &topic.partitions))))
}

fn consumer_group(group: &consumer::DescribedGroup) -> Group {
    let assignment = |assignment: &consumer::Assignment| {
        let topics = assignment.topic_partitions.iter();
        Assignment::of_partitions(topics.map(|topic| (&*topic.topic_name.0, &topic.partitions)))
    };
    let members = group.members.iter().map(|it| Member {
        instance_id: it.instance_id.as_deref().map(str::to_owned),
        epoch: Some(it.member_epoch),
        is_classic: it.member_type == CLASSIC_MEMBER,
        assignment: assignment(&it.assignment),
        target: Some(assignment(&it.target_assignment)),
        ..member(&it.member_id, &it.client_id, &it.client_host)
    });
    Group {
        id: group.group_id.to_string(),
        kind: GroupKind::Consumer,
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        subtopologies: BTreeMap::new(),
    }
}

fn share_group(group: &share::DescribedGroup) -> Group {
    let members = group.members.iter().map(|it| {
        let topics = it.assignment.topic_partitions.iter();
        Member {
            epoch: Some(it.member_epoch),
            assignment: Assignment::of_partitions(topics.map(|it| (&*it.topic_name.0, &it.partitions))),
            ..member(&it.member_id, &it.client_id, &it.client_host)
        }
    });
    Group {
        id: group.group_id.to_string(),
        kind: GroupKind::Share,
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        subtopologies: BTreeMap::new(),
    }
}

fn streams_group(group: &streams::DescribedGroup) -> Group {
    let tasks =
        |ids: &[streams::TaskIds]| numbers(ids.iter().map(|it| (&*it.subtopology_id, &it.partitions)));
    let assignment = |assignment: &streams::Assignment| Assignment::Tasks {
        active_tasks: tasks(&assignment.active_tasks),
        standby_tasks: tasks(&assignment.standby_tasks),
        warmup_tasks: tasks(&assignment.warmup_tasks),
    };
    let members = group.members.iter().map(|it| Member {
        instance_id: it.instance_id.as_deref().map(str::to_owned),
        epoch: Some(it.member_epoch),
        is_classic: it.is_classic,
        assignment: assignment(&it.assignment),
        target: Some(assignment(&it.target_assignment)),
        ..member(&it.member_id, &it.client_id, &it.client_host)
    });
    let mut subtopologies = BTreeMap::new();
    for subtopology in group.topology.iter().flat_map(|topology| topology.subtopologies.iter().flatten()) {
        let repartitioned = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
        for topic in subtopology.source_topics.iter().chain(repartitioned) {
            subtopologies.insert(topic.to_string(), subtopology.subtopology_id.to_string());
        }
    }
    Group {
        id: group.group_id.to_string(),
        kind: GroupKind::Streams,
        state: group.group_state.to_string(),
        assignor: group.assignor_name.as_deref().unwrap_or_default().to_owned(),
        group_epoch: Some(group.group_epoch),
        assignment_epoch: Some(group.assignment_epoch),
        members: members.collect(),
        subtopologies,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_classic_assignment_is_decoded_unless_it_is_malformed() {
        let bytes = [&[0, 1][..], &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 3], &[255; 4]];
        let assignment = classic_assignment(&bytes.concat().into()).expect("well formed");
        assert_eq!(assignment.to_string(), "t:3-4");
        // Two thousand million topics.
        assert_eq!(classic_assignment(&Bytes::from_static(&[0, 1, 0x7f, 255, 255, 255])), None);
        assert_eq!(classic_assignment(&Bytes::new()), None);
    }
}
