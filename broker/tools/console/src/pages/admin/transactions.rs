//! Transactional ids as their coordinators report them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_kafka_client::{
    ListedTransaction, TRANSACTION_STATES, Transaction, TransactionFilter, time_text,
};
use maud::{Markup, html};

use super::{ROWS, choice, input, is_refusal, search};
use crate::fields::{Fields, link};
use crate::format::{count, span};
use crate::layout::{Page, Pagination, Section, table, token};
use crate::pages::{Outcome, PageContext, PageError, changed};
use crate::quantity::Quantity;
use crate::sorting::{Column, Sorting};

/// Open transactions that one page view describes. Each description takes two requests.
const MAX_DESCRIBED: usize = 200;
/// If more transactions are open, those that are older than this are described first.
const LONG_RUNNING: Duration = Duration::from_secs(10);
const ONGOING: &str = "Ongoing";

struct Row {
    listed: ListedTransaction,
    open_ms: Option<i64>,
    partitions: Option<usize>,
}

const COLUMNS: [Column<Row>; 6] = [
    Column::text("id", "Transactional id", |row| &row.listed.id),
    Column::text("state", "State", |row| &row.listed.state),
    Column::number("open", "Open for", |row| row.open_ms.map(|ms| ms as f64)),
    Column::number("partitions", "Partitions", |row| row.partitions.map(|count| count as f64)),
    Column::id("producer", "Producer id", |row| Some(row.listed.producer_id)),
    Column::id("coordinator", "Coordinator", |row| Some(row.listed.coordinator.into())),
];

/// The heading and the links to both lists.
pub(super) fn head(page: &str) -> Markup {
    html! {
        h1 { "Transactions" }
        nav.tabs aria-label="Transactions" {
            ul {
                @for (address, title) in [("transactions", "Transactional ids"), ("transactions/hanging", "Hanging transactions")] {
                    li { a href=(link(address, &[])) aria-current=[(address == page).then_some("page")] { (title) } }
                }
            }
        }
    }
}

fn is_open(state: &str) -> bool {
    state == ONGOING || state.starts_with("Prepare")
}

/// For how long a transaction has been open. A coordinator keeps the start time after the transaction has ended.
fn open_ms(transaction: &Transaction, now_ms: i64) -> Option<i64> {
    transaction.started_ms.filter(|_| is_open(&transaction.state)).map(|started| now_ms - started)
}

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let (part, state) = (context.query.text("id").trim(), context.query.text("state"));
    let states = context.query.given("state").map(str::to_owned).into_iter().collect();
    let mut listed =
        context.client.transactions(&TransactionFilter { states, ..TransactionFilter::default() }).await?;
    listed.retain(|transaction| transaction.id.contains(part));
    let open = listed.iter().filter(|transaction| is_open(&transaction.state)).count();
    let mut rows = with_details(context, listed).await?;
    let sorting = Sorting::requested(&context.query, &COLUMNS, "-open");
    sorting.sort(&mut rows);
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    let shown = html! { @for each in pagination.of(&rows) { (row(each)) } };
    let kept = [("id", part), ("state", state)];
    let body = html! {
        (head("transactions"))
        form.line method="get" action=(link("transactions", &[])) role="search" {
            (search("id", "Id contains", part))
            (choice("state", "State", &TRANSACTION_STATES, state, true))
            (sorting.field())
            button { "Search" }
        }
        div.sheet #transactions data-live {
            @if open > MAX_DESCRIBED {
                p.faint {
                    (count(open)) " transactions are open. Details are shown for " (MAX_DESCRIBED)
                    " of them, and those older than " (LONG_RUNNING.as_secs()) " seconds are preferred."
                }
            }
            @if rows.is_empty() { p { "No transactional ids found. Only ids that you have permission to describe are listed." } }
            @else { (sorting.table("Transactional ids", "transactions", &kept, &shown)) }
            (sorting.pages(&pagination, "transactions", &kept))
        }
    };
    Ok(Page { title: "Transactions".to_owned(), section: Section::Transactions, body })
}

