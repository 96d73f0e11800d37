//! Metadata: brokers, topics and leaders. Creates missing topics if both the client and the broker allow it.

mod all_topics;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_image::{Image, Topic, check_topic_name};
use aquifer_types::{NodeId, TopicId};
use futures::FutureExt;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::{BrokerId, MetadataRequest, MetadataResponse, TopicName};
use tokio::time::sleep;
use tracing::info;
use uuid::Uuid;

use crate::budget::Claim;
use crate::call::{Answer, Call};
use crate::errors::{ApiError, NONE};
use crate::{creation, view};

/// From this version on, a topic may be asked for by its id.
const IDS_FROM: i16 = 12;
/// From this version on, the response lists offline replicas.
const OFFLINE_FROM: i16 = 5;
/// The first version whose clients know the error LISTENER_NOT_FOUND.
const LISTENER_NOT_FOUND_FROM: i16 = 6;

/// Replies about fewer partitions than this claim no memory.
const FEW_PARTITIONS: usize = 256;
/// The approximate peak memory for each partition while a reply is built.
const PARTITION_BYTES: usize = size_of::<MetadataResponsePartition>() + 128;

pub(super) fn handle(mut call: Call) -> Answer {
    let mut request: MetadataRequest = match call.decode() {
        Ok(request) => request,
        Err(refusal) => return Answer::Ready(Err(refusal)),
    };
    if !wants_all(&call, &request)
        && request.topics.as_ref().is_some_and(Vec::is_empty)
        && let Some(delay) = call.peer.stall_watch().broker_list_delay(&call.context.moves)
    {
        return Answer::Held(Box::pin(delayed(Arc::new(call), request, delay)));
    }
    let partitions = partitions(&call, &request);
    let memory = &call.context.requests;
    // After a restart, thousands of clients request metadata concurrently, and some read slowly. Large replies therefore queue,
    // without holding memory that other requests need. If the budget for waiting requests is exhausted, the request does not
    // queue.
    let kept = (partitions >= FEW_PARTITIONS)
        .then(|| memory.waiting().try_claim(copy_names(&mut request)))
        .flatten();
    let detached = kept.is_some();
    let call = Arc::new(call);
    let answer = Box::pin(async move {
        let bytes = partitions * PARTITION_BYTES;
        let mut memory = match kept {
            Some(_) if wants_all(&call, &request) && call.is_unlimited() => {
                return all_topics::reply(&call, request, bytes).await;
            }
            Some(_) => call.context.requests.claim_reply(bytes).await,
            None => Claim::default(),
        };
        let response = answer(&call, request).await;
        let mut reply = call.reply(&response)?;
        memory.shrink(reply.bytes);
        reply.claims[0] = memory;
        Ok(reply)
    });
    if detached { Answer::Detached(answer) } else { Answer::Later(answer) }
}

/// Sends the response after `delay`. The connection handles further requests in the meantime.
async fn delayed(call: Arc<Call>, request: MetadataRequest, delay: Duration) -> Answer {
    let reply = call.reply(&answer(&call, request).await);
    let pause = reply.as_ref().map_or(Duration::ZERO, |reply| reply.pause);
    Answer::Pipelined { reply: sleep(delay).map(|()| reply).boxed(), pause }
}

/// Copies or drops the fields that refer to the frame, so that the frame can be freed. Returns the request's remaining size.
fn copy_names(request: &mut MetadataRequest) -> usize {
    let mut bytes = 0;
    request.unknown_tagged_fields.clear();
    for topic in request.topics.iter_mut().flatten() {
        topic.unknown_tagged_fields.clear();
        bytes += size_of::<MetadataRequestTopic>();
        if let Some(name) = &mut topic.name {
            bytes += name.len();
            *name = view::topic_name(name);
        }
    }
    bytes
}

