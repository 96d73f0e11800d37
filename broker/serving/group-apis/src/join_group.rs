//! JoinGroup: a member joins the group's next generation, and waits until that generation is formed.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, JoinRequest, JoinResponse, Protocol};
use aquifer_server::handler::{Answer, Call, NONE, owned, text};
use bytes::Bytes;
use kafka_protocol::messages::join_group_response::JoinGroupResponseMember;
use kafka_protocol::messages::{JoinGroupRequest, JoinGroupResponse};
use kafka_protocol::protocol::StrBytes;

use crate::errors;

/// From this version on, requests have a rebalance timeout. Earlier versions use the session timeout.
const REBALANCE_TIMEOUT_FROM: i16 = 1;
/// From this version on, a new member repeats its request with the assigned member id (KIP-394).
const KNOWN_MEMBER_ID_FROM: i16 = 4;
/// From this version on, the response has the protocol type, and the protocol name may be null.
const NULL_PROTOCOL_FROM: i16 = 7;
/// From this version on, a leader may be told to skip the assignment (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.detached(|call, request: JoinGroupRequest| {
        let allowed = call.allow(Operation::Read, Resource::Group(&request.group_id));
        let request = join_request(&call, request);
        async move {
            if let Err(failure) = allowed {
                return refused(call.version(), failure.code, request.member_id);
            }
            if let Err(failure) = call.admit_group(&request.group_id).await {
                return refused(call.version(), failure.code, request.member_id);
            }
            response(call.version(), groups.join(request).await)
        }
    })
}

fn join_request(call: &Call, request: JoinGroupRequest) -> JoinRequest {
    let rebalance_timeout_ms = if call.version() >= REBALANCE_TIMEOUT_FROM {
        request.rebalance_timeout_ms
    } else {
        request.session_timeout_ms
    };
    let protocols = request.protocols.into_iter().map(|protocol| Protocol {
        name: protocol.name.to_string(),
        // Copied, because the member outlives the request and must not keep the frame allocated.
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    });
    JoinRequest {
        group_id: request.group_id.to_string(),
        member_id: request.member_id.to_string(),
        instance_id: owned(request.group_instance_id),
        client_id: call.client_id().unwrap_or_default().to_owned(),
        // Formats the address as Java does.
        client_host: format!("/{}", call.client_ip()),
        protocol_type: request.protocol_type.to_string(),
        protocols: protocols.collect(),
        session_timeout_ms: request.session_timeout_ms,
        rebalance_timeout_ms,
        reason: owned(request.reason),
        requires_known_member_id: call.version() >= KNOWN_MEMBER_ID_FROM,
        supports_skipping_assignment: call.version() >= SKIP_ASSIGNMENT_FROM,
    }
}

fn response(version: i16, joined: JoinResponse) -> JoinGroupResponse {
    let joined = match joined {
        Ok(joined) => joined,
        Err(refusal) => return refused(version, errors::group_code(refusal.error), refusal.member_id),
    };
    let members = joined.members.into_iter().map(|member| {
        let wire = JoinGroupResponseMember::default()
            .with_member_id(text(member.member_id))
            .with_metadata(member.metadata);
        const INSTANCE_ID_FROM: i16 = 5;
        if version >= INSTANCE_ID_FROM {
            wire.with_group_instance_id(member.instance_id.map(text))
        } else {
            wire
        }
    });
    let protocol_name = joined.protocol_name.map(text);
    JoinGroupResponse::default()
        .with_error_code(NONE)
        .with_generation_id(joined.generation_id)
        .with_protocol_type(joined.protocol_type.map(text))
        .with_protocol_name(if version >= NULL_PROTOCOL_FROM {
            protocol_name
        } else {
            Some(protocol_name.unwrap_or_default())
        })
        .with_leader(text(joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(joined.member_id))
        .with_members(members.collect())
}

fn refused(version: i16, code: i16, member_id: String) -> JoinGroupResponse {
    JoinGroupResponse::default()
        .with_error_code(code)
        .with_protocol_name((version < NULL_PROTOCOL_FROM).then(StrBytes::default))
        .with_member_id(text(member_id))
}

#[cfg(test)]
mod tests {
    use aquifer_groups::{GroupError, JoinRefused, Joined, JoinedMember};
    use bytes::BytesMut;
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn the_response_is_encodable_in_every_version() {
        for version in crate::served_versions(11) {
            let joined = Joined {
                member_id: "m".into(),
                generation_id: 3,
                protocol_type: Some("consumer".into()),
                protocol_name: None,
                leader: "m".into(),
                skip_assignment: version >= SKIP_ASSIGNMENT_FROM,
                members: vec![JoinedMember {
                    member_id: "m".into(),
                    instance_id: Some("i".into()),
                    metadata: Bytes::from_static(b"topics"),
                }],
            };
            response(version, Ok(joined)).encode(&mut BytesMut::new(), version).expect("encodable");
            let refused = JoinRefused { error: GroupError::MemberIdRequired, member_id: "new".into() };
            response(version, Err(refused)).encode(&mut BytesMut::new(), version).expect("encodable");
        }
    }
}
