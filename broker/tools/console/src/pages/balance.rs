//! Balancing: its state, the brokers' load, the recent moves, pausing and resuming.

use std::collections::BTreeSet;

use aquifer_kafka_client::AclOperation;
use aquifer_types::{BalanceState, BalanceStatus, BrokerLoad, MoveSubject, PartitionLoad, RecentMove};
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError, changed, hidden};
use crate::chart::{COLORS, Chart, Line};
use crate::fields::{Fields, link};
use crate::format::{Unit, count, span};
use crate::layout::{Page, Section, table, token};

const TITLE: &str = "Balance";
const NEEDS_ALTER: &str = "Pausing or resuming balancing requires Alter permission on the cluster.";
/// Replaces the name of a partition that the user may not describe.
const HIDDEN_PARTITION: &str = "(hidden or deleted)";
/// The most moves that the page lists.
const MAX_MOVES: usize = 50;
/// The approximate interval between the samples of the history.
const SAMPLE_MS: i64 = 5_000;
/// The shortest period that the chart covers.
const MIN_CHART_MS: i64 = 60_000;

/// The topics that the user may describe. The balancer's explanations and the details of moves name no topics.
struct VisibleTopics(BTreeSet<String>);

impl VisibleTopics {
    fn partition(&self, topic: &str, index: i32) -> Markup {
        html! {
            @if self.0.contains(topic) { a href=(link("topic", &[("name", topic)])) { (topic) "-" (index) } }
            @else { span.faint { (HIDDEN_PARTITION) } }
        }
    }
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden(TITLE, Section::Balance));
    }
    let (state, [chart, brokers, moves]) = match context.host.balance().await {
        Ok(status) => {
            let topics = context.client.metadata(None).await?.topics;
            let visible = VisibleTopics(topics.into_iter().map(|topic| topic.name).collect());
            let may_change = context.user.is_some() && context.may(AclOperation::Alter).await?;
            (
                state(&status, &controls(context, &status, may_change)),
                details(&status, &visible, context.now_ms),
            )
        }
        Err(reason) => (html! { div.sheet.notice.warn { p.data { (reason) } } }, Default::default()),
    };
    // Each part is always present, so that a refresh can fill it, and is separate, so that a part in use does not freeze the others.
    let body = html! {
        h1 { (TITLE) }
        div #state data-live { (state) }
        div #load data-live { (chart) }
        div #brokers data-live { (brokers) }
        div #moves data-live { (moves) }
    };
    Ok(Page { title: TITLE.to_owned(), section: Section::Balance, body })
}

fn state(status: &BalanceStatus, controls: &Markup) -> Markup {
    let (name, class) = match status.state {
        BalanceState::Balanced => ("Balanced", "good"),
        BalanceState::Moving => ("Moving", ""),
        BalanceState::Waiting => ("Waiting", ""),
        BalanceState::Constrained => ("Constrained", "warn"),
        BalanceState::Paused => ("Paused", "warn"),
        BalanceState::Disabled => ("Disabled", "warn"),
    };
    html! {
        div class={ "sheet notice " (class) } {
            p { strong { (name) "." } " " (status.explanation) }
            (controls)
        }
    }
}

fn controls(context: &PageContext<'_>, status: &BalanceStatus, may_change: bool) -> Markup {
    let is_running = !status.brokers.is_empty() && status.state != BalanceState::Disabled;
    html! {
        @if is_running && may_change {
            form.line method="post" action=(link("balance", &[])) {
                (token(context.user))
                @if status.state == BalanceState::Paused {
                    button.first name="change" value="resume" { "Resume balancing" }
                } @else {
                    button name="change" value="pause" { "Pause balancing" }
                    span.faint { "Drains and takeovers still move partitions during a pause." }
                }
            }
        } @else if is_running && context.user.is_some() {
            p.faint { (NEEDS_ALTER) }
        }
    }
}

/// The chart, the brokers, and the partitions and moves. A standalone node has none of them.
fn details(status: &BalanceStatus, visible: &VisibleTopics, now_ms: i64) -> [Markup; 3] {
    if status.brokers.is_empty() {
        return Default::default();
    }
    let moves = html! {
        @if !status.oversized.is_empty() {
            div.sheet { h2 { "Partitions that alone exceed a broker's share" } (oversized(&status.oversized, visible)) }
        }
        div.sheet { h2 { "Recent moves" } (moves(&status.recent_moves, visible)) }
    };
    [
        chart(status, now_ms).draw_unfilled(),
        html! { div.sheet { h2 { "Brokers" } (brokers(&status.brokers)) } },
        moves,
    ]
}

