//! All groups, with their kind, state and lag.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_kafka_client::{At, GroupKind, GroupOffsets, ListedGroup, TopicPartition, TotalLag};
use futures::stream::{self, StreamExt as _};
use maud::{Markup, html};

use super::{PageContext, PageError};
use crate::fields::link;
use crate::format::count;
use crate::layout::{Page, Pagination, Section, table};

/// Groups of one page. Each is asked for its offsets.
const ROWS: usize = 25;
/// Groups that are asked at once: the client keeps as many connections to a broker, and each new one logs in.
const MOST_ASKED: usize = 4;

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let part = context.query.text("id").trim().to_owned();
    let kind: Option<GroupKind> = context.query.read("kind");
    let mut groups = context.client.groups().await?;
    groups.retain(|group| group.id.contains(&part) && (kind.is_none() || group.kind == kind));
    let pagination = Pagination::requested(&context.query, ROWS, groups.len());
    let shown = pagination.of(&groups);
    let asked: Vec<_> = shown
        .iter()
        .map(|group| context.client.group_offsets(&group.id, group.kind == Some(GroupKind::Share)))
        .collect();
    let offsets: Vec<_> = stream::iter(asked).buffered(MOST_ASKED).collect().await;
    let offsets: Vec<GroupOffsets> = offsets.into_iter().map(Result::unwrap_or_default).collect();
    let topics = context.client.metadata(None).await?.topics;
    // The broker reports the lag of share groups.
    let places: BTreeSet<_> =
        offsets.iter().filter(|group| !group.is_share()).flat_map(GroupOffsets::partitions).collect();
    let places: Vec<_> = places.into_iter().collect();
    let ends = context.client.known_offsets(&topics, &places, At::End).await;
    let rows = html! {
        @for (group, offsets) in shown.iter().zip(&offsets) { (row(group, offsets.total_lag(&topics, &ends))) }
    };
    let heads =
        [("Group", false), ("Kind", false), ("Protocol type", false), ("State", false), ("Lag", true)];
    let body = html! {
        h1 { "Groups" }
        form.line method="get" action=(link("groups", &[])) role="search" {
            div.field { label for="id" { "Name contains" } input #id name="id" type="search" value=(part); }
            div.field {
                label for="kind" { "Kind" }
                select #kind name="kind" {
                    option value="" { "all" }
                    @for each in GroupKind::ALL { option selected[kind == Some(each)] { (each.name()) } }
                }
            }
            button { "Search" }
        }
        div.sheet #groups data-live {
            @if groups.is_empty() { p { "No groups found. Only groups that you have permission to describe are listed." } }
            @else { (table("Groups", &heads, &rows)) }
            (pagination.links("groups", &[("id", &part), ("kind", kind.map_or("", GroupKind::name))]))
        }
    };
    Ok(Page { title: "Groups".to_owned(), section: Section::Groups, body })
}

/// Records that a group has not read yet, and the partitions that this number leaves out.
pub(super) fn total_lag(total: TotalLag) -> Markup {
    html! {
        (number(total.records))
        @if let Some(caveat) = total.caveat() { " " span.faint { "(" (caveat) ")" } }
    }
}

fn row(group: &ListedGroup, total: TotalLag) -> Markup {
    html! {
        tr {
            th scope="row" { a.data href=(link("group", &[("id", &group.id)])) { (name(&group.id)) } }
            td { (group.kind.map_or("–", GroupKind::name)) }
            td { (group.protocol_type) }
            td { (group.state.as_deref().unwrap_or("–")) }
            td.number { (total_lag(total)) }
        }
    }
}

pub(super) fn name(id: &str) -> &str {
    if id.is_empty() { "(empty group id)" } else { id }
}

pub(super) fn number(offset: Option<i64>) -> String {
    offset.map_or_else(|| "–".to_owned(), count)
}
