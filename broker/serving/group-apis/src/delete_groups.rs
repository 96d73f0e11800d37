//! DeleteGroups: deletes empty groups and their offsets.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_server::handler::{Answer, ApiError, Call, NONE, join_bounded};
use kafka_protocol::messages::delete_groups_response::DeletableGroupResult;
use kafka_protocol::messages::{DeleteGroupsRequest, DeleteGroupsResponse};

use crate::errors;

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: DeleteGroupsRequest| async move {
        let results = request.groups_names.into_iter().map(|group_id| {
            let (call, groups) = (&call, &groups);
            async move {
                let deleted = match call.allow(Operation::Delete, Resource::Group(&group_id)) {
                    Ok(()) => groups.delete(&group_id).await.map_err(|error| ApiError {
                        message: format!("The group was not deleted: {error}."),
                        code: errors::group_code(error),
                    }),
                    Err(failure) => Err(failure),
                };
                let error_code = deleted.as_ref().map_or_else(|failure| failure.code, |()| NONE);
                call.audit(error_code, || (format!("group:{}", group_id.as_str()), String::new()));
                DeletableGroupResult::default()
                    .with_group_id(group_id)
                    .with_error_code(error_code)
                    .with_error_message(deleted.err().and_then(ApiError::text))
            }
        });
        DeleteGroupsResponse::default().with_results(join_bounded(results.collect()).await)
    })
}
