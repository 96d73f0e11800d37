use std::collections::BTreeMap;

use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_runtime::boxed;
use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::partitioner::partition_of;

/// How long a broker may wait until a batch is durable, in milliseconds.
const DURABLE_LIMIT_MS: i32 = 20_000;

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
        Ok(Self { client, topic: topic.to_owned(), compression, partitions, identity, sequences, turn: 0 })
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
        let mut sorted = BTreeMap::<i32, Vec<&ProducedRecord>>::new();
        for record in records {
            let place = partition.unwrap_or_else(|| {
                let key = record.key.as_ref().filter(|_| self.partitions > 1);
                key.map_or(self.turn, |key| partition_of(key, self.partitions)) as i32
            });
            sorted.entry(place).or_default().push(record);
        }
        self.turn = (self.turn + 1) % self.partitions;
        let mut written = Vec::new();
        for (partition, records) in sorted {
            written.push(self.send_batch(partition, &records).await?);
        }
        Ok(written)
    }

    async fn send_batch(
        &mut self,
        partition: i32,
        records: &[&ProducedRecord],
    ) -> Result<Written, ClientError> {
        let sequence = self.sequences.get(&partition).copied().unwrap_or(0);
        let data = PartitionProduceData::default()
            .with_index(partition)
            .with_records(Some(self.batch(sequence, records)));
        let data =
            TopicProduceData::default().with_name(topic_name(&self.topic)).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(DURABLE_LIMIT_MS)
            .with_topic_data(vec![data]);
        let place = [TopicPartition::new(&self.topic, partition)];
        let client = self.client;
        let offset = client
            .with_retries(|| async {
                let leaders = client.by_leader(&place).await?;
                let leader = leaders.keys().next().copied().unwrap_or_default();
                let answer = client.at(leader, &request).await?;
                let result = answer.responses.first().and_then(|topic| topic.partition_responses.first());
                let result = result.ok_or_else(|| ClientError::Missing(place[0].to_string()))?;
                accepted(&place[0], result.error_code, result.error_message.as_deref())?;
                Ok(result.base_offset)
            })
            .await?;
        // Sequence numbers wrap around to 0.
        let next = (i64::from(sequence) + records.len() as i64) % (i64::from(i32::MAX) + 1);
        self.sequences.insert(partition, next as i32);
        Ok(Written { partition, offset, records: records.len() })
    }

    fn batch(&self, sequence: i32, records: &[&ProducedRecord]) -> Bytes {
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
