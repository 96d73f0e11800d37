//! One group: its lag, its configuration and its deletion.

use aquifer_kafka_client::{Group, GroupKind, GroupLag, Member, Resource, ResourceKind, TotalLag};
use maud::{Markup, html};

use super::groups::{name, number, total_lag};
use super::options::OptionsPage;
use super::{Outcome, PageContext, PageError, group_offsets, group_reset};
use crate::chart::{Chart, Line};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::lags::KEPT_EVERY_MS;
use crate::layout::{Page, Pagination, Section, instead_of_form, table, token};

/// Partitions of one page.
const ROWS: usize = 100;
/// The shortest period that the lag chart covers.
const SHORTEST_MS: i64 = 15 * 60_000;
/// The state of a group without members.
const EMPTY: &str = "Empty";

/// The heading and the links to a group's pages.
pub(super) fn head(id: &str, page: &str) -> Markup {
    let tabs = [
        ("group", "Partitions"),
        ("group/diagnosis", "Diagnosis"),
        ("group/members", "Members"),
        ("group/options", "Configuration"),
    ];
    html! {
        h1.data { (name(id)) }
        nav.tabs aria-label="Group" {
            ul {
                @for (address, title) in tabs {
                    li { a href=(link(address, &[("id", id)])) aria-current=[(address == page).then_some("page")] { (title) } }
                }
            }
        }
    }
}

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let group = context.client.group(id).await?;
    let lag = context.client.group_lag(&group).await?;
    let lags = context.host.lags(id).await;
    let is_share = group.kind == GroupKind::Share;
    let may_reset = context.user.is_some() && group.state == EMPTY;
    let pagination = Pagination::requested(&context.query, ROWS, lag.partitions.len());
    let rows = html! {
        @for row in pagination.of(&lag.partitions) {
            @let topic = &row.partition.topic;
            tr {
                th scope="row" { a href=(link("topic", &[("name", topic)])) { (topic) } }
                td.number { (row.partition.partition) }
                td.number { (number(row.offset)) }
                td.number { (number(row.end)) }
                td.number { (number(row.lag)) }
                @if may_reset {
                    td.nowrap { @if row.offset.is_some() && row.lag.is_some_and(|lag| lag > 0) { (group_reset::skip_link(id, &row.partition)) } }
                } @else { td.data { (readers(&row.members)) } }
            }
        }
    };
    let consumers = if is_share { "Consumers" } else { "Consumer" };
    let heads = [
        ("Topic", false),
        ("Partition", true),
        (if is_share { "Start offset" } else { "Committed offset" }, true),
        ("End offset", true),
        ("Lag", true),
        (if may_reset { "Action" } else { consumers }, false),
    ];
    let body = html! {
        (head(id, "group"))
        div.sheet #facts data-live {
            (facts(&group, lag.total))
            @if lag.total.records != Some(0) { p.diagnose { a href=(link("group/diagnosis", &[("id", id)])) { "Why is this group behind?" } } }
        }
        @if !lags.is_empty() { div #lags data-live { (chart(&lags, context.now_ms)) } }
        div.sheet #partitions data-live {
            @if lag.partitions.is_empty() { p { "This group has no offsets and no assigned partitions." } }
            @else { (table("Partitions", &heads, &rows)) }
            (pagination.links("group", &[("id", id)]))
        }
        @if context.user.is_some() { (forms(context, &group, &lag)) }
        @else { (instead_of_form("change the offsets of this group", "group reset")) }
    };
    Ok(Page { title: format!("Group {id}"), section: Section::Groups, body })
}

/// The first member that reads a partition, and the number of the others.
fn readers(members: &[&Member]) -> Markup {
    let Some((first, others)) = members.split_first() else { return html! { "–" } };
    html! {
        (first.client_id) " " span.faint { (first.host) }
        @if !others.is_empty() { " and " (count(others.len())) " more" }
    }
}

fn chart(lags: &[(i64, i64)], now_ms: i64) -> Markup {
    let values = lags.iter().map(|&(at, lag)| (at - KEPT_EVERY_MS, at, Some(lag as f64))).collect();
    let lines = vec![Line { name: "records".to_owned(), values }];
    let time = (lags.first().map_or(now_ms, |&(at, _)| at).min(now_ms - SHORTEST_MS), now_ms);
    Chart { title: "Lag", unit: Unit::Records, lines, time }.draw()
}

fn facts(group: &Group, total: TotalLag) -> Markup {
    html! {
        dl.facts {
            div { dt { "Kind" } dd { (group.kind.name()) } }
            div { dt { "State" } dd { (group.state) } }
            div { dt { "Members" } dd { (count(group.members.len())) } }
            div { dt { "Assignor" } dd { (if group.assignor.is_empty() { "–" } else { group.assignor.as_str() }) } }
            @if let Some(epoch) = group.group_epoch { div { dt { "Group epoch" } dd { (count(epoch)) } } }
            @if let Some(epoch) = group.assignment_epoch { div { dt { "Assignment epoch" } dd { (count(epoch)) } } }
            div { dt { "Lag" } dd { (total_lag(total)) } }
        }
    }
}

fn forms(context: &PageContext<'_>, group: &Group, lag: &GroupLag<'_>) -> Markup {
    if group.state != EMPTY {
        return html! { p.faint { "To skip a record, change the offsets or delete the group, stop all its members first." } };
    }
    html! {
        (group_offsets::forms(context, &group.id, lag))
        details.sheet {
            summary { "Delete group" }
            form.line method="post" action=(link("group", &[])) {
                (token(context.user))
                input type="hidden" name="id" value=(group.id);
                button.risky { "Delete" }
                span.faint { "This deletes the group's offsets. The group is created again when a member joins." }
            }
        }
    }
}

pub(super) async fn delete(context: &PageContext<'_>, form: &Fields) -> Outcome {
    let id = form.text("id");
    match context.client.delete_group(id).await {
        Ok(()) => Outcome::Done { text: format!("Deleted group {id}."), to: link("groups", &[]) },
        Err(error) => Outcome::Failed { text: error.to_string(), to: link("group", &[("id", id)]) },
    }
}

fn options_page(id: &str) -> OptionsPage {
    let resource = Resource { kind: ResourceKind::Group, name: id.to_owned() };
    OptionsPage { page: "group/options", field: "id", resource }
}

pub(super) async fn options(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let options = options_page(id).body(context).await?;
    let body = html! {
        (head(id, "group/options"))
        p.faint { "The prefix of a name is the kind of group that it applies to. Classic groups use none of these options." }
        (options)
    };
    Ok(Page { title: format!("Group {id}: configuration"), section: Section::Groups, body })
}

pub(super) async fn set_option(context: &PageContext<'_>, form: &Fields) -> Outcome {
    options_page(form.text("id")).set(context, form).await
}
