//! Hanging transactions: those that are open in a partition although no coordinator will end them.

use std::time::Duration;

use aquifer_kafka_client::{AclOperation, PartitionProducer, TopicPartition};
use maud::{Markup, html};
use tokio::time::timeout;

use super::{ROWS, is_refusal, may_change, read_only, rejection, search, transactions};
use crate::fields::{Fields, link};
use crate::format::{count, span};
use crate::layout::{Page, Pagination, Section, table, token};
use crate::pages::{Outcome, PageContext, PageError, changed};
use crate::quantity::Quantity;

/// The default of `transaction.max.timeout.ms`. A coordinator ends every transaction that it knows within this time.
const DEFAULT_IDLE: &str = "15m";
const SEARCH_LIMIT: Duration = Duration::from_secs(20);
const PAGE: &str = "transactions/hanging";

struct Search {
    hanging: Vec<PartitionProducer>,
    checked: usize,
    offline: usize,
}

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let (topic, idle) =
        (context.query.text("topic").trim(), context.query.given("idle").unwrap_or(DEFAULT_IDLE));
    let may_change = may_change(context, AclOperation::Alter).await?;
    let found = timeout(SEARCH_LIMIT, find(context, topic, idle)).await.unwrap_or_else(|_| {
        Err(format!("The search did not finish within {SEARCH_LIMIT:?}. Enter a topic to narrow it."))
    });
    let body = html! {
        (transactions::head(PAGE))
        form.line data-static method="get" action=(link(PAGE, &[])) role="search" {
            (search("topic", "Topic (empty for all)", topic))
            (search("idle", "No writes for at least", idle))
            button { "Search" }
        }
        @match &found {
            Ok(found) => { div.sheet #hanging { (results(context, found, may_change, &[("topic", topic), ("idle", idle)])) } },
            Err(reason) => { (rejection(Some(reason))) },
        }
        p.faint {
            "A hanging transaction is open in a partition, but its coordinator does not know it. It blocks "
            code { "read_committed" } " consumers and compaction until it is aborted."
        }
        @if !may_change { (read_only(context, "Aborting a hanging transaction", "Alter")) }
    };
    Ok(Page { title: "Hanging transactions".to_owned(), section: Section::Transactions, body })
}

async fn find(context: &PageContext<'_>, topic: &str, idle: &str) -> Result<Search, String> {
    let time = Quantity::Milliseconds;
    let idle_ms = time.parse(idle).filter(|ms| *ms >= 0);
    let idle_ms = idle_ms.ok_or_else(|| format!("'{idle}' is not a duration. {}", time.hint()))?;
    let named = [topic];
    let metadata = context.client.metadata((!topic.is_empty()).then_some(&named[..])).await;
    let (mut partitions, mut offline) = (Vec::new(), 0);
    for topic in metadata.map_err(|error| error.to_string())?.topics {
        for partition in &topic.partitions {
            match partition.leader {
                Some(_) => partitions.push(TopicPartition::new(&topic.name, partition.index)),
                None => offline += 1,
            }
        }
    }
    match context.client.hanging_transactions(&partitions, context.now_ms - idle_ms).await {
        Ok(hanging) => Ok(Search { hanging, checked: partitions.len(), offline }),
        Err(error) if is_refusal(&error, "TOPIC_AUTHORIZATION_FAILED") => Err(format!(
            "The search requires Read permission on each topic. Enter a topic that you may read. ({error})"
        )),
        Err(error) => Err(error.to_string()),
    }
}

fn results(context: &PageContext<'_>, found: &Search, may_change: bool, kept: &[(&str, &str)]) -> Markup {
    let pagination = Pagination::requested(&context.query, ROWS, found.hanging.len());
    let rows = html! {
        @for producer in pagination.of(&found.hanging) {
            @let partition = producer.partition.to_string();
            tr {
                th scope="row" { a href=(link("topic", &[("name", &producer.partition.topic)])) { (partition) } }
                td.number { (producer.producer_id) }
                td.number { (count(producer.transaction_start.unwrap_or_default())) }
                td.number { (span(context.now_ms.saturating_sub(producer.last_timestamp_ms))) " ago" }
                @if may_change {
                    td { a href=(address(producer)) aria-label={ "Abort the transaction of producer " (producer.producer_id) " in " (partition) } { "Abort" } }
                }
            }
        }
    };
    let heads = [
        ("Partition", false),
        ("Producer id", true),
        ("First offset", true),
        ("Last write", true),
        ("Action", false),
    ];
    html! {
        @if found.offline > 0 { p { b.warn { "Offline partitions that could not be checked: " (count(found.offline)) "." } } }
        @if found.hanging.is_empty() { p { "No hanging transactions found. Partitions checked: " (count(found.checked)) "." } }
        @else { (table("Hanging transactions", if may_change { &heads[..] } else { &heads[..4] }, &rows)) }
        (pagination.links(PAGE, kept))
    }
}

fn address(producer: &PartitionProducer) -> String {
    link(
        "transactions/abort",
        &[
            ("topic", &producer.partition.topic),
            ("partition", &producer.partition.partition.to_string()),
            ("producer", &producer.producer_id.to_string()),
            ("offset", &producer.transaction_start.unwrap_or_default().to_string()),
        ],
    )
}

/// The transaction in an address from [`address`], provided that it still hangs.
async fn addressed(context: &PageContext<'_>) -> Result<PartitionProducer, PageError> {
    let query = &context.query;
    let partition =
        TopicPartition::new(query.text("topic"), query.read("partition").ok_or(PageError::Unknown)?);
    let wanted = (query.read("producer"), query.read("offset"));
    let hanging = context.client.hanging_transactions(&[partition], i64::MAX).await?;
    let found = hanging.into_iter().find(|it| (Some(it.producer_id), it.transaction_start) == wanted);
    found
        .ok_or_else(|| PageError::Form("This transaction has ended, or its coordinator knows it.".to_owned()))
}

pub(super) async fn confirm(context: &PageContext<'_>) -> Result<Page, PageError> {
    let producer = addressed(context).await?;
    let title = "Abort hanging transaction";
    let body = html! {
        h1 { (title) }
        form.sheet.notice.warn method="post" action=(address(&producer)) {
            (token(context.user))
            p.data { b {
                "The records of producer " (producer.producer_id) " in " (producer.partition.to_string()) " from offset "
                (count(producer.transaction_start.unwrap_or_default())) " on will be discarded."
            } }
            p {
                "A running transaction also appears to hang if you may not describe its transactional id. "
                "Aborting such a transaction in one partition breaks its atomicity."
            }
            p { label { input type="checkbox" name="confirmed" value="yes" required; " I have Describe permission on all transactional ids, or I know that this producer has stopped." } }
            div.actions { button.risky { "Abort transaction" } a href=(link(PAGE, &[])) { "Cancel" } }
        }
    };
    Ok(Page { title: title.to_owned(), section: Section::Transactions, body })
}

pub(super) async fn abort(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    if form.text("confirmed") != "yes" {
        return Err(PageError::Form("Nothing was aborted: the confirmation is missing.".to_owned()));
    }
    let producer = addressed(context).await?;
    let done =
        format!("Aborted the transaction of producer {} in {}.", producer.producer_id, producer.partition);
    Ok(changed(context.client.abort_transaction(&producer).await, done, link(PAGE, &[])))
}