async fn with_details(
    context: &PageContext<'_>,
    listed: Vec<ListedTransaction>,
) -> Result<Vec<Row>, PageError> {
    let mut open: Vec<String> =
        listed.iter().filter(|it| is_open(&it.state)).map(|it| it.id.clone()).collect();
    if open.len() > MAX_DESCRIBED {
        let states = vec![ONGOING.to_owned()];
        let filter =
            TransactionFilter { states, older_than: Some(LONG_RUNNING), ..TransactionFilter::default() };
        let old: BTreeSet<_> =
            context.client.transactions(&filter).await?.into_iter().map(|it| it.id).collect();
        open.sort_by_key(|id| !old.contains(id));
        open.truncate(MAX_DESCRIBED);
    }
    let described = context.client.describe_transactions(&open).await?;
    let described: BTreeMap<&str, &Transaction> = described.iter().map(|it| (it.id.as_str(), it)).collect();
    let rows = listed.into_iter().map(|listed| {
        let details = described.get(listed.id.as_str());
        let open_ms = details.and_then(|details| open_ms(details, context.now_ms));
        Row { open_ms, partitions: details.map(|details| details.partitions.len()), listed }
    });
    Ok(rows.collect())
}

fn row(row: &Row) -> Markup {
    let listed = &row.listed;
    html! {
        tr {
            th scope="row" { a.data href=(link("transaction", &[("id", &listed.id)])) { (listed.id) } }
            td { (listed.state) }
            td.number { (row.open_ms.map_or_else(|| "–".to_owned(), span)) }
            td.number { (row.partitions.map_or_else(|| "–".to_owned(), count)) }
            td { (listed.producer_id) }
            td.nowrap { "node " (listed.coordinator) }
        }
    }
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let transaction = context.client.describe_transaction(id).await?;
    let pagination = Pagination::requested(&context.query, ROWS, transaction.partitions.len());
    let rows = html! {
        @for partition in pagination.of(&transaction.partitions) {
            tr {
                th scope="row" { a href=(link("topic", &[("name", &partition.topic)])) { (partition.topic) } }
                td { (partition.partition) }
            }
        }
    };
    let body = html! {
        h1.data { "Transactional id " (id) }
        div.sheet #facts data-live { (facts(&transaction, context.now_ms)) }
        div.sheet #partitions data-live {
            @if transaction.partitions.is_empty() { p { "No partition is part of an open transaction." } }
            @else { (table("Partitions", &[("Topic", false), ("Partition", false)], &rows)) }
            (pagination.links("transaction", &[("id", id)]))
        }
        @if context.user.is_some() && transaction.state == ONGOING {
            details.sheet {
                summary { "Abort transaction" }
                form.stack method="post" action=(link("transaction", &[("id", id)])) {
                    (token(context.user))
                    input type="hidden" name="started" value=(transaction.started_ms.unwrap_or(-1));
                    (input("again", "Type the transactional id to abort the transaction", "",
                        "The transaction's records are discarded. Its producer is fenced, and must be restarted. This requires Write permission on the transactional id."))
                    div { button.risky { "Abort" } }
                }
            }
        }
    };
    Ok(Page { title: format!("Transactional id {id}"), section: Section::Transactions, body })
}

fn facts(transaction: &Transaction, now_ms: i64) -> Markup {
    html! {
        dl.facts {
            div { dt { "State" } dd { (transaction.state) } }
            @if let Some(ms) = open_ms(transaction, now_ms) {
                div { dt { "Open for" } dd title={ "since " (time_text(now_ms - ms)) } { (span(ms)) } }
            }
            div { dt { "Timeout" } dd { (Quantity::Milliseconds.text(transaction.timeout_ms.into())) } }
            div { dt { "Producer id" } dd { (transaction.producer_id) } }
            div { dt { "Producer epoch" } dd { (transaction.producer_epoch) } }
            div { dt { "Coordinator" } dd { "node " (transaction.coordinator) } }
        }
    }
}

pub(super) async fn abort(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let id = context.query.text("id");
    let aborted = async {
        if form.text("again").trim() != id.trim() {
            return Err(
                "Nothing was aborted: the id that you typed does not match the transactional id.".to_owned()
            );
        }
        let transaction = context.client.describe_transaction(id).await.map_err(|error| error.to_string())?;
        // A producer that has continued since the page was shown must not be fenced.
        if transaction.state != ONGOING || transaction.started_ms != form.read("started") {
            return Err("Nothing was aborted: the transaction has already ended.".to_owned());
        }
        context.client.terminate_transaction(&transaction).await.map_err(|error| {
            match is_refusal(&error, "TRANSACTIONAL_ID_AUTHORIZATION_FAILED") {
                true => {
                    "Aborting a transaction requires Write permission on its transactional id.".to_owned()
                }
                false => error.to_string(),
            }
        })
    };
    changed(aborted.await, format!("Aborted the transaction of {id}."), link("transaction", &[("id", id)]))
}
