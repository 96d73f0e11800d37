//! All groups, with their kind, state and lag.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_kafka_client::{At, GroupKind, GroupOffsets, ListedGroup, Topic, TopicPartition, TotalLag};
use maud::{Markup, html};

use super::{PageContext, PageError};
use crate::fields::link;
use crate::format::count;
use crate::layout::{Page, Pagination, Section};
use crate::sorting::{Column, Sorting};

/// Groups of one page.
pub(super) const ROWS: usize = 25;
/// The time that one page view spends on reading the offsets of groups.
const SCAN_LIMIT: Duration = Duration::from_secs(5);

pub(super) type Offsets = BTreeMap<TopicPartition, i64>;

/// A group in a list.
pub(super) struct Row {
    group: ListedGroup,
    lag: TotalLag,
    pub(super) has_offsets: bool,
}

pub(super) const COLUMNS: [Column<Row>; 5] = [
    Column::text("id", "Group", |row| &row.group.id),
    Column::number("lag", "Lag", |row| row.lag.records.map(|records| records as f64)),
    Column::text("state", "State", |row| row.group.state.as_deref().unwrap_or_default()),
    Column::text("kind", "Kind", |row| row.group.kind.map_or("", GroupKind::name)),
    Column::text("protocol", "Protocol type", |row| &row.group.protocol_type),
];

pub(super) async fn list(context: &PageContext<'_>) -> Result<Page, PageError> {
    let part = context.query.text("id").trim().to_owned();
    let kind: Option<GroupKind> = context.query.read("kind");
    let mut groups = context.client.groups().await?;
    groups.retain(|group| group.id.contains(&part) && (kind.is_none() || group.kind == kind));
    let mut rows: Vec<_> = groups.into_iter().map(Row::new).collect();
    let sorting = Sorting::requested(&context.query, &COLUMNS, "id");
    let pagination = Pagination::requested(&context.query, ROWS, rows.len());
    sorting.sort(&mut rows);
    let measured = if sorting.uses(&["lag"]) { &mut rows[..] } else { pagination.of_mut(&mut rows) };
    let (requested, missing) = (measured.len(), add_lags(context, measured, None).await?);
    sorting.sort(&mut rows);
    let shown = html! { @for row in pagination.of(&rows) { (row.markup()) } };
    let kept = [("id", part.as_str()), ("kind", kind.map_or("", GroupKind::name))];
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
            (sorting.field())
            button { "Search" }
        }
        div.sheet #groups data-live {
            (unread(missing, requested, "Their lag is unknown."))
            @if rows.is_empty() { p { "No groups found. Only groups that you have permission to describe are listed." } }
            @else { (sorting.table("Groups", "groups", &kept, &shown)) }
            (sorting.pages(&pagination, "groups", &kept))
        }
    };
    Ok(Page { title: "Groups".to_owned(), section: Section::Groups, body })
}

/// Fills in the lag of each group, only on `topic` if it is given. Returns the number of groups whose offsets could not be read.
pub(super) async fn add_lags(
    context: &PageContext<'_>,
    rows: &mut [Row],
    topic: Option<&Topic>,
) -> Result<usize, PageError> {
    let groups: Vec<_> = rows.iter().map(|row| &row.group).collect();
    let offsets = context.client.scan_offsets(&groups, topic, SCAN_LIMIT).await;
    let topics = match topic {
        Some(topic) => vec![topic.clone()],
        None => context.client.metadata(None).await?.topics,
    };
    // The broker reports the lag of share groups.
    let partitions: BTreeSet<_> =
        offsets.values().filter(|group| !group.is_share()).flat_map(GroupOffsets::partitions).collect();
    let ends = context.client.known_offsets(&topics, &Vec::from_iter(partitions), At::End).await;
    for row in &mut *rows {
        if let Some(offsets) = offsets.get(&row.group.id) {
            row.lag = offsets.total_lag(&topics, &ends);
            row.has_offsets = !offsets.partitions().is_empty();
        }
    }
    Ok(rows.len() - offsets.len())
}

/// Reports that the offsets of some groups could not be read, and the consequence.
pub(super) fn unread(missing: usize, all: usize, consequence: &str) -> Markup {
    html! {
        @if missing > 0 {
            p {
                b.warn { "The offsets of " (count(missing)) " of " (count(all)) " groups were not read." } " " (consequence)
                " You may lack Describe permission on these groups, a coordinator may be unavailable, or there are more offsets than one page can read."
            }
        }
    }
}

/// Records that a group has not read yet, and the partitions that this number leaves out.
pub(super) fn total_lag(total: TotalLag) -> Markup {
    html! {
        (number(total.records))
        @if let Some(caveat) = total.caveat() { " " span.faint { "(" (caveat) ")" } }
    }
}

impl Row {
    pub(super) fn new(group: ListedGroup) -> Self {
        Self { group, lag: TotalLag::default(), has_offsets: false }
    }

    pub(super) fn markup(&self) -> Markup {
        let group = &self.group;
        html! {
            tr {
                th scope="row" { a.data href=(link("group", &[("id", &group.id)])) { (name(&group.id)) } }
                td.number { (total_lag(self.lag)) }
                td { (group.state.as_deref().unwrap_or("–")) }
                td { (group.kind.map_or("–", GroupKind::name)) }
                td { (if group.protocol_type.is_empty() { "–" } else { group.protocol_type.as_str() }) }
            }
        }
    }
}

pub(super) fn name(id: &str) -> &str {
    if id.is_empty() { "(empty group id)" } else { id }
}

pub(super) fn number(offset: Option<i64>) -> String {
    offset.map_or_else(|| "–".to_owned(), count)
}
