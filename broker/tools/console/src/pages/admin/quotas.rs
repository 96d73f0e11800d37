//! The list of client quotas.

use aquifer_kafka_client::{AclOperation, Quota, QuotaEntity};
use maud::{Markup, html};

use super::{ROWS, explained, may_change, read_only, search};
use crate::fields::{Fields, link};
use crate::format::Unit;
use crate::layout::{Page, Pagination, Section};
use crate::pages::{PageContext, PageError};
use crate::sorting::{Column, Sorting};

pub(super) const PRODUCE: &str = "producer_byte_rate";
pub(super) const FETCH: &str = "consumer_byte_rate";
pub(super) const REQUEST_TIME: &str = "request_percentage";
pub(super) const MUTATIONS: &str = "controller_mutation_rate";
pub(super) const CONNECTIONS: &str = "connection_creation_rate";

/// The kinds of entity, each with its name in a sentence.
pub(super) const KINDS: [(&str, &str); 3] =
    [("user", "user"), ("client-id", "client id"), ("ip", "IP address")];

struct Row {
    name: String,
    quota: Quota,
}

impl Row {
    fn value(&self, key: &str) -> Option<f64> {
        self.quota.values.get(key).copied()
    }
}

const COLUMNS: [Column<Row>; 6] = [
    Column::text("name", "Applies to", |row| &row.name),
    Column::number("produce", "Produce", |row| row.value(PRODUCE)),
    Column::number("fetch", "Fetch", |row| row.value(FETCH)),
    Column::number("time", "Request time", |row| row.value(REQUEST_TIME)),
    Column::number("mutations", "Partition changes", |row| row.value(MUTATIONS)),
    Column::number("connections", "New connections", |row| row.value(CONNECTIONS)),
];

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let quotas = match context.client.quotas().await {
        Ok(quotas) => quotas,
        Err(error) => return explained(error, "Quotas", Section::Quotas, "DescribeConfigs"),
    };
    let may_change = may_change(context, AclOperation::AlterConfigs).await?;
    let part = context.query.text("name").trim();
    let mut rows: Vec<_> =
        quotas.into_iter().map(|quota| Row { name: described(&quota.entity), quota }).collect();
    rows.retain(|row| {
        row.quota.entity.values().any(|name| name.as_ref().is_none_or(|name| name.contains(part)))
    });
    let sorting = Sorting::requested(&context.query, &COLUMNS, "name");
    sorting.sort(&mut rows);
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    let shown = html! { @for each in pagination.of(&rows) { (row(each, may_change)) } };
    let kept = [("name", part)];
    let body = html! {
        h1 { "Quotas" }
        form.line method="get" action=(link("quotas", &[])) role="search" {
            (search("name", "Name contains", part))
            (sorting.field())
            button { "Search" }
            @if may_change { a.button.first href=(link("quotas/new", &[])) { "Set quota" } }
        }
        div.sheet #quotas {
            @if rows.is_empty() { p { "No quotas found." } } @else { (sorting.table("Quotas", "quotas", &kept, &shown)) }
            (sorting.pages(&pagination, "quotas", &kept))
        }
        p.faint { "Each broker enforces a quota separately. A default applies to every user, client id or address without a quota of its own." }
        @if !may_change { (read_only(context, "Changing quotas", "AlterConfigs")) }
    };
    Ok(Page { title: "Quotas".to_owned(), section: Section::Quotas, body })
}

fn row(row: &Row, may_change: bool) -> Markup {
    let text = |key| match (key, row.value(key)) {
        (_, None) => "–".to_owned(),
        (PRODUCE | FETCH, Some(value)) => Unit::BytesPerSecond.text(value),
        (REQUEST_TIME, Some(value)) => format!("{value} %"),
        (_, Some(value)) => format!("{value}/s"),
    };
    html! {
        tr {
            th.data scope="row" {
                @if may_change { a href=(address(&row.quota.entity)) { (row.name) } } @else { (row.name) }
            }
            @for key in [PRODUCE, FETCH, REQUEST_TIME, MUTATIONS, CONNECTIONS] { td.number { (text(key)) } }
        }
    }
}

/// An entity in words, such as `user ann, default client id`.
pub(super) fn described(entity: &QuotaEntity) -> String {
    let parts = KINDS.iter().filter_map(|(kind, noun)| {
        Some(
            entity
                .get(*kind)?
                .as_ref()
                .map_or_else(|| format!("default {noun}"), |name| format!("{noun} {name}")),
        )
    });
    parts.collect::<Vec<_>>().join(", ")
}

/// The address of an entity's page. A default has its own field, because any text can be a name.
pub(super) fn address(entity: &QuotaEntity) -> String {
    let fields = entity.iter().map(|(kind, name)| match name {
        Some(name) => (kind.as_str(), name.as_str()),
        None => ("default", kind.as_str()),
    });
    link("quota", &fields.collect::<Vec<_>>())
}

/// The entity in an address from [`address`].
pub(super) fn addressed(query: &Fields) -> QuotaEntity {
    let parts = KINDS.iter().filter_map(|(kind, _)| {
        let name = query.all(kind).first().map(|name| (*name).to_owned());
        (name.is_some() || query.all("default").contains(kind)).then(|| ((*kind).to_owned(), name))
    });
    parts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_distinguishes_a_default_from_every_name() {
        for name in [None, Some(""), Some("*"), Some(" a&b ")] {
            let entity = QuotaEntity::from([
                ("user".to_owned(), None),
                ("client-id".to_owned(), name.map(str::to_owned)),
            ]);
            let address = address(&entity);
            let (_, query) = address.split_once('?').expect("a query");
            assert_eq!(addressed(&Fields::parse(query.as_bytes())), entity);
        }
    }
}
