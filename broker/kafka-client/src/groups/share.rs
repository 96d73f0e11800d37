//! The start offsets of share groups.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
};

use super::{GroupOffsets, about, group_id, only};
use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::TopicPartition;

impl Client {
    pub(super) async fn share_offsets(&self, group: &str) -> Result<GroupOffsets, ClientError> {
        let all_topics =
            DescribeShareGroupOffsetsRequestGroup::default().with_group_id(group_id(group)).with_topics(None);
        let request = DescribeShareGroupOffsetsRequest::default().with_groups(vec![all_topics]);
        self.with_retries(|| async {
            let found = only(group, self.to(&self.coordinator(group).await?, &request).await?.groups)?;
            accepted(about(group), found.error_code, found.error_message.as_deref())?;
            let (mut offsets, mut lags) = (BTreeMap::new(), BTreeMap::new());
            for topic in &found.topics {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                    accepted(&place, partition.error_code, partition.error_message.as_deref())?;
                    if partition.start_offset >= 0 {
                        offsets.insert(place.clone(), partition.start_offset);
                    }
                    lags.insert(place, Some(partition.lag).filter(|lag| *lag >= 0));
                }
            }
            Ok(GroupOffsets { offsets, share_lags: Some(lags) })
        })
        .await
    }

    pub(super) async fn alter_share_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<(), ClientError> {
        let mut topics = BTreeMap::<&str, Vec<_>>::new();
        for (place, offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition::default()
                .with_partition_index(place.partition)
                .with_start_offset(*offset);
            topics.entry(&place.topic).or_default().push(partition);
        }
        let mut request = AlterShareGroupOffsetsRequest::default().with_group_id(group_id(group));
        for (name, partitions) in topics {
            let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name));
            request.topics.push(topic.with_partitions(partitions));
        }
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            accepted(about(group), answer.error_code, answer.error_message.as_deref())?;
            for topic in &answer.responses {
                for partition in &topic.partitions {
                    let place = TopicPartition::new(topic.topic_name.as_str(), partition.partition_index);
                    let what = format!("{}, {place}", about(group));
                    accepted(what, partition.error_code, partition.error_message.as_deref())?;
                }
            }
            Ok(())
        })
        .await
    }

    pub(super) async fn delete_share_offsets(&self, group: &str, topics: &[&str]) -> Result<(), ClientError> {
        let mut request = DeleteShareGroupOffsetsRequest::default().with_group_id(group_id(group));
        for name in topics {
            request
                .topics
                .push(DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic_name(name)));
        }
        self.with_retries(|| async {
            let answer = self.to(&self.coordinator(group).await?, &request).await?;
            accepted(about(group), answer.error_code, answer.error_message.as_deref())?;
            for topic in &answer.responses {
                let what = format!("{}, topic '{}'", about(group), topic.topic_name.as_str());
                accepted(what, topic.error_code, topic.error_message.as_deref())?;
            }
            Ok(())
        })
        .await
    }
}