/// The load of each broker. If there are more brokers than colors, the chart has the most and the least loaded ones.
fn chart(status: &BalanceStatus, now_ms: i64) -> Chart {
    let mut brokers: Vec<_> = status.brokers.iter().collect();
    let mut title = "Load of each broker";
    if brokers.len() > COLORS {
        let load = |broker: &BrokerLoad| broker.rates.map_or(0.0, |rates| rates.load);
        brokers.sort_by(|one, other| load(one).total_cmp(&load(other)));
        brokers.drain(COLORS / 2..brokers.len() - COLORS / 2);
        brokers.sort_by_key(|broker| broker.node);
        title = "Load of the most and the least loaded brokers";
    }
    let times: Vec<_> = status.history.iter().map(|sample| now_ms - sample.age_ms.cast_signed()).collect();
    let start = times.first().map_or(now_ms, |first| first - SAMPLE_MS);
    let lines = brokers.into_iter().map(|broker| {
        let periods = std::iter::once(&start).chain(&times).zip(&times);
        let values = periods.zip(&status.history).map(|((begin, end), sample)| {
            (*begin, *end, sample.loads.iter().find(|(node, _)| *node == broker.node).map(|(_, load)| *load))
        });
        Line { name: format!("broker {}", broker.node), values: values.collect() }
    });
    let time = (start.min(now_ms - MIN_CHART_MS), now_ms);
    Chart { title, unit: Unit::BytesPerSecond, lines: lines.collect(), time }
}

fn brokers(brokers: &[BrokerLoad]) -> Markup {
    let heads = [
        ("Broker", false),
        ("State", false),
        ("Rack", false),
        ("Weight", true),
        ("Load", true),
        ("Load ÷ share", true),
        ("Produced", true),
        ("Consumed", true),
        ("Partitions led", true),
        ("Pinned", true),
        ("WALs mirrored", true),
        ("Disk write", true),
    ];
    let text =
        |unit: Unit, value: Option<f64>| value.map_or_else(|| "–".to_owned(), |value| unit.text(value));
    let rows = html! {
        @for broker in brokers {
            tr {
                th scope="row" { a href=(link("node", &[("id", &broker.node.to_string())])) { "Broker " (broker.node) } }
                td.nowrap {
                    @if let Some(symptom) = broker.degraded { b.bad { "degraded (" (symptom) ")" } }
                    @else if let Some(reason) = broker.excluded { b.warn { "excluded (" (reason) ")" } }
                    @else if !broker.in_service { b.warn { "not in service" } }
                    @else if broker.rates.is_none() { b.warn { "no load report" } }
                    @else { "in service" }
                }
                td { (broker.rack.as_deref().unwrap_or("–")) }
                td.number { (broker.weight) }
                td.number { (text(Unit::BytesPerSecond, broker.rates.map(|rates| rates.load))) }
                td.number {
                    @if let Some(ratio) = broker.ratio {
                        @let ratio = format!("{ratio:.2}");
                        meter max="2" high="1.25" optimum="1" value=(ratio) aria-hidden="true" {} " " (ratio)
                    } @else { "–" }
                }
                td.number { (text(Unit::BytesPerSecond, broker.rates.map(|rates| rates.written_bytes))) }
                td.number { (text(Unit::BytesPerSecond, broker.rates.map(|rates| rates.read_bytes))) }
                td.number { (count(broker.partitions)) }
                td.number { (count(broker.pinned)) }
                td.number { (count(broker.mirrored_brokers)) }
                td.number { (text(Unit::Seconds, broker.vitals.and_then(|vitals| Some(vitals.disk_latency_ms? / 1000.0)))) }
            }
        }
    };
    table("Brokers", &heads, &rows)
}

fn oversized(partitions: &[PartitionLoad], visible: &VisibleTopics) -> Markup {
    let rows = html! {
        @for PartitionLoad { topic, partition, node, load } in partitions {
            tr {
                th scope="row" { (visible.partition(topic, *partition)) }
                td.number { (node) }
                td.number { (Unit::BytesPerSecond.text(*load)) }
            }
        }
    };
    table("Oversized partitions", &[("Partition", false), ("Broker", true), ("Load", true)], &rows)
}

