//! CreateTopics. Each topic succeeds or fails separately. Conflicts between the topics are checked before any topic is created.

use std::collections::BTreeMap;
use std::pin::pin;

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::{CreationMode, TopicCreation};
use aquifer_image::Configs;
use aquifer_partition::config::ConfigSources;
use aquifer_server::creation::{NewTopic, Plan, PlannedTopic, check_request_size, create_on_sources};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, Occurrence, Occurrences, invalid};
use aquifer_server::view;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse, TopicName};

use crate::{assignments, describe_configs};

/// From this version on, the response has the new topic's partition count, replication factor and configs.
const DETAILS_FROM: i16 = 5;
/// From this version on, the response has the new topic's id.
const IDS_FROM: i16 = 7;

/// From this version on, clients know THROTTLING_QUOTA_EXCEEDED.
const QUOTA_FROM: i16 = 6;

/// The number of topics of one request that are proposed concurrently.
const CONCURRENT_PROPOSALS: usize = 32;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: CreateTopicsRequest| async move {
        let mut occurrences: Occurrences<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        let mut plan = Plan::new(&call);
        let (mut results, mut planned) = (Vec::with_capacity(request.topics.len()), Vec::new());
        let mut creations = Vec::new();
        let size = check_request_size(request.topics.iter().map(|topic| partition_count(&call, topic)));
        for topic in request.topics {
            let name = topic.name.clone();
            let decided = match occurrences.next(&name) {
                Occurrence::Only => {
                    size.clone().and_then(|()| decide(&call, &mut plan, topic, request.validate_only))
                }
                Occurrence::First => Err(invalid("Duplicate topic name.")),
                Occurrence::Again => continue,
            };
            results.push(match decided {
                Ok((result, topic, creation)) => {
                    creations.push(creation);
                    planned.push((results.len(), topic));
                    result
                }
                Err(failure) => refused(name, failure),
            });
        }
        let mode = if request.validate_only { CreationMode::ValidateOnly } else { CreationMode::Explicit };
        let mut on_sources = create_on_sources(&call, &creations, mode).await;
        planned.retain(|(at, _)| {
            let result = &mut results[*at];
            match on_sources.remove(result.name.as_str()) {
                None => return true,
                Some(Ok(size)) => describe_copy(&call, result, size),
                Some(Err(refusal)) => *result = refused(std::mem::take(&mut result.name), refusal.into()),
            }
            false
        });
        // With `validate_only`, the response reports the plan and no topic is created.
        planned.retain(|_| !request.validate_only);
        let call = &*call;
        let created = stream::iter(planned).map(|(at, topic)| async move { (at, topic.create(call).await) });
        let mut created = pin!(created.buffer_unordered(CONCURRENT_PROPOSALS));
        while let Some((at, created)) = created.next().await {
            match created {
                Ok(id) if call.version() >= IDS_FROM => results[at].topic_id = id.0,
                Ok(_) => {}
                Err(failure) => results[at] = refused(std::mem::take(&mut results[at].name), failure),
            }
        }
        for result in results.iter().filter(|_| !request.validate_only) {
            call.audit(result.error_code, || (format!("topic:{}", &*result.name.0), String::new()));
        }
        CreateTopicsResponse::default().with_topics(results)
    })
}

fn partition_count(call: &Call, asked: &CreatableTopic) -> i32 {
    match (asked.assignments.len(), asked.num_partitions) {
        (0, -1) => NewTopic::with_defaults(&asked.name, call.config()).partitions,
        (0, count) => count,
        (assigned, _) => i32::try_from(assigned).unwrap_or(i32::MAX),
    }
}

fn refused(name: TopicName, failure: ApiError) -> CreatableTopicResult {
    CreatableTopicResult::default()
        .with_error_code(failure.code)
        .with_error_message(failure.text())
        .with_name(name)
}

