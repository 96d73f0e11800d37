//! Consumer groups: who is in them, what they have committed, and moving that.

use std::collections::BTreeMap;

use aquifer_guard::{check_response, shapes::responses};
use bytes::{Buf, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DeleteGroupsRequest, DescribeGroupsRequest,
    GroupId, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest, consumer_group_describe_response,
};
use kafka_protocol::protocol::{Decodable, StrBytes};

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;

/// A group in a list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedGroup {
    /// Its name.
    pub id: String,
    /// `consumer` for consumers, `connect` for Kafka Connect, and so on.
    pub protocol_type: String,
    /// How it stands, as in `Stable` or `Empty`; absent with old brokers.
    pub state: Option<String>,
}

/// A group with its members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub id: String,
    /// How it stands, as in `Stable` or `Empty`.
    pub state: String,
    /// How partitions are shared out, as in `range`; empty without members.
    pub assignor: String,
    /// Who is in it.
    pub members: Vec<Member>,
}

/// A member of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: String,
    /// Its `client.id`.
    pub client_id: String,
    /// Where it runs.
    pub host: String,
    /// What it reads.
    pub assigned: Vec<TopicPartition>,
}

/// How far a group has read a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The offset that it reads next.
    pub offset: i64,
    /// What its members wrote beside it.
    pub metadata: String,
}

impl Client {
    /// All groups, by name.
    ///
    /// # Errors
    /// A broker does not tell its groups.
    pub async fn groups(&self) -> Result<Vec<ListedGroup>, ClientError> {
        let request = ListGroupsRequest::default();
        self.with_retries(|| async {
            let mut groups = Vec::new();
            for (node, answer) in self.each(&request).await? {
                let answer = answer?;
                accepted(format_args!("groups of node {node}"), answer.error_code, None)?;
                groups.extend(answer.groups.iter().map(|group| ListedGroup {
                    id: group.group_id.to_string(),
                    protocol_type: group.protocol_type.to_string(),
                    state: Some(group.group_state.to_string()).filter(|state| !state.is_empty()),
                }));
            }
            groups.sort();
            // One that moves between two answers is in both.
            groups.dedup_by(|one, other| one.id == other.id);
            Ok(groups)
        })
        .await
    }

    /// A group with its members.
    ///
    /// # Errors
    /// There is none with this name.
    pub async fn group(&self, id: &str) -> Result<Group, ClientError> {
        self.with_retries(|| async {
            let coordinator = self.coordinator(id).await?;
            let request = DescribeGroupsRequest::default().with_groups(vec![group_id(id)]);
            let answer = self.to(&coordinator, &request).await?;
            let found = answer.groups.into_iter().next().ok_or_else(|| ClientError::Missing(about(id)))?;
            accepted(about(id), found.error_code, found.error_message.as_deref())?;
            if &*found.group_state != "Dead" {
                return Ok(classic(&found));
            }
            // Groups of the protocol of KIP-848 answer to another request.
            if !self.serves::<ConsumerGroupDescribeRequest>(&coordinator).await? {
                return Err(unknown(id));
            }
            let request = ConsumerGroupDescribeRequest::default().with_group_ids(vec![group_id(id)]);
            let answer = self.to(&coordinator, &request).await?;
            let found = answer.groups.into_iter().next().ok_or_else(|| ClientError::Missing(about(id)))?;
            accepted(about(id), found.error_code, found.error_message.as_deref())?;
            Ok(modern(&found))
        })
        .await
    }

