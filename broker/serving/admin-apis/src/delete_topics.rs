//! DeleteTopics, by name or by id.

use aquifer_access::{Operation, Resource};
use aquifer_image::{Command, DeleteTopic, Image, Level, Link, LinkState, SoftDeleteTopic, is_internal};
use aquifer_server::handler::{
    Answer, ApiError, Call, NONE, Occurrence, Occurrences, invalid, unknown_partition, unknown_topic_id,
};
use aquifer_server::view;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use tracing::info;
use uuid::Uuid;

/// From this version on, topics are listed as structs that may hold an id.
const STATES_FROM: i16 = 6;
/// From this version on, clients know TOPIC_DELETION_DISABLED.
const DISABLED_FROM: i16 = 3;
/// From this version on, clients know THROTTLING_QUOTA_EXCEEDED.
const QUOTA_FROM: i16 = 5;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: DeleteTopicsRequest| async move {
        let asked = if call.version() >= STATES_FROM {
            request.topics
        } else {
            let named = request.topic_names.into_iter();
            named.map(|name| DeleteTopicState::default().with_name(Some(name))).collect()
        };
        if !call.config().delete_topics {
            let code = if call.version() < DISABLED_FROM {
                Code::InvalidRequest
            } else {
                Code::TopicDeletionDisabled
            };
            let disabled = ApiError::new(code, "Topic deletion is disabled by 'delete.topic.enable'.");
            let responses = asked.into_iter().map(|asked| respond(asked, Err(disabled.clone()))).collect();
            return DeleteTopicsResponse::default().with_responses(responses);
        }
        let image = call.image();
        let found: Vec<_> = asked.into_iter().map(|asked| find(&call, &image, asked)).collect();
        let mut occurrences: Occurrences<_> = found.iter().map(|(asked, _)| key(asked)).collect();
        let mut responses = Vec::with_capacity(found.len());
        for (asked, topic) in found {
            let deleted = match (occurrences.next(&key(&asked)), topic) {
                (Occurrence::Only, Ok(id)) => delete(&call, id).await,
                (Occurrence::Only, Err(failure)) => Err(failure),
                (Occurrence::First, _) => Err(invalid("The topic appears more than once in the request.")),
                (Occurrence::Again, _) => continue,
            };
            let code = deleted.as_ref().map_or_else(|failure| failure.code, |()| NONE);
            call.audit(code, || {
                let name = asked.name.as_ref().map(|name| name.0.to_string());
                (format!("topic:{}", name.unwrap_or_else(|| asked.topic_id.to_string())), String::new())
            });
            responses.push(respond(asked, deleted));
        }
        DeleteTopicsResponse::default().with_responses(responses)
    })
}

/// Finds the requested topic, and fills in its name and its id as far as the caller may know them.
fn find(
    call: &Call,
    image: &Image,
    asked: DeleteTopicState,
) -> (DeleteTopicState, Result<TopicId, ApiError>) {
    let may_delete_all = call.may(Operation::Delete, Resource::Cluster);
    let allow = |operation: Operation, name: &str| match may_delete_all {
        true => Ok(()),
        false => call.allow(operation, Resource::Topic(name)),
    };
    let found = match (&asked.name, asked.topic_id.is_nil()) {
        (Some(name), true) => allow(Operation::Describe, name)
            .and_then(|()| image.topic_by_name(name).ok_or_else(unknown_partition)),
        (None, false) => image
            .topic(TopicId(asked.topic_id))
            .ok_or_else(unknown_topic_id)
            .and_then(|topic| allow(Operation::Describe, &topic.name).map(|()| topic)),
        (Some(_), false) => Err(invalid("You may not specify both topic name and topic id.")),
        (None, true) => Err(invalid("Neither topic name nor id were specified.")),
    };
    match found {
        Ok(topic) => {
            let allowed = allow(Operation::Delete, &topic.name);
            let name = view::topic_name(&topic.name);
            (asked.with_name(Some(name)).with_topic_id(topic.id.0), allowed.map(|()| topic.id))
        }
        Err(failure) => (asked, Err(failure)),
    }
}

fn key(asked: &DeleteTopicState) -> (Option<TopicName>, Uuid) {
    (asked.name.clone(), asked.topic_id)
}

/// Rejects the deletion of an intact copy that its link would create again. A deletion is never passed to the source, because
/// operators delete a copy in order to repeat it.
fn check_not_copied(image: &Image, id: TopicId) -> Result<(), ApiError> {
    let copied_by = image.topic(id).and_then(|topic| {
        let linked = topic.link.as_ref().filter(|it| it.state.follows() && it.stopped.is_empty())?;
        image.link(&linked.link).filter(|link| {
            linked.state != LinkState::FailingOver && link.settings.topics.contains(&topic.name)
        })
    });
    let Some(Link { name, .. }) = copied_by else { return Ok(()) };
    let message = format!(
        "The topic follows the source of link '{name}', which would copy it again. To delete only this copy, first exclude the topic \
         with `aquifer link alter {name} --exclude-topics`. If the original is deleted, the copy can be deleted as soon as \
         `aquifer link status {name}` reports that."
    );
    Err(ApiError::new(Code::PolicyViolation, message))
}

async fn delete(call: &Call, id: TopicId) -> Result<(), ApiError> {
    let image = call.image();
    check_not_copied(&image, id)?;
    let partitions = image.topic(id).map_or(0, |topic| topic.partition_count);
    call.allow_change(usize::try_from(partitions).unwrap_or(0), QUOTA_FROM)?;
    let now_ms = call.services().clock.wall_ms();
    let topic = image.topic(id).map_or("", |topic| &*topic.name);
    // A coordinator creates its internal topic again, so the former one could never be undeleted.
    let has_grace = image.level() >= Level::RECOVERY && !is_internal(topic);
    let grace_ms = if has_grace { call.config().delete_grace_ms } else { 0 };
    let command: Command = match grace_ms {
        0 => DeleteTopic { id, now_ms }.into(),
        _ => SoftDeleteTopic { id, now_ms, grace_ms }.into(),
    };
    let deleted = call.services().metadata.propose(command).await;
    deleted.map_err(|error| match ApiError::from(error) {
        // Another request has just deleted the topic, and this client knows no topic ids.
        failure if failure.code == Code::UnknownTopicId.code() && call.version() < STATES_FROM => {
            unknown_partition()
        }
        failure => failure,
    })?;
    // The audit log is optional, and a deletion must be traceable without it.
    let (user, client_id) = (call.principal().to_string(), call.client_id().unwrap_or_default());
    info!(
        target: "aquifer_server::handlers::delete_topics",
        topic, id = %id.0, partitions, grace_ms, user, peer = %call.client_ip(), client_id, "deleted a topic"
    );
    Ok(())
}

fn respond(asked: DeleteTopicState, deleted: Result<(), ApiError>) -> DeletableTopicResult {
    let result = DeletableTopicResult::default().with_name(asked.name).with_topic_id(asked.topic_id);
    match deleted {
        Ok(()) => result,
        Err(failure) => {
            result.with_error_code(failure.code).with_error_message(Some(view::text(failure.message)))
        }
    }
}
