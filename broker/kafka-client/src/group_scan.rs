//! The offsets of many groups, read within a budget.

use std::collections::BTreeMap;
use std::pin::pin;
use std::time::Duration;

use aquifer_runtime::boxed;
use futures::stream::{self, StreamExt as _};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{GroupId, ListGroupsRequest, OffsetFetchRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::time::timeout;

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::groups::{GroupKind, GroupOffsets, ListedGroup};
use crate::metadata::{Topic, TopicPartition};

/// Concurrent requests to one coordinator. The pool keeps as many connections, and each new connection logs in.
const CONCURRENT_PER_BROKER: usize = 4;
/// A scan stops when it holds this many offsets.
const MAX_OFFSETS: usize = 500_000;
/// A response has an entry for each partition that the request names, even if the group does not read it. For a larger topic it is
/// cheaper to request all offsets of the group.
const MAX_NAMED_PARTITIONS: usize = 64;

impl Client {
    /// The offsets of these groups by group id, only those in `topic` if it is given. A group is absent from the result if its
    /// coordinator failed or refused, or if the scan reached `limit` or its memory bound first.
    #[boxed]
    pub async fn scan_offsets(
        &self,
        groups: &[&ListedGroup],
        topic: Option<&Topic>,
        limit: Duration,
    ) -> BTreeMap<String, GroupOffsets> {
        let mut found = BTreeMap::new();
        // The offsets that arrived before a timeout are the result.
        let _ = timeout(limit, Box::pin(self.scan_into(groups, topic, &mut found))).await;
        found
    }

    async fn scan_into(
        &self,
        groups: &[&ListedGroup],
        topic: Option<&Topic>,
        found: &mut BTreeMap<String, GroupOffsets>,
    ) {
        let wanted: BTreeMap<&str, &ListedGroup> = groups.iter().map(|group| (&*group.id, *group)).collect();
        // A broker lists the groups that it coordinates, which saves one FindCoordinator request for each group.
        let lists = self.each(&ListGroupsRequest::default()).await.unwrap_or_default();
        let mut brokers = Vec::new();
        for (node, list) in lists {
            let mut queries = Vec::new();
            for listed in list.map(|list| list.groups).unwrap_or_default() {
                if let Some(group) = wanted.get(listed.group_id.as_str()) {
                    queries.push(self.scan_group(node, group, topic));
                }
            }
            brokers.push(stream::iter(queries).buffer_unordered(CONCURRENT_PER_BROKER));
        }
        let (mut responses, mut held) = (pin!(stream::select_all(brokers)), 0);
        while held < MAX_OFFSETS
            && let Some(response) = responses.next().await
        {
            if let Ok((id, offsets)) = response {
                held += offsets.offsets.len();
                found.insert(id, offsets);
            }
        }
    }

    async fn scan_group(
        &self,
        coordinator: i32,
        group: &ListedGroup,
        topic: Option<&Topic>,
    ) -> Result<(String, GroupOffsets), ClientError> {
        let mut found = match group.kind {
            Some(GroupKind::Share) => self.group_offsets(&group.id, true).await?,
            _ => Box::pin(self.committed_at(coordinator, &group.id, topic)).await?,
        };
        if let Some(topic) = topic {
            found.offsets.retain(|partition, _| partition.topic == topic.name);
            if let Some(lags) = &mut found.share_lags {
                lags.retain(|partition, _| partition.topic == topic.name);
            }
        }
        Ok((group.id.clone(), found))
    }

    async fn committed_at(
        &self,
        coordinator: i32,
        group: &str,
        topic: Option<&Topic>,
    ) -> Result<GroupOffsets, ClientError> {
        let named = topic.filter(|topic| topic.partitions.len() <= MAX_NAMED_PARTITIONS).map(|topic| {
            let indexes = topic.partitions.iter().map(|partition| partition.index).collect();
            vec![
                OffsetFetchRequestTopic::default()
                    .with_name(topic_name(&topic.name))
                    .with_partition_indexes(indexes),
            ]
        });
        let id = GroupId(StrBytes::from_string(group.to_owned()));
        let request = OffsetFetchRequest::default().with_group_id(id).with_topics(named);
        let response = self.at(coordinator, &request).await?;
        accepted(format_args!("group '{group}'"), response.error_code, None)?;
        let mut offsets = BTreeMap::new();
        for topic in &response.topics {
            for found in &topic.partitions {
                let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
                accepted(&partition, found.error_code, None)?;
                if found.committed_offset >= 0 {
                    offsets.insert(partition, found.committed_offset);
                }
            }
        }
        Ok(GroupOffsets { offsets, share_lags: None })
    }
}
