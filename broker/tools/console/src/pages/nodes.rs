//! Nodes: their state, draining and resuming.

use std::time::Duration;

use aquifer_kafka_client::{AclOperation, NodeOverview, Reassigned};
use futures::future::join_all;
use maud::{Markup, html};
use tokio::time::timeout;

use super::{Outcome, PageContext, PageError, changed, hidden, node_details};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::history::Point;
use crate::host::{NodeChange, NodeReport};
use crate::layout::{Page, Section, table, token};
use crate::sorting::{Column, Sorting};

/// A broker's rates are shown if it has a sample that is younger than this.
const RECENT_MS: i64 = 60_000;
/// The time to wait for a broker's rates.
const RATES_LIMIT: Duration = Duration::from_secs(2);

struct Row {
    node: NodeOverview,
    latest: Option<Point>,
}

const COLUMNS: [Column<Row>; 9] = [
    Column::id("id", "Node", |row| Some(row.node.id.into())),
    Column::id("state", "State", |row| Some(health_rank(&row.node))),
    Column::number("leads", "Partitions led", |row| Some(row.node.leads as f64)),
    Column::number("in", "Bytes in", |row| row.latest.as_ref().map(|point| point.produced)),
    Column::number("out", "Bytes out", |row| row.latest.as_ref().map(|point| point.fetched)),
    Column::number("requests", "Requests", |row| row.latest.as_ref().map(|point| point.requests)),
    Column::text("address", "Address", |row| row.node.address.as_deref().unwrap_or_default()),
    Column::text("rack", "Rack", |row| row.node.rack.as_deref().unwrap_or_default()),
    Column::text("quorum", "Quorum role", |row| row.node.quorum.unwrap_or_default()),
];

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let overview = context.client.overview(context.now_ms).await?;
    let (nodes, stale) = (overview.nodes, overview.quorum_lost.is_some());
    let moves = context.client.reassignments().await;
    let may_see = context.may(AclOperation::Describe).await?;
    let reports = nodes.iter().map(|node| async move {
        if may_see && !stale { context.host.describe(node.id.unsigned_abs()).await.ok() } else { None }
    });
    let rows = nodes.iter().map(|node| async move {
        let latest = if may_see && !stale { latest(context, node).await } else { None };
        Row { node: node.clone(), latest }
    });
    let (reports, mut rows) = tokio::join!(join_all(reports), join_all(rows));
    let sorting = Sorting::requested(&context.query, &COLUMNS, "id");
    sorting.sort(&mut rows);
    let rows = html! { @for each in &rows { (row(each, stale)) } };
    let leaving: Vec<_> =
        nodes.iter().zip(&reports).filter_map(|(node, report)| Some((node, report.as_ref()?))).collect();
    let body = html! {
        h1 { "Nodes" }
        div.sheet #nodes data-live { (sorting.table("Nodes", "nodes", &[], &rows)) }
        div.sheet #moves data-live {
            h2 { "Partition moves in progress" }
            (moving(&leaving, moves.as_deref().unwrap_or_default()))
        }
        @if may_see {
            div.sheet {
                p { a href=(link("legacy-clients", &[])) { "Clients that use legacy protocol versions" } }
                p { a href=(link("links", &[])) { "Links to other clusters" } }
            }
        }
    };
    Ok(Page { title: "Nodes".to_owned(), section: Section::Nodes, body })
}

/// The newest sample of a broker's rates.
async fn latest(context: &PageContext<'_>, node: &NodeOverview) -> Option<Point> {
    if !node.is_up() || node.address.is_none() {
        return None;
    }
    let history = context.host.history(node.id.unsigned_abs(), context.now_ms - RECENT_MS);
    timeout(RATES_LIMIT, history).await.ok()?.ok()?.pop()
}

/// Sorts the nodes that need attention first.
fn health_rank(node: &NodeOverview) -> i64 {
    if !node.is_up() || node.is_unready() {
        0
    } else if node.lags || node.leaving.is_some() || node.degraded.is_some() {
        1
    } else {
        2
    }
}

fn row(Row { node, latest }: &Row, stale: bool) -> Markup {
    html! {
        tr {
            th scope="row" { a href=(link("node", &[("id", &node.id.to_string())])) { "Node " (node.id) } }
            td { (state(node, stale)) }
            td.number { (count(node.leads)) }
            td.number { (Unit::BytesPerSecond.optional(latest.as_ref().map(|point| point.produced))) }
            td.number { (Unit::BytesPerSecond.optional(latest.as_ref().map(|point| point.fetched))) }
            td.number { (Unit::PerSecond.optional(latest.as_ref().map(|point| point.requests))) }
            td { (node.address.as_deref().unwrap_or("–")) }
            td { (node.rack.as_deref().unwrap_or("–")) }
            td { (node.quorum.unwrap_or("–")) }
        }
    }
}

/// A node's state, in one or two words.
pub(super) fn state(node: &NodeOverview, stale: bool) -> Markup {
    html! {
        @if node.is_unready() { b.bad { "not ready" } }
        @else if !node.serves { b.bad { "offline" } }
        @else if !node.is_up() { b.bad { "unreachable" } }
        @else if stale { b.warn { "unknown" } }
        @else if node.lags { b.warn { "lagging" } }
        @else if let Some(how) = node.leaving { b.warn { (how) } }
        @else if let Some(symptom) = &node.degraded { b.bad { "degraded (" (symptom) ")" } }
        @else if node.address.is_none() { "controller" }
        @else { "in service" }
    }
}

