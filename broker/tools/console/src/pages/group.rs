//! One consumer group: its lag, offset reset and deletion.

use std::collections::BTreeMap;

use aquifer_kafka_client::{At, Group, Member, TopicPartition, TotalLag, When, whole_topics};
use maud::{Markup, html};

use super::groups::{Offsets, ends, lag, name, number, offsets, total_lag};
use super::{Outcome, PageContext, PageError, changed};
use crate::chart::{Chart, Line};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::lags::KEPT_EVERY_MS;
use crate::layout::{Page, Pagination, Section, table, token};

/// Partitions of one page.
const ROWS: usize = 100;
/// The chart of the lag shows so long at least.
const SHORTEST_MS: i64 = 15 * 60_000;
/// What a broker says of a group that nobody is in.
const EMPTY: &str = "Empty";

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let group = context.client.group(id).await?;
    let committed = offsets(context.client.committed(id).await?);
    let readers =
        group.members.iter().flat_map(|member| member.assigned.iter().map(move |place| (place, member)));
    let readers: BTreeMap<&TopicPartition, &Member> = readers.collect();
    let topics = context.client.metadata(None).await?.topics;
    let places = whole_topics(&topics, committed.keys().chain(readers.keys().copied()));
    let ends = ends(context, &topics, places.iter()).await;
    let lags = context.host.lags(id).await;
    let pagination = Pagination::requested(&context.query, ROWS, places.len());
    let rows = html! {
        @for place in pagination.of(&places) {
            @let at = committed.get(place).copied();
            @let end = ends.get(place).copied();
            tr {
                th scope="row" { a href=(link("topic", &[("name", &place.topic)])) { (place.topic) } }
                td.number { (place.partition) }
                td.number { (number(at)) }
                td.number { (number(end)) }
                td.number { (number(at.zip(end).map(|(at, end)| lag(at, end)))) }
                td.data {
                    @if let Some(member) = readers.get(place) { (member.client_id) " " span.faint { (member.host) } }
                    @else { "–" }
                }
            }
        }
    };
    let heads = [
        ("Topic", false),
        ("Partition", true),
        ("Committed offset", true),
        ("End offset", true),
        ("Lag", true),
        ("Consumer", false),
    ];
    let body = html! {
        h1.data { (name(&group.id)) }
        div.sheet #facts data-live { (facts(&group, TotalLag::of(&places, &committed, &ends))) }
        @if !lags.is_empty() { div #lags data-live { (chart(&lags, context.now_ms)) } }
        div.sheet #partitions data-live {
            @if places.is_empty() { p { "This group has no committed offsets and no assigned partitions." } }
            @else { (table("Partitions", &heads, &rows)) }
            (pagination.links("group", &[("id", id)]))
        }
        @if context.user.is_some() { (forms(context, &group)) }
    };
    Ok(Page { title: format!("Group {id}"), section: Section::Groups, body })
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
            div { dt { "State" } dd { (group.state) } }
            div { dt { "Members" } dd { (count(group.members.len())) } }
            div { dt { "Assignor" } dd { (if group.assignor.is_empty() { "–" } else { group.assignor.as_str() }) } }
            div { dt { "Lag" } dd { (total_lag(total)) } }
        }
    }
}

fn forms(context: &PageContext<'_>, group: &Group) -> Markup {
    if group.state != EMPTY {
        return html! { p.faint { "To reset the offsets or delete the group, stop all its members first." } };
    }
    html! {
        details.sheet {
            summary { "Reset offsets" }
            form.line method="get" action=(link("group/offsets", &[])) {
                input type="hidden" name="id" value=(group.id);
                div.field {
                    label for="to" { "Reset to" }
                    select #to name="to" {
                        option value="oldest" { "Earliest" }
                        option value="Latest" { "new records only" }
                        option value="Timestamp" { "records since a time" }
                    }
                }
                div.field {
                    label for="at" { "Timestamp" }
                    input #at name="at" placeholder="2h, or 2027-01-31T18:30:00Z";
                }
                button { "Preview" }
            }
        }
        details.sheet {
            summary { "Delete group" }
            form.line method="post" action=(link("group", &[])) {
                (token(context.user))
                input type="hidden" name="id" value=(group.id);
                button.risky { "Delete" }
                span.faint { "This deletes the group's committed offsets. The group is created again when a member joins." }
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

/// The reset target that a form selects.
fn place(fields: &Fields) -> Result<At, PageError> {
    Ok(match fields.text("to") {
        "oldest" => At::Begin,
        "newest" => At::End,
        _ => At::Time(fields.text("at").trim().parse::<When>().map_err(PageError::Form)?.0),
    })
}

/// The committed offsets of a group, and its offsets after the reset.
async fn wanted(context: &PageContext<'_>, id: &str, at: At) -> Result<(Offsets, Offsets), PageError> {
    let committed = offsets(context.client.committed(id).await?);
    let places: Vec<_> = committed.keys().cloned().collect();
    let wanted = if places.is_empty() { Offsets::new() } else { context.client.offsets(&places, at).await? };
    Ok((committed, wanted))
}

pub(super) async fn preview(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let at = place(&context.query)?;
    // An age such as 2h would mean a later time when the form is sent, and skip records that are promised here.
    let time = if let At::Time(ms) = at { ms.to_string() } else { String::new() };
    let (committed, wanted) = wanted(context, id, at).await?;
    let moved: Vec<_> =
        wanted.iter().filter(|(place, offset)| committed.get(*place) != Some(*offset)).collect();
    let rows = html! {
        @for (place, offset) in moved.iter().take(ROWS) {
            tr {
                th scope="row" { (place.to_string()) }
                td.number { (number(committed.get(*place).copied())) }
                td.number { (count(**offset)) }
            }
        }
    };
    let heads = [("Partition", false), ("Current offset", true), ("New offset", true)];
    let body = html! {
        h1.data { (name(id)) ": reset offsets" }
        div.sheet {
            @if moved.is_empty() { p { "The group's offsets are already at this position." } } @else {
                (table("New offsets", &heads, &rows))
                @if moved.len() > ROWS { p.faint { "And " (count(moved.len() - ROWS)) " more." } }
            }
        }
        @if !moved.is_empty() {
            form.line method="post" action=(link("group/offsets", &[])) {
                (token(context.user))
                @for (field, value) in [("id", id), ("to", context.query.text("to")), ("at", &time)] {
                    input type="hidden" name=(field) value=(value);
                }
                button.first { "Reset offsets" }
                a href=(link("group", &[("id", id)])) { "Cancel" }
            }
        }
    };
    Ok(Page { title: format!("Group {id}: reset offsets"), section: Section::Groups, body })
}

pub(super) async fn commit(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let id = form.text("id");
    let (_, wanted) = wanted(context, id, place(form)?).await?;
    let committed = context.client.commit(id, &wanted).await;
    Ok(changed(committed, "The offsets were reset.".to_owned(), link("group", &[("id", id)])))
}
