//! Transactions as their coordinators and their partitions report them, and the ways to end one (KIP-664).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_runtime::boxed;
use futures::future::join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::describe_producers_response::ProducerState;
use kafka_protocol::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use kafka_protocol::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, FindCoordinatorRequest, InitProducerIdRequest,
    ListTransactionsRequest, ProducerId, TransactionalId, WriteTxnMarkersRequest,
};
use kafka_protocol::protocol::StrBytes;

use crate::client::{Client, topic_name};
use crate::error::{ClientError, accepted};
use crate::metadata::{TopicPartition, address};
use crate::offsets::by_topic;

/// The states of a transactional id, as Kafka spells them.
pub const TRANSACTION_STATES: [&str; 8] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "CompleteCommit",
    "CompleteAbort",
    "PrepareEpochFence",
    "Dead",
];

/// The key type of a transactional id in FindCoordinator.
const TRANSACTION_KEY: i8 = 1;
/// Partitions in one DescribeProducers request.
const PARTITIONS_PER_REQUEST: usize = 2000;
/// Transactional ids that are described concurrently.
const CONCURRENT_DESCRIPTIONS: usize = 8;

/// Selects transactional ids. The default selects all of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionFilter {
    /// Any of these [`TRANSACTION_STATES`].
    pub states: Vec<String>,
    /// Any of these producer ids.
    pub producer_ids: Vec<i64>,
    /// Only ids whose most recent transaction started longer ago than this.
    pub older_than: Option<Duration>,
    /// A regular expression that the whole id must match.
    pub id_pattern: Option<String>,
}

/// A transactional id in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedTransaction {
    /// The transactional id.
    pub id: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
    /// The current producer id.
    pub producer_id: i64,
    /// One of [`TRANSACTION_STATES`].
    pub state: String,
}

/// The state of a transactional id at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The transactional id.
    pub id: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
    /// The current producer id.
    pub producer_id: i64,
    /// The current producer epoch.
    pub producer_epoch: i16,
    /// One of [`TRANSACTION_STATES`].
    pub state: String,
    /// The producer's `transaction.timeout.ms`.
    pub timeout_ms: i32,
    /// When the most recent transaction started, in milliseconds since 1970.
    pub started_ms: Option<i64>,
    /// The partitions of the open transaction that the user may describe.
    pub partitions: Vec<TopicPartition>,
}

/// An idempotent or transactional producer that a partition remembers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionProducer {
    /// The partition.
    pub partition: TopicPartition,
    /// The producer id.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i32,
    /// The sequence number of the producer's last record, or -1.
    pub last_sequence: i32,
    /// The timestamp of the producer's last record or marker, in milliseconds since 1970, or -1.
    pub last_timestamp_ms: i64,
    /// The epoch of the coordinator that wrote the last marker, or -1.
    pub coordinator_epoch: i32,
    /// The first offset of the producer's open transaction.
    pub transaction_start: Option<i64>,
}

impl Client {
    /// The transactional ids of all live brokers that match `filter` and that the user may describe, sorted by id.
    ///
    /// # Errors
    /// A broker does not respond, or rejects the filter.
    #[boxed]
    pub async fn transactions(
        &self,
        filter: &TransactionFilter,
    ) -> Result<Vec<ListedTransaction>, ClientError> {
        let older_than_ms = filter.older_than.map(|age| i64::try_from(age.as_millis()).unwrap_or(i64::MAX));
        let request = ListTransactionsRequest::default()
            .with_state_filters(filter.states.iter().cloned().map(StrBytes::from_string).collect())
            .with_producer_id_filters(filter.producer_ids.iter().copied().map(ProducerId).collect())
            .with_duration_filter(older_than_ms.unwrap_or(-1))
            .with_transactional_id_pattern(filter.id_pattern.clone().map(StrBytes::from_string));
        self.with_retries(|| async {
            let mut listed = Vec::new();
            for (node, response) in self.each(&request).await? {
                let response = response?;
                let what = format!("transactions of broker {node}");
                accepted(&what, response.error_code, None)?;
                if let Some(state) = response.unknown_state_filters.first() {
                    let message = format!("'{}' is not a transaction state", state.as_str());
                    accepted(&what, ResponseError::InvalidRequest.code(), Some(&message))?;
                }
                listed.extend(response.transaction_states.into_iter().map(|found| ListedTransaction {
                    id: found.transactional_id.to_string(),
                    coordinator: node,
                    producer_id: found.producer_id.0,
                    state: found.transaction_state.to_string(),
                }));
            }
            listed.sort_by(|one, other| one.id.cmp(&other.id));
            // While a coordinator moves, two brokers can list the same id.
            listed.dedup_by(|one, other| one.id == other.id);
            Ok(listed)
        })
        .await
    }

