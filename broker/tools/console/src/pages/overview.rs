//! The cluster's health, with advice for each problem.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use aquifer_kafka_client::{AclOperation, Overview};
use maud::{Markup, html};

use super::nodes::state;
use super::{PageContext, PageError, performance};
use crate::fields::link;
use crate::format::{bytes, count};
use crate::layout::{Page, Section, table};

/// The row limit of a list that also has its own page.
const MOST_ROWS: usize = 5;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let overview = context.client.overview(context.now_ms).await?;
    // A user without permission to see sizes still gets the rest of the page.
    let sizes = if overview.is_responsive() { context.client.sizes().await.ok() } else { None };
    let size: Option<i64> = sizes.as_ref().map(|sizes| sizes.values().sum());
    let moves = context.client.reassignments().await.unwrap_or_default();
    let charts = match context.may(AclOperation::Describe).await? {
        true => {
            let brokers = overview.nodes.iter().filter(|node| node.address.is_some());
            let states = brokers.map(|node| (node.id, node.is_up())).collect();
            Some(performance::summary(context, states).await)
        }
        false => None,
    };
    let findings = overview.findings();
    let mut concerns = findings.lines();
    let own = overview.nodes.iter().find(|node| node.id.unsigned_abs() == context.host.node());
    if own.is_none_or(|node| node.health.report().is_none()) {
        if let Err(reason) = context.host.ready() {
            concerns.push(format!("node {} is not ready: {reason}", context.host.node()));
        }
        concerns.extend(context.host.concerns());
    }
    let unchecked = overview.unchecked();
    let verdict = if unchecked.is_empty() {
        "The cluster is healthy."
    } else {
        "No problems found, but some checks could not run."
    };
    let mut notes = overview.notes();
    notes.extend(unchecked.iter().map(|what| format!("not checked: {what}")));
    let serving = overview.nodes.iter().filter(|node| node.is_up()).count();
    let body = html! {
        h1 { "Cluster " (overview.cluster_id.as_deref().unwrap_or_default()) }
        div #health data-live {
            @if concerns.is_empty() {
                div.sheet.notice.good {
                    p { strong { (verdict) } }
                    @if !notes.is_empty() { ul { @for note in &notes { li { (note) } } } }
                }
            } @else {
                div.sheet.notice.bad {
                    p { strong { "Needs attention" } }
                    ul { @for concern in concerns.iter().chain(&notes) { li { (concern) } } }
                    @for reference in findings.references() { p.data { (reference) } }
                }
            }
            div.sheet {
                dl.facts {
                    div { dt { "Nodes online" } dd { a href=(link("nodes", &[])) { (serving) " of " (overview.nodes.len()) } } }
                    div { dt { "Topics" } dd { a href=(link("topics", &[])) { (count(overview.topics)) } } }
                    div { dt { "Partitions" } dd { (count(overview.partitions)) } }
                    div { dt { "Offline partitions" } dd { (count(overview.without_leader.len())) } }
                    @if let Some(size) = size { div { dt { "Size" } dd { (bytes(size as f64)) } } }
                    div { dt { "Reassignments in progress" } dd { a href=(link("nodes", &[])) { (count(moves.len())) } } }
                }
            }
        }
        div.grid #parts data-live {
            div.sheet { h2 { "Nodes" } (nodes(&overview)) }
            @if let Some(sizes) = &sizes { div.sheet { h2 { "Largest topics" } (largest(sizes)) } }
        }
        @if let Some(charts) = charts { div #charts data-live { (charts) } }
    };
    Ok(Page { title: "Overview".to_owned(), section: Section::Overview, body })
}

fn nodes(overview: &Overview) -> Markup {
    let rows = html! {
        @for node in overview.nodes.iter().take(MOST_ROWS) {
            tr {
                th scope="row" { a href=(link("node", &[("id", &node.id.to_string())])) { "Node " (node.id) } }
                td { (state(node, overview.quorum_lost.is_some())) }
                td.number { (count(node.leads)) }
            }
        }
    };
    html! {
        (table("Nodes", &[("Node", false), ("State", false), ("Partitions led", true)], &rows))
        @if overview.nodes.len() > MOST_ROWS { p { a href=(link("nodes", &[])) { "All nodes" } } }
    }
}

fn largest(sizes: &BTreeMap<String, i64>) -> Markup {
    // Internal topics are omitted.
    let mut topics: Vec<_> = sizes.iter().filter(|(name, _)| !name.starts_with("__")).collect();
    let has_topics = !topics.is_empty();
    topics.sort_unstable_by_key(|(name, size)| (Reverse(**size), *name));
    let rows = html! {
        @for (name, size) in topics.into_iter().take(MOST_ROWS) {
            tr {
                th scope="row" { a href=(link("topic", &[("name", name)])) { (name) } }
                td.number { (bytes(*size as f64)) }
            }
        }
    };
    html! {
        @if has_topics { (table("Largest topics", &[("Topic", false), ("Size", true)], &rows)) }
        @else { p.faint { "There are no topics yet." } }
    }
}