/// Plans a topic, and builds the result to return if its creation succeeds.
fn decide(
    call: &Call,
    plan: &mut Plan,
    asked: CreatableTopic,
    validate_only: bool,
) -> Result<(CreatableTopicResult, PlannedTopic, TopicCreation), ApiError> {
    // No client may create the metadata topic. The plan reports that error.
    if *asked.name != *view::METADATA_TOPIC {
        call.allow_creation(&asked.name)?;
    }
    let topic = resolve(call, &asked)?;
    if call.image().topic_by_name(&topic.name).is_none() {
        aquifer_server::table_configs::check(
            call,
            &call.image(),
            &topic.name,
            &topic.configs.iter().cloned().collect(),
        )?;
    }
    let planned = plan.add(topic.clone())?;
    if !validate_only {
        call.allow_change(usize::try_from(topic.partitions).unwrap_or(0), QUOTA_FROM)?;
    }
    let mut result = CreatableTopicResult::default().with_name(asked.name).with_error_message(None);
    if call.version() >= DETAILS_FROM {
        // The topic is created even without this permission, so no denial is audited.
        result = match call.may(Operation::DescribeConfigs, Resource::Topic(&topic.name)) {
            true => result
                .with_num_partitions(topic.partitions)
                .with_replication_factor(topic.replication_factor)
                .with_configs(Some(configs(call, &topic.name, &topic.configs.iter().cloned().collect()))),
            false => result.with_topic_config_error_code(Code::TopicAuthorizationFailed.code()),
        };
    }
    // The source of a link has its own defaults. An assignment names this cluster's brokers, so only its size applies there.
    let is_assigned = topic.replicas.is_some();
    let creation = TopicCreation {
        name: topic.name,
        partitions: (is_assigned || asked.num_partitions != -1).then_some(topic.partitions),
        replication_factor: (is_assigned || asked.replication_factor != -1)
            .then_some(topic.replication_factor),
        configs: topic.configs,
    };
    Ok((result, planned, creation))
}

/// Replaces the planned details with those of a topic that the source of a link has accepted.
fn describe_copy(call: &Call, result: &mut CreatableTopicResult, size: (i32, i16)) {
    let image = call.image();
    let copy = image.topic_by_name(&result.name);
    if let Some(copy) = copy.filter(|_| call.version() >= IDS_FROM) {
        result.topic_id = copy.id.0;
    }
    if call.version() >= DETAILS_FROM && result.topic_config_error_code == NONE {
        (result.num_partitions, result.replication_factor) = size;
        if let Some(copy) = copy {
            result.configs = Some(configs(call, &copy.name, &copy.configs));
        }
    }
}

/// Fills in defaults and reads manual assignments.
fn resolve(call: &Call, asked: &CreatableTopic) -> Result<NewTopic, ApiError> {
    let config = call.config();
    let mut topic = NewTopic::with_defaults(&asked.name, config);
    let mut given = BTreeMap::new();
    for entry in &asked.configs {
        let value = entry.value.as_ref().ok_or_else(|| {
            let message = format!("Null value not supported for topic configs: {}", entry.name);
            ApiError::new(Code::InvalidConfig, message)
        })?;
        given.insert(entry.name.to_string(), value.to_string());
    }
    topic.configs.retain(|(name, _)| !given.contains_key(name));
    topic.configs.extend(given);
    if !asked.assignments.is_empty() {
        if asked.num_partitions != -1 || asked.replication_factor != -1 {
            return Err(invalid(
                "A manual partition assignment cannot be combined with a partition count or a replication factor. \
                 Set both to -1.",
            ));
        }
        return assigned(call, asked, topic);
    }
    if asked.num_partitions != -1 {
        topic.partitions = asked.num_partitions;
    }
    if asked.replication_factor != -1 {
        topic.replication_factor = asked.replication_factor;
    }
    Ok(topic)
}

fn assigned(call: &Call, asked: &CreatableTopic, mut topic: NewTopic) -> Result<NewTopic, ApiError> {
    let wrong = |message: String| ApiError::new(Code::InvalidReplicaAssignment, message);
    let image = call.image();
    let mut assigned = BTreeMap::new();
    let mut factor = None;
    for assignment in &asked.assignments {
        let index = assignment.partition_index;
        let replicas = assignments::replicas(&image, &assignment.broker_ids)?;
        if *factor.get_or_insert(replicas.len()) != replicas.len() {
            return Err(wrong(
                "All partitions in a manual partition assignment must have the same number of replicas."
                    .to_owned(),
            ));
        }
        if assigned.insert(index, replicas).is_some() {
            return Err(wrong(format!("Found multiple manual partition assignments for partition {index}")));
        }
    }
    if assigned.keys().zip(0..).any(|(index, expected)| *index != expected) {
        return Err(wrong("partitions should be a consecutive 0-based integer sequence".to_owned()));
    }
    topic.partitions = i32::try_from(assigned.len()).unwrap_or(i32::MAX);
    topic.replication_factor = factor.and_then(|factor| i16::try_from(factor).ok()).unwrap_or(1);
    topic.replicas = Some(assigned.into_values().collect());
    Ok(topic)
}

fn configs(call: &Call, topic: &str, own: &Configs) -> Vec<CreatableTopicConfigs> {
    let image = call.image();
    let config = call.config();
    let sources = ConfigSources::new(&image, config.node, &config.options, Some(own));
    sources
        .listed(topic)
        .map(|definition| {
            let effective = sources.describe(definition);
            CreatableTopicConfigs::default()
                .with_name(view::text(definition.option.name))
                .with_value(Some(view::text(effective.value)))
                .with_config_source(describe_configs::source(effective.source))
        })
        .collect()
}