/// The number of partitions in the reply, excluding topics that the request creates.
fn partitions(call: &Call, request: &MetadataRequest) -> usize {
    let image = call.context.image();
    if wants_all(call, request) {
        return image.partition_count();
    }
    let found = request.topics.iter().flatten().filter_map(|asked| match requested_name(asked) {
        Some(name) => image.topic_by_name(name),
        None => image.topic(TopicId(asked.topic_id)),
    });
    found.map(|topic| usize::try_from(topic.partition_count).unwrap_or(0)).sum()
}

/// `None` for a topic that is requested by id. The Java client then sends an empty name rather than null.
fn requested_name(asked: &MetadataRequestTopic) -> Option<&TopicName> {
    asked.name.as_ref().filter(|_| asked.topic_id.is_nil())
}

/// Version 0 had no null: an empty list asks for everything.
fn wants_all(call: &Call, request: &MetadataRequest) -> bool {
    request.topics.as_ref().is_none_or(|topics| topics.is_empty() && call.version == 0)
}

async fn answer(call: &Arc<Call>, request: MetadataRequest) -> MetadataResponse {
    let with_operations = request.include_topic_authorized_operations;
    let mut topics = Vec::new();
    if wants_all(call, &request) {
        let image = call.context.image();
        topics.extend(call.topics(&image).map(|topic| describe(call, &image, topic, with_operations)));
    } else {
        let mut seen = BTreeSet::new();
        for asked in request.topics.unwrap_or_default() {
            if seen.insert((asked.topic_id, asked.name.as_ref().map(|name| name.0.clone()))) {
                topics.push(one(call, asked, with_operations));
            }
        }
        if request.allow_auto_topic_creation && call.context.config.auto_create_topics {
            create_missing(call, &mut topics, with_operations).await;
        }
    }
    let image = call.context.image();
    let brokers = view::reachable(&image, &call.peer.listener)
        .map(|(broker, endpoint)| {
            MetadataResponseBroker::default()
                .with_node_id(view::broker_id(broker.node))
                .with_host(view::text(&*endpoint.host))
                .with_port(i32::from(endpoint.port))
                .with_rack(broker.rack.as_deref().map(view::text))
        })
        .collect();
    let operations = call.operations(request.include_cluster_authorized_operations, Resource::Cluster);
    MetadataResponse::default()
        .with_brokers(brokers)
        .with_cluster_id(image.cluster_id().map(|id| view::text(id.to_string())))
        .with_controller_id(view::controller(&image, &call.peer.listener))
        .with_topics(topics)
        .with_cluster_authorized_operations(operations)
}

fn one(call: &Arc<Call>, asked: MetadataRequestTopic, with_operations: bool) -> MetadataResponseTopic {
    let image = call.context.image();
    if call.version < IDS_FROM && (asked.name.is_none() || !asked.topic_id.is_nil()) {
        let name = Some(asked.name.unwrap_or_default());
        return refused(name, asked.topic_id, Code::InvalidRequest.code());
    }
    let Some(name) = requested_name(&asked).cloned() else {
        return match call.topic_by_id(&image, TopicId(asked.topic_id), Operation::Describe) {
            Ok(topic) => describe(call, &image, topic, with_operations),
            Err(failure) => refused(None, asked.topic_id, failure.code),
        };
    };
    if let Err(failure) = call.allow(Operation::Describe, Resource::Topic(&name)) {
        return refused(Some(name), Uuid::nil(), failure.code);
    }
    if let Some(topic) = image.topic_by_name(&name) {
        return describe(call, &image, topic, with_operations);
    }
    if check_topic_name(&name).is_err() {
        return refused(Some(name), asked.topic_id, Code::InvalidTopicException.code());
    }
    // As in Kafka, ACLs apply to a name whether or not a topic has it.
    let operations = call.operations(with_operations, Resource::Topic(&name));
    refused(Some(name), asked.topic_id, Code::UnknownTopicOrPartition.code())
        .with_topic_authorized_operations(operations)
}