    /// Describes a transactional id.
    ///
    /// # Errors
    /// The id does not exist, or the user may not describe it.
    #[boxed]
    pub async fn describe_transaction(&self, id: &str) -> Result<Transaction, ClientError> {
        let request =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![transactional_id(id)]);
        self.with_retries(|| async {
            let (coordinator, address) = self.transaction_coordinator(id).await?;
            let found = self.to(&address, &request).await?.transaction_states.into_iter().next();
            let found = found.ok_or_else(|| ClientError::Missing(about(id)))?;
            accepted(about(id), found.error_code, None)?;
            let mut partitions = Vec::new();
            for topic in &found.topics {
                let name = topic.topic.as_str();
                partitions.extend(topic.partitions.iter().map(|index| TopicPartition::new(name, *index)));
            }
            partitions.sort();
            Ok(Transaction {
                id: id.to_owned(),
                coordinator,
                producer_id: found.producer_id.0,
                producer_epoch: found.producer_epoch,
                state: found.transaction_state.to_string(),
                timeout_ms: found.transaction_timeout_ms,
                started_ms: Some(found.transaction_start_time_ms).filter(|ms| *ms >= 0),
                partitions,
            })
        })
        .await
    }

    /// Describes several transactional ids, in their order. Ids that do not exist, for example because they have just expired, are
    /// omitted.
    ///
    /// # Errors
    /// A coordinator does not respond, or the user may not describe an id.
    #[boxed]
    pub async fn describe_transactions(&self, ids: &[String]) -> Result<Vec<Transaction>, ClientError> {
        let queries: Vec<_> = ids.iter().map(|id| self.transaction_if_present(id)).collect();
        let found: Vec<_> = stream::iter(queries).buffered(CONCURRENT_DESCRIPTIONS).try_collect().await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn transaction_if_present(&self, id: &str) -> Result<Option<Transaction>, ClientError> {
        match self.describe_transaction(id).await {
            Err(error) if error.code() == Some(ResponseError::TransactionalIdNotFound) => Ok(None),
            described => described.map(Some),
        }
    }

    /// The producers that the leaders of these partitions remember, sorted by partition and producer id.
    ///
    /// # Errors
    /// A partition does not exist or has no leader, or the user may not read its topic.
    #[boxed]
    pub async fn producers(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<PartitionProducer>, ClientError> {
        let mut producers = Vec::new();
        for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
            producers.extend(self.with_retries(|| self.query_producers(chunk)).await?);
        }
        producers.sort_by(|a, b| (&a.partition, a.producer_id).cmp(&(&b.partition, b.producer_id)));
        Ok(producers)
    }

    async fn query_producers(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<Vec<PartitionProducer>, ClientError> {
        let by_leader = self.by_leader(partitions).await?;
        let queries = by_leader.iter().map(|(leader, partitions)| async move {
            let topics = by_topic(partitions).into_iter().map(|(name, indexes)| {
                TopicRequest::default().with_name(topic_name(name)).with_partition_indexes(indexes)
            });
            let request = DescribeProducersRequest::default().with_topics(topics.collect());
            self.at(*leader, &request).await
        });
        let mut producers = Vec::new();
        for response in join_all(queries).await {
            for topic in response?.topics {
                for found in &topic.partitions {
                    let partition = TopicPartition::new(topic.name.as_str(), found.partition_index);
                    accepted(&partition, found.error_code, found.error_message.as_deref())?;
                    producers.extend(found.active_producers.iter().map(|state| producer(&partition, state)));
                }
            }
        }
        Ok(producers)
    }

    /// The open transactions in these partitions that no coordinator will end, among those whose last write was at or before
    /// `idle_since_ms`. A transaction whose transactional id the user may not describe is reported too.
    ///
    /// # Errors
    /// A leader or a coordinator does not respond, or the user may not read a topic.
    #[boxed]
    pub async fn hanging_transactions(
        &self,
        partitions: &[TopicPartition],
        idle_since_ms: i64,
    ) -> Result<Vec<PartitionProducer>, ClientError> {
        let mut open = self.producers(partitions).await?;
        open.retain(|it| it.transaction_start.is_some() && it.last_timestamp_ms <= idle_since_ms);
        let coordinated = self.transactions_of(&open).await?;
        open.retain(|it| {
            !coordinated.get(&it.producer_id).is_some_and(|known| known.partitions.contains(&it.partition))
        });
        // A transaction that ended between the two queries is unknown to its coordinator, but it does not hang.
        let suspects: BTreeSet<_> = open.iter().map(|it| it.partition.clone()).collect();
        let again = self.producers(&Vec::from_iter(suspects)).await?;
        let still_open: BTreeSet<_> =
            again.iter().map(|it| (&it.partition, it.producer_id, it.transaction_start)).collect();
        open.retain(|it| still_open.contains(&(&it.partition, it.producer_id, it.transaction_start)));
        Ok(open)
    }

    /// The transactional ids of these producers, by producer id. Producers that no coordinator knows are omitted.
    ///
    /// # Errors
    /// A coordinator does not respond.
    #[boxed]
    pub async fn transactions_of(
        &self,
        producers: &[PartitionProducer],
    ) -> Result<BTreeMap<i64, Transaction>, ClientError> {
        let producer_ids: BTreeSet<i64> = producers.iter().map(|it| it.producer_id).collect();
        if producer_ids.is_empty() {
            return Ok(BTreeMap::new());
        }
        let filter =
            TransactionFilter { producer_ids: Vec::from_iter(producer_ids), ..TransactionFilter::default() };
        let ids: Vec<String> = self.transactions(&filter).await?.into_iter().map(|it| it.id).collect();
        let described = self.describe_transactions(&ids).await?;
        Ok(described.into_iter().map(|it| (it.producer_id, it)).collect())
    }

    /// Writes an abort marker for the producer's open transaction into its partition, without involving the coordinator. This is safe
    /// only for a hanging transaction: a coordinator could still commit the other partitions of any other transaction.
    ///
    /// # Errors
    /// The user lacks the Alter permission on the cluster, or the producer's epoch has changed.
    #[boxed]
    pub async fn abort_transaction(&self, producer: &PartitionProducer) -> Result<(), ClientError> {
        let partition = &producer.partition;
        let topic = WritableTxnMarkerTopic::default()
            .with_name(topic_name(&partition.topic))
            .with_partition_indexes(vec![partition.partition]);
        let marker = WritableTxnMarker::default()
            .with_producer_id(ProducerId(producer.producer_id))
            .with_producer_epoch(i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX))
            .with_coordinator_epoch(producer.coordinator_epoch.max(0))
            .with_transaction_result(false)
            .with_topics(vec![topic]);
        let request = WriteTxnMarkersRequest::default().with_markers(vec![marker]);
        self.with_retries(|| async {
            let leaders = self.by_leader(std::slice::from_ref(partition)).await?;
            let leader = leaders.keys().next().copied().unwrap_or_default();
            let response = self.at(leader, &request).await?;
            let topic = response.markers.first().and_then(|marker| marker.topics.first());
            let result = topic.and_then(|topic| topic.partitions.first());
            let result = result.ok_or_else(|| ClientError::Missing(partition.to_string()))?;
            accepted(partition, result.error_code, None)
        })
        .await
    }

    /// Fences the producer of a transactional id, so that the coordinator aborts its open transaction in all partitions.
    ///
    /// # Errors
    /// The user lacks the Write permission on the transactional id.
    #[boxed]
    pub async fn terminate_transaction(&self, transaction: &Transaction) -> Result<(), ClientError> {
        let id = &transaction.id;
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(transactional_id(id)))
            .with_transaction_timeout_ms(transaction.timeout_ms);
        self.with_retries(|| async {
            let (_, address) = self.transaction_coordinator(id).await?;
            let code = self.to(&address, &request).await?.error_code;
            if code == ResponseError::ConcurrentTransactions.code() {
                // The coordinator is writing the abort markers. Kafka's code for this is not marked as retriable.
                let message = "the coordinator has not finished aborting the transaction";
                return accepted(about(id), ResponseError::RequestTimedOut.code(), Some(message));
            }
            accepted(about(id), code, None)
        })
        .await
    }

    /// The node id and the address of the coordinator.
    ///
    /// # Errors
    /// The coordinator is not available, or the user may not describe the transactional id.
    #[boxed]
    pub async fn transaction_coordinator(&self, id: &str) -> Result<(i32, String), ClientError> {
        let request = FindCoordinatorRequest::default()
            .with_key(StrBytes::from_string(id.to_owned()))
            .with_key_type(TRANSACTION_KEY);
        let response = self.any(&request).await?;
        let what = format!("the coordinator of {}", about(id));
        accepted(what, response.error_code, response.error_message.as_deref())?;
        Ok((response.node_id.0, address(&response.host, response.port)))
    }
}

fn producer(partition: &TopicPartition, state: &ProducerState) -> PartitionProducer {
    PartitionProducer {
        partition: partition.clone(),
        producer_id: state.producer_id.0,
        producer_epoch: state.producer_epoch,
        last_sequence: state.last_sequence,
        last_timestamp_ms: state.last_timestamp,
        coordinator_epoch: state.coordinator_epoch,
        transaction_start: Some(state.current_txn_start_offset).filter(|offset| *offset >= 0),
    }
}

fn transactional_id(id: &str) -> TransactionalId {
    TransactionalId(StrBytes::from_string(id.to_owned()))
}

fn about(id: &str) -> String {
    format!("transactional id '{id}'")
}
