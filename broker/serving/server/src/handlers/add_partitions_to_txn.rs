//! AddPartitionsToTxn: adds partitions to a transaction. Clients name one transaction. From version 4 on, brokers name several,
//! and can request verification only.

use aquifer_access::{Operation, Resource};
use aquifer_transactions::{Partitions, Producer, TransactionError};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use kafka_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

use super::transactional;
use crate::call::{Answer, Call};
use crate::errors::NONE;
use crate::lists::{distinct, join_bounded};
use crate::view::{self, topic_name};

/// From this version on, only brokers send the request, and it can name several transactions.
const BROKERS_FROM: i16 = 4;
/// From this version on, clients know PRODUCER_FENCED.
const FENCED_FROM: i16 = 2;

pub(super) fn handle(call: Call) -> Answer {
    call.later(|call, request: AddPartitionsToTxnRequest| async move {
        let response = AddPartitionsToTxnResponse::default();
        if call.version < BROKERS_FROM {
            let transaction = AddPartitionsToTxnTransaction::default()
                .with_transactional_id(request.v3_and_below_transactional_id)
                .with_producer_id(request.v3_and_below_producer_id)
                .with_producer_epoch(request.v3_and_below_producer_epoch)
                .with_topics(request.v3_and_below_topics);
            return response.with_results_by_topic_v3_and_below(add(&call, &transaction).await);
        }
        if let Err(failure) = call.allow(Operation::ClusterAction, Resource::Cluster) {
            return response.with_error_code(failure.code);
        }
        let transactions = distinct(request.transactions, |asked| asked.transactional_id.clone());
        let results = transactions.map(|asked| {
            let call = call.clone();
            async move {
                let topics = add(&call, &asked).await;
                AddPartitionsToTxnResult::default()
                    .with_transactional_id(asked.transactional_id)
                    .with_topic_results(topics)
            }
        });
        response.with_results_by_transaction(join_bounded(results.collect()).await)
    })
}

/// Adds all partitions or none. Returns an error code for each partition.
async fn add(call: &Call, asked: &AddPartitionsToTxnTransaction) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = asked.topics.iter().map(|topic| (&topic.name, topic.partitions.as_slice()));
    let partitions = transactional::partitions(topics);
    let id = asked.transactional_id.as_str();
    let is_client = call.version < BROKERS_FROM;
    let admitted = match is_client {
        true => call.allow(Operation::Write, Resource::TransactionalId(id)),
        false => Ok(()),
    };
    let transactions = match admitted.and_then(|()| call.transactions()) {
        Ok(transactions) => transactions,
        Err(failure) => return results(&partitions, |_, _| failure.code),
    };
    let refusal = |topic: &str, index: i32| refusal(call, is_client, topic, index);
    if partitions.iter().any(|(topic, indexes)| indexes.iter().any(|index| refusal(topic, *index).is_some()))
    {
        return results(&partitions, |topic, index| {
            refusal(topic, index).unwrap_or(Code::OperationNotAttempted).code()
        });
    }
    let image = call.image();
    if partitions.keys().any(|topic| image.topic_by_name(topic).is_some_and(|topic| !topic.is_writable())) {
        // Every client retries this error, so the transaction continues when the link's topics are promoted.
        return results(&partitions, |_, _| Code::ConcurrentTransactions.code());
    }
    let producer = Producer { id: asked.producer_id.0, epoch: asked.producer_epoch };
    let code = |result: Result<(), TransactionError>| {
        result.map_or_else(|error| transactional::code(error, call.version >= FENCED_FROM), |()| NONE)
    };
    if !asked.verify_only {
        let code = code(transactions.join(id, producer, partitions.clone()).await);
        return results(&partitions, |_, _| code);
    }
    let mut verified = Partitions::new();
    for (topic, index) in each(&partitions) {
        let one = Partitions::from([(topic.to_owned(), [index].into())]);
        match transactions.admit(id, producer, one, false).await {
            Ok(_) => drop(verified.entry(topic.to_owned()).or_default().insert(index)),
            Err(TransactionError::Abortable) => {}
            Err(error) => return results(&partitions, |_, _| code(Err(error))),
        }
    }
    results(&partitions, |topic, index| {
        let is_in = verified.get(topic).is_some_and(|indexes| indexes.contains(&index));
        code(if is_in { Ok(()) } else { Err(TransactionError::Abortable) })
    })
}

/// Why a partition cannot be part of any transaction of the caller.
fn refusal(call: &Call, is_client: bool, topic: &str, index: i32) -> Option<Code> {
    if is_client
        && (view::is_internal(topic) || call.allow(Operation::Write, Resource::Topic(topic)).is_err())
    {
        return Some(Code::TopicAuthorizationFailed);
    }
    let exists = view::find_partition(&call.context.image(), topic, index).is_ok();
    (!exists).then_some(Code::UnknownTopicOrPartition)
}

fn each(partitions: &Partitions) -> impl Iterator<Item = (&str, i32)> {
    partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(|index| (topic.as_str(), *index)))
}

fn results(partitions: &Partitions, code: impl Fn(&str, i32) -> i16) -> Vec<AddPartitionsToTxnTopicResult> {
    let topics = partitions.iter().map(|(topic, indexes)| {
        let results = indexes.iter().map(|index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(*index)
                .with_partition_error_code(code(topic, *index))
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic_name(topic))
            .with_results_by_partition(results.collect())
    });
    topics.collect()
}
