//! The five APIs with which Kafka's brokers call the share coordinator. They need ClusterAction.
//!
//! Aquifer's brokers use the internal port instead. These handlers serve tools, and only for the share partitions that this broker
//! coordinates.

use std::sync::Arc;

use aquifer_access::{Operation, Resource};
use aquifer_server::handler::{Answer, ApiError, Call, join_bounded};
use aquifer_share_state::{
    DeliveryState, ShareKey, ShareStateError, ShareStates, StateBatch, StateSummary, StateWrite,
};
use aquifer_types::TopicId;
use kafka_protocol::messages::{
    DeleteShareGroupStateRequest, DeleteShareGroupStateResponse, InitializeShareGroupStateRequest,
    InitializeShareGroupStateResponse, ReadShareGroupStateRequest, ReadShareGroupStateResponse,
    ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse, WriteShareGroupStateRequest,
    WriteShareGroupStateResponse, delete_share_group_state_response as delete_response,
    initialize_share_group_state_response as initialize_response,
    read_share_group_state_response as read_response,
    read_share_group_state_summary_response as summary_response,
    write_share_group_state_request as write_request, write_share_group_state_response as write_response,
};
use uuid::Uuid;

use super::{error_fields, state_error};

/// Topics, each with an index and a value for each of its partitions.
type Topics<T> = Vec<(Uuid, Vec<(i32, T)>)>;

/// Converts the topics of a request. `$value` computes the argument for each `$partition`.
macro_rules! arguments {
    ($request:ident, |$partition:ident| $value:expr) => {{
        let mut topics = Vec::new();
        for topic in &$request.topics {
            let partitions = topic.partitions.iter().map(|$partition| ($partition.partition, $value));
            topics.push((topic.topic_id, partitions.collect::<Vec<_>>()));
        }
        topics
    }};
}

/// Builds the topics of a response. `$fill` sets the further fields of `$partition` from the `$value` of a successful call.
macro_rules! results {
    ($results:expr, $module:ident :: $topic:ident $(, |$partition:ident, $value:ident| $fill:block)?) => {{
        let mut topics = Vec::new();
        for (topic_id, results) in $results {
            let mut topic = <$module::$topic>::default();
            for (index, result) in results {
                let mut response = <$module::PartitionResult>::default();
                (response.error_code, response.error_message) = error_fields(result.as_ref().err().cloned());
                response.partition = index;
                $(if let Ok($value) = result {
                    let $partition = &mut response;
                    $fill
                })?
                topic.partitions.push(response);
            }
            topic.topic_id = topic_id;
            topics.push(topic);
        }
        topics
    }};
}

pub(crate) fn initialize(call: Call) -> Answer {
    call.later(|call, request: InitializeShareGroupStateRequest| async move {
        let topics = arguments!(request, |partition| (partition.state_epoch, partition.start_offset));
        let results = run(&call, &request.group_id, topics, |states, key, (epoch, offset)| async move {
            states.initialize(&key, epoch, offset).await
        });
        let results = results!(results.await, initialize_response::InitializeStateResult);
        InitializeShareGroupStateResponse::default().with_results(results)
    })
}

pub(crate) fn read(call: Call) -> Answer {
    call.later(|call, request: ReadShareGroupStateRequest| async move {
        let topics = arguments!(request, |partition| partition.leader_epoch);
        let results = run(&call, &request.group_id, topics, |states, key, epoch| async move {
            states.read(&key, epoch).await
        });
        let results = results!(results.await, read_response::ReadStateResult, |partition, state| {
            (partition.state_epoch, partition.start_offset) = (state.state_epoch, state.start_offset);
            partition.state_batches = state.batches.into_iter().map(wire_batch).collect();
        });
        ReadShareGroupStateResponse::default().with_results(results)
    })
}

