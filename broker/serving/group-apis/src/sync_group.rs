//! SyncGroup: the group leader submits the assignment, and each member waits for its part.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{GroupError, Groups, SyncRequest};
use aquifer_server::handler::{Answer, Call, NONE, owned, text};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{SyncGroupRequest, SyncGroupResponse};

use crate::errors;

/// From this version on, a member names the protocol that it expects.
const PROTOCOL_FROM: i16 = 5;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.detached(|call, request: SyncGroupRequest| {
        let allowed = call.allow(Operation::Read, Resource::Group(&request.group_id));
        let names_protocol = request.protocol_type.is_some() && request.protocol_name.is_some();
        let assignments = request.assignments.into_iter().map(|assignment| {
            // Copied, because the assignment outlives the request and must not keep the frame allocated.
            (assignment.member_id.to_string(), Bytes::copy_from_slice(&assignment.assignment))
        });
        let request = SyncRequest {
            group_id: request.group_id.to_string(),
            generation_id: request.generation_id,
            member_id: request.member_id.to_string(),
            instance_id: owned(request.group_instance_id),
            protocol_type: owned(request.protocol_type),
            protocol_name: owned(request.protocol_name),
            assignments: assignments.collect(),
        };
        async move {
            if let Err(failure) = allowed {
                return SyncGroupResponse::default().with_error_code(failure.code);
            }
            if call.version() >= PROTOCOL_FROM && !names_protocol {
                return SyncGroupResponse::default().with_error_code(Code::InconsistentGroupProtocol.code());
            }
            match groups.sync(request).await {
                Ok(synced) => SyncGroupResponse::default()
                    .with_error_code(NONE)
                    .with_protocol_type(synced.protocol_type.map(text))
                    .with_protocol_name(synced.protocol_name.map(text))
                    .with_assignment(synced.assignment),
                // Older clients fail on COORDINATOR_LOAD_IN_PROGRESS in this response. This error makes them join again.
                Err(GroupError::CoordinatorLoadInProgress) => {
                    SyncGroupResponse::default().with_error_code(Code::RebalanceInProgress.code())
                }
                Err(error) => SyncGroupResponse::default().with_error_code(errors::group_code(error)),
            }
        }
    })
}
