use std::collections::BTreeMap;

use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_runtime::boxed;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};
use parking_lot::Mutex;

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::partitioner::partition_of;

/// How long a broker may wait until a batch is durable, in milliseconds.
const DURABLE_LIMIT_MS: i32 = 20_000;
/// The approximate size of an encoded record without its payload.
const RECORD_OVERHEAD_BYTES: usize = 10;

/// A record to be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducedRecord {
    /// Milliseconds since 1970.
    pub timestamp_ms: i64,
    /// The key, which determines the partition if it is present.
    pub key: Option<Bytes>,
    /// `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl ProducedRecord {
    /// The bytes of the key, the value and the headers.
    pub fn payload_bytes(&self) -> usize {
        let size = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(name, value)| name.len() + size(value)).sum();
        size(&self.key) + size(&self.value) + headers
    }
}

/// An encoded batch.
struct Batch {
    bytes: Bytes,
    records: usize,
}

/// The base offset of each partition's batch, or `None` if the batch must be split.
type Acknowledged = BTreeMap<i32, Option<i64>>;

/// The partition and offsets of produced records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The partition.
    pub partition: i32,
    /// The offset of the first record.
    pub offset: i64,
    /// The number of records.
    pub records: usize,
}

/// An idempotent producer for one topic. Retries do not duplicate records.
pub struct Producer<'a> {
    client: &'a Client,
    topic: String,
    compression: Compression,
    partitions: usize,
    /// The producer id and epoch.
    identity: (i64, i16),
    /// The next sequence number of each partition.
    sequences: BTreeMap<i32, i32>,
    /// The partition of the next records without a key.
    turn: usize,
    /// The approximate size at which a batch is split before compression; `None` if batches are never split.
    split_bytes: Option<usize>,
}

impl<'a> Producer<'a> {
    /// Begins to write to `topic`.
    ///
    /// # Errors
    /// The topic does not exist, or the user may not write to it.
    #[boxed]
    pub async fn new(client: &'a Client, topic: &str, compression: Compression) -> Result<Self, ClientError> {
        let partitions =
            client.metadata(Some(&[topic])).await?.topics.first().map_or(0, |topic| topic.partitions.len());
        if partitions == 0 {
            return Err(ClientError::Missing(format!("topic '{topic}'")));
        }
        let request = InitProducerIdRequest::default()
            .with_transactional_id(None)
            .with_transaction_timeout_ms(i32::MAX);
        let identity = client
            .with_retries(|| async {
                let answer = client.any(&request).await?;
                let right = (answer.error_code == ResponseError::ClusterAuthorizationFailed.code())
                    .then_some("producing requires Write permission on a topic");
                accepted("producer id", answer.error_code, right)?;
                Ok((answer.producer_id.0, answer.producer_epoch))
            })
            .await?;
        let sequences = BTreeMap::new();
        Ok(Self {
            client,
            topic: topic.to_owned(),
            compression,
            partitions,
            identity,
            sequences,
            turn: 0,
            split_bytes: None,
        })
    }

    /// Splits a batch that exceeds the topic's `max.message.bytes`, instead of failing. The producer learns the limit from the
    /// broker's rejections, because the user may not have permission to describe the topic's configs.
    #[must_use]
    pub fn splitting_batches(self) -> Self {
        Self { split_bytes: Some(usize::MAX), ..self }
    }

    /// The partition count of the topic.
    pub fn partitions(&self) -> usize {
        self.partitions
    }

    /// The default partition of a record in the next write.
    pub fn partition_for(&self, record: &ProducedRecord) -> i32 {
        let key = record.key.as_ref().filter(|_| self.partitions > 1);
        key.map_or(self.turn, |key| partition_of(key, self.partitions)) as i32
    }

    /// The size of a batch that holds only this record.
    pub fn encoded_bytes(&self, record: &ProducedRecord) -> usize {
        self.encode(0, &[record]).len()
    }

    /// Writes records to `partition`, or else to the partitions of their keys, and waits until they are durable. Records without a
    /// key share one partition, which changes with each call.
    ///
    /// # Errors
    /// Some records were not written. Records that were written before the error remain.
    #[boxed]
    pub async fn send(
        &mut self,
        partition: Option<i32>,
        records: &[ProducedRecord],
    ) -> Result<Vec<Written>, ClientError> {
        let partitions: Vec<i32> =
            records.iter().map(|record| partition.unwrap_or_else(|| self.partition_for(record))).collect();
        self.send_partitioned(&partitions, records).await
    }

