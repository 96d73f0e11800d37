//! ListConfigResources (KIP-1142): the resources that DescribeConfigs can describe. Version 0 lists only client metrics, which have no
//! configs in Aquifer.

use aquifer_server::handler::{Answer, ApiError, Call};
use aquifer_server::view;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::list_config_resources_response::ConfigResource;
use kafka_protocol::messages::{ListConfigResourcesRequest, ListConfigResourcesResponse};

use crate::describe_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};

pub(crate) fn handle(call: Call) -> Answer {
    call.now(|call, request: ListConfigResourcesRequest| {
        let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
        let asked = match call.version() {
            0 => vec![CLIENT_METRICS],
            _ if request.resource_types.is_empty() => known.to_vec(),
            _ => request.resource_types,
        };
        if asked.iter().any(|kind| !known.contains(kind)) {
            return ListConfigResourcesResponse::default().with_error_code(Code::UnsupportedVersion.code());
        }
        let image = call.image();
        let mut resources = Vec::new();
        let mut add = |kind: i8, name: String| {
            resources.push(
                ConfigResource::default().with_resource_type(kind).with_resource_name(view::text(name)),
            );
        };
        if asked.contains(&TOPIC) {
            image.topics().for_each(|topic| add(TOPIC, topic.name.to_string()));
        }
        if asked.contains(&GROUP) {
            image.configured_groups().for_each(|group_id| add(GROUP, group_id.to_owned()));
        }
        for kind in [BROKER, BROKER_LOGGER].into_iter().filter(|kind| asked.contains(kind)) {
            let reachable = view::reachable(&image, call.listener());
            reachable.for_each(|(broker, _)| add(kind, view::broker_id(broker.node).0.to_string()));
        }
        ListConfigResourcesResponse::default().with_config_resources(resources)
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: ListConfigResourcesRequest| {
        ListConfigResourcesResponse::default().with_error_code(failure.code)
    })
}