pub(crate) fn write(call: Call) -> Answer {
    call.later(|call, request: WriteShareGroupStateRequest| async move {
        let topics = arguments!(request, |partition| state_write(partition));
        let results =
            run(&call, &request.group_id, topics, |states, key, write: Option<StateWrite>| async move {
                states.write_external(&key, write.ok_or(ShareStateError::InvalidRequest)?).await
            });
        WriteShareGroupStateResponse::default()
            .with_results(results!(results.await, write_response::WriteStateResult))
    })
}

pub(crate) fn delete(call: Call) -> Answer {
    call.later(|call, request: DeleteShareGroupStateRequest| async move {
        let topics = arguments!(request, |partition| ());
        let results =
            run(&call, &request.group_id, topics, |states, key, ()| async move { states.delete(&key).await });
        DeleteShareGroupStateResponse::default()
            .with_results(results!(results.await, delete_response::DeleteStateResult))
    })
}

pub(crate) fn summary(call: Call) -> Answer {
    const UNINITIALIZED: StateSummary =
        StateSummary { state_epoch: 0, leader_epoch: 0, start_offset: -1, delivery_complete_count: -1 };
    call.later(|call, request: ReadShareGroupStateSummaryRequest| async move {
        let topics = arguments!(request, |partition| ());
        let results =
            run(
                &call,
                &request.group_id,
                topics,
                |states, key, ()| async move { states.summary(&key).await },
            );
        let results =
            results!(results.await, summary_response::ReadStateSummaryResult, |partition, summary| {
                let summary = summary.unwrap_or(UNINITIALIZED);
                partition.state_epoch = summary.state_epoch;
                partition.leader_epoch = summary.leader_epoch.max(0);
                partition.start_offset = summary.start_offset;
                partition.delivery_complete_count = summary.delivery_complete_count;
            });
        ReadShareGroupStateSummaryResponse::default().with_results(results)
    })
}

/// Authorizes the request, and performs `operation` for each partition.
async fn run<A, T, F>(
    call: &Call,
    group_id: &str,
    topics: Topics<A>,
    operation: impl Fn(ShareStates, ShareKey, A) -> F,
) -> Topics<Result<T, ApiError>>
where
    T: Send,
    F: Future<Output = Result<T, ShareStateError>> + Send,
{
    let allowed = call.allow(Operation::ClusterAction, Resource::Cluster);
    // Kafka answers an incomplete request with no results.
    if allowed.is_ok() && (group_id.is_empty() || topics.iter().any(|(_, partitions)| partitions.is_empty()))
    {
        return Vec::new();
    }
    let states = call.services().share_states.local();
    let group: Arc<str> = group_id.into();
    let mut results = Vec::with_capacity(topics.len());
    for (topic_id, partitions) in topics {
        let mut calls = Vec::with_capacity(partitions.len());
        for (index, argument) in partitions {
            let key = ShareKey::new(group.clone(), TopicId(topic_id), index);
            let (allowed, outcome) = (allowed.clone(), operation(states.clone(), key, argument));
            calls.push(async move {
                match allowed {
                    Ok(()) => (index, outcome.await.map_err(state_error)),
                    Err(denied) => (index, Err(denied)),
                }
            });
        }
        results.push((topic_id, join_bounded(calls).await));
    }
    results
}

/// `None` if a batch has an unknown delivery state.
fn state_write(partition: &write_request::PartitionData) -> Option<StateWrite> {
    let batches = partition.state_batches.iter().map(|batch| {
        Some(StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            state: DeliveryState::from_code(batch.delivery_state)?,
            delivery_count: batch.delivery_count,
        })
    });
    Some(StateWrite {
        state_epoch: partition.state_epoch,
        leader_epoch: partition.leader_epoch,
        start_offset: partition.start_offset,
        delivery_complete_count: partition.delivery_complete_count,
        batches: batches.collect::<Option<_>>()?,
    })
}

fn wire_batch(batch: StateBatch) -> read_response::StateBatch {
    read_response::StateBatch::default()
        .with_first_offset(batch.first_offset)
        .with_last_offset(batch.last_offset)
        .with_delivery_state(batch.state.code())
        .with_delivery_count(batch.delivery_count)
}
