//! DescribeCluster. Its tagged fields also carry node commands and health checks for Aquifer's own tools.

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_guard::{ADMIN_TAG, COPIES_TAG, HEALTH_TAG, LEAVING, LEAVING_TAG};
use aquifer_image::{Broker, Image, Leaving};
use aquifer_server::handler::{Answer, Call};
use aquifer_server::view;
use bytes::Bytes;
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse};

const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Executes the admin requests that arrive on client listeners.
pub trait AdminApi: Send + Sync + 'static {
    /// Authorizes and executes `request`, and returns the encoded response. The server reads neither of them.
    fn run<'a>(&'a self, call: &'a Call, request: Bytes) -> BoxFuture<'a, Bytes>;
}

pub(crate) fn handle(call: Call, admin: Option<Arc<dyn AdminApi>>) -> Answer {
    call.later(|call, request: DescribeClusterRequest| async move {
        let refused = |code: Code, message: &'static str| {
            DescribeClusterResponse::default()
                .with_error_code(code.code())
                .with_error_message(Some(view::text(message)))
        };
        match request.endpoint_type {
            BROKERS => {}
            CONTROLLERS => {
                return refused(
                    Code::MismatchedEndpointType,
                    "The request was sent to an endpoint of type BROKER, but we wanted an endpoint of type CONTROLLER",
                );
            }
            _ => return refused(Code::UnsupportedEndpointType, "Unsupported endpoint type"),
        }
        if let Some(request) = request.unknown_tagged_fields.get(&ADMIN_TAG)
            && let Some(admin) = &admin
        {
            let response = match request.is_empty() {
                true => call.config().node.to_string().into(),
                false => admin.run(&call, request.clone()).await,
            };
            return DescribeClusterResponse::default().with_unknown_tagged_field(ADMIN_TAG, response);
        }
        let wants_health = request.unknown_tagged_fields.contains_key(&HEALTH_TAG)
            && call.may(Operation::Describe, Resource::Cluster);
        let mut response = DescribeClusterResponse::default();
        if let Some(health) = call.services().health.as_ref().filter(|_| wants_health) {
            response = response.with_unknown_tagged_field(HEALTH_TAG, health.run().await);
        }
        // An isolated broker cannot replace the mirrors that it has lost, and still counts them.
        let knows_copies = !*call.services().is_isolated.borrow();
        if request.unknown_tagged_fields.contains_key(&COPIES_TAG) && knows_copies {
            let copies = call.services().partitions.wal_copies().map(|copies| copies.to_string());
            response = response.with_unknown_tagged_field(COPIES_TAG, copies.unwrap_or_default().into());
        }
        let image = call.image();
        let tells_leaving = request.unknown_tagged_fields.contains_key(&LEAVING_TAG)
            && call.may(Operation::Describe, Resource::Cluster);
        let brokers = image
            .brokers()
            .filter(|broker| broker.serves() || request.include_fenced_brokers)
            .filter_map(|broker| Some((broker, broker.endpoint(call.listener())?)))
            .map(|(broker, endpoint)| {
                let described = DescribeClusterBroker::default()
                    .with_is_fenced(!broker.serves())
                    .with_broker_id(view::broker_id(broker.node))
                    .with_host(view::text(&*endpoint.host))
                    .with_port(i32::from(endpoint.port))
                    .with_rack(broker.rack.as_deref().map(view::text));
                match leaving(&image, broker).filter(|_| tells_leaving) {
                    Some(how) => described.with_unknown_tagged_field(LEAVING_TAG, Bytes::from_static(how.as_bytes())),
                    None => described,
                }
            })
            .collect();
        let operations = call.operations(request.include_cluster_authorized_operations, Resource::Cluster);
        response
            .with_cluster_id(image.cluster_id().map(|id| view::text(id.to_string())).unwrap_or_default())
            .with_controller_id(view::controller(&image, call.listener()))
            .with_brokers(brokers)
            .with_cluster_authorized_operations(operations)
    })
}

/// The reason why the broker is leaving service, if it is.
fn leaving(image: &Image, broker: &Broker) -> Option<&'static str> {
    let [stopping, draining, drained, decommissioning] = LEAVING;
    Some(match broker.leaving? {
        Leaving::Stop => stopping,
        Leaving::Drain if image.led_count(broker.node) > 0 => draining,
        Leaving::Drain => drained,
        Leaving::Decommission => decommissioning,
    })
}