    /// How far a group has read each partition that it has committed anything of.
    ///
    /// # Errors
    /// The group may not be seen, or its coordinator does not answer.
    pub async fn committed(&self, group: &str) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
        let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(None);
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            accepted(about(group), answer.error_code, None)?;
            let mut committed = BTreeMap::new();
            for topic in &answer.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    accepted(&place, partition.error_code, None)?;
                    if partition.committed_offset >= 0 {
                        let metadata = partition.metadata.as_deref().unwrap_or_default().to_owned();
                        committed.insert(place, Committed { offset: partition.committed_offset, metadata });
                    }
                }
            }
            Ok(committed)
        })
        .await
    }

    /// Has a group without members go on from other offsets.
    ///
    /// # Errors
    /// The group has members, or an offset is not taken.
    pub async fn commit(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (place, offset) in offsets {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(place.partition)
                .with_committed_offset(*offset)
                .with_committed_metadata(Some(StrBytes::default()));
            topics.entry(&place.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.collect());
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            for topic in &answer.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    let code = ResponseError::try_from_code(partition.error_code);
                    let message = (code == Some(ResponseError::UnknownMemberId))
                        .then_some("the group has active members; stop them first");
                    accepted(format_args!("{}, {place}", about(group)), partition.error_code, message)?;
                }
            }
            Ok(())
        })
        .await
    }

    /// Deletes a group without members, with what it has committed.
    ///
    /// # Errors
    /// There is none, or it has members.
    pub async fn delete_group(&self, id: &str) -> Result<(), ClientError> {
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(id)]);
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(id).await?, &request).await?;
            let result = answer.results.first().ok_or_else(|| ClientError::Missing(about(id)))?;
            accepted(about(id), result.error_code, None)
        })
        .await
    }
}

fn classic(group: &DescribedGroup) -> Group {
    let members = group.members.iter().map(|member| Member {
        id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        // Members that do not consume, as those of Connect, have assignments of their own kind.
        assigned: match &*group.protocol_type {
            "consumer" => assigned(&member.member_assignment).unwrap_or_default(),
            _ => Vec::new(),
        },
    });
    Group {
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        assignor: group.protocol_data.to_string(),
        members: members.collect(),
    }
}

fn modern(group: &consumer_group_describe_response::DescribedGroup) -> Group {
    let members = group.members.iter().map(|member| Member {
        id: member.member_id.to_string(),
        client_id: member.client_id.to_string(),
        host: member.client_host.trim_start_matches('/').to_owned(),
        assigned: places(
            member.assignment.topic_partitions.iter().map(|topic| (&*topic.topic_name.0, &topic.partitions)),
        ),
    });
    Group {
        id: group.group_id.to_string(),
        state: group.group_state.to_string(),
        assignor: group.assignor_name.to_string(),
        members: members.collect(),
    }
}

/// The partitions of an assignment, which other clients wrote; `None` if it is none.
fn assigned(assignment: &Bytes) -> Option<Vec<TopicPartition>> {
    let mut bytes = assignment.clone();
    let version = bytes.try_get_i16().ok()?.clamp(0, 3);
    // The decoder allocates what a count claims.
    check_response(&responses::CONSUMER_PROTOCOL_ASSIGNMENT, version, &bytes).ok()?;
    let assignment = ConsumerProtocolAssignment::decode(&mut bytes, version).ok()?;
    Some(places(assignment.assigned_partitions.iter().map(|topic| (&*topic.topic.0, &topic.partitions))))
}

fn places<'a>(topics: impl Iterator<Item = (&'a str, &'a Vec<i32>)>) -> Vec<TopicPartition> {
    let places = topics.flat_map(|(topic, partitions)| {
        partitions.iter().map(move |index| TopicPartition::new(topic, *index))
    });
    let mut places: Vec<_> = places.collect();
    places.sort();
    places
}

fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}

fn about(group: &str) -> String {
    format!("group '{group}'")
}

fn unknown(group: &str) -> ClientError {
    let message = Some("the group does not exist".to_owned());
    ClientError::Refused { what: about(group), code: ResponseError::GroupIdNotFound, message }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_read_and_what_only_claims_to_be_one_is_not() {
        let bytes = [&[0, 1][..], &[0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2, 0, 0, 0, 4, 0, 0, 0, 3], &[255; 4]];
        let places = assigned(&bytes.concat().into()).expect("well formed");
        assert_eq!(places, [TopicPartition::new("t", 3), TopicPartition::new("t", 4)]);
        // Two thousand million topics.
        assert_eq!(assigned(&Bytes::from_static(&[0, 1, 0x7f, 255, 255, 255])), None);
        assert_eq!(assigned(&Bytes::new()), None);
    }
}
