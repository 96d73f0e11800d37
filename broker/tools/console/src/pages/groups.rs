//! All consumer groups, and how far they are behind.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_kafka_client::{At, Committed, ListedGroup, Topic, TopicPartition, TotalLag, whole_topics};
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
    let mut groups = context.client.groups().await?;
    groups.retain(|group| group.id.contains(&part));
    let pagination = Pagination::requested(&context.query, ROWS, groups.len());
    let shown = pagination.of(&groups);
    let asked: Vec<_> = shown.iter().map(|group| context.client.committed(&group.id)).collect();
    let committed: Vec<_> = stream::iter(asked).buffered(MOST_ASKED).collect().await;
    let committed: Vec<Option<Offsets>> =
        committed.into_iter().map(|answer| answer.ok().map(offsets)).collect();
    let topics = context.client.metadata(None).await?.topics;
    let ends = ends(context, &topics, committed.iter().flatten().flat_map(BTreeMap::keys)).await;
    let total =
        |committed: &Offsets| TotalLag::of(&whole_topics(&topics, committed.keys()), committed, &ends);
    let rows = html! {
        @for (group, committed) in shown.iter().zip(&committed) {
            (row(group, committed.as_ref().map(total).unwrap_or_default()))
        }
    };
    let heads = [("Group", false), ("Protocol type", false), ("State", false), ("Lag", true)];
    let body = html! {
        h1 { "Consumer groups" }
        form.line method="get" action=(link("groups", &[])) role="search" {
            div.field { label for="id" { "Name contains" } input #id name="id" type="search" value=(part); }
            button { "Search" }
        }
        div.sheet #groups data-live {
            @if groups.is_empty() { p { "No groups found. Only groups that you have permission to describe are listed." } }
            @else { (table("Consumer groups", &heads, &rows)) }
            (pagination.links("groups", &[("id", &part)]))
        }
    };
    Ok(Page { title: "Consumer groups".to_owned(), section: Section::Groups, body })
}

pub(super) fn offsets(committed: BTreeMap<TopicPartition, Committed>) -> Offsets {
    committed.into_iter().map(|(place, committed)| (place, committed.offset)).collect()
}

/// Where these partitions end, as far as that is known at once.
pub(super) async fn ends<'a>(
    context: &PageContext<'_>,
    topics: &[Topic],
    places: impl Iterator<Item = &'a TopicPartition>,
) -> Offsets {
    let places: BTreeSet<_> = places.cloned().collect();
    let places: Vec<_> = places.into_iter().collect();
    context.client.known_offsets(topics, &places, At::End).await
}

/// Records that a group has not read yet, and the partitions that this number leaves out.
pub(super) fn total_lag(total: TotalLag) -> Markup {
    html! {
        (number(total.records))
        @if let Some(caveat) = total.caveat() { " " span.faint { "(" (caveat) ")" } }
    }
}

/// A topic that was made anew can end before what was committed of the old one.
pub(super) fn lag(committed: i64, end: i64) -> i64 {
    (end - committed).max(0)
}

fn row(group: &ListedGroup, total: TotalLag) -> Markup {
    html! {
        tr {
            th scope="row" { a.data href=(link("group", &[("id", &group.id)])) { (name(&group.id)) } }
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
