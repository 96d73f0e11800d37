//! One consumer group: how far it is, and having it go on from elsewhere.

use std::collections::BTreeMap;

use aquifer_kafka_client::{At, Group, Member, TopicPartition, TotalLag, When, whole_topics};
use maud::{Markup, html};

use super::groups::{Offsets, ends, lag, name, number, offsets, total_lag};
use super::{Ask, Outcome, Problem, changed};
use crate::chart::{Chart, Line};
use crate::fields::{Fields, link};
use crate::format::{Unit, count};
use crate::lags::KEPT_EVERY_MS;
use crate::layout::{Page, Place, Slice, table, token};

/// Partitions of one page.
const ROWS: usize = 100;
/// The chart of the lag shows so long at least.
const SHORTEST_MS: i64 = 15 * 60_000;
/// What a broker says of a group that nobody is in.
const EMPTY: &str = "Empty";

pub(super) async fn show(ask: &Ask<'_>) -> Result<Page, Problem> {
    let id = ask.query.text("id");
    let group = ask.client.group(id).await?;
    let committed = offsets(ask.client.committed(id).await?);
    let readers =
        group.members.iter().flat_map(|member| member.assigned.iter().map(move |place| (place, member)));
    let readers: BTreeMap<&TopicPartition, &Member> = readers.collect();
    let topics = ask.client.metadata(None).await?.topics;
    let places = whole_topics(&topics, committed.keys().chain(readers.keys().copied()));
    let ends = ends(ask, &topics, places.iter()).await;
    let lags = ask.host.lags(id).await;
    let slice = Slice::asked(&ask.query, ROWS, places.len());
    let rows = html! {
        @for place in slice.of(&places) {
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
        ("Committed", true),
        ("Next offset", true),
        ("Lag", true),
        ("Read by", false),
    ];
    let body = html! {
        h1.data { (name(&group.id)) }
        div.sheet #facts data-live { (facts(&group, TotalLag::of(&places, &committed, &ends))) }
        @if !lags.is_empty() { div #lags data-live { (chart(&lags, ask.now_ms)) } }
        div.sheet #partitions data-live {
            @if places.is_empty() { p { "It has committed nothing and reads nothing." } }
            @else { (table("Partitions", &heads, &rows)) }
            (slice.links("group", &[("id", id)]))
        }
        @if ask.user.is_some() { (forms(ask, &group)) }
    };
    Ok(Page { title: format!("Group {id}"), place: Place::Groups, body })
}

fn chart(lags: &[(i64, i64)], now_ms: i64) -> Markup {
    let values = lags.iter().map(|&(at, lag)| (at - KEPT_EVERY_MS, at, Some(lag as f64))).collect();
    let lines = vec![Line { name: "records behind", values }];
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

fn forms(ask: &Ask<'_>, group: &Group) -> Markup {
    if group.state != EMPTY {
        return html! { p.faint { "Its offsets can be moved, and it can be deleted, once its members have stopped." } };
    }
    html! {
        details.sheet {
            summary { "Go on from elsewhere" }
            form.line method="get" action=(link("group/offsets", &[])) {
                input type="hidden" name="id" value=(group.id);
                div.field {
                    label for="to" { "Go on with" }
                    select #to name="to" {
                        option value="oldest" { "the oldest records" }
                        option value="newest" { "new records only" }
                        option value="time" { "records since a time" }
                    }
                }
                div.field {
                    label for="at" { "Time" }
                    input #at name="at" placeholder="2h, or 2027-01-31T18:30:00Z";
                }
                button { "Show the new offsets" }
            }
        }
        details.sheet {
            summary { "Delete the group" }
            form.line method="post" action=(link("group", &[])) {
                (token(ask.user))
                input type="hidden" name="id" value=(group.id);
                button.risky { "Delete" }
                span.faint { "What it has committed goes with it. It comes back when a member joins." }
            }
        }
    }
}

pub(super) async fn delete(ask: &Ask<'_>, form: &Fields) -> Outcome {
    let id = form.text("id");
    match ask.client.delete_group(id).await {
        Ok(()) => Outcome::Done { text: format!("Deleted the group {id}."), to: link("groups", &[]) },
        Err(error) => Outcome::Failed { text: error.to_string(), to: link("group", &[("id", id)]) },
    }
}

/// Where a form wants a group to go on.
fn place(fields: &Fields) -> Result<At, Problem> {
    Ok(match fields.text("to") {
        "oldest" => At::Begin,
        "newest" => At::End,
        _ => At::Time(fields.text("at").trim().parse::<When>().map_err(Problem::Form)?.0),
    })
}

/// Where a group would go on, beside where it is.
async fn wanted(ask: &Ask<'_>, id: &str, at: At) -> Result<(Offsets, Offsets), Problem> {
    let committed = offsets(ask.client.committed(id).await?);
    let places: Vec<_> = committed.keys().cloned().collect();
    let wanted = if places.is_empty() { Offsets::new() } else { ask.client.offsets(&places, at).await? };
    Ok((committed, wanted))
}

pub(super) async fn preview(ask: &Ask<'_>) -> Result<Page, Problem> {
    let id = ask.query.text("id");
    let at = place(&ask.query)?;
    // An age such as 2h would mean a later time when the form is sent, and skip records that are promised here.
    let time = if let At::Time(ms) = at { ms.to_string() } else { String::new() };
    let (committed, wanted) = wanted(ask, id, at).await?;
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
    let heads = [("Partition", false), ("Now", true), ("Then", true)];
    let body = html! {
        h1.data { (name(id)) ": new offsets" }
        div.sheet {
            @if moved.is_empty() { p { "The group is there already." } } @else {
                (table("New offsets", &heads, &rows))
                @if moved.len() > ROWS { p.faint { "And " (count(moved.len() - ROWS)) " more." } }
            }
        }
        @if !moved.is_empty() {
            form.line method="post" action=(link("group/offsets", &[])) {
                (token(ask.user))
                @for (field, value) in [("id", id), ("to", ask.query.text("to")), ("at", &time)] {
                    input type="hidden" name=(field) value=(value);
                }
                button.first { "Set these offsets" }
                a href=(link("group", &[("id", id)])) { "Leave it as it is" }
            }
        }
    };
    Ok(Page { title: format!("Group {id}: new offsets"), place: Place::Groups, body })
}

pub(super) async fn commit(ask: &Ask<'_>, form: &Fields) -> Result<Outcome, Problem> {
    let id = form.text("id");
    let (_, wanted) = wanted(ask, id, place(form)?).await?;
    let committed = ask.client.commit(id, &wanted).await;
    Ok(changed(committed, "The group goes on from there.".to_owned(), link("group", &[("id", id)])))
}