/// Lists the partition moves of leaving nodes, and the reassignments in progress.
fn moving(nodes: &[(&NodeOverview, &NodeReport)], moves: &[Reassigned]) -> Markup {
    let ids = |nodes: &[i32]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let leaving: Vec<_> = nodes
        .iter()
        .filter(|(_, report)| report.moving > 0 || (!report.in_service && report.leads > 0))
        .collect();
    html! {
        @if leaving.is_empty() && moves.is_empty() { p.faint { "No partitions are being moved." } }
        @if !leaving.is_empty() {
            ul {
                @for (node, report) in leaving {
                    li {
                        "Node " (node.id) " is " (report.state) ". Partitions led: " (count(report.leads)) ", being handed over: "
                        (count(report.moving)) "."
                    }
                }
            }
        }
        @if !moves.is_empty() {
            @let rows = html! {
                @for moved in moves {
                    tr {
                        th scope="row" { (moved.partition.to_string()) }
                        td { (ids(&moved.removing)) }
                        td { (ids(&moved.adding)) }
                    }
                }
            };
            (table("Reassigned partitions", &[("Partition", false), ("Removing replicas", false), ("Adding replicas", false)], &rows))
        }
    }
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let Some(id) = context.query.read::<u32>("id") else { return Err(PageError::Unknown) };
    let title = format!("Node {id}");
    if !context.may(AclOperation::Describe).await? {
        return Ok(hidden(&title, Section::Nodes));
    }
    let may_change = context.user.is_some() && context.may(AclOperation::Alter).await?;
    let (report, details) = tokio::join!(context.host.describe(id), context.host.details(id));
    let hazards =
        if context.query.given("check").is_some() { Some(context.host.hazards(id).await) } else { None };
    let number = id.to_string();
    let body = html! {
        h1 { (title) }
        div #report data-live {
            @match &report {
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
                Ok(report) => {
                    div.sheet {
                        dl.facts {
                            div { dt { "State" } dd { (report.state) } }
                            @if let Some(symptom) = &report.degraded {
                                div { dt { "Degraded" } dd { a href=(link("balance", &[])) { b.bad { (symptom) } } } }
                            }
                            div { dt { "Partitions led" } dd { (count(report.leads)) } }
                            div { dt { "Handovers in progress" } dd { (count(report.moving)) } }
                        }
                        @if !report.left.is_empty() {
                            h2 { "Decommissioning is waiting for" }
                            ul { @for reason in &report.left { li { (reason) } } }
                        }
                    }
                },
            }
        }
        @if let Some(hazards) = hazards {
            @match hazards {
                Err(reason) => { div.sheet.notice.warn { p.data { (reason) } } },
                Ok(reasons) if reasons.is_empty() => {
                    div.sheet.notice.good { p { strong { "The node is safe to stop." } } }
                },
                Ok(reasons) => {
                    div.sheet.notice.warn {
                        p { strong { "The node is not safe to stop:" } }
                        ul { @for reason in reasons { li { (reason) } } }
                    }
                },
            }
        }
        div.sheet {
            p {
                a href=(link("node", &[("id", &number), ("check", "yes")])) { "Check if safe to stop" } " · "
                a href=(link("performance", &[("node", &number)])) { "Performance" }
                @if details.is_broker { " · " a href=(link("node/options", &[("id", &number)])) { "Configuration" } }
            }
            @if let (true, Ok(report)) = (may_change, &report) {
                form.line method="post" action=(link("node", &[])) {
                    (token(context.user))
                    input type="hidden" name="id" value=(number);
                    @if report.in_service {
                        button name="change" value="drain" { "Drain" }
                        span.faint { "Moves partition leadership to other nodes. The node gets no new partitions until it is resumed." }
                    } @else {
                        button.first name="change" value="resume" { "Resume" }
                        span.faint { "Allows the node to lead partitions again." }
                    }
                }
            } @else if context.user.is_some() {
                p.faint { "Draining or resuming a node requires Alter permission on the cluster." }
            }
        }
        (node_details::tables(&details))
    };
    Ok(Page { title, section: Section::Nodes, body })
}

pub(super) async fn change(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let to = link("node", &[("id", form.text("id"))]);
    let (change, done) = match form.text("change") {
        "drain" => (NodeChange::Drain, "is draining: other nodes are taking over its partitions"),
        "resume" => (NodeChange::Resume, "is back in service"),
        _ => return Err(PageError::Form("The action must be drain or resume.".to_owned())),
    };
    let (Some(id), Some(user)) = (form.read::<u32>("id"), context.user) else {
        return Err(PageError::Form("The node id is missing.".to_owned()));
    };
    // The host does not check permissions, so the brokers are queried first.
    let result = match context.may(AclOperation::Alter).await? {
        true => context.host.change(id, change, &user.name, &context.address).await,
        false => Err("Draining or resuming a node requires Alter permission on the cluster.".to_owned()),
    };
    Ok(changed(result, format!("Node {id} {done}."), to))
}
