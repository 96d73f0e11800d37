//! DeleteGroups: deletes empty groups and their offsets.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_messages::apis::delete_groups_response::DeletableGroupResult;
use aquifer_messages::apis::{DeleteGroupsRequest, DeleteGroupsResponse};
use aquifer_server::handler::{Answer, ApiError, Call, NONE, join_bounded};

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
                call.audit(error_code, || (format!("group:{}", &*group_id), String::new()));
                DeletableGroupResult {
                    group_id,
                    error_code,
                    error_message: deleted.err().and_then(ApiError::text),
                }
            }
        });
        DeleteGroupsResponse { throttle_time_ms: 0, results: join_bounded(results.collect()).await }
    })
}
