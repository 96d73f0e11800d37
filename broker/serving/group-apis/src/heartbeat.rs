//! Heartbeat: a member renews its session, and learns of a rebalance.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, HeartbeatRequest as Beat};
use aquifer_server::handler::{Answer, Call, owned};
use kafka_protocol::messages::{HeartbeatRequest, HeartbeatResponse};

use crate::errors;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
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
        let result = groups.heartbeat(beat).await;
        HeartbeatResponse::default().with_error_code(errors::group_result(result))
    })
}
