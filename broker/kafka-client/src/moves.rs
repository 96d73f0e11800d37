//! Replica assignments (KIP-455) and leader elections (KIP-460).

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use kafka_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use kafka_protocol::messages::{AlterPartitionReassignmentsRequest, BrokerId, ElectLeadersRequest};

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::offsets::by_topic;

/// Partitions in one request. A Kafka controller writes at most 10 000 metadata records for a request.
const PARTITIONS_PER_REQUEST: usize = 1000;
/// How long a broker may take for a request, in milliseconds. It is below the default `request.timeout.ms`.
pub(crate) const BROKER_LIMIT_MS: i32 = 20_000;

/// The outcome of a request for each of its partitions.
pub type PartitionResults<T> = BTreeMap<TopicPartition, Result<T, ClientError>>;

impl Client {
    /// Starts to move each partition to its replicas. `None` cancels the partition's reassignment.
    ///
    /// # Errors
    /// A whole request fails. The partitions of earlier requests continue to move.
    #[boxed]
    pub async fn reassign(
        &self,
        targets: &[(TopicPartition, Option<Vec<i32>>)],
    ) -> Result<PartitionResults<()>, ClientError> {
        let mut results = BTreeMap::new();
        for chunk in targets.chunks(PARTITIONS_PER_REQUEST) {
            let request = reassignment_request(chunk);
            let response = self.with_retries(|| async {
                let response = self.any(&request).await?;
                accepted("reassignments", response.error_code, response.error_message.as_deref())?;
                Ok(response)
            });
            for topic in response.await?.responses {
                for result in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), result.partition_index);
                    let outcome = accepted(&partition, result.error_code, result.error_message.as_deref());
                    results.insert(partition, outcome);
                }
            }
        }
        Ok(results)
    }

    /// Makes the first replica of each partition its leader. With `unclean`, elects any live replica of a partition without a leader.
    ///
    /// # Errors
    /// A whole request fails.
    #[boxed]
    pub async fn elect_leaders(
        &self,
        partitions: &[TopicPartition],
        unclean: bool,
    ) -> Result<PartitionResults<()>, ClientError> {
        let mut results = BTreeMap::new();
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
            let topics = by_topic(chunk).into_iter().map(|(name, indexes)| {
                TopicPartitions::default().with_topic(topic_name(name)).with_partitions(indexes)
            });
            let request = ElectLeadersRequest::default()
                .with_election_type(unclean.into())
                .with_topic_partitions(Some(topics.collect()))
                .with_timeout_ms(BROKER_LIMIT_MS);
            let response = self.with_retries(|| async {
                let response = self.any(&request).await?;
                accepted("leader election", response.error_code, None)?;
                Ok(response)
            });
            for topic in response.await?.replica_election_results {
                for result in &topic.partition_result {
                    let partition = TopicPartition::new(topic.topic.as_str(), result.partition_id);
                    let outcome = accepted(&partition, result.error_code, result.error_message.as_deref());
                    results.insert(partition, outcome);
                }
            }
        }
        Ok(results)
    }
}

fn reassignment_request(
    targets: &[(TopicPartition, Option<Vec<i32>>)],
) -> AlterPartitionReassignmentsRequest {
    let mut topics = BTreeMap::<&str, Vec<_>>::new();
    for (partition, replicas) in targets {
        let replicas = replicas.as_ref().map(|nodes| nodes.iter().copied().map(BrokerId).collect());
        let target = ReassignablePartition::default()
            .with_partition_index(partition.partition)
            .with_replicas(replicas);
        topics.entry(&partition.topic).or_default().push(target);
    }
    let topics = topics.into_iter().map(|(name, partitions)| {
        ReassignableTopic::default().with_name(topic_name(name)).with_partitions(partitions)
    });
    AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(BROKER_LIMIT_MS)
        .with_topics(topics.collect())
}
