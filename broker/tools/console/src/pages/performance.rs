//! The charts of the cluster and of one node.

pub(super) mod brokers;

use aquifer_kafka_client::AclOperation;
use futures::future::join_all;
use maud::{Markup, html};

use self::brokers::{BrokerHistories, Range};
use super::{PageContext, PageError, hidden};
use crate::chart::{Chart, Line};
use crate::fields::link;
use crate::format::Unit;
use crate::history::Point;
use crate::history::cluster::Combine::{self, Max, Sum};
use crate::layout::{Page, Section};

/// A line's name, and its value in a point.
type Series = brokers::Series<Point>;

/// A chart's title for one node and for the cluster, its unit, how the brokers are combined, and its lines.
type Definition = (&'static str, &'static str, Unit, Combine, &'static [Series]);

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

const CHARTS: [Definition; 7] = [
    ("Throughput", "Throughput", Unit::BytesPerSecond, Sum, &THROUGHPUT),
    ("Latency", "Latency of the slowest broker", Unit::Seconds, Max, &LATENCY),
    ("Upload backlog", "Largest upload backlog", Unit::Bytes, Max, &BACKLOG),
    ("Object store throughput", "Object store throughput", Unit::BytesPerSecond, Sum, &STORE),
    (
        "Object store latency",
        "Object store latency of the slowest broker",
        Unit::Seconds,
        Max,
        &STORE_LATENCY,
    ),
    ("Object store errors", "Object store errors", Unit::PerSecond, Sum, &STORE_FAILURES),
    ("Request rate", "Request rate", Unit::PerSecond, Sum, &REQUESTS),
];
/// The overview shows the first charts.
const SUMMARY_CHARTS: usize = 2;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden("Performance", Section::Performance));
    }
    let brokers = context.client.brokers().await?;
    let (node, range) = (context.query.read::<u32>("node"), Range::requested(context));
    let charts = match node {
        Some(node) => of_node(context, node, range).await,
        None => {
            let states = brokers.iter().map(|broker| (broker.id, broker.serves)).collect();
            let histories = gather(context, states, range).await;
            html! {
                (histories.notice())
                div.grid { (of_cluster(&histories, &CHARTS)) (histories.by_broker("Produced by broker", THROUGHPUT[0])) }
            }
        }
    };
    let title =
        node.map_or("Performance of the cluster".to_owned(), |node| format!("Performance of node {node}"));
    let (number, minutes) = (node.map(|node| node.to_string()), range.minutes.to_string());
    let body = html! {
        h1 { (title) }
        @if brokers.len() > 1 {
            nav.tabs aria-label="Node" {
                ul {
                    li { a href=(link("performance", &[("minutes", &minutes)])) aria-current=[node.is_none().then_some("page")] { "Cluster" } }
                    @for broker in &brokers {
                        @let id = broker.id.to_string();
                        li {
                            a href=(link("performance", &[("node", &id), ("minutes", &minutes)]))
                                aria-current=[(Some(&id) == number.as_ref()).then_some("page")] { "Node " (id) }
                        }
                    }
                }
            }
        }
        (range.links("performance", number.as_deref().map(|number| ("node", number))))
        div #charts data-live { (charts) }
    };
    Ok(Page { title, section: Section::Performance, body })
}

/// The charts of the overview. `brokers` has each broker's id, and whether it serves.
pub(super) async fn summary(context: &PageContext<'_>, brokers: Vec<(i32, bool)>) -> Markup {
    let histories = gather(context, brokers, Range::shortest(context.now_ms)).await;
    html! { (histories.notice()) div.grid { (of_cluster(&histories, &CHARTS[..SUMMARY_CHARTS])) } }
}

async fn gather(
    context: &PageContext<'_>,
    brokers: Vec<(i32, bool)>,
    range: Range,
) -> BrokerHistories<Point> {
    let mut queries = Vec::new();
    for (id, serves) in brokers {
        let node = id.unsigned_abs();
        queries.push(async move {
            match serves {
                true => (node, context.host.history(node, range.time.0).await),
                false => (node, Err("the broker is unavailable".to_owned())),
            }
        });
    }
    let histories = join_all(queries).await.into_iter().collect();
    BrokerHistories::new(
        histories,
        range,
        |point| (point.begin_ms, point.at_ms),
        |point| Some(point.produced),
    )
}

fn of_cluster(histories: &BrokerHistories<Point>, charts: &[Definition]) -> Markup {
    html! { @for &(_, title, unit, how, lines) in charts { (histories.chart(title, unit, how, lines)) } }
}

async fn of_node(context: &PageContext<'_>, node: u32, range: Range) -> Markup {
    let points = match context.host.history(node, range.time.0).await {
        Ok(points) => points,
        Err(reason) => {
            return html! { div.sheet.notice.warn { p.data { "Node " (node) " has no charts: " (reason) } } };
        }
    };
    let line = |(name, of): &Series| Line {
        name: (*name).to_owned(),
        values: points.iter().map(|point| (point.begin_ms, point.at_ms, of(point))).collect(),
    };
    let charts = CHARTS.iter().map(|&(title, _, unit, _, lines)| Chart {
        title,
        unit,
        lines: lines.iter().map(line).collect(),
        time: range.time,
    });
    html! { div.grid { @for chart in charts { (chart.draw()) } } }
}
