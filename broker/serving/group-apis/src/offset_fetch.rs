//! OffsetFetch: the committed offsets of one group, or of several since version 8.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{FetchOffsetsRequest, FetchedOffset, FetchingMember, Groups, TopicPartition};
use aquifer_image::Image;
use aquifer_server::handler::{Answer, ApiError, Call, NONE, distinct, join_bounded, text, topic_name};
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use uuid::Uuid;

use crate::errors;
use crate::partition_codes::RequestedTopic;

/// From this version on, the response has a top-level error. Earlier versions repeat the error for each partition.
const ERROR_FROM: i16 = 2;
/// From this version on, the response has each partition's leader epoch.
const LEADER_EPOCH_FROM: i16 = 5;
/// From this version on, a request can name several groups (KIP-709).
const GROUPS_FROM: i16 = 8;
/// From this version on, topics are named by id.
const TOPIC_IDS_FROM: i16 = 10;

/// The offsets that a request wants from one group.
#[derive(Clone)]
struct GroupQuery {
    group_id: GroupId,
    /// `None` for everything that the group has committed.
    topics: Option<Vec<(RequestedTopic, Vec<i32>)>>,
    require_stable: bool,
    member: Option<FetchingMember>,
}

/// Offsets of a topic's partitions, each with its error code.
type Topic = (RequestedTopic, Vec<(FetchedOffset, i16)>);

pub(super) fn handle(mut call: Call, groups: Groups) -> Answer {
    // Version 0 has the layout of version 1.
    call.treat_as_version(call.version().max(1));
    call.later(|call, request: OffsetFetchRequest| async move {
        let require_stable = request.require_stable;
        if call.version() < GROUPS_FROM {
            let topics = request.topics.map(|topics| {
                let topics = topics.into_iter().map(|topic| (named(topic.name), topic.partition_indexes));
                topics.collect()
            });
            let query = GroupQuery { group_id: request.group_id, topics, require_stable, member: None };
            let fetched = fetch(&call, &groups, query.clone()).await;
            return single(call.version(), query, fetched);
        }
        let responses = distinct(request.groups, |group| group.group_id.clone()).map(|group| {
            let topics = group.topics.map(|topics| {
                let topics = topics.into_iter().map(|topic| {
                    (RequestedTopic { name: topic.name, id: topic.topic_id }, topic.partition_indexes)
                });
                topics.collect()
            });
            let member_id = group.member_id.as_deref().unwrap_or_default().to_owned();
            let member = (!member_id.is_empty() || group.member_epoch >= 0)
                .then_some(FetchingMember { member_id, epoch: group.member_epoch });
            let query = GroupQuery { group_id: group.group_id.clone(), topics, require_stable, member };
            let (call, groups) = (&call, &groups);
            async move {
                let response = OffsetFetchResponseGroup::default().with_group_id(group.group_id);
                match fetch(call, groups, query).await {
                    Ok(topics) => {
                        response.with_error_code(NONE).with_topics(topics.into_iter().map(topic).collect())
                    }
                    Err(code) => response.with_error_code(code),
                }
            }
        });
        OffsetFetchResponse::default().with_groups(join_bounded(responses.collect()).await)
    })
}

fn named(name: TopicName) -> RequestedTopic {
    RequestedTopic { name, id: Uuid::nil() }
}

/// Returns a group's committed offsets, or an error code.
async fn fetch(call: &Call, groups: &Groups, query: GroupQuery) -> Result<Vec<Topic>, i16> {
    call.allow(Operation::Describe, Resource::Group(&query.group_id)).map_err(|failure| failure.code)?;
    call.refresh_group(&query.group_id).await;
    let image = call.image();
    // All requested topics, and the partitions of the topics that the caller may describe.
    let (mut topics, mut partitions) = (Vec::new(), Vec::new());
    for (topic, indexes) in distinct(query.topics.iter().flatten().cloned().collect(), |it| it.0.clone()) {
        let name = find(call, &image, &topic);
        let offsets = distinct(indexes, |index| *index).map(|partition| match &name {
            Ok(name) => {
                partitions.push(TopicPartition { topic: name.clone(), partition });
                (nothing(&topic, partition), NONE)
            }
            Err(failure) => (nothing(&topic, partition), failure.code),
        });
        let offsets: Vec<_> = offsets.collect();
        topics.push((topic, offsets));
    }
    if call.has_moved(&query.group_id) {
        let wanted: Vec<_> = partitions.iter().map(|it| (&*it.topic, it.partition)).collect();
        call.complete_group(&query.group_id, Some(&wanted)).await.map_err(|failure| failure.code)?;
    }
    let request = FetchOffsetsRequest {
        group_id: query.group_id.to_string(),
        partitions: query.topics.is_some().then_some(partitions),
        require_stable: query.require_stable,
        member: query.member,
    };
    let fetched = groups.fetch_offsets(request).await.map_err(errors::group_code)?;
    if query.topics.is_none() {
        return Ok(by_topic(call, &image, fetched));
    }
    // The image may have changed while the coordinator responded.
    let image = call.image();
    let open = topics.iter_mut().flat_map(|(_, offsets)| offsets).filter(|(_, code)| *code == NONE);
    for ((offset, code), fetched) in open.zip(fetched) {
        if fetched.unstable {
            *code = Code::UnstableOffsetCommit.code();
        } else if !is_of_another_topic(&image, &fetched) {
            *offset = fetched;
        }
    }
    Ok(topics)
}

