//! DeleteShareGroupOffsets: deletes an empty share group's state for whole topics.

use std::collections::BTreeSet;

use aquifer_access::Operation;
use aquifer_groups::Groups;
use aquifer_server::handler::{Answer, ApiError, Call};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as ResponseTopic;
use kafka_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

use super::{admit, error_fields, group_error};

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: DeleteShareGroupOffsetsRequest| async move {
        let result = delete(&call, &groups, &request).await;
        let group = || format!("group:{}", &*request.group_id.0);
        match result {
            Ok(topics) => {
                for topic in &topics {
                    call.audit(topic.error_code, || {
                        (group(), format!("offsets of {}", &*topic.topic_name.0))
                    });
                }
                DeleteShareGroupOffsetsResponse::default().with_responses(topics)
            }
            Err(error) => {
                call.audit(error.code, || (group(), String::new()));
                DeleteShareGroupOffsetsResponse::default()
                    .with_error_code(error.code)
                    .with_error_message(error.text())
            }
        }
    })
}

async fn delete(
    call: &Call,
    groups: &Groups,
    request: &DeleteShareGroupOffsetsRequest,
) -> Result<Vec<ResponseTopic>, ApiError> {
    admit(call, groups, Operation::Delete, &request.group_id)?;
    let image = call.image();
    let mut ids = Vec::new();
    for requested in &request.topics {
        ids.push(call.topic(&image, &requested.topic_name, Operation::Read).map(|topic| topic.id));
    }
    let valid: BTreeSet<_> = ids.iter().flatten().copied().collect();
    let deleted = groups.delete_share_offsets(&request.group_id, valid).await.map_err(group_error)?;
    let topics = request.topics.iter().zip(ids).map(|(requested, id)| {
        let unused =
            || ApiError::new(Code::UnknownTopicOrPartition, "The group has no offsets for this topic.");
        let id = id.and_then(|id| deleted.contains(&id).then_some(id).ok_or_else(unused));
        let topic_id = id.as_ref().map(|id| id.0).unwrap_or_default();
        let (code, message) = error_fields(id.err());
        ResponseTopic::default()
            .with_topic_name(requested.topic_name.clone())
            .with_topic_id(topic_id)
            .with_error_code(code)
            .with_error_message(message)
    });
    Ok(topics.collect())
}