fn moves(moves: &[RecentMove], visible: &VisibleTopics) -> Markup {
    let heads =
        [("Moved", false), ("When", false), ("From", true), ("To", true), ("Load", true), ("Reason", false)];
    let rows = html! {
        @for RecentMove { age_ms, moved } in moves.iter().take(MAX_MOVES) {
            tr {
                th scope="row" {
                    @match &moved.subject {
                        MoveSubject::Partition { topic, partition } => { (visible.partition(topic, *partition)) },
                        MoveSubject::Mirror { wal_of } => { "WAL mirror of broker " (wal_of) },
                    }
                }
                td.nowrap { (span(age_ms.cast_signed())) " ago" }
                td.number { (moved.from) }
                td.number { (moved.to) }
                td.number { (Unit::BytesPerSecond.text(moved.load)) }
                td { b { (moved.reason.name()) } ": " (moved.detail) }
            }
        }
    };
    html! {
        @if moves.is_empty() { p.faint { "The active controller has not moved anything recently." } }
        @else { (table("Recent moves", &heads, &rows)) }
    }
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let (paused, done) = match form.text("change") {
        "pause" => (true, "Balancing is paused."),
        "resume" => (false, "Balancing is resumed."),
        _ => return Err(PageError::Form("The action must be pause or resume.".to_owned())),
    };
    // The host does not check permissions.
    let result = match context.user {
        Some(user) if context.may(AclOperation::Alter).await? => {
            context.host.pause_balancing(paused, &user.name, &context.address).await
        }
        _ => Err(NEEDS_ALTER.to_owned()),
    };
    Ok(changed(result, done.to_owned(), link("balance", &[])))
}

#[cfg(test)]
mod tests {
    use aquifer_types::{Exclusion, LoadSample, Move, MoveReason, NodeId, Rates};

    use super::*;

    /// Broker N has a load of N.
    fn status(brokers: u32) -> BalanceStatus {
        let broker = |node: u32| BrokerLoad {
            node: NodeId(node),
            rack: None,
            weight: 100,
            in_service: true,
            degraded: None,
            excluded: None,
            partitions: 1,
            pinned: 0,
            mirrored_brokers: 2,
            rates: Some(Rates { load: f64::from(node), ..Rates::default() }),
            ratio: Some(1.0),
            vitals: None,
        };
        let moved = |topic: &str| Move {
            subject: MoveSubject::Partition { topic: topic.to_owned(), partition: 3 },
            from: NodeId(1),
            to: NodeId(2),
            load: 1.0,
            reason: MoveReason::Load,
            detail: "broker 1 was busy".to_owned(),
        };
        let loads: Vec<_> = (1..=brokers).map(|node| (NodeId(node), f64::from(node))).collect();
        BalanceStatus {
            state: BalanceState::Constrained,
            explanation: "The load is uneven.".to_owned(),
            brokers: (1..=brokers).map(broker).collect(),
            oversized: vec![PartitionLoad {
                topic: "secret".to_owned(),
                partition: 0,
                node: NodeId(1),
                load: 9.0,
            }],
            recent_moves: ["orders", "secret"]
                .map(|topic| RecentMove { age_ms: 0, moved: moved(topic) })
                .to_vec(),
            history: [2_000, 0].map(|age_ms| LoadSample { age_ms, loads: loads.clone() }).to_vec(),
        }
    }

    #[test]
    fn topics_that_the_user_may_not_describe_are_not_named() {
        let (status, visible) = (status(3), VisibleTopics(BTreeSet::from(["orders".to_owned()])));
        let [chart, brokers, moves] = details(&status, &visible, 100_000);
        let page = html! { (state(&status, &html! {})) (chart) (brokers) (moves) }.into_string();
        assert!(!page.contains("secret") && page.contains(">orders-3</a>"), "{page}");
        assert_eq!(page.matches(HIDDEN_PARTITION).count(), 2, "{page}");
    }

    #[test]
    fn an_excluded_broker_is_marked() {
        let mut status = status(3);
        status.brokers[1].excluded = Some(Exclusion::Unstable);
        assert_eq!(brokers(&status.brokers).into_string().matches("excluded (unstable)").count(), 1);
    }

    #[test]
    fn the_chart_of_a_large_cluster_has_the_extremes() {
        let chart = chart(&status(100), 100_000);
        let names: Vec<_> = chart.lines.iter().map(|line| line.name.as_str()).collect();
        assert_eq!(names, [1, 2, 3, 4, 97, 98, 99, 100].map(|node| format!("broker {node}")));
        assert_eq!(chart.lines[7].values, [(93_000, 98_000, Some(100.0)), (98_000, 100_000, Some(100.0))]);
    }
}
