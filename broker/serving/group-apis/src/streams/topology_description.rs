//! StreamsGroupTopologyDescriptionUpdate (KIP-1331). Kafka stores descriptions only through a Java plug-in, and this is its response
//! without one. Clients send the request only if a heartbeat response asks for it.

use aquifer_access::{Operation, Resource};
use aquifer_groups::Groups;
use aquifer_server::handler::{Answer, ApiError, Call};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};

pub(crate) fn handle(call: Call, groups: Groups) -> Answer {
    call.now(|call, request: Request| {
        let allowed = super::check_enabled(&groups)
            .and_then(|()| call.allow(Operation::Read, Resource::Group(&request.group_id)));
        let error = allowed.err().unwrap_or_else(|| {
            ApiError::new(Code::UnsupportedVersion, "This broker does not store topology descriptions.")
        });
        Response::default().with_error_code(error.code).with_error_message(error.text())
    })
}
