//! WriteTxnMarkers: ends transactions in partitions that this node leads. Aquifer's coordinators send markers over the internal port
//! instead, so this API serves `kafka-transactions.sh abort` for hanging transactions.

use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_coordinator::{OffsetsLog, Reader, Refusal as GroupRefusal, SchemaError};
use aquifer_groups::{Groups, OFFSETS_TOPIC};
use aquifer_record::EndMarker;
use aquifer_server::handler::{Answer, ApiError, Call, NONE};
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use kafka_protocol::messages::{ProducerId, TopicName, WriteTxnMarkersResponse};
use tokio::time::timeout;

/// The newest version of the response in `kafka-protocol`. The next version has the same layout.
const LAST_IN_CRATE: i16 = 1;
/// From this version on, a marker carries the level of `transaction.version` (KIP-1228).
const LEVELS_FROM: i16 = 2;
/// The number of markers that are written concurrently, and thus share WAL syncs.
const CONCURRENT_MARKERS: usize = 256;
/// How long a marker may take to be durable.
const LIMIT: Duration = Duration::from_secs(30);

/// The end of one transaction.
struct End {
    marker: EndMarker,
    transaction_version: i16,
    topics: Vec<(String, Vec<i32>)>,
}

pub(super) fn handle(mut call: Call, groups: Groups) -> Answer {
    let version = call.version();
    let ends = call.read(|reader| read(reader, version));
    call.treat_as_version(LAST_IN_CRATE);
    call.later_to(ends, |call, ends| async move {
        let allowed = allowed(&call);
        let mut markers = Vec::with_capacity(ends.len());
        for end in ends {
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
    end: End,
) -> WritableTxnMarkerResult {
    let End { marker, transaction_version, topics } = end;
    let mut results = Vec::with_capacity(topics.len());
    for (topic, indexes) in topics {
        let name = topic.as_str();
        let written = indexes.into_iter().map(|index| async move {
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
        let name = TopicName(topic.into());
        results.push(WritableTxnMarkerTopicResult::default().with_name(name).with_partitions(partitions));
    }
    WritableTxnMarkerResult::default().with_producer_id(ProducerId(marker.producer_id)).with_topics(results)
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

fn read(reader: &mut Reader<'_>, version: i16) -> Result<Vec<End>, SchemaError> {
    let mut ends = Vec::new();
    for _ in 0..reader.compact_count()? {
        let (producer_id, producer_epoch, commit) = (reader.int64()?, reader.int16()?, reader.boolean()?);
        let mut topics = Vec::new();
        for _ in 0..reader.compact_count()? {
            let name = reader.compact_string()?;
            let indexes = (0..reader.compact_count()?).map(|_| reader.int32()).collect::<Result<_, _>>()?;
            reader.skip_tagged_fields()?;
            topics.push((name, indexes));
        }
        let coordinator_epoch = reader.int32()?;
        let transaction_version = if version >= LEVELS_FROM { reader.int8()?.into() } else { 0 };
        reader.skip_tagged_fields()?;
        let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch, commit };
        ends.push(End { marker, transaction_version, topics });
    }
    reader.skip_tagged_fields()?;
    Ok(ends)
}

#[cfg(test)]
mod tests {
    use aquifer_coordinator::Writer;

    use super::*;

    #[test]
    fn both_versions_are_read() {
        for version in [1, 2] {
            let mut out = Writer::default();
            out.compact_count(Some(1));
            out.int64(7);
            out.int16(3);
            out.int8(1);
            out.compact_count(Some(1));
            out.compact_string("t");
            out.compact_count(Some(2));
            out.int32(0);
            out.int32(5);
            out.tagged_fields([]);
            out.int32(9);
            if version == 2 {
                out.int8(2);
            }
            out.tagged_fields([]);
            out.tagged_fields([]);
            let bytes = out.finish();
            let ends = read(&mut Reader::new("request", &bytes), version).expect("it is one");
            let marker = EndMarker { producer_id: 7, producer_epoch: 3, coordinator_epoch: 9, commit: true };
            assert_eq!((ends.len(), ends[0].marker), (1, marker));
            assert_eq!(ends[0].transaction_version, if version == 2 { 2 } else { 0 });
            assert_eq!(ends[0].topics, [("t".to_owned(), vec![0, 5])]);
        }
    }
}
