//! DeleteGroups: empty groups and their offsets.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_server::handler::{Answer, Call, join_bounded};
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::errors;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: DeleteGroupsRequest| async move {
        let results = request.groups_names.into_iter().map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                let code = match call.allow(Operation::Delete, Resource::Group(&group_id)) {
                    Ok(()) => errors::group_result(groups.delete(&group_id).await),
                    Err(failure) => failure.code,
                };
                call.audit(code, || (format!("group:{}", &*group_id.0), String::new()));
                DeletableGroupResult::default().with_group_id(group_id).with_error_code(code)
            }
        });
        DeleteGroupsResponse::default().with_results(join_bounded(results.collect()).await)
    })
}
