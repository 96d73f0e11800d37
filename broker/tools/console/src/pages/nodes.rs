//! Nodes: how they stand, and taking them out of service and back.

use aquifer_kafka_client::{AclOperation, NodeOverview, Reassigned};
use futures::future::join_all;
use maud::{Markup, html};

use super::{Ask, Outcome, Problem, changed, hidden};
use crate::fields::{Fields, link};
use crate::format::count;
use crate::host::{NodeChange, NodeReport};
use crate::layout::{Page, Place, table, token};

pub(super) async fn list(ask: &Ask<'_>) -> Result<Page, Problem> {
    let overview = ask.client.overview(ask.now_ms).await?;
    let (nodes, stale) = (overview.nodes, overview.quorum_lost.is_some());
    let moves = ask.client.reassignments().await;
    let may_see = ask.may(AclOperation::Describe).await?;
    let reports = nodes.iter().map(|node| async move {
        if may_see && !stale { ask.host.describe(node.id.unsigned_abs()).await.ok() } else { None }
    });
    let reports = join_all(reports).await;
    let heads = [
        ("Node", false),
        ("Address", false),
        ("Rack", false),
        ("State", false),
        ("Leads", true),
        ("Quorum", false),
    ];
    let rows = html! { @for node in &nodes { (row(node, stale)) } };
    let leaving: Vec<_> =
        nodes.iter().zip(&reports).filter_map(|(node, report)| Some((node, report.as_ref()?))).collect();
    let body = html! {
        h1 { "Nodes" }
        div.sheet #nodes data-live { (table("Nodes", &heads, &rows)) }
        div.sheet #moves data-live {
            h2 { "Moves in progress" }
            (moving(&leaving, moves.as_deref().unwrap_or_default()))
        }
    };
    Ok(Page { title: "Nodes".to_owned(), place: Place::Nodes, body })
}

fn row(node: &NodeOverview, stale: bool) -> Markup {
    html! {
        tr {
            th scope="row" { a href=(link("node", &[("id", &node.id.to_string())])) { "Node " (node.id) } }
            td { (node.address.as_deref().unwrap_or("–")) }
            td { (node.rack.as_deref().unwrap_or("–")) }
            td { (state(node, stale)) }
            td.number { (count(node.leads)) }
            td { (node.quorum.unwrap_or("–")) }
        }
    }
}

/// How a node stands, in a word or two.
pub(super) fn state(node: &NodeOverview, stale: bool) -> Markup {
    html! {
        @if !node.serves { b.bad { "does not serve" } }
        @else if !node.is_up() { b.bad { "no answer" } }
        @else if node.is_unready() { b.bad { "not ready" } }
        @else if stale { b.warn { "unknown" } }
        @else if node.lags { b.warn { "lags" } }
        @else if let Some(how) = node.leaving { b.warn { (how) } }
        @else if node.address.is_none() { "controller" }
        @else { "in service" }
    }
}

/// Partitions on their way: of nodes that leave, and as somebody assigned them.
fn moving(nodes: &[(&NodeOverview, &NodeReport)], moves: &[Reassigned]) -> Markup {
    let ids = |nodes: &[i32]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let leaving: Vec<_> = nodes
        .iter()
        .filter(|(_, report)| report.moving > 0 || (!report.in_service && report.leads > 0))
        .collect();
    html! {
        @if leaving.is_empty() && moves.is_empty() { p.faint { "None. A partition moves in under a second." } }
        @if !leaving.is_empty() {
            ul {
                @for (node, report) in leaving {
                    li {
                        "Node " (node.id) " is " (report.state) ": it leads " (count(report.leads)) " partitions, "
                        (count(report.moving)) " of them are on their way to others."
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
            (table("Reassigned partitions", &[("Partition", false), ("Leaves nodes", false), ("Goes to nodes", false)], &rows))
        }
    }
}

pub(super) async fn show(ask: &Ask<'_>) -> Result<Page, Problem> {
    let Some(id) = ask.query.read::<u32>("id") else { return Err(Problem::Unknown) };
    let title = format!("Node {id}");
    if !ask.may(AclOperation::Describe).await? {
        return Ok(hidden(&title, Place::Nodes));
    }
    let may_change = ask.user.is_some() && ask.may(AclOperation::Alter).await?;
    let report = ask.host.describe(id).await;
    let hazards = if ask.query.given("check").is_some() { Some(ask.host.hazards(id).await) } else { None };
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
                            div { dt { "Leads partitions" } dd { (count(report.leads)) } }
                            div { dt { "On their way to others" } dd { (count(report.moving)) } }
                        }
                        @if !report.left.is_empty() {
                            h2 { "A decommission waits" }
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
                    div.sheet.notice.good { p { strong { "It may stop now." } } }
                },
                Ok(reasons) => {
                    div.sheet.notice.warn {
                        p { strong { "Stopping it now would harm:" } }
                        ul { @for reason in reasons { li { (reason) } } }
                    }
                },
            }
        }
        div.sheet {
            p {
                a href=(link("node", &[("id", &number), ("check", "yes")])) { "May it stop now?" } " · "
                a href=(link("performance", &[("node", &number)])) { "Performance" }
            }
            @if let (true, Ok(report)) = (may_change, &report) {
                form.line method="post" action=(link("node", &[])) {
                    (token(ask.user))
                    input type="hidden" name="id" value=(number);
                    @if report.in_service {
                        button name="change" value="drain" { "Drain" }
                        span.faint { "Others take over its partitions, and it gets nothing new until it is resumed." }
                    } @else {
                        button.first name="change" value="resume" { "Resume" }
                        span.faint { "It leads partitions again." }
                    }
                }
            } @else if ask.user.is_some() {
                p.faint { "Draining a node needs the right to alter the cluster." }
            }
        }
    };
    Ok(Page { title, place: Place::Nodes, body })
}

pub(super) async fn change(ask: &Ask<'_>, form: &Fields) -> Result<Outcome, Problem> {
    let to = link("node", &[("id", form.text("id"))]);
    let (change, done) = match form.text("change") {
        "drain" => (NodeChange::Drain, "is drained: others take over its partitions"),
        "resume" => (NodeChange::Resume, "is back in service"),
        _ => return Err(Problem::Form("Neither drain nor resume was asked for.".to_owned())),
    };
    let (Some(id), Some(user)) = (form.read::<u32>("id"), ask.user) else {
        return Err(Problem::Form("No node was named.".to_owned()));
    };
    // The broker knows who may do what; the node itself does not ask.
    let result = match ask.may(AclOperation::Alter).await? {
        true => ask.host.change(id, change, &user.name, &ask.address).await,
        false => Err("Draining needs the right to alter the cluster.".to_owned()),
    };
    Ok(changed(result, format!("Node {id} {done}."), to))
}
