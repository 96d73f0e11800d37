//! A node's numbers over time.

use aquifer_kafka_client::AclOperation;
use maud::{Markup, html};

use super::{PageContext, PageError, hidden};
use crate::chart::{Chart, Line};
use crate::fields::link;
use crate::format::Unit;
use crate::history::Point;
use crate::layout::{Page, Section};

const MINUTE_MS: i64 = 60_000;
/// What can be chosen, in minutes.
const SPANS: [(i64, &str); 4] = [(15, "15 minutes"), (60, "1 hour"), (180, "3 hours"), (360, "6 hours")];

/// A line's name, and its value in a point.
type Series = (&'static str, fn(&Point) -> Option<f64>);

const THROUGHPUT: [Series; 2] = [("produced", |at| Some(at.produced)), ("fetched", |at| Some(at.fetched))];
const LATENCY: [Series; 3] = [
    ("produce p50", |at| at.produce_median),
    ("produce p99", |at| at.produce_p99),
    ("WAL write p99", |at| at.log_p99),
];
/// A broker rejects produce requests when its backlog reaches this share of `wal.unoffloaded.max.bytes`.
const BLOCKING_SHARE: f64 = 0.9;
const BACKLOG: [Series; 2] = [
    ("backlog", |at| Some(at.waiting_bytes)),
    ("producers blocked at", |at| Some(at.waiting_limit_bytes * BLOCKING_SHARE)),
];
const STORE: [Series; 2] = [("uploaded", |at| Some(at.uploaded)), ("downloaded", |at| Some(at.downloaded))];
const STORE_LATENCY: [Series; 1] = [("upload p99", |at| at.upload_p99)];
const STORE_FAILURES: [Series; 1] = [("failed requests", |at| Some(at.store_failures))];
const REQUESTS: [Series; 1] = [("requests", |at| Some(at.requests))];

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden("Performance", Section::Performance));
    }
    let brokers = context.client.brokers().await?;
    let node = context.query.read("node").unwrap_or(context.host.node());
    let chosen =
        context.query.read("minutes").filter(|minutes| SPANS.iter().any(|(known, _)| known == minutes));
    let minutes = chosen.unwrap_or(SPANS[0].0);
    let time = (context.now_ms - minutes * MINUTE_MS, context.now_ms);
    let history = context.host.history(node, time.0).await;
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
        nav.tabs aria-label="Time range" {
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
                        (chart("Throughput", Unit::BytesPerSecond, &THROUGHPUT, &points, time))
                        (chart("Latency", Unit::Seconds, &LATENCY, &points, time))
                        (chart("Upload backlog", Unit::Bytes, &BACKLOG, &points, time))
                        (chart("Object store throughput", Unit::BytesPerSecond, &STORE, &points, time))
                        (chart("Object store latency", Unit::Seconds, &STORE_LATENCY, &points, time))
                        (chart("Object store errors", Unit::PerSecond, &STORE_FAILURES, &points, time))
                        (chart("Request rate", Unit::PerSecond, &REQUESTS, &points, time))
                    }
                },
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
            }
        }
    };
    Ok(Page { title: format!("Performance of node {node}"), section: Section::Performance, body })
}

/// What the overview shows of it.
pub(super) fn summary(points: &[Point], now_ms: i64) -> Markup {
    let time = (now_ms - SPANS[0].0 * MINUTE_MS, now_ms);
    html! {
        (chart("Throughput", Unit::BytesPerSecond, &THROUGHPUT, points, time))
        (chart("Latency", Unit::Seconds, &LATENCY[..2], points, time))
    }
}

/// Since when the overview shows something.
pub(super) fn summary_since(now_ms: i64) -> i64 {
    now_ms - SPANS[0].0 * MINUTE_MS
}

fn chart(title: &'static str, unit: Unit, lines: &[Series], points: &[Point], time: (i64, i64)) -> Markup {
    let lines = lines.iter().map(|(name, of)| Line {
        name: (*name).to_owned(),
        values: points.iter().map(|point| (point.begin_ms, point.at_ms, of(point))).collect(),
    });
    Chart { title, unit, lines: lines.collect(), time }.draw()
}
