//! DescribeTransactions (KIP-664): the state of each transaction.

use aquifer_access::{Operation, Resource};
use aquifer_server::handler::{Answer, Call, distinct, join_bounded, text, topic_name, transaction_code};
use aquifer_transactions::Transaction;
use kafka_protocol::messages::describe_transactions_response::{TopicData, TransactionState};
use kafka_protocol::messages::{
    DescribeTransactionsRequest, DescribeTransactionsResponse, ProducerId, TransactionalId,
};

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: DescribeTransactionsRequest| async move {
        let states = distinct(request.transactional_ids, TransactionalId::clone).map(|id| {
            let call = call.clone();
            async move {
                let state = TransactionState::default();
                let state = match describe(&call, &id).await {
                    Ok(transaction) => fill(&call, state, transaction),
                    Err(code) => state.with_error_code(code),
                };
                state.with_transactional_id(id)
            }
        });
        DescribeTransactionsResponse::default().with_transaction_states(join_bounded(states.collect()).await)
    })
}

async fn describe(call: &Call, id: &str) -> Result<Transaction, i16> {
    let allowed =
        call.allow(Operation::Describe, Resource::TransactionalId(id)).and_then(|()| call.transactions());
    let transactions = allowed.map_err(|failure| failure.code)?;
    transactions.describe(id).await.map_err(transaction_code)
}

fn fill(call: &Call, state: TransactionState, transaction: Transaction) -> TransactionState {
    let visible = transaction.partitions.into_iter();
    let visible = visible.filter(|(topic, _)| call.may(Operation::Describe, Resource::Topic(topic)));
    let topics = visible.map(|(topic, indexes)| {
        TopicData::default().with_topic(topic_name(&topic)).with_partitions(indexes.into_iter().collect())
    });
    state
        .with_transaction_state(text(transaction.phase.name()))
        .with_transaction_timeout_ms(transaction.timeout_ms)
        .with_transaction_start_time_ms(transaction.started_ms)
        .with_producer_id(ProducerId(transaction.producer.id))
        .with_producer_epoch(transaction.producer.epoch)
        .with_topics(topics.collect())
}
