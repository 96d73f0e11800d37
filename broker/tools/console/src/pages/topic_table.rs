//! The Iceberg table of a topic: its state, its columns, and how to query it.

use aquifer_kafka_client::time_text;
use aquifer_types::tables::{TableContent, TableStatus};
use maud::{Markup, html};

use super::records::problem;
use super::{PageContext, PageError, topic};
use crate::format::{bytes, count, span};
use crate::layout::{Page, Section, table};

const PAGE: &str = "topic/table";

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    // This fails without Describe permission on the topic.
    let name = topic::found(context).await?.name;
    let status = context.host.tables().ok_or(PageError::Unknown)?.status(&name).await;
    let body = html! {
        (topic::head(&name, PAGE))
        div #table data-live {
            @match &status {
                // The table of a deleted topic may still have this name.
                Ok(Some(status)) if status.format.is_some() => (details(status)),
                Ok(_) => (without_table(&name)),
                Err(reason) => (problem(reason)),
            }
        }
    };
    Ok(Page { title: format!("{name}: table"), section: Section::Topics, body })
}

fn without_table(name: &str) -> Markup {
    html! {
        div.sheet {
            p { "This topic has no table. An Iceberg table makes its records available to Spark, Trino and other query engines." }
            p { "To create one, set " code { "table.enable" } " in the topic's configuration, or run:" }
            pre.data { "aquifer config alter topic " (name) " --set table.enable=true" }
        }
    }
}

fn details(status: &TableStatus) -> Markup {
    let mut facts = vec![("State", status.state.name().to_owned())];
    facts.extend(status.location.clone().map(|location| ("Location", location)));
    facts.extend(status.format.clone().map(|format| ("Value format", format)));
    facts.extend(status.owner.map(|owner| ("Owner", format!("broker {owner}"))));
    facts.extend(status.content.iter().flat_map(content_facts));
    let rows = |pairs: &[(&str, String)]| html! { @for (name, value) in pairs { tr { th.data scope="row" { (name) } td.data { (value) } } } };
    let columns = status.content.iter().flat_map(|content| &content.columns);
    let columns: Vec<_> = columns.map(|(name, kind)| (name.as_str(), kind.clone())).collect();
    html! {
        @for text in status.error.iter().chain(&status.warnings) { (problem(text)) }
        div.sheet { (table("Status", &[("Property", false), ("Value", false)], &rows(&facts))) }
        @if !columns.is_empty() {
            div.sheet { h2 { "Columns" } (table("Columns", &[("Column", false), ("Type", false)], &rows(&columns))) }
        }
        @for (engine, lines) in status.examples() { div.sheet { h2 { (engine) } pre.data { (lines) } } }
    }
}

fn content_facts(content: &TableContent) -> Vec<(&'static str, String)> {
    let mut facts = vec![
        ("Rows", count(content.rows)),
        ("Undecodable rows", count(content.undecodable_rows)),
        ("Data files", format!("{}, with {}", count(content.files), bytes(content.bytes as f64))),
        ("Last commit", time_text(content.committed_ms)),
    ];
    facts.extend(content.lag_ms.map(|lag_ms| ("Lag", span(lag_ms))));
    for (name, offsets) in
        [("Pending offsets", content.pending_offsets), ("Skipped offsets", content.skipped_offsets)]
    {
        if offsets > 0 {
            facts.push((name, count(offsets)));
        }
    }
    facts
}