    /// Writes each record to the partition at the same index, and waits until all are durable. Returns one entry for each batch.
    ///
    /// # Errors
    /// Some records were not written. Records that were written before the error remain.
    #[boxed]
    pub async fn send_partitioned(
        &mut self,
        partitions: &[i32],
        records: &[ProducedRecord],
    ) -> Result<Vec<Written>, ClientError> {
        assert_eq!(partitions.len(), records.len(), "each record has a partition");
        let mut unsent = BTreeMap::<i32, Vec<&ProducedRecord>>::new();
        for (partition, record) in partitions.iter().zip(records) {
            unsent.entry(*partition).or_default().push(record);
        }
        self.turn = (self.turn + 1) % self.partitions;
        let mut written = Vec::new();
        loop {
            unsent.retain(|_, records| !records.is_empty());
            if unsent.is_empty() {
                return Ok(written);
            }
            let batches: BTreeMap<i32, Batch> = unsent
                .iter()
                .map(|(partition, records)| (*partition, self.next_batch(*partition, records)))
                .collect();
            let acknowledged = self.send_batches(&batches).await?;
            for (&partition, queue) in &mut unsent {
                let records = batches[&partition].records;
                let Some(offset) = acknowledged[&partition] else {
                    let rejected: usize = queue[..records].iter().copied().map(estimated_bytes).sum();
                    self.split_bytes = self.split_bytes.min(Some(rejected / 2));
                    continue;
                };
                queue.drain(..records);
                // Sequence numbers wrap around to 0.
                let sequence = self.sequences.entry(partition).or_default();
                *sequence = sequence.wrapping_add(records as i32) & i32::MAX;
                written.push(Written { partition, offset, records });
            }
        }
    }

    fn next_batch(&self, partition: i32, queue: &[&ProducedRecord]) -> Batch {
        let mut size = 0;
        let fitting = queue.iter().take_while(|record| {
            size += estimated_bytes(record);
            self.split_bytes.is_none_or(|limit| size <= limit)
        });
        let records = fitting.count().max(1);
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        Batch { bytes: self.encode(sequence, &queue[..records]), records }
    }

    /// Sends one request to each leader concurrently. A retry repeats only the batches that have failed.
    async fn send_batches(&self, batches: &BTreeMap<i32, Batch>) -> Result<Acknowledged, ClientError> {
        let acknowledged = Mutex::new(Acknowledged::new());
        let attempt = || async {
            let pending: Vec<_> = batches
                .keys()
                .filter(|partition| !acknowledged.lock().contains_key(*partition))
                .map(|partition| TopicPartition::new(&self.topic, *partition))
                .collect();
            let leaders = self.client.by_leader(&pending).await?;
            let requests =
                leaders.iter().map(|(leader, led)| self.send_to(*leader, led, batches, &acknowledged));
            join_all(requests).await.into_iter().collect::<Result<(), _>>()
        };
        self.client.with_retries(attempt).await?;
        Ok(acknowledged.into_inner())
    }

    async fn send_to(
        &self,
        leader: i32,
        partitions: &[TopicPartition],
        batches: &BTreeMap<i32, Batch>,
        acknowledged: &Mutex<Acknowledged>,
    ) -> Result<(), ClientError> {
        let mut topic = TopicProduceData::default().with_name(topic_name(&self.topic));
        for TopicPartition { partition, .. } in partitions {
            let records = Some(batches[partition].bytes.clone());
            topic
                .partition_data
                .push(PartitionProduceData::default().with_index(*partition).with_records(records));
        }
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(DURABLE_LIMIT_MS)
            .with_topic_data(vec![topic]);
        let response = self.client.at(leader, &request).await.map_err(|error| match error {
            // The leader has left the cluster since the last metadata.
            ClientError::Missing(what) => {
                ClientError::Refused { what, code: ResponseError::LeaderNotAvailable, message: None }
            }
            error => error,
        })?;
        let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let results: BTreeMap<i32, _> = results.map(|result| (result.index, result)).collect();
        let mut failure = None;
        for place in partitions {
            let result =
                results.get(&place.partition).ok_or_else(|| ClientError::Missing(place.to_string()))?;
            let can_split = self.split_bytes.is_some() && batches[&place.partition].records > 1;
            let offset = match accepted(place, result.error_code, result.error_message.as_deref()) {
                Ok(()) => Some(result.base_offset),
                Err(error) if can_split && error.code() == Some(ResponseError::MessageTooLarge) => None,
                Err(error) => {
                    failure.get_or_insert(error);
                    continue;
                }
            };
            acknowledged.lock().insert(place.partition, offset);
        }
        failure.map_or(Ok(()), Err)
    }

    fn encode(&self, sequence: i32, records: &[&ProducedRecord]) -> Bytes {
        let (id, epoch) = self.identity;
        let mut builder = BatchBuilder::new(self.compression).producer(id, epoch, sequence);
        for record in records {
            let headers: Vec<_> =
                record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
            builder.push(NewRecord {
                timestamp_ms: record.timestamp_ms,
                key: record.key.as_deref(),
                value: record.value.as_deref(),
                headers: &headers,
            });
        }
        builder.build().freeze()
    }
}

fn estimated_bytes(record: &ProducedRecord) -> usize {
    record.payload_bytes() + RECORD_OVERHEAD_BYTES
}
