//! The nodes of a cluster and its metadata quorum.

use std::collections::BTreeMap;

use aquifer_guard::{LEAVING, LEAVING_TAG};
use aquifer_runtime::boxed;
use bytes::Bytes;
use kafka_protocol::messages::describe_log_dirs_request::DescribableLogDirTopic;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::describe_quorum_response as quorum_response;
use kafka_protocol::messages::{
    BrokerId, DescribeClusterRequest, DescribeClusterResponse, DescribeLogDirsRequest, DescribeQuorumRequest,
    ListPartitionReassignmentsRequest,
};

use crate::acls::AclOperation;
use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::{Node, TopicPartition, address};
use crate::offsets::by_topic;
use crate::raw::InVersions;

/// The topic name of the metadata log.
const METADATA_TOPIC: &str = "__cluster_metadata";

/// A broker that the cluster knows, alive or not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Its `node.id`.
    pub id: i32,
    /// The broker's address, as `host:port`.
    pub address: String,
    /// Its `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker serves clients. Kafka before 4.0 lists only such brokers.
    pub serves: bool,
    /// The state of a broker that is leaving service: one of [`LEAVING`]. Only Aquifer reports it, and only with Describe
    /// permission on the cluster.
    pub leaving: Option<&'static str>,
}

/// The metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Its leader.
    pub leader: i32,
    /// The voters.
    pub voters: Vec<QuorumMember>,
}

/// A reassignment in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassigned {
    /// The partition.
    pub partition: TopicPartition,
    /// The replicas that it has when the move is complete.
    pub target: Vec<i32>,
    /// The replicas that are being added.
    pub adding: Vec<i32>,
    /// The replicas that are being removed.
    pub removing: Vec<i32>,
}

/// A voter of the metadata quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumMember {
    /// Its `node.id`.
    pub id: i32,
    /// The number of log entries that the voter lacks.
    pub behind: i64,
    /// When the voter was last caught up, in milliseconds since 1970; absent if unknown.
    pub caught_up_ms: Option<i64>,
    /// When the leader last heard from it, by the leader's clock; absent if it never did.
    pub heard_ms: Option<i64>,
}

