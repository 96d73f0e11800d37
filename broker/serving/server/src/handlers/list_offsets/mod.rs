//! ListOffsets: special offsets and offsets by time.

mod legacy;
mod linked;

use std::sync::Arc;

use aquifer_access::Operation;
use aquifer_partition::{FoundOffset, OffsetSpec, Partition};
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::list_offsets_request::ListOffsetsPartition;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};

use crate::arrival;
use crate::call::{Answer, Call};
use crate::errors::{ApiError, invalid};
use crate::lists::{Occurrence, Occurrences};

/// The number of partitions that are searched concurrently.
const CONCURRENT_SEARCHES: usize = 8;
/// From this version on, the response has each partition's leader epoch.
const EPOCHS_FROM: i16 = 4;

/// With this replica id, the latest offset includes the records that are not durable yet.
const DEBUGGING_REPLICA: i32 = -2;
/// With this replica id, Aquifer's tools get the offsets of the copy instead of those of a link's source.
const COPY_REPLICA: i32 = -100;

pub(super) fn handle(call: Call) -> Answer {
    if call.version == 0 {
        return legacy::handle(call);
    }
    call.later(|call, request: ListOffsetsRequest| async move {
        let mut early = Vec::new();
        for topic in &request.topics {
            for asked in &topic.partitions {
                early.extend(arrival::if_early(
                    &call,
                    &topic.name,
                    asked.partition_index,
                    asked.current_leader_epoch,
                ));
            }
        }
        arrival::hold(&call.context, early).await;
        let read_committed = request.isolation_level == 1;
        let version = call.version;
        let wants_log_end = request.replica_id.0 == DEBUGGING_REPLICA;
        let (image, asks_source) = (call.image(), !wants_log_end && request.replica_id.0 != COPY_REPLICA);
        let (mut topics, mut looks) = (Vec::with_capacity(request.topics.len()), Vec::new());
        for topic in request.topics {
            let mut occurrences: Occurrences<_> =
                topic.partitions.iter().map(|asked| asked.partition_index).collect();
            for asked in topic.partitions {
                let look = match occurrences.next(&asked.partition_index) {
                    Occurrence::Only => OffsetLookup::new(&call, &topic.name, &asked, version),
                    Occurrence::First => Err(invalid("The partition appears more than once in the request.")),
                    Occurrence::Again => continue,
                };
                let query = look
                    .as_ref()
                    .ok()
                    .filter(|_| asks_source)
                    .and_then(|look| linked::query(&image, &look.partition, look.spec, read_committed));
                looks.push(((topics.len(), asked.partition_index), query, look));
            }
            topics.push(ListOffsetsTopicResponse::default().with_name(topic.name));
        }
        drop(image);
        // A lookup of old records reads from the store.
        let looks = looks.into_iter().map(|(place, query, look)| async move {
            let found = match look {
                Ok(look) if wants_log_end && look.spec == OffsetSpec::Latest => {
                    let offset = look.partition.log_end_offset();
                    look.find(false).await.map(|found| FoundOffset { offset, ..found })
                }
                Ok(look) => look.find(read_committed).await,
                Err(failure) => Err(failure),
            };
            (place, query, found)
        });
        let mut found: Vec<_> = stream::iter(looks).buffered(CONCURRENT_SEARCHES).collect().await;
        let following = found.iter_mut().filter_map(|(_, query, found)| Some(((*query)?, found))).collect();
        linked::complete(&call, following).await;
        for ((topic, index), _, found) in found {
            topics[topic].partitions.push(respond(index, found, version));
        }
        ListOffsetsResponse::default().with_topics(topics)
    })
}

/// Interprets a timestamp, including the special values that the request's version supports (KIP-734, 405, 1005, 1023).
fn spec(timestamp: i64, version: i16) -> Option<OffsetSpec> {
    let since = match timestamp {
        -3 => 7,
        -4 => 8,
        -5 => 9,
        -6 => 11,
        _ => 1,
    };
    OffsetSpec::from_kafka(timestamp).filter(|_| version >= since)
}

/// The offset to find in one partition.
struct OffsetLookup {
    partition: Arc<Partition>,
    spec: OffsetSpec,
    leader_epoch: Option<i32>,
}

impl OffsetLookup {
    fn new(call: &Call, topic: &str, asked: &ListOffsetsPartition, version: i16) -> Result<Self, ApiError> {
        let spec = spec(asked.timestamp, version).ok_or_else(|| {
            let message =
                format!("Timestamp {} is not supported in ListOffsets version {version}.", asked.timestamp);
            ApiError::new(Code::UnsupportedVersion, message)
        })?;
        let partition = call.partition(topic, asked.partition_index, Operation::Describe)?;
        let leader_epoch = (asked.current_leader_epoch >= 0).then_some(asked.current_leader_epoch);
        Ok(Self { partition, spec, leader_epoch })
    }

    async fn find(self, read_committed: bool) -> Result<FoundOffset, ApiError> {
        let found = self.partition.list_offset(self.spec, read_committed, self.leader_epoch).await;
        found.map_err(|error| (&error).into())
    }
}

fn respond(index: i32, found: Result<FoundOffset, ApiError>, version: i16) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse::default().with_partition_index(index);
    match found {
        Ok(found) => {
            let response = response.with_offset(found.offset).with_timestamp(found.timestamp_ms);
            if version >= EPOCHS_FROM {
                response.with_leader_epoch(found.leader_epoch.unwrap_or(-1))
            } else {
                response
            }
        }
        Err(failure) => response.with_error_code(failure.code).with_offset(-1).with_timestamp(-1),
    }
}
