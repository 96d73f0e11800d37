//! WriteTxnMarkers: ends transactions in partitions that this node leads. Aquifer's coordinators send markers over the internal port
//! instead, so this API serves `kafka-transactions.sh abort` for hanging transactions.

use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::{OffsetsLog, Refusal as GroupRefusal};
use aquifer_groups::{Groups, OFFSETS_TOPIC};
use aquifer_record::EndMarker;
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{WriteTxnMarkersRequest, WriteTxnMarkersResponse};
use tokio::time::timeout;

/// The number of markers that are written concurrently, and thus share WAL syncs.
const CONCURRENT_MARKERS: usize = 256;
/// How long a marker may take to be durable.
const LIMIT: Duration = Duration::from_secs(30);

pub(super) fn handle(call: Call, groups: Groups) -> Answer {
    call.later(|call, request: WriteTxnMarkersRequest| async move {
        let allowed = allowed(&call);
        let mut markers = Vec::with_capacity(request.markers.len());
        for end in request.markers {
            markers.push(write(&call, &groups, &allowed, end).await);
        }
        WriteTxnMarkersResponse::default().with_markers(markers)
    })
}

/// Both operators (Alter) and brokers (ClusterAction) may write markers.
fn allowed(call: &Call) -> Result<(), ApiError> {
    match call.may(Operation::Alter, Resource::Cluster) {
        true => Ok(()),
        false => call.allow(Operation::ClusterAction, Resource::Cluster),
    }
}

async fn write(
    call: &Call,
    groups: &Groups,
    allowed: &Result<(), ApiError>,
    end: WritableTxnMarker,
) -> WritableTxnMarkerResult {
    let marker = EndMarker {
        producer_id: end.producer_id.0,
        producer_epoch: end.producer_epoch,
        coordinator_epoch: end.coordinator_epoch,
        commit: end.transaction_result,
    };
    let transaction_version = end.transaction_version.into();
    let mut results = Vec::with_capacity(end.topics.len());
    for topic in end.topics {
        let name = topic.name.as_str();
        let written = topic.partition_indexes.into_iter().map(|index| async move {
            let result = match allowed {
                Ok(()) => write_one(call, groups, name, index, marker, transaction_version).await,
                Err(failure) => Err(failure.clone()),
            };
            let code = result.map_or_else(|failure| failure.code, |()| NONE);
            call.audit(code, || {
                (format!("partition:{name}-{index}"), format!("producer id {}", marker.producer_id))
            });
            WritableTxnMarkerPartitionResult::default().with_partition_index(index).with_error_code(code)
        });
        let partitions = stream::iter(written).buffered(CONCURRENT_MARKERS).collect().await;
        results
            .push(WritableTxnMarkerTopicResult::default().with_name(topic.name).with_partitions(partitions));
    }
    WritableTxnMarkerResult::default().with_producer_id(end.producer_id).with_topics(results)
}

async fn write_one(
    call: &Call,
    groups: &Groups,
    topic: &str,
    index: i32,
    marker: EndMarker,
    transaction_version: i16,
) -> Result<(), ApiError> {
    let written = async {
        // Only the group coordinator writes to this topic.
        if topic == OFFSETS_TOPIC {
            let ended = groups.end_transaction(index, marker, transaction_version).await;
            return ended.map_err(marker_failure);
        }
        let partition = call.services().partitions.get_by_name(topic, index)?;
        Ok(partition.end_transaction(marker, transaction_version).await?)
    };
    let late = || {
        ApiError::new(
            Code::RequestTimedOut,
            "The transaction marker did not become durable in time. It may still be committed.",
        )
    };
    timeout(LIMIT, written).await.unwrap_or_else(|_| Err(late()))
}

/// The sender of a marker retries errors about partition leaders, not about coordinators.
fn marker_failure(refusal: GroupRefusal) -> ApiError {
    let code = match refusal {
        GroupRefusal::ProducerFenced => Code::InvalidProducerEpoch,
        GroupRefusal::CoordinatorFenced => Code::TransactionCoordinatorFenced,
        GroupRefusal::NotCoordinator
        | GroupRefusal::LoadInProgress
        | GroupRefusal::NotAvailable
        | GroupRefusal::RecordTooLarge => Code::NotLeaderOrFollower,
    };
    ApiError::new(code, refusal.to_string())
}
