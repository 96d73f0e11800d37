//! The measurements behind the findings.

use aquifer_kafka_client::{GroupKind, Member};
use maud::{Markup, html};

use super::evidence::{Evidence, Forecast, Row, Totals};
use super::findings::quota;
use super::text::{percent, rate};
use crate::chart::axes::{moment, zone};
use crate::format::{Unit, count, span};
use crate::host::consumers::{Rebalance, Unread};
use crate::layout::table;

/// The rows of each table. The tables are sorted so that the worst rows are among them.
const MAX_ROWS: usize = 20;
const UNKNOWN: &str = "–";
const FIGURES: [(&str, bool); 5] = [
    ("Lag", true),
    ("Lag in time", true),
    ("Produced/s", true),
    ("Consumed/s", true),
    ("Catches up in", true),
];

/// The texts of the columns in [`FIGURES`].
fn figures(totals: Totals) -> [String; 5] {
    let catch_up = match (totals.lag, totals.forecast) {
        (Some(0), _) => Some(span(0)),
        (_, Forecast::CatchesUp { in_ms, .. }) => Some(span(in_ms)),
        (_, Forecast::NotShrinking) => Some("not shrinking".to_owned()),
        (_, Forecast::NotMeasured | Forecast::UnknownBacklog) => None,
    };
    let age_ms = totals.age_ms.or((totals.lag == Some(0)).then_some(0));
    let (produced, consumed) = totals.rates.unzip();
    [totals.lag.map(count), age_ms.map(span), produced.map(rate), consumed.map(rate), catch_up]
        .map(|text| text.unwrap_or_else(|| UNKNOWN.to_owned()))
}

fn cells(totals: Totals) -> Markup {
    html! { @for text in figures(totals) { td.number { (text) } } }
}

fn omitted(all: usize) -> Markup {
    html! { @if all > MAX_ROWS { p.faint { "The first " (MAX_ROWS) " of " (count(all)) " rows are shown." } } }
}

fn client(member: &Member) -> Markup {
    html! { (member.client_id) " " span.faint { (member.host) } }
}

pub(super) fn summary(evidence: &Evidence<'_>) -> Markup {
    let window_ms = evidence.partitions.iter().filter_map(|row| row.progress).map(|it| it.window_ms).max();
    html! {
        div.sheet {
            dl.facts {
                @for ((name, _), text) in FIGURES.into_iter().zip(figures(evidence.total())) { div { dt { (name) } dd { (text) } } }
            }
            p.faint.diagnose {
                "The lag in time is the age of the oldest unread record, by its timestamp."
                @if let Some(window_ms) = window_ms { " The rates count records, and follow the group's offsets over the last " (span(window_ms)) "." }
            }
        }
    }
}

pub(super) fn members(evidence: &Evidence<'_>) -> Markup {
    let members = evidence.members();
    let rows = html! {
        @for (member, totals) in members.iter().take(MAX_ROWS) {
            tr { th.data scope="row" title=(member.id) { (client(member)) } td.number { (count(totals.partitions)) } (cells(*totals)) }
        }
    };
    let heads = [&[("Member", false), ("Partitions", true)][..], &FIGURES[..]].concat();
    html! {
        @if !members.is_empty() { div.sheet { h2 { "Members" } (table("Rates of the members", &heads, &rows)) (omitted(members.len())) } }
    }
}

fn remarks(evidence: &Evidence<'_>, row: &Row<'_>) -> String {
    let mut remarks = Vec::new();
    remarks.extend(evidence.is_stalled(row).then(|| format!("stuck for {}", span(row.stalled_ms()))));
    match row.unread {
        Some(Unread::Record { from_store, is_unstable, deleted, .. }) => {
            let flags = [
                (is_unstable, "open transaction"),
                (from_store, "object store"),
                (deleted > 0, "records deleted"),
            ];
            remarks.extend(flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, text)| text.to_owned()));
        }
        Some(Unread::Nothing) => remarks.push("no data records left".to_owned()),
        Some(Unread::Failed(_)) => remarks.push("read failed".to_owned()),
        None => {}
    }
    remarks.join(", ")
}

