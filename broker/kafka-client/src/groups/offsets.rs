//! The committed offsets of classic, consumer and streams groups.

use std::collections::BTreeMap;

use aquifer_runtime::boxed;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;

use super::{about, group_id};
use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;
use crate::offsets::by_topic;

/// How far a group has read a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The offset that the group reads next.
    pub offset: i64,
    /// The text that a member committed with the offset.
    pub metadata: String,
}

/// The positions of a group of any kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupOffsets {
    /// The committed offsets, or the start offsets of a share group.
    pub offsets: BTreeMap<TopicPartition, i64>,
    /// For a share group, all its partitions with the lag that the broker reports. A share group finishes records out of order,
    /// so its lag does not follow from the offsets.
    pub share_lags: Option<BTreeMap<TopicPartition, Option<i64>>>,
}

impl GroupOffsets {
    /// Whether these are the offsets of a share group.
    pub fn is_share(&self) -> bool {
        self.share_lags.is_some()
    }

    /// The partitions that the group has state for. A share partition has no start offset until its first fetch.
    pub fn partitions(&self) -> Vec<TopicPartition> {
        match &self.share_lags {
            Some(lags) => lags.keys().cloned().collect(),
            None => self.offsets.keys().cloned().collect(),
        }
    }
}

impl Client {
    /// The start offsets of a share group, or the committed offsets of another group.
    ///
    /// # Errors
    /// The client may not describe the group, or its coordinator does not respond.
    #[boxed]
    pub async fn group_offsets(&self, group: &str, is_share: bool) -> Result<GroupOffsets, ClientError> {
        if is_share {
            return Box::pin(self.share_offsets(group)).await;
        }
        let committed = self.committed(group).await?.into_iter();
        Ok(GroupOffsets { offsets: committed.map(|(key, it)| (key, it.offset)).collect(), share_lags: None })
    }

    /// Sets the start offsets of a share group, or the committed offsets of another group. Creates the group if it does not exist.
    ///
    /// # Errors
    /// The group has members, or an offset is rejected.
    #[boxed]
    pub async fn reset_offsets(
        &self,
        group: &str,
        is_share: bool,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        if is_share {
            Box::pin(self.alter_share_offsets(group, offsets)).await
        } else {
            self.commit(group, offsets).await
        }
    }

    /// Deletes a group's offsets for these partitions. A share group loses its state for their whole topics.
    ///
    /// # Errors
    /// Members subscribe to one of the topics, or a share group has any members.
    #[boxed]
    pub async fn delete_offsets(
        &self,
        group: &str,
        is_share: bool,
        partitions: &[TopicPartition],
    ) -> Result<(), ClientError> {
        let topics = by_topic(partitions);
        if is_share {
            let names: Vec<&str> = topics.into_keys().collect();
            return Box::pin(self.delete_share_offsets(group, &names)).await;
        }
        let mut request = OffsetDeleteRequest::default().with_group_id(group_id(group));
        for (name, indexes) in topics {
            let partition = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
            let topic = OffsetDeleteRequestTopic::default().with_name(topic_name(name));
            request.topics.push(topic.with_partitions(indexes.into_iter().map(partition).collect()));
        }
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            accepted(about(group), answer.error_code, None)?;
            for topic in &answer.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    accepted(format_args!("{}, {place}", about(group)), partition.error_code, None)?;
                }
            }
            Ok(())
        })
        .await
    }

    /// The committed offsets of a group.
    ///
    /// # Errors
    /// The client may not describe the group, or its coordinator does not respond.
    #[boxed]
    pub async fn committed(&self, group: &str) -> Result<BTreeMap<TopicPartition, Committed>, ClientError> {
        let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(None);
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            accepted(about(group), answer.error_code, None)?;
            let mut committed = BTreeMap::new();
            for topic in &answer.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    accepted(&place, partition.error_code, None)?;
                    if partition.committed_offset >= 0 {
                        let metadata = partition.metadata.as_deref().unwrap_or_default().to_owned();
                        committed.insert(place, Committed { offset: partition.committed_offset, metadata });
                    }
                }
            }
            Ok(committed)
        })
        .await
    }

    /// Commits offsets for a group without members.
    ///
    /// # Errors
    /// The group has members, or an offset is rejected.
    #[boxed]
    pub async fn commit(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (place, offset) in offsets {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(place.partition)
                .with_committed_offset(*offset)
                .with_committed_metadata(Some(StrBytes::default()));
            topics.entry(&place.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default().with_name(topic_name(name)).with_partitions(partitions)
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(group_id(group))
            .with_generation_id_or_member_epoch(-1)
            .with_topics(topics.collect());
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            for topic in &answer.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                    let code = ResponseError::try_from_code(partition.error_code);
                    let message = (code == Some(ResponseError::UnknownMemberId))
                        .then_some("the group has active members; stop them first");
                    accepted(format_args!("{}, {place}", about(group)), partition.error_code, message)?;
                }
            }
            Ok(())
        })
        .await
    }
}
