//! UnregisterBroker (KIP-500), which `kafka-cluster.sh unregister` sends: decommissions a broker.
//!
//! Kafka only drops the registration. Here a broker may hold the last copy of records, so it is removed the way `aquifer node decommission`
//! does it: after its partitions and copies have moved to other brokers.

use std::time::Duration;

use aquifer_server::handler::{Answer, ApiError, Call, NONE, invalid};
use aquifer_types::NodeId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};
use tokio::time::timeout;

/// How long a request waits for the broker to be removed. Clients time out after 30 s by default, and retry on REQUEST_TIMED_OUT.
const REMOVAL_LIMIT: Duration = Duration::from_secs(15);

pub(crate) fn handle(call: Call) -> Answer {
    call.detached(|call, request: UnregisterBrokerRequest| async move {
        let id = request.broker_id.0;
        let started = start(&call, id).await;
        // The change is made once the decommission has started, however long it takes.
        let code = started.as_ref().map_or_else(|failure| failure.code, |_| NONE);
        call.audit(code, || (format!("broker:{id}"), "decommission".to_owned()));
        let removed = match started {
            Ok(node) => removed(&call, node).await,
            Err(failure) => Err(failure),
        };
        removed.map_or_else(failed, |()| UnregisterBrokerResponse::default().with_error_message(None))
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: UnregisterBrokerRequest| failed(failure))
}

fn failed(failure: ApiError) -> UnregisterBrokerResponse {
    UnregisterBrokerResponse::default().with_error_code(failure.code).with_error_message(failure.text())
}

async fn start(call: &Call, id: i32) -> Result<NodeId, ApiError> {
    let image = call.image();
    match NodeId::from_kafka(id) {
        Some(node) if image.broker(node).is_some() => {
            call.services().decommissioner.decommission(node).await.map_err(invalid)?;
            Ok(node)
        }
        // A retry of a request that timed out, or that the removed broker itself could no longer answer.
        Some(node) if image.is_decommissioned(node) => Ok(node),
        _ => Err(ApiError::new(Code::BrokerIdNotRegistered, format!("Broker {id} is not registered."))),
    }
}

async fn removed(call: &Call, node: NodeId) -> Result<(), ApiError> {
    let mut changes = call.services().metadata.changes();
    let removal = async { changes.wait_for(|image| image.is_decommissioned(node)).await.is_ok() };
    if timeout(REMOVAL_LIMIT, removal).await == Ok(true) {
        return Ok(());
    }
    let left = call.image().left_of(node);
    let reason = left.first().map_or("the active controller has not removed the broker yet", String::as_str);
    let message = format!(
        "Broker {node} is still being decommissioned: {reason}. Follow the progress with `aquifer node decommission {node}`, or cancel with \
         `aquifer node resume {node}`."
    );
    Err(ApiError::new(Code::RequestTimedOut, message))
}
