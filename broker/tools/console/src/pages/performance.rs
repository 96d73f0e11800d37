//! A node's numbers over time.

use aquifer_kafka_client::AclOperation;
use maud::{Markup, html};

use super::{Ask, Problem, hidden};
use crate::chart::{Chart, Line};
use crate::fields::link;
use crate::format::Unit;
use crate::history::Point;
use crate::layout::{Page, Place};

const MINUTE_MS: i64 = 60_000;
/// What can be chosen, in minutes.
const SPANS: [(i64, &str); 4] = [(15, "15 minutes"), (60, "1 hour"), (180, "3 hours"), (360, "6 hours")];

/// A line's name, and its value in a point.
type Of = (&'static str, fn(&Point) -> Option<f64>);

const THROUGHPUT: [Of; 2] = [("written", |at| Some(at.produced)), ("read", |at| Some(at.fetched))];
const LATENCY: [Of; 3] = [
    ("half of the writes", |at| at.produce_median),
    ("99 % of the writes", |at| at.produce_p99),
    ("99 % in the log", |at| at.log_p99),
];
const BACKLOG: [Of; 2] =
    [("waits", |at| Some(at.waiting_bytes)), ("producers wait from", |at| Some(at.waiting_limit_bytes))];
const STORE: [Of; 2] = [("written", |at| Some(at.uploaded)), ("read", |at| Some(at.downloaded))];
const STORE_LATENCY: [Of; 1] = [("99 % of the writes", |at| at.upload_p99)];
const STORE_FAILURES: [Of; 1] = [("failures", |at| Some(at.store_failures))];
const REQUESTS: [Of; 1] = [("requests", |at| Some(at.requests))];

pub(super) async fn show(ask: &Ask<'_>) -> Result<Page, Problem> {
    if !ask.may(AclOperation::Describe).await? {
        return Ok(hidden("Performance", Place::Performance));
    }
    let brokers = ask.client.brokers().await?;
    let node = ask.query.read("node").unwrap_or(ask.host.node());
    let chosen = ask.query.read("minutes").filter(|minutes| SPANS.iter().any(|(known, _)| known == minutes));
    let minutes = chosen.unwrap_or(SPANS[0].0);
    let time = (ask.now_ms - minutes * MINUTE_MS, ask.now_ms);
    let history = ask.host.history(node, time.0).await;
    let number = node.to_string();
    let body = html! {
        h1 { "Performance of node " (node) }
        @if brokers.len() > 1 {
            nav.tabs aria-label="Node" {
                ul {
                    @for broker in &brokers {
                        @let id = broker.id.to_string();
                        li {
                            a href=(link("performance", &[("node", &id), ("minutes", &minutes.to_string())]))
                                aria-current=[(id == number).then_some("page")] { "Node " (id) }
                        }
                    }
                }
            }
        }
        nav.tabs aria-label="Time" {
            ul {
                @for (span, name) in SPANS {
                    li {
                        a href=(link("performance", &[("node", &number), ("minutes", &span.to_string())]))
                            aria-current=[(span == minutes).then_some("page")] { (name) }
                    }
                }
            }
        }
        div #charts data-live {
            @match history {
                Ok(points) => {
                    div.grid {
                        (chart("Records", Unit::BytesPerSecond, &THROUGHPUT, &points, time))
                        (chart("Latency", Unit::Seconds, &LATENCY, &points, time))
                        (chart("Waits for upload", Unit::Bytes, &BACKLOG, &points, time))
                        (chart("Object store", Unit::BytesPerSecond, &STORE, &points, time))
                        (chart("Latency of the object store", Unit::Seconds, &STORE_LATENCY, &points, time))
                        (chart("Failures of the object store", Unit::PerSecond, &STORE_FAILURES, &points, time))
                        (chart("Requests", Unit::PerSecond, &REQUESTS, &points, time))
                    }
                },
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
            }
        }
    };
    Ok(Page { title: format!("Performance of node {node}"), place: Place::Performance, body })
}

/// What the overview shows of it.
pub(super) fn summary(points: &[Point], now_ms: i64) -> Markup {
    let time = (now_ms - SPANS[0].0 * MINUTE_MS, now_ms);
    html! {
        (chart("Records", Unit::BytesPerSecond, &THROUGHPUT, points, time))
        (chart("Latency", Unit::Seconds, &LATENCY[..2], points, time))
    }
}

/// Since when the overview shows something.
pub(super) fn summary_since(now_ms: i64) -> i64 {
    now_ms - SPANS[0].0 * MINUTE_MS
}

fn chart(title: &'static str, unit: Unit, lines: &[Of], points: &[Point], time: (i64, i64)) -> Markup {
    let lines = lines.iter().map(|(name, of)| Line {
        name,
        values: points.iter().map(|point| (point.begin_ms, point.at_ms, of(point))).collect(),
    });
    Chart { title, unit, lines: lines.collect(), time }.draw()
}
