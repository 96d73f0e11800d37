//! The metadata of a link's source at one time, and the requests that several tasks send to it.

mod cross_check;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientConfig, Metadata, TopicPartition, accepted};
use aquifer_types::TopicId;
use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, BrokerId, ListOffsetsRequest, MetadataRequest, MetadataResponse,
    ProduceRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, timeout};

use crate::{ErrorKind, LinkError, Result, other};

/// The shortest pause between two rounds of a task that reads the source's metadata.
pub(crate) const ROUND_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit of a request to the source that an operator or a client waits for.
pub(crate) const QUERY_LIMIT: Duration = Duration::from_secs(10);

/// The source's metadata at one time.
pub(crate) struct View {
    pub(crate) client: Arc<Client>,
    pub(crate) cluster: String,
    pub(crate) read_at: Instant,
    /// The addresses of the live brokers.
    pub(crate) brokers: Vec<Arc<str>>,
    /// The topics that the link's user may describe.
    pub(crate) topics: BTreeMap<String, SourceTopic>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct SourceTopic {
    /// Zero if the source has no topic ids.
    pub(crate) id: TopicId,
    pub(crate) is_internal: bool,
    pub(crate) replicas: usize,
    /// The address of each partition's leader, if it has one, and its leader epoch.
    pub(crate) leaders: Vec<(Option<Arc<str>>, i32)>,
}

impl SourceTopic {
    /// Whether this is another topic than the one that had `id`.
    pub(crate) fn replaces(&self, id: TopicId) -> bool {
        id != TopicId::ZERO && self.id != TopicId::ZERO && self.id != id
    }
}

/// An offset of a partition on the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Start,
    HighWatermark,
    /// Includes the records that are not replicated yet.
    LogEnd,
}

impl View {
    pub(crate) async fn read(client: Arc<Client>) -> Result<Self> {
        let response = client.any(&all_topics_request()).await?;
        Self::new(client, response)
    }

    pub(crate) fn new(client: Arc<Client>, response: MetadataResponse) -> Result<Self> {
        let Metadata { cluster_id, nodes, .. } = Metadata::from_response(&response);
        let addresses: HashMap<i32, Arc<str>> =
            nodes.iter().map(|node| (node.id, (*node.address).into())).collect();
        let mut topics = BTreeMap::new();
        for mut topic in response.topics.into_iter().filter(|topic| !topic.partitions.is_empty()) {
            topic.partitions.sort_by_key(|partition| partition.partition_index);
            let leaders =
                topic.partitions.iter().map(|it| (addresses.get(&it.leader_id.0).cloned(), it.leader_epoch));
            let found = SourceTopic {
                id: TopicId(topic.topic_id),
                is_internal: topic.is_internal,
                // During a reassignment, Kafka lists a partition's former and next replicas together.
                replicas: topic.partitions.iter().map(|it| it.replica_nodes.len()).min().unwrap_or(1),
                leaders: leaders.collect(),
            };
            topics.insert(topic.name.as_deref().map(ToString::to_string).unwrap_or_default(), found);
        }
        let cluster = cluster_id
            .ok_or_else(|| other("the source has no cluster id; a link needs Kafka 2.8 or later"))?;
        Ok(Self {
            client,
            cluster,
            read_at: Instant::now(),
            brokers: nodes.iter().map(|node| addresses[&node.id].clone()).collect(),
            topics,
        })
    }

    /// The address of a partition's leader, and its leader epoch.
    pub(crate) fn leader(&self, topic: &str, index: i32) -> Result<(&Arc<str>, i32)> {
        let found = self.topics.get(topic).ok_or_else(|| {
            ErrorKind::Permission.error("the source lacks the topic, or the link's user may not describe it")
        })?;
        match usize::try_from(index).ok().and_then(|index| found.leaders.get(index)) {
            Some((Some(address), epoch)) => Ok((address, *epoch)),
            Some((None, _)) => Err(other("the partition has no leader on the source")),
            None => Err(other("the source lacks the partition")),
        }
    }