/// Creates the unknown topics of a response, and replaces their entries.
async fn create_missing(call: &Call, topics: &mut [MetadataResponseTopic], with_operations: bool) {
    let mut missing = Vec::new();
    for topic in topics.iter_mut().filter(|it| it.error_code == Code::UnknownTopicOrPartition.code()) {
        let Some(name) = topic.name.clone() else { continue };
        match call.allow_creation(&name) {
            Ok(()) => missing.push((name, topic)),
            Err(failure) => topic.error_code = failure.code,
        }
    }
    if missing.is_empty() {
        return;
    }
    let names: Vec<_> = missing.iter().map(|(name, _)| name.as_str()).collect();
    let results = creation::create_named(call, &names).await;
    let image = call.context.image();
    for ((name, entry), created) in missing.into_iter().zip(results) {
        match created.map(|()| image.topic_by_name(&name)) {
            Ok(Some(topic)) => *entry = describe(call, &image, topic, with_operations),
            Ok(None) => entry.error_code = Code::LeaderNotAvailable.code(),
            Err(failure) => entry.error_code = creation_error(&name, &failure).code(),
        }
    }
}

/// An error that clients retry, unless the name is invalid.
fn creation_error(topic: &str, failure: &ApiError) -> Code {
    let code = Code::try_from_code(failure.code);
    // The source of a link reports an unknown topic if it has not created the topic.
    if !matches!(code, Some(Code::ThrottlingQuotaExceeded | Code::UnknownTopicOrPartition)) {
        info!(%topic, reason = %failure.message, "could not create a topic automatically");
    }
    code.filter(|code| matches!(code, Code::InvalidTopicException | Code::UnknownTopicOrPartition))
        .unwrap_or(Code::LeaderNotAvailable)
}

fn refused(name: Option<TopicName>, id: Uuid, code: i16) -> MetadataResponseTopic {
    MetadataResponseTopic::default().with_error_code(code).with_name(name).with_topic_id(id)
}

fn describe(call: &Call, image: &Image, topic: &Topic, with_operations: bool) -> MetadataResponseTopic {
    let partitions = image
        .partitions_of(topic.id)
        .map(|(index, partition)| {
            let mut replicas = view::replicas(image, topic, partition);
            let (mut error, leader) = match view::live_leader(image, partition) {
                None => (Code::LeaderNotAvailable.code(), BrokerId(-1)),
                Some(broker) if broker.endpoint(&call.peer.listener).is_none() => {
                    let is_known = call.version >= LISTENER_NOT_FOUND_FROM;
                    (
                        if is_known { Code::ListenerNotFound } else { Code::LeaderNotAvailable }.code(),
                        BrokerId(-1),
                    )
                }
                Some(broker) => (NONE, view::broker_id(broker.node)),
            };
            if call.version == 0 && retain_reachable(call, image, &mut replicas) && error == NONE {
                error = Code::ReplicaNotAvailable.code();
            }
            let (in_sync, offline) = view::in_sync_and_offline(image, &replicas);
            let offline = if call.version >= OFFLINE_FROM { offline } else { Vec::new() };
            MetadataResponsePartition::default()
                .with_error_code(error)
                .with_partition_index(index)
                .with_leader_id(leader)
                .with_leader_epoch(view::leader_epoch(image, partition))
                .with_isr_nodes(in_sync)
                .with_offline_replicas(offline)
                .with_replica_nodes(replicas)
        })
        .collect();
    let operations = call.operations(with_operations, Resource::Topic(&topic.name));
    MetadataResponseTopic::default()
        .with_name(Some(view::topic_name(&topic.name)))
        .with_topic_id(topic.id.0)
        .with_is_internal(view::is_internal(&topic.name))
        .with_partitions(partitions)
        .with_topic_authorized_operations(operations)
}

/// Removes the replicas that the response does not list as brokers, and returns whether there were any. Clients of version 0 look up
/// every replica in that list, and some fail if one is missing.
fn retain_reachable(call: &Call, image: &Image, replicas: &mut Vec<BrokerId>) -> bool {
    let all = replicas.len();
    replicas.retain(|id| {
        let broker = NodeId::from_kafka(id.0).and_then(|node| image.broker(node));
        broker.is_some_and(|broker| broker.serves() && broker.endpoint(&call.peer.listener).is_some())
    });
    replicas.len() < all
}