pub(super) fn partitions(evidence: &Evidence<'_>) -> Markup {
    let rows = html! {
        @for row in evidence.partitions.iter().take(MAX_ROWS) {
            tr {
                th scope="row" { (row.state.partition.to_string()) }
                td.number { (row.state.offset.map_or(UNKNOWN.to_owned(), count)) }
                (cells(evidence.totals(&[row])))
                td.nowrap { (remarks(evidence, row)) }
            }
        }
    };
    let offset = if evidence.group.kind == GroupKind::Share { "Start offset" } else { "Committed offset" };
    let heads =
        [&[("Partition", false), (offset, true)][..], &FIGURES[..], &[("Remarks", false)][..]].concat();
    html! {
        @if !evidence.partitions.is_empty() {
            div.sheet { h2 { "Partitions" } (table("Rates of the partitions", &heads, &rows)) (omitted(evidence.partitions.len())) }
        }
    }
}

fn duration(rebalance: &Rebalance) -> String {
    let ms = rebalance.ended_ms.map(|ended_ms| (ended_ms - rebalance.began_ms).max(0));
    ms.map_or("in progress".to_owned(), |ms| Unit::Seconds.text(ms as f64 / 1000.0))
}

pub(super) fn rebalances(evidence: &Evidence<'_>) -> Markup {
    let Ok(activity) = &evidence.activity else { return html! {} };
    let rows = html! {
        @for rebalance in activity.rebalances.iter().rev() {
            tr {
                th scope="row" { (moment(rebalance.began_ms)) }
                td.number { (duration(rebalance)) }
                td.data.reason { (rebalance.reason) @if let Some(last) = &rebalance.last_reason { span.faint { "; later " (last) } } }
            }
        }
    };
    html! {
        div.sheet {
            h2 { "Rebalances" }
            @if activity.rebalances.is_empty() { p { "The coordinator has seen no rebalance." } }
            @else { (table("Rebalances", &[("Began", false), ("Duration", true), ("Reason", false)], &rows)) }
            p.faint { "The history begins at " (moment(activity.since_ms)) ". Times are in " (zone()) "." }
        }
    }
}

pub(super) fn throttling(evidence: &Evidence<'_>) -> Markup {
    let clients = evidence.throttled();
    let rows = html! {
        @for (node, client) in clients.iter().take(MAX_ROWS) {
            tr {
                th.data scope="row" { (client.client_id) @if evidence.may_see_quotas { " " span.faint { "user " (client.user) } } }
                td.number { (node) }
                td { (quota(client, evidence.may_see_quotas)) }
                td.number { (percent(client.paused_share)) }
            }
        }
    };
    let responses = &evidence.conditions.responses;
    let is_complete = evidence.conditions.missing.is_empty()
        && !responses.is_empty()
        && responses.values().all(|it| !it.omits_throttled);
    html! {
        div.sheet {
            h2 { "Throttling" }
            @if !clients.is_empty() {
                (table("Throttled clients", &[("Client id", false), ("Broker", true), ("Quota", false), ("Paused", true)], &rows))
                (omitted(clients.len()))
                p.faint { "Clients are matched by their client id, which other applications can also use." }
            } @else if is_complete && !evidence.group.members.is_empty() {
                p { "No broker has throttled the members' client ids for consumer_byte_rate or request_percentage in the last minute." }
            } @else { p { "Throttling was not measured completely." } }
        }
    }
}

pub(super) fn store_reads(evidence: &Evidence<'_>) -> Markup {
    let text = |rate: f64| Unit::BytesPerSecond.text(rate);
    html! {
        div.sheet {
            h2 { "Reads from the object store" }
            @if let Some((all, store)) = evidence.topic_reads() {
                dl.facts {
                    div { dt { "Fetched" } dd { (text(all)) } }
                    div { dt { "From the store" } dd { (text(store)) } }
                }
                p.faint.diagnose { "These rates include all consumers of the group's topics." }
            } @else { p { "Not all brokers have reported their reads." } }
        }
    }
}
