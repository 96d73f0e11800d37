//! Deleting the oldest records of partitions (KIP-107).

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use futures::future::join_all;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use parking_lot::Mutex;

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::moves::BROKER_LIMIT_MS;
use crate::offsets::by_topic;

type Offsets = BTreeMap<TopicPartition, i64>;

impl Client {
    /// Deletes the records before an offset of each partition. Returns the new earliest offset of each partition for which that
    /// succeeded, and the first error of the other partitions.
    #[boxed]
    pub async fn delete_records(&self, before: &Offsets) -> (Offsets, Result<(), ClientError>) {
        let done = Mutex::new(Offsets::new());
        let outcome = self.with_retries(|| self.delete_remaining(before, &done)).await;
        (done.into_inner(), outcome)
    }

    async fn delete_remaining(&self, before: &Offsets, done: &Mutex<Offsets>) -> Result<(), ClientError> {
        let remaining: Vec<_> = before.keys().filter(|it| !done.lock().contains_key(*it)).cloned().collect();
        let by_leader = self.by_leader(&remaining).await?;
        let requests = by_leader.iter().map(|(leader, partitions)| async move {
            let mut failure: Result<(), ClientError> = Ok(());
            for topic in self.at(*leader, &request(partitions, before)).await?.topics {
                for result in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                    let outcome = accepted(&partition, result.error_code, None);
                    if outcome.is_ok() {
                        done.lock().insert(partition, result.low_watermark);
                    }
                    failure = failure.and(outcome);
                }
            }
            failure
        });
        join_all(requests).await.into_iter().collect()
    }
}

fn request(partitions: &[TopicPartition], before: &Offsets) -> DeleteRecordsRequest {
    let topics = by_topic(partitions).into_iter().map(|(name, indexes)| {
        let partitions = indexes.into_iter().map(|index| {
            let offset = before[&TopicPartition::new(name, index)];
            DeleteRecordsPartition::default().with_partition_index(index).with_offset(offset)
        });
        DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(partitions.collect())
    });
    DeleteRecordsRequest::default().with_topics(topics.collect()).with_timeout_ms(BROKER_LIMIT_MS)
}
