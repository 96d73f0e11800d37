//! The members of a group, with their epochs and assignments.

use aquifer_kafka_client::{Assignment, Group, GroupKind, Member};
use maud::{Markup, html};

use super::group::head;
use super::groups::number;
use super::{PageContext, PageError};
use crate::fields::{Fields, link};
use crate::layout::{Page, Pagination, Section, table};

/// Members on one page.
const ROWS: usize = 100;
/// A longer assignment is truncated. One member can have all partitions of thousands of topics.
const MAX_ASSIGNMENT_CHARS: usize = 500;

pub(super) async fn show(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let group = context.client.group(id).await?;
    let body = html! { (head(id, "group/members")) (members(&group, &context.query)) };
    Ok(Page { title: format!("Group {id}: members"), section: Section::Groups, body })
}

fn members(group: &Group, query: &Fields) -> Markup {
    let search = query.text("member").trim();
    let is_match = |member: &&Member| {
        let mut texts = [&member.id, &member.client_id, &member.host].into_iter().chain(&member.instance_id);
        texts.any(|text| text.contains(search))
    };
    let found: Vec<&Member> = group.members.iter().filter(is_match).collect();
    let pagination = Pagination::requested(query, ROWS, found.len());
    let has_epochs = group.kind != GroupKind::Classic;
    let has_targets = matches!(group.kind, GroupKind::Consumer | GroupKind::Streams);
    let rows = html! {
        @for member in pagination.of(&found) {
            tr {
                th.data scope="row" {
                    (member.id)
                    @if let Some(instance) = &member.instance_id { " " span.faint { "instance " (instance) } }
                    @if has_epochs && member.is_classic { " " span.faint { "classic protocol" } }
                }
                td.data { (member.client_id) " " span.faint { (member.host) } }
                @if has_epochs { td.number { (number(member.epoch.map(i64::from))) } }
                td.data { (assignment(&member.assignment)) }
                @if has_targets {
                    td.data {
                        @if let Some(target) = member.target.as_ref().filter(|it| **it != member.assignment) { (assignment(target)) }
                        @else { span.faint { "same" } }
                    }
                }
            }
        }
    };
    let mut heads = vec![("Member", false), ("Client", false)];
    heads.extend(has_epochs.then_some(("Epoch", true)));
    heads.push(("Assignment", false));
    heads.extend(has_targets.then_some(("Target assignment", false)));
    html! {
        form.line method="get" action=(link("group/members", &[])) role="search" {
            input type="hidden" name="id" value=(group.id);
            div.field {
                label for="member" { "Member, client or host contains" }
                input #member name="member" type="search" value=(search);
            }
            button { "Search" }
        }
        div.sheet #members data-live {
            @if group.members.is_empty() { p { "This group has no members." } }
            @else if found.is_empty() { p { "No members match the search." } }
            @else { (table("Members", &heads, &rows)) }
            (pagination.links("group/members", &[("id", &group.id), ("member", search)]))
        }
    }
}

fn assignment(assignment: &Assignment) -> String {
    let text = assignment.to_string();
    match text.char_indices().nth(MAX_ASSIGNMENT_CHARS) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    #[test]
    fn thousands_of_members_are_paginated_and_searchable() {
        let topics = (0..1000).map(|index| (format!("topic-{index}"), BTreeSet::from([0])));
        let member = |index| Member { id: format!("member-{index:04}"), ..Member::default() };
        let mut all: Vec<_> = (0..5000).map(member).collect();
        all[4321].target = Some(Assignment::Partitions { partitions: topics.collect() });
        let group = Group {
            id: "g".to_owned(),
            kind: GroupKind::Consumer,
            state: "Reconciling".to_owned(),
            assignor: String::new(),
            group_epoch: Some(2),
            assignment_epoch: Some(2),
            members: all,
            subtopologies: BTreeMap::new(),
        };
        let page = |query: &str| members(&group, &Fields::parse(query.as_bytes())).into_string();
        let last = page("page=50");
        assert_eq!(last.matches("member-").count(), ROWS);
        assert!(last.contains("member-4999") && last.contains("Page 50 of 50"), "{last}");
        let found = page("member=4321");
        assert!(found.contains("topic-0:0") && found.contains('…') && found.len() < 2000, "{found}");
    }
}
