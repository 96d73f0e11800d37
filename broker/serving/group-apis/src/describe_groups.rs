//! DescribeGroups: members and their assignments.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{DescribeResponse, GroupError, GroupPhase, Groups};
use aquifer_server::handler::{Answer, Call, NONE, distinct, join_bounded, text};
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{DescribeGroupsRequest, DescribeGroupsResponse, GroupId};

use crate::errors;

/// From this version on, the response has each member's instance id.
const INSTANCE_ID_FROM: i16 = 4;
/// From this version on, an unknown group is an error (KIP-1043). Earlier versions report it as dead.
const NOT_FOUND_FROM: i16 = 6;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: DescribeGroupsRequest| async move {
        let with_operations = request.include_authorized_operations;
        let described = distinct(request.groups, GroupId::clone).map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                if let Err(failure) = call.allow(Operation::Describe, Resource::Group(&group_id)) {
                    return DescribedGroup::default().with_group_id(group_id).with_error_code(failure.code);
                }
                let described = groups.describe(&group_id).await;
                let operations = call.operations(with_operations, Resource::Group(&group_id));
                let group = group(call.version(), group_id, described);
                if group.error_code == NONE { group.with_authorized_operations(operations) } else { group }
            }
        });
        DescribeGroupsResponse::default().with_groups(join_bounded(described.collect()).await)
    })
}

fn group(version: i16, group_id: GroupId, described: DescribeResponse) -> DescribedGroup {
    let described = match described {
        Ok(described) => described,
        Err(GroupError::GroupIdNotFound) => {
            let dead = DescribedGroup::default().with_group_state(text(GroupPhase::Dead.name()));
            if version < NOT_FOUND_FROM {
                return dead.with_group_id(group_id);
            }
            let message = format!("Group {} not found.", group_id.as_str());
            return dead
                .with_group_id(group_id)
                .with_error_code(errors::group_code(GroupError::GroupIdNotFound))
                .with_error_message(Some(text(message)));
        }
        Err(error) => {
            return DescribedGroup::default()
                .with_group_id(group_id)
                .with_error_code(errors::group_code(error));
        }
    };
    let members = described.members.into_iter().map(|member| {
        let wire = DescribedGroupMember::default()
            .with_member_id(text(member.member_id))
            .with_client_id(text(member.client_id))
            .with_client_host(text(member.client_host))
            .with_member_metadata(member.metadata)
            .with_member_assignment(member.assignment);
        if version >= INSTANCE_ID_FROM {
            wire.with_group_instance_id(member.instance_id.map(text))
        } else {
            wire
        }
    });
    DescribedGroup::default()
        .with_error_code(NONE)
        .with_group_id(group_id)
        .with_group_state(text(described.state.name()))
        .with_protocol_type(text(described.protocol_type))
        .with_protocol_data(text(described.protocol_name))
        .with_members(members.collect())
}

#[cfg(test)]
mod tests {
    use aquifer_groups::{GroupDescription, MemberDescription};
    use bytes::{Bytes, BytesMut};
    use kafka_protocol::protocol::Encodable;

    use super::*;

    #[test]
    fn the_response_is_encodable_in_every_version() {
        for version in crate::served_versions(15) {
            let described = GroupDescription {
                group_id: "g".into(),
                state: GroupPhase::Stable,
                protocol_type: "consumer".into(),
                protocol_name: "range".into(),
                members: vec![MemberDescription {
                    member_id: "m".into(),
                    instance_id: Some("i".into()),
                    client_id: "c".into(),
                    client_host: "/::1".into(),
                    metadata: Bytes::from_static(b"m"),
                    assignment: Bytes::from_static(b"a"),
                }],
            };
            let found = group(version, GroupId(text("g")), Ok(described));
            let missing = group(version, GroupId(text("g")), Err(GroupError::GroupIdNotFound));
            assert_eq!(missing.group_state.as_str(), "Dead");
            assert_eq!(missing.error_code != NONE, version >= NOT_FOUND_FROM);
            let response = DescribeGroupsResponse::default().with_groups(vec![found, missing]);
            response.encode(&mut BytesMut::new(), version).expect("encodable");
        }
    }
}
