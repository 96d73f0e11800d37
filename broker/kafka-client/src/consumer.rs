mod fetched;

use std::collections::BTreeMap;

use aquifer_record::{Aborted, BatchError, FetchedBatches, Header, Records};
use aquifer_runtime::boxed;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest};

pub use self::fetched::Fetched;
use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::offsets::by_topic;

/// How long a broker waits for the next record, in milliseconds.
const WAIT_MS: i32 = 500;
/// The size limit of a response. A larger batch is returned alone.
const ANSWER_BYTES: i32 = 8 << 20;
/// The size limit of one partition in a response.
const PARTITION_BYTES: i32 = 1 << 20;

/// A record with its partition and offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumedRecord {
    /// Its partition.
    pub partition: i32,
    /// Its offset there.
    pub offset: i64,
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key, if the record has one.
    pub key: Option<Bytes>,
    /// Absent in a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

impl ConsumedRecord {
    /// The value of the last header with this name.
    pub fn last_header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| header.key == name.as_bytes())?.value.as_deref()
    }
}

/// The records of each partition that has any.
type ByPartition = Vec<(TopicPartition, Vec<ConsumedRecord>)>;

/// Reads partitions from chosen offsets on, without a group.
pub struct Consumer<'a> {
    client: &'a Client,
    positions: BTreeMap<TopicPartition, i64>,
    committed_only: bool,
}

impl<'a> Consumer<'a> {
    /// Reads each partition from its offset on.
    pub fn new(client: &'a Client, positions: BTreeMap<TopicPartition, i64>) -> Self {
        Self { client, positions, committed_only: false }
    }

    /// Skips aborted records, and waits at open transactions (`read_committed`).
    #[must_use]
    pub fn committed_only(self) -> Self {
        Self { committed_only: true, ..self }
    }

    /// The offset that comes next, by partition.
    pub fn positions(&self) -> &BTreeMap<TopicPartition, i64> {
        &self.positions
    }

    /// Stops reading a partition.
    pub fn leave(&mut self, partition: &TopicPartition) {
        self.positions.remove(partition);
    }

    /// The next records, in order within each partition. Empty if none arrive within half a second.
    ///
    /// # Errors
    /// A leader does not respond before the timeout, or an offset is out of range.
    #[boxed]
    pub async fn poll(&mut self) -> Result<Vec<ConsumedRecord>, ClientError> {
        Ok(self.poll_by_partition().await?.into_iter().flat_map(|(_, records)| records).collect())
    }

    /// The same for a consumer of several topics: the records of each partition that has any.
    ///
    /// # Errors
    /// As for [`Self::poll`].
    #[boxed]
    pub async fn poll_by_partition(&mut self) -> Result<ByPartition, ClientError> {
        // An idle leader must not delay the records of another, so a long poll starts only if no leader has records.
        let records = self.fetch(0).await?;
        if records.is_empty() { self.fetch(WAIT_MS).await } else { Ok(records) }
    }

    async fn fetch(&mut self, wait_ms: i32) -> Result<ByPartition, ClientError> {
        let places: Vec<TopicPartition> = self.positions.keys().cloned().collect();
        let positions = &self.positions;
        let (client, committed_only) = (self.client, self.committed_only);
        let fetched = client
            .with_retries(|| async {
                let by_leader = client.by_leader(&places).await?;
                let asked = by_leader.iter().map(|(leader, places)| async move {
                    let request = request(places, positions, wait_ms);
                    client.at(*leader, &request.with_isolation_level(committed_only.into())).await
                });
                let mut fetched = Vec::new();
                for answer in join_all(asked).await {
                    let answer = answer?;
                    accepted("fetch", answer.error_code, None)?;
                    for topic in answer.responses {
                        for data in topic.partitions {
                            let place = TopicPartition::new(topic.topic.as_str(), data.partition_index);
                            check(&place, positions, &data)?;
                            let aborted = listed_as_aborted(&data);
                            fetched.push((place, data.records.unwrap_or_default(), aborted));
                        }
                    }
                }
                Ok(fetched)
            })
            .await?;
        let mut by_partition = Vec::new();
        for (place, bytes, aborted) in fetched {
            let Some(next) = self.positions.get_mut(&place) else { continue };
            let mut records = Vec::new();
            read(&place, next, bytes, aborted, &mut records).map_err(|error| ClientError::Records {
                what: place.to_string(),
                reason: error.to_string(),
            })?;
            if !records.is_empty() {
                by_partition.push((place, records));
            }
        }
        Ok(by_partition)
    }
}

fn check(
    place: &TopicPartition,
    positions: &BTreeMap<TopicPartition, i64>,
    data: &PartitionData,
) -> Result<(), ClientError> {
    let offset = positions.get(place).copied().unwrap_or_default();
    let outside = ResponseError::try_from_code(data.error_code) == Some(ResponseError::OffsetOutOfRange);
    let message =
        outside.then(|| format!("offset {offset} is out of range; the records may have been deleted"));
    accepted(place, data.error_code, message.as_deref())
}

/// Reads the records of complete batches from offset `next` on, and advances `next` past them.
fn read(
    place: &TopicPartition,
    next: &mut i64,
    bytes: Bytes,
    mut aborted: Aborted,
    records: &mut Vec<ConsumedRecord>,
) -> Result<(), BatchError> {
    for batch in FetchedBatches::new(bytes, *next) {
        let (header, batch) = batch?;
        if !aborted.covers(&header, &batch)? && !header.is_control() {
            for record in Records::new(&batch)? {
                let record = record?;
                // A batch may begin before the offset that was asked for.
                if record.offset >= *next {
                    records.push(ConsumedRecord {
                        partition: place.partition,
                        offset: record.offset,
                        timestamp_ms: record.timestamp_ms,
                        key: record.key,
                        value: record.value,
                        headers: record.headers,
                    });
                }
            }
        }
        *next = (*next).max(header.last_offset() + 1);
    }
    Ok(())
}

fn request(
    places: &[TopicPartition],
    positions: &BTreeMap<TopicPartition, i64>,
    wait_ms: i32,
) -> FetchRequest {
    let wanted = |topic: &str, index: i32| {
        let offset = positions.get(&TopicPartition::new(topic, index)).copied().unwrap_or_default();
        FetchPartition::default()
            .with_partition(index)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(PARTITION_BYTES)
    };
    let topics = by_topic(places).into_iter().map(|(name, indexes)| {
        let partitions = indexes.into_iter().map(|index| wanted(name, index)).collect();
        FetchTopic::default().with_topic(topic_name(name)).with_partitions(partitions)
    });
    FetchRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_max_wait_ms(wait_ms)
        .with_min_bytes(1)
        .with_max_bytes(ANSWER_BYTES)
        .with_session_epoch(-1)
        .with_topics(topics.collect())
}

fn listed_as_aborted(data: &PartitionData) -> Aborted {
    Aborted::new(data.aborted_transactions.iter().flatten().map(|it| (it.first_offset, it.producer_id.0)))
}
