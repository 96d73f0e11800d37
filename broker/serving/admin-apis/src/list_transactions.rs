//! ListTransactions (KIP-664): the transactional ids that this broker coordinates.

use aquifer_access::{Operation, Resource};
use aquifer_server::handler::{Answer, Call, text, transaction_code};
use aquifer_transactions::{ListedTransaction, Phase};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{
    ListTransactionsRequest, ListTransactionsResponse, ProducerId, TransactionalId,
};
use regex::{Regex, RegexBuilder};

/// The memory limit of a request's compiled pattern.
const PATTERN_BYTES: usize = 1 << 20;

/// Kafka's transaction states that this broker never reports, because it passes through them instantly.
const TRANSIENT: [&str; 2] = ["Dead", "PrepareEpochFence"];

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: ListTransactionsRequest| async move {
        let response = ListTransactionsResponse::default();
        let filter = match Filter::new(&request, call.services().clock.wall_ms()) {
            Ok(filter) => filter,
            Err(code) => return response.with_error_code(code.code()),
        };
        let listed = match call.transactions() {
            Ok(transactions) => transactions.list().await,
            // The feature level does not enable transactions yet, so there are none.
            Err(_) => Ok(Vec::new()),
        };
        let listed = match listed {
            Ok(listed) => listed,
            Err(error) => return response.with_error_code(transaction_code(error)),
        };
        let visible = listed.into_iter().filter(|listed| filter.matches_filters(listed));
        let visible =
            visible.filter(|listed| call.may(Operation::Describe, Resource::TransactionalId(&listed.id)));
        let states = visible.map(|listed| {
            TransactionState::default()
                .with_transactional_id(TransactionalId(text(listed.id)))
                .with_producer_id(ProducerId(listed.producer_id))
                .with_transaction_state(text(listed.phase.name()))
        });
        let is_unknown = |name: &&kafka_protocol::protocol::StrBytes| {
            Phase::from_name(name).is_none() && !TRANSIENT.contains(&name.as_str())
        };
        let unknown = request.state_filters.iter().filter(is_unknown).cloned().collect();
        response.with_unknown_state_filters(unknown).with_transaction_states(states.collect())
    })
}

/// The filters of a request. An empty filter matches everything.
struct Filter<'a> {
    request: &'a ListTransactionsRequest,
    pattern: Option<Regex>,
    now_ms: i64,
}

impl<'a> Filter<'a> {
    fn new(request: &'a ListTransactionsRequest, now_ms: i64) -> Result<Self, Code> {
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let compile = |pattern: &str| {
            // The whole id has to match.
            RegexBuilder::new(&format!("^(?:{pattern})$")).size_limit(PATTERN_BYTES).build()
        };
        let pattern = pattern.map(compile).transpose().map_err(|_| Code::InvalidRegularExpression)?;
        Ok(Self { request, pattern, now_ms })
    }

    fn matches_filters(&self, listed: &ListedTransaction) -> bool {
        let ListTransactionsRequest { state_filters, producer_id_filters, duration_filter, .. } =
            self.request;
        let age_ms = self.now_ms.saturating_sub(listed.started_ms);
        (state_filters.is_empty() || state_filters.iter().any(|name| name.as_str() == listed.phase.name()))
            && (producer_id_filters.is_empty()
                || producer_id_filters.contains(&ProducerId(listed.producer_id)))
            && (*duration_filter < 0 || age_ms > *duration_filter)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.is_match(&listed.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_filter_counts() {
        let listed = ListedTransaction {
            id: "copy-1".into(),
            producer_id: 7,
            phase: Phase::Ongoing,
            started_ms: 1_000,
        };
        let passes = |request: &ListTransactionsRequest| {
            Filter::new(request, 1_500).expect("a pattern").matches_filters(&listed)
        };
        let all = ListTransactionsRequest::default().with_duration_filter(-1);
        assert!(passes(&all));
        assert!(passes(&all.clone().with_state_filters(vec![text("Empty"), text("Ongoing")])));
        assert!(!passes(&all.clone().with_state_filters(vec![text("Empty")])));
        assert!(!passes(&all.clone().with_producer_id_filters(vec![ProducerId(8)])));
        assert!(
            passes(&all.clone().with_duration_filter(499)) && !passes(&all.clone().with_duration_filter(500))
        );
        assert!(passes(&all.clone().with_transactional_id_pattern(Some(text("copy-.*")))));
        assert!(!passes(&all.clone().with_transactional_id_pattern(Some(text("copy")))), "the whole id");
        let wrong = all.with_transactional_id_pattern(Some(text("(")));
        assert!(Filter::new(&wrong, 0).is_err());
    }
}
