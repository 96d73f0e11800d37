//! Looks up the start and end offsets of partitions, and offsets by timestamp.

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use futures::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest};

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::{Topic, TopicPartition};

/// With this replica id, Aquifer does not query the source of a link.
const COPY_REPLICA: i32 = -100;

/// A position in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The log start offset.
    Begin,
    /// The offset after the last record.
    End,
    /// The last stable offset: the start of the first open transaction, or else the end.
    Stable,
    /// Like [`End`](Self::End), but without the records that a link has yet to copy. Only for Aquifer.
    CopiedEnd,
    /// Like [`Stable`](Self::Stable), but without the records that a link has yet to copy. Only for Aquifer.
    CopiedStable,
    /// The first record with this time or a later one, in milliseconds since 1970; without one, the end.
    Time(i64),
}

impl At {
    fn timestamp(self) -> i64 {
        match self {
            Self::Begin => -2,
            Self::End | Self::Stable | Self::CopiedEnd | Self::CopiedStable => -1,
            Self::Time(ms) => ms.max(0),
        }
    }
}

impl Client {
    /// The offset of a position in each of these partitions.
    ///
    /// # Errors
    /// A partition does not exist, or has no leader until the timeout.
    #[boxed]
    pub async fn offsets(
        &self,
        partitions: &[TopicPartition],
        at: At,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let mut found = self.offsets_as_listed(partitions, at).await?;
        let behind: Vec<_> =
            found.iter().filter(|(_, offset)| **offset < 0).map(|(at, _)| at.clone()).collect();
        if !behind.is_empty() {
            found.extend(self.offsets_as_listed(&behind, At::End).await?);
        }
        Ok(found)
    }

    /// Looks up offsets without retries, and omits the partitions that fail. `topics` provides the leaders.
    #[boxed]
    pub async fn known_offsets(
        &self,
        topics: &[Topic],
        partitions: &[TopicPartition],
        at: At,
    ) -> BTreeMap<TopicPartition, i64> {
        let topics: BTreeMap<&str, &Topic> = topics.iter().map(|topic| (&*topic.name, topic)).collect();
        let mut by_leader = BTreeMap::<i32, Vec<TopicPartition>>::new();
        for wanted in partitions {
            let found = topics.get(&*wanted.topic).and_then(|topic| topic.partition(wanted.partition));
            if let Some(leader) = found.and_then(|partition| partition.leader) {
                by_leader.entry(leader).or_default().push(wanted.clone());
            }
        }
        let asked = by_leader.iter().map(|(leader, partitions)| async move {
            self.at(*leader, &request(partitions, at)).await.map(|answer| answer.topics)
        });
        let mut offsets = BTreeMap::new();
        for topic in join_all(asked).await.into_iter().flatten().flatten() {
            for partition in topic.partitions.iter().filter(|partition| partition.error_code == 0) {
                let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                offsets.insert(place, partition.offset);
            }
        }
        offsets
    }

    /// The offsets as brokers return them: -1 for a time after the last record.
    async fn offsets_as_listed(
        &self,
        partitions: &[TopicPartition],
        at: At,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        self.with_retries(|| async {
            let by_leader = self.by_leader(partitions).await?;
            let asked = by_leader
                .iter()
                .map(|(leader, partitions)| async move { self.at(*leader, &request(partitions, at)).await });
            let mut found = BTreeMap::new();
            for answer in join_all(asked).await {
                for topic in answer?.topics {
                    for partition in &topic.partitions {
                        let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                        found.insert(place.clone(), offset(&place, partition)?);
                    }
                }
            }
            match partitions.iter().find(|partition| !found.contains_key(*partition)) {
                Some(missing) => Err(ClientError::Missing(missing.to_string())),
                None => Ok(found),
            }
        })
        .await
    }
}

fn offset(place: &TopicPartition, answer: &ListOffsetsPartitionResponse) -> Result<i64, ClientError> {
    accepted(place, answer.error_code, None)?;
    Ok(answer.offset)
}

fn request(partitions: &[TopicPartition], at: At) -> ListOffsetsRequest {
    let wanted = |index: i32| {
        ListOffsetsPartition::default().with_partition_index(index).with_timestamp(at.timestamp())
    };
    let topics = by_topic(partitions).into_iter().map(|(name, partitions)| {
        let partitions = partitions.into_iter().map(wanted).collect();
        ListOffsetsTopic::default().with_name(topic_name(name)).with_partitions(partitions)
    });
    ListOffsetsRequest::default()
        .with_replica_id(BrokerId(if matches!(at, At::CopiedEnd | At::CopiedStable) {
            COPY_REPLICA
        } else {
            -1
        }))
        .with_isolation_level(matches!(at, At::Stable | At::CopiedStable).into())
        .with_topics(topics.collect())
}

/// Partition numbers by topic, as requests list them.
pub(crate) fn by_topic<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
) -> BTreeMap<&'a str, Vec<i32>> {
    let mut sorted = BTreeMap::<_, Vec<_>>::new();
    for TopicPartition { topic, partition } in partitions {
        sorted.entry(topic.as_str()).or_default().push(*partition);
    }
    sorted
}