impl Client {
    /// All brokers that the cluster knows, by id.
    ///
    /// # Errors
    /// No broker answers.
    #[boxed]
    pub async fn brokers(&self) -> Result<Vec<Broker>, ClientError> {
        let request = DescribeClusterRequest::default()
            .with_include_fenced_brokers(true)
            .with_unknown_tagged_field(LEAVING_TAG, Bytes::new());
        let described = self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted("the cluster", answer.error_code, answer.error_message.as_deref())?;
            Ok(answer.brokers)
        });
        let mut brokers: Vec<_> = match described.await {
            Err(ClientError::Unsupported { .. }) => {
                let nodes = self.metadata(Some(&[])).await?.nodes.into_iter();
                nodes
                    .map(|Node { id, address, rack }| Broker {
                        id,
                        address,
                        rack,
                        serves: true,
                        leaving: None,
                    })
                    .collect()
            }
            described => described?
                .into_iter()
                .map(|broker| Broker {
                    id: broker.broker_id.0,
                    address: address(&broker.host, broker.port),
                    rack: broker.rack.map(|rack| rack.to_string()),
                    serves: !broker.is_fenced,
                    leaving: broker.unknown_tagged_fields.get(&LEAVING_TAG).and_then(|how| leaving(how)),
                })
                .collect(),
        };
        brokers.sort_by_key(|broker| broker.id);
        Ok(brokers)
    }

    /// The user's authorized operations on the cluster. Empty without Describe permission on the cluster.
    ///
    /// # Errors
    /// No broker responds, or the broker does not report the operations.
    #[boxed]
    pub async fn cluster_permissions(&self) -> Result<Vec<AclOperation>, ClientError> {
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        self.with_retries(|| async {
            let answer: DescribeClusterResponse =
                self.send_to_any(&InVersions(&request, 0..=2)).await?.decode()?;
            accepted("the cluster", answer.error_code, answer.error_message.as_deref())?;
            let bits = answer.cluster_authorized_operations;
            let operations = (0..i32::BITS - 1).filter(|bit| bits & (1 << bit) != 0);
            Ok(operations.filter_map(|bit| AclOperation::from_code(i8::try_from(bit).ok()?)).collect())
        })
        .await
    }

    /// The reassignments in progress.
    ///
    /// # Errors
    /// The request fails, for example because the user lacks the required permission.
    #[boxed]
    pub async fn reassignments(&self) -> Result<Vec<Reassigned>, ClientError> {
        let request = ListPartitionReassignmentsRequest::default().with_topics(None);
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted("reassignments", answer.error_code, answer.error_message.as_deref())?;
            let ids = |nodes: &[BrokerId]| nodes.iter().map(|node| node.0).collect();
            let moves = answer.topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| Reassigned {
                    partition: TopicPartition::new(topic.name.as_str(), partition.partition_index),
                    target: (partition.replicas.iter())
                        .filter(|node| !partition.removing_replicas.contains(node))
                        .map(|node| node.0)
                        .collect(),
                    adding: ids(&partition.adding_replicas),
                    removing: ids(&partition.removing_replicas),
                })
            });
            Ok(moves.collect())
        })
        .await
    }

    /// The metadata quorum.
    ///
    /// # Errors
    /// The user may not describe the quorum, or the quorum has no leader until the timeout.
    #[boxed]
    pub async fn quorum(&self) -> Result<Quorum, ClientError> {
        let (found, _) = self.describe_quorum().await?;
        let end = found.current_voters.iter().map(|voter| voter.log_end_offset).max().unwrap_or(0);
        let voters = found.current_voters.iter().map(|voter| QuorumMember {
            id: voter.replica_id.0,
            behind: end - voter.log_end_offset.max(0),
            caught_up_ms: Some(voter.last_caught_up_timestamp).filter(|ms| *ms >= 0),
            heard_ms: Some(voter.last_fetch_timestamp).filter(|ms| *ms >= 0),
        });
        Ok(Quorum { leader: found.leader_id.0, voters: voters.collect() })
    }

    /// The state of the metadata log, and the listeners of its voters.
    pub(crate) async fn describe_quorum(
        &self,
    ) -> Result<(quorum_response::PartitionData, Vec<quorum_response::Node>), ClientError> {
        let topic = TopicData::default()
            .with_topic_name(topic_name(METADATA_TOPIC))
            .with_partitions(vec![PartitionData::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let what = "the metadata quorum";
        self.with_retries(|| async {
            let answer = self.any(&request).await?;
            accepted(what, answer.error_code, answer.error_message.as_deref())?;
            let found = answer.topics.into_iter().flat_map(|topic| topic.partitions).next();
            let found = found.ok_or_else(|| ClientError::Missing(what.to_owned()))?;
            accepted(what, found.error_code, found.error_message.as_deref())?;
            Ok((found, answer.nodes))
        })
        .await
    }

    /// The size of each topic that the user may describe, summed over all live brokers.
    ///
    /// # Errors
    /// A broker does not report its sizes.
    #[boxed]
    pub async fn sizes(&self) -> Result<BTreeMap<String, i64>, ClientError> {
        let mut sizes = BTreeMap::new();
        for (place, bytes) in self.sizes_of(None).await? {
            *sizes.entry(place.topic).or_default() += bytes;
        }
        Ok(sizes)
    }

    /// The bytes of each of these partitions, on all live brokers together.
    ///
    /// # Errors
    /// A broker does not report its sizes.
    #[boxed]
    pub async fn partition_sizes(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        self.sizes_of(Some(partitions)).await
    }

    async fn sizes_of(
        &self,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        let mut sizes = BTreeMap::new();
        for (partition, bytes) in self.replica_sizes(partitions).await?.into_values().flatten() {
            *sizes.entry(partition).or_default() += bytes;
        }
        Ok(sizes)
    }

    /// For each live broker, the bytes of its replicas of these partitions, or of all partitions.
    ///
    /// # Errors
    /// A broker does not respond, or the user lacks the Describe permission on the cluster.
    #[boxed]
    pub async fn replica_sizes(
        &self,
        partitions: Option<&[TopicPartition]>,
    ) -> Result<BTreeMap<i32, Vec<(TopicPartition, i64)>>, ClientError> {
        let topics = partitions.map(|partitions| {
            let topics = by_topic(partitions).into_iter();
            let topics = topics.map(|(name, indexes)| {
                DescribableLogDirTopic::default().with_topic(topic_name(name)).with_partitions(indexes)
            });
            topics.collect()
        });
        let request = DescribeLogDirsRequest::default().with_topics(topics);
        self.with_retries(|| async {
            let mut sizes = BTreeMap::new();
            for (node, answer) in self.each(&request).await? {
                let answer = answer?;
                accepted(format_args!("log directories of node {node}"), answer.error_code, None)?;
                let mut replicas = Vec::new();
                for dir in answer.results {
                    accepted(format_args!("{} of node {node}", &*dir.log_dir), dir.error_code, None)?;
                    for topic in dir.topics {
                        for partition in topic.partitions {
                            let place = TopicPartition::new(topic.name.as_str(), partition.partition_index);
                            replicas.push((place, partition.partition_size));
                        }
                    }
                }
                sizes.insert(node, replicas);
            }
            Ok(sizes)
        })
        .await
    }
}

/// Parses the state of a leaving broker. A later release may report unknown states.
fn leaving(how: &[u8]) -> Option<&'static str> {
    LEAVING.into_iter().find(|known| known.as_bytes() == how)
}
