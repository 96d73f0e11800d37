//! Heartbeat: a member shows that it lives, and learns of a rebalance.

use aquifer_access::{Operation, Resource};
use aquifer_groups::HeartbeatRequest as Beat;
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use crate::dispatch::{Answer, Call};
use crate::errors;
use crate::view::owned;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: HeartbeatRequest| async move {
        if let Err(failure) = call.allow(Operation::Read, Resource::Group(&request.group_id)) {
            return HeartbeatResponse::default().with_error_code(failure.code);
        }
        let beat = Beat {
            group_id: request.group_id.to_string(),
            generation_id: request.generation_id,
            member_id: request.member_id.to_string(),
            instance_id: owned(request.group_instance_id),
        };
        let result = call.context.services.groups.heartbeat(beat).await;
        HeartbeatResponse::default().with_error_code(errors::group_result(result))
    })
}
