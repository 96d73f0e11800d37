//! DescribeProducers (KIP-664): the idempotent producers that a partition remembers, and which of them have a transaction open.
//!
//! `kafka-transactions.sh find-hanging --broker-id` queries a broker about every partition that lists it as a replica. Followers hold no
//! state here, so they forward the query to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_partition::{LookupError, ProducerView};
use aquifer_server::handler::{Answer, ApiError, Call};
use aquifer_server::view;
use aquifer_types::NodeId;
use futures::{StreamExt, stream};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_producers_response::{
    PartitionResponse, ProducerState, TopicResponse,
};
use kafka_protocol::messages::{DescribeProducersRequest, DescribeProducersResponse, ProducerId, TopicName};
use tokio::time::{Instant, timeout_at};

/// Partitions of one request that are queried concurrently.
const CONCURRENT_QUERIES: usize = 16;
/// How long a request waits for other brokers in all. Clients time out after 30 s by default.
const FORWARD_LIMIT: Duration = Duration::from_secs(20);

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: DescribeProducersRequest| async move {
        // A partition that is named repeatedly is queried once.
        let mut asked: BTreeMap<TopicName, BTreeSet<i32>> = BTreeMap::new();
        for topic in request.topics {
            asked.entry(topic.name).or_default().extend(topic.partition_indexes);
        }
        let deadline = Instant::now() + FORWARD_LIMIT;
        let mut topics = Vec::with_capacity(asked.len());
        for (name, indexes) in asked {
            let (call, topic) = (call.clone(), name.clone());
            let queries = stream::iter(indexes)
                .map(move |index| describe(call.clone(), topic.clone(), index, deadline));
            let partitions = queries.buffered(CONCURRENT_QUERIES).collect().await;
            topics.push(TopicResponse::default().with_name(name).with_partitions(partitions));
        }
        DescribeProducersResponse::default().with_topics(topics)
    })
}

async fn describe(call: Arc<Call>, topic: TopicName, index: i32, deadline: Instant) -> PartitionResponse {
    let response = PartitionResponse::default().with_partition_index(index);
    match producers(&call, &topic, index, deadline).await {
        Ok(producers) => response
            .with_error_message(None)
            .with_active_producers(producers.into_iter().map(state).collect()),
        Err(failure) => response.with_error_code(failure.code).with_error_message(failure.text()),
    }
}

async fn producers(
    call: &Call,
    topic: &str,
    index: i32,
    deadline: Instant,
) -> Result<Vec<ProducerView>, ApiError> {
    call.allow(Operation::Read, Resource::Topic(topic))?;
    let services = call.services();
    let leader = match services.partitions.get_by_name(topic, index) {
        Ok(partition) => return Ok(partition.producers()),
        Err(LookupError::NotLeader { leader: Some(leader), .. }) if is_replica(call, topic, index) => leader,
        Err(error) => return Err(error.into()),
    };
    match timeout_at(deadline, services.transactions.producers_at(leader, topic, index)).await {
        Ok(forwarded) => forwarded.map_err(|reason| unanswered(leader, &reason)),
        Err(_) => Err(unanswered(leader, "the query timed out")),
    }
}

fn unanswered(leader: NodeId, reason: &str) -> ApiError {
    let message = format!("Could not get the producers from the partition leader, broker {leader}: {reason}");
    ApiError::new(Code::NotLeaderOrFollower, message)
}

fn state(producer: ProducerView) -> ProducerState {
    ProducerState::default()
        .with_producer_id(ProducerId(producer.producer_id))
        .with_producer_epoch(i32::from(producer.producer_epoch))
        .with_last_sequence(producer.last_sequence)
        .with_last_timestamp(producer.last_timestamp_ms)
        .with_coordinator_epoch(producer.coordinator_epoch)
        .with_current_txn_start_offset(producer.transaction_start.unwrap_or(-1))
}

/// Whether clients see this broker as a replica of the partition.
fn is_replica(call: &Call, topic: &str, index: i32) -> bool {
    let (image, node) = (call.image(), call.config().node);
    view::find_partition(&image, topic, index)
        .is_ok_and(|(topic, partition)| view::is_replica(&image, topic, partition, node))
}
