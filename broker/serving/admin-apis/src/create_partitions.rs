//! CreatePartitions: adds partitions to existing topics, with one result for each topic.

use aquifer_access::{Operation, Resource};
use aquifer_controller::place_more;
use aquifer_coordinator::OFFSETS_TOPIC;
use aquifer_image::CreatePartitions;
use aquifer_server::handler::{
    Answer, ApiError, Call, NONE, Occurrence, Occurrences, invalid, unknown_partition,
};
use aquifer_server::{creation, view};
use aquifer_share_state::SHARE_STATE_TOPIC;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_partitions_response::CreatePartitionsTopicResult;
use kafka_protocol::messages::{CreatePartitionsRequest, CreatePartitionsResponse};

use crate::assignments;

/// From this version on, clients know THROTTLING_QUOTA_EXCEEDED.
const QUOTA_FROM: i16 = 3;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: CreatePartitionsRequest| async move {
        let mut occurrences: Occurrences<_> = request.topics.iter().map(|topic| topic.name.clone()).collect();
        let mut results = Vec::with_capacity(request.topics.len());
        let image = call.image();
        let allowed =
            request.topics.iter().filter(|asked| call.may(Operation::Alter, Resource::Topic(&asked.name)));
        let added = allowed.filter_map(|asked| {
            Some(asked.count.saturating_sub(image.topic_by_name(&asked.name)?.partition_count))
        });
        let size = creation::check_request_size(added);
        for topic in request.topics {
            let result = CreatePartitionsTopicResult::default().with_name(topic.name.clone());
            let done = match occurrences.next(&topic.name) {
                Occurrence::Only if size.is_err() => size.clone(),
                Occurrence::Only => one(&call, &topic, request.validate_only).await,
                Occurrence::First => Err(invalid("Duplicate topic name.")),
                Occurrence::Again => continue,
            };
            if !request.validate_only {
                let code = done.as_ref().map_or_else(|failure| failure.code, |()| NONE);
                call.audit(code, || {
                    (format!("topic:{}", &*topic.name.0), format!("{} partitions", topic.count))
                });
            }
            results.push(match done {
                Ok(()) => result,
                Err(failure) => result.with_error_code(failure.code).with_error_message(failure.text()),
            });
        }
        CreatePartitionsResponse::default().with_results(results)
    })
}

async fn one(call: &Call, asked: &CreatePartitionsTopic, validate_only: bool) -> Result<(), ApiError> {
    let image = call.image();
    let topic = call.topic(&image, &asked.name, Operation::Alter)?;
    let present = topic.partition_count;
    let wrong = |message: String| Err(ApiError::new(Code::InvalidPartitions, message));
    if *topic.name == *OFFSETS_TOPIC {
        return wrong(format!(
            "The partition count of {OFFSETS_TOPIC} cannot be changed, because most groups would map to a partition that does not contain their offsets."
        ));
    }
    if *topic.name == *SHARE_STATE_TOPIC {
        return wrong(format!(
            "The partition count of {SHARE_STATE_TOPIC} cannot be changed, because most share partitions would map to a partition that does not contain their state."
        ));
    }
    if asked.count == present {
        return wrong(format!("Topic already has {present} partition(s)."));
    }
    if asked.count < present {
        return wrong(format!(
            "The topic {} currently has {present} partition(s); {} would not be an increase.",
            topic.name, asked.count
        ));
    }
    let more = usize::try_from(asked.count - present).unwrap_or(0);
    image.check_partition_capacity(&topic.name, more)?;
    let (leaders, replicas) = match &asked.assignments {
        None => {
            let leaders = place_more(&image, topic.id, more)?;
            // As in Kafka, new partitions get as many replicas as the first partition. A reassignment may have changed that number.
            let factor = image.assigned_replicas(topic.id, 0).map(<[_]>::len);
            let factor = factor.filter(|factor| i16::try_from(*factor) != Ok(topic.replication_factor));
            let replicas = factor.map(|factor| {
                leaders.iter().map(|leader| view::nearest(&image, *leader, factor)).collect::<Vec<_>>()
            });
            (leaders, replicas)
        }
        Some(assignments) => {
            let assigned = |message: &str| ApiError::new(Code::InvalidReplicaAssignment, message);
            if assignments.len() != more {
                return Err(assigned(&format!(
                    "Attempted to add {more} additional partition(s), but only {} assignment(s) were specified.",
                    assignments.len()
                )));
            }
            let first = image.partition(topic.id, 0).ok_or_else(unknown_partition)?;
            let factor = view::replicas(&image, topic, first).len();
            let replicas = |assignment: &CreatePartitionsAssignment| {
                let replicas = assignments::replicas(&image, &assignment.broker_ids)?;
                match replicas.len() == factor {
                    true => Ok(replicas),
                    false => Err(assigned(&format!(
                        "The assignment lists {} replica(s), but the topic's existing partitions have {factor}.",
                        replicas.len()
                    ))),
                }
            };
            let replicas = assignments.iter().map(replicas).collect::<Result<Vec<_>, _>>()?;
            let leaders = creation::leaders(&image, present, &replicas)?;
            (leaders, Some(replicas))
        }
    };
    if !validate_only {
        call.allow_change(more, QUOTA_FROM)?;
        let command = CreatePartitions { id: topic.id, total: asked.count, leaders: leaders.clone() };
        call.services().metadata.propose(command).await?;
        if let Some(replicas) = replicas {
            creation::assign(call, topic.id, present, leaders, replicas).await?;
        }
    }
    Ok(())
}