/// The name of a topic that the caller may describe. An unknown id is an error, whereas an unknown name merely has no offsets.
fn find(call: &Call, image: &Image, topic: &RequestedTopic) -> Result<String, ApiError> {
    if topic.id.is_nil() {
        call.allow(Operation::Describe, Resource::Topic(&topic.name))?;
        return Ok(topic.name.to_string());
    }
    call.topic_by_id(image, TopicId(topic.id), Operation::Describe).map(|topic| topic.name.to_string())
}

/// Whether the offset belongs to an earlier topic of the same name, whose deletion the coordinator has not processed yet.
fn is_of_another_topic(image: &Image, fetched: &FetchedOffset) -> bool {
    let now = image.topic_by_name(&fetched.partition.topic).map(|topic| topic.id);
    now.is_some_and(|now| fetched.topic_id.is_some_and(|id| id != now))
}

fn nothing(topic: &RequestedTopic, partition: i32) -> FetchedOffset {
    let partition = TopicPartition { topic: topic.name.to_string(), partition };
    let metadata = String::new();
    FetchedOffset { partition, topic_id: None, offset: -1, leader_epoch: -1, metadata, unstable: false }
}

/// Groups sorted offsets by topic, and omits the topics that the caller may not describe.
fn by_topic(call: &Call, image: &Image, fetched: Vec<FetchedOffset>) -> Vec<Topic> {
    let mut topics: Vec<Topic> = Vec::new();
    for fetched in fetched {
        let name = &fetched.partition.topic;
        if topics.last().is_none_or(|(topic, _)| topic.name.as_str() != name) {
            let id = image.topic_by_name(name).map(|topic| topic.id.0);
            let is_named = call.version() < TOPIC_IDS_FROM || id.is_some();
            if !is_named || !call.may(Operation::Describe, Resource::Topic(name)) {
                continue;
            }
            topics.push((RequestedTopic { name: topic_name(name), id: id.unwrap_or_default() }, Vec::new()));
        }
        if let Some((topic, offsets)) = topics.last_mut().filter(|_| !is_of_another_topic(image, &fetched)) {
            offsets.push(match fetched.unstable {
                true => (nothing(topic, fetched.partition.partition), Code::UnstableOffsetCommit.code()),
                false => (fetched, NONE),
            });
        }
    }
    topics.retain(|(_, offsets)| !offsets.is_empty());
    topics
}

fn single(version: i16, query: GroupQuery, fetched: Result<Vec<Topic>, i16>) -> OffsetFetchResponse {
    let topic = |(topic, offsets): Topic| {
        let partitions = offsets.into_iter().map(|(fetched, code)| {
            let partition = OffsetFetchResponsePartition::default()
                .with_partition_index(fetched.partition.partition)
                .with_committed_offset(fetched.offset)
                .with_metadata(Some(text(fetched.metadata)))
                .with_error_code(code);
            if version >= LEADER_EPOCH_FROM {
                partition.with_committed_leader_epoch(fetched.leader_epoch)
            } else {
                partition
            }
        });
        OffsetFetchResponseTopic::default().with_name(topic.name).with_partitions(partitions.collect())
    };
    let (topics, code) = match fetched {
        Ok(topics) => (topics, NONE),
        Err(code) if version >= ERROR_FROM => (Vec::new(), code),
        Err(code) => {
            let failed = |(topic, indexes): (RequestedTopic, Vec<i32>)| {
                let offsets = indexes.into_iter().map(|index| (nothing(&topic, index), code)).collect();
                (topic, offsets)
            };
            (query.topics.into_iter().flatten().map(failed).collect(), NONE)
        }
    };
    OffsetFetchResponse::default().with_error_code(code).with_topics(topics.into_iter().map(topic).collect())
}

fn topic((topic, offsets): Topic) -> OffsetFetchResponseTopics {
    let partitions = offsets.into_iter().map(|(fetched, code)| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(fetched.partition.partition)
            .with_committed_offset(fetched.offset)
            .with_committed_leader_epoch(fetched.leader_epoch)
            .with_metadata(Some(text(fetched.metadata)))
            .with_error_code(code)
    });
    OffsetFetchResponseTopics::default()
        .with_name(topic.name)
        .with_topic_id(topic.id)
        .with_partitions(partitions.collect())
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn the_response_is_encodable_in_every_single_group_version() {
        let requested = |name: &str| named(topic_name(name));
        let offset = |name: &str, partition| {
            let offset = FetchedOffset { offset: 5, leader_epoch: 2, ..nothing(&requested(name), partition) };
            (offset, NONE)
        };
        for version in 1..GROUPS_FROM {
            let topics = vec![(requested("t"), vec![0, 1])];
            let request = GroupQuery {
                group_id: GroupId(text("g")),
                topics: Some(topics),
                require_stable: false,
                member: None,
            };
            let fetched = vec![
                (requested("t"), vec![offset("t", 0), offset("t", 1)]),
                (requested("u"), vec![offset("u", 0)]),
            ];
            let response = single(version, request.clone(), Ok(fetched));
            assert_eq!((response.topics.len(), response.topics[0].partitions.len()), (2, 2));
            response.encode(&mut BytesMut::new(), version).expect("encodable");
            let failed = single(version, request, Err(Code::NotCoordinator.code()));
            assert_eq!(failed.topics.len(), if version < ERROR_FROM { 1 } else { 0 });
            failed.encode(&mut BytesMut::new(), version).expect("encodable");
        }
    }
}