    /// Queries an offset of each partition once. Each partition has a result.
    pub(crate) async fn offsets(
        &self,
        partitions: &[TopicPartition],
        bound: Bound,
    ) -> BTreeMap<TopicPartition, Result<i64>> {
        let (mut by_leader, mut found) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::new());
        for place in partitions {
            let leader = self.leader(&place.topic, place.partition);
            let missing = leader.and_then(|(address, _)| {
                by_leader.entry(address).or_default().push(place);
                Err(other("the source's response lacks the partition"))
            });
            found.insert(place.clone(), missing);
        }
        let queries = by_leader.iter().map(|(address, places)| async move {
            let request = offsets_request(places, bound);
            (
                places,
                within(QUERY_LIMIT, async {
                    self.client.to(address, &request).await.map_err(LinkError::from)
                })
                .await,
            )
        });
        for (places, response) in join_all(queries).await {
            match response {
                Err(error) => found.extend(places.iter().map(|place| ((*place).clone(), Err(error.clone())))),
                Ok(response) => {
                    for (topic, it) in
                        response.topics.iter().flat_map(|t| t.partitions.iter().map(move |it| (t, it)))
                    {
                        let offset = accepted("the source", it.error_code, None)
                            .map(|()| it.offset)
                            .map_err(LinkError::from);
                        found.insert(TopicPartition::new(topic.name.as_str(), it.partition_index), offset);
                    }
                }
            }
        }
        found
    }

    /// The end of each partition, if all its records are replicated and none arrived during the query.
    pub(crate) async fn settled_ends(
        &self,
        partitions: &[TopicPartition],
    ) -> BTreeMap<TopicPartition, Result<i64>> {
        let replicated = self.offsets(partitions, Bound::HighWatermark).await;
        settled(replicated, &self.offsets(partitions, Bound::LogEnd).await)
    }
}

/// Keeps the high watermarks that equal the log ends, which were queried later.
pub(crate) fn settled(
    mut replicated: BTreeMap<TopicPartition, Result<i64>>,
    ends: &BTreeMap<TopicPartition, Result<i64>>,
) -> BTreeMap<TopicPartition, Result<i64>> {
    for (place, result) in replicated.iter_mut().filter(|(_, result)| result.is_ok()) {
        if ends.get(place) != Some(&*result) {
            *result = Err(other("the source is still receiving or replicating records"));
        }
    }
    replicated
}

pub(crate) fn all_topics_request() -> MetadataRequest {
    MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false)
}

pub(crate) fn metadata_request(names: &[&str], creates: bool) -> MetadataRequest {
    let topics = names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(topic_name(name))));
    MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(creates)
}

fn offsets_request(places: &[&TopicPartition], bound: Bound) -> ListOffsetsRequest {
    let (timestamp, replica) = match bound {
        Bound::Start => (-2, -1),
        Bound::HighWatermark => (-1, -1),
        Bound::LogEnd => (-1, -2),
    };
    let partition =
        |index| ListOffsetsPartition::default().with_partition_index(index).with_timestamp(timestamp);
    let topics = by_topic(places.iter().map(|place| (&*place.topic, partition(place.partition))));
    let topics = topics
        .map(|(name, partitions)| ListOffsetsTopic::default().with_name(name).with_partitions(partitions));
    ListOffsetsRequest::default().with_replica_id(BrokerId(replica)).with_topics(topics.collect())
}

/// The newest version of an API that the source supports.
pub(crate) async fn newest_version(client: &Client, key: ApiKey) -> Result<Option<i16>> {
    let request = ApiVersionsRequest::default().with_client_software_name("aquifer".into());
    let request = request.with_client_software_version(env!("CARGO_PKG_VERSION").into());
    let apis = client.any(&request).await?.api_keys;
    Ok(apis.iter().find(|api| api.api_key == key as i16).map(|api| api.max_version))
}

/// Groups the entries of a request by topic.
pub(crate) fn by_topic<'a, T>(
    entries: impl Iterator<Item = (&'a str, T)>,
) -> impl Iterator<Item = (TopicName, Vec<T>)> {
    let mut topics = BTreeMap::<_, Vec<_>>::new();
    for (topic, entry) in entries {
        topics.entry(topic).or_default().push(entry);
    }
    topics.into_iter().map(|(name, entries)| (topic_name(name), entries))
}

pub(crate) fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

/// A client whose calls give up soon, because the link's tasks retry by themselves.
pub(crate) fn connect(mut config: ClientConfig) -> Result<Client> {
    config.options.api_timeout = config.options.api_timeout.min(QUERY_LIMIT / 2);
    Client::new(&config).map_err(LinkError::from)
}

/// Limits a step that the client would retry for a minute.
pub(crate) async fn within<T>(limit: Duration, step: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(limit, step).await.unwrap_or_else(|_| {
        Err(ErrorKind::Unreachable.error(format!("the source did not respond within {limit:?}")))
    })
}

/// A request with one batch for each partition.
pub(crate) fn produce_request<'a>(
    batches: impl Iterator<Item = (&'a str, i32, Bytes)>,
    acks: i16,
    limit: Duration,
) -> ProduceRequest {
    let data = |index, records| PartitionProduceData::default().with_index(index).with_records(Some(records));
    let topics = by_topic(batches.map(|(topic, index, records)| (topic, data(index, records))));
    let topics =
        topics.map(|(name, data)| TopicProduceData::default().with_name(name).with_partition_data(data));
    ProduceRequest::default()
        .with_transactional_id(None)
        .with_acks(acks)
        .with_timeout_ms(i32::try_from(limit.as_millis()).unwrap_or(i32::MAX))
        .with_topic_data(topics.collect())
}
