//! ListGroups: the groups that this broker coordinates.

use aquifer_access::{Operation, Resource};
use aquifer_groups::{Groups, ListedGroup as Group};
use aquifer_server::handler::{Answer, Call, NONE, text};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, ListGroupsResponse};
use kafka_protocol::protocol::StrBytes;

use crate::errors;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: ListGroupsRequest| async move {
        match groups.list().await {
            Ok(listed) => {
                let may_see_all = call.may(Operation::Describe, Resource::Cluster);
                let may_see = |id: &str| may_see_all || call.may(Operation::Describe, Resource::Group(id));
                let wanted = listed.into_iter().filter(|group| is_wanted(&request, group));
                let wanted = wanted.filter(|group| may_see(&group.group_id));
                let groups = wanted.map(|group| {
                    ListedGroup::default()
                        .with_group_id(GroupId(text(group.group_id)))
                        .with_protocol_type(text(group.protocol_type))
                        .with_group_state(text(group.state.name()))
                        .with_group_type(text(group.kind.name()))
                });
                ListGroupsResponse::default().with_error_code(NONE).with_groups(groups.collect())
            }
            Err(error) => ListGroupsResponse::default().with_error_code(errors::group_code(error)),
        }
    })
}

/// An empty filter matches all groups. Names are compared case-insensitively.
fn is_wanted(request: &ListGroupsRequest, group: &Group) -> bool {
    let has = |filter: &[StrBytes], name: &str| {
        filter.is_empty() || filter.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(name))
    };
    has(&request.states_filter, group.state.name()) && has(&request.types_filter, group.kind.name())
}

#[cfg(test)]
mod tests {
    use aquifer_groups::{GroupKind, GroupPhase};

    use super::*;

    #[test]
    fn filters_disregard_case_and_unknown_types_match_nothing() {
        let group = Group {
            group_id: "g".into(),
            kind: GroupKind::Classic,
            protocol_type: "consumer".into(),
            state: GroupPhase::Stable,
        };
        let filtered = |states: &[&str], types: &[&str]| {
            let list = |names: &[&str]| names.iter().map(|name| text(*name)).collect();
            let request =
                ListGroupsRequest::default().with_states_filter(list(states)).with_types_filter(list(types));
            is_wanted(&request, &group)
        };
        assert!(filtered(&[], &[]) && filtered(&["empty", " STABLE "], &["Classic"]));
        assert!(!filtered(&["Empty"], &[]) && !filtered(&[], &["consumer"]) && !filtered(&[], &["nonsense"]));
    }
}
