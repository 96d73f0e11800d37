//! Resetting and deleting the offsets of a group.

use std::collections::BTreeSet;

use aquifer_kafka_client::{At, GroupLag, GroupOffsets, When};
use maud::{Markup, html};

use super::groups::{Offsets, name, number};
use super::{Outcome, PageContext, PageError, changed};
use crate::fields::{Fields, link};
use crate::format::count;
use crate::layout::{Page, Section, table, token};

/// Partitions that a preview lists.
const ROWS: usize = 100;
/// The choices of the reset form: the field's value, its label, and the target unless it is the given timestamp.
const TARGETS: [(&str, &str, Option<At>); 3] = [
    ("oldest", "Earliest", Some(At::Begin)),
    ("newest", "Latest", Some(At::End)),
    ("time", "Timestamp", None),
];

/// The forms for a group without members.
pub(super) fn forms(context: &PageContext<'_>, id: &str, lag: &GroupLag<'_>) -> Markup {
    let topics: BTreeSet<&str> = lag.partitions.iter().map(|row| row.partition.topic.as_str()).collect();
    html! {
        details.sheet {
            summary { "Reset offsets" }
            form.line method="get" action=(link("group/offsets", &[])) {
                input type="hidden" name="id" value=(id);
                div.field {
                    label for="to" { "Reset to" }
                    select #to name="to" {
                        @for (value, label, _) in TARGETS { option value=(value) { (label) } }
                    }
                }
                div.field {
                    label for="at" { "Timestamp" }
                    input #at name="at" placeholder="2h, or 2027-01-31T18:30:00Z";
                }
                button { "Preview" }
            }
        }
        @if !topics.is_empty() {
            details.sheet {
                summary { "Delete the offsets of a topic" }
                form.line method="post" action=(link("group/offsets/delete", &[])) {
                    (token(context.user))
                    input type="hidden" name="id" value=(id);
                    div.field {
                        label for="topic" { "Topic" }
                        select #topic name="topic" { @for topic in &topics { option { (topic) } } }
                    }
                    button.risky { "Delete offsets" }
                }
            }
        }
    }
}

/// The reset target that a form selects.
fn place(fields: &Fields) -> Result<At, PageError> {
    match TARGETS.into_iter().find(|(value, ..)| *value == fields.text("to")) {
        Some((_, _, Some(at))) => Ok(at),
        _ => Ok(At::Time(fields.text("at").trim().parse::<When>().map_err(PageError::Form)?.0)),
    }
}

async fn current(context: &PageContext<'_>, id: &str) -> Result<GroupOffsets, PageError> {
    let is_share = context.client.is_share_group(id).await?;
    Ok(context.client.group_offsets(id, is_share).await?)
}

/// The offsets of a group before and after the reset.
async fn wanted(context: &PageContext<'_>, id: &str, at: At) -> Result<(GroupOffsets, Offsets), PageError> {
    let current = current(context, id).await?;
    let places = current.partitions();
    let wanted = if places.is_empty() { Offsets::new() } else { context.client.offsets(&places, at).await? };
    Ok((current, wanted))
}

pub(super) async fn preview(context: &PageContext<'_>) -> Result<Page, PageError> {
    let id = context.query.text("id");
    let at = place(&context.query)?;
    // An age such as 2h would mean a later time when the form is sent, and skip records that are promised here.
    let time = if let At::Time(ms) = at { ms.to_string() } else { String::new() };
    let (current, wanted) = wanted(context, id, at).await?;
    // A reset to the same start offset makes a share group deliver its later, acknowledged records again.
    let moved: Vec<_> = wanted
        .iter()
        .filter(|(place, offset)| current.is_share() || current.offsets.get(*place) != Some(*offset))
        .collect();
    let rows = html! {
        @for (place, offset) in moved.iter().take(ROWS) {
            tr {
                th scope="row" { (place.to_string()) }
                td.number { (number(current.offsets.get(*place).copied())) }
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
                @if current.is_share() { p { "The reset also discards the group's acknowledgements and delivery counts." } }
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

pub(super) async fn reset(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let id = form.text("id");
    let (current, wanted) = wanted(context, id, place(form)?).await?;
    let result = context.client.reset_offsets(id, current.is_share(), &wanted).await;
    Ok(changed(result, "The offsets were reset.".to_owned(), link("group", &[("id", id)])))
}

pub(super) async fn delete(context: &PageContext<'_>, form: &Fields) -> Result<Outcome, PageError> {
    let (id, topic) = (form.text("id"), form.text("topic"));
    let current = current(context, id).await?;
    let mut partitions = current.partitions();
    partitions.retain(|partition| partition.topic == topic);
    let to = link("group", &[("id", id)]);
    if partitions.is_empty() {
        return Ok(Outcome::Failed { text: format!("The group has no offsets for topic {topic}."), to });
    }
    let deleted = context.client.delete_offsets(id, current.is_share(), &partitions).await;
    Ok(changed(deleted, format!("Deleted the offsets for topic {topic}."), to))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_choice_of_the_form_selects_its_target() {
        let target = |query: &str| place(&Fields::parse(query.as_bytes())).ok();
        assert_eq!(target("to=oldest&at="), Some(At::Begin));
        assert_eq!(target("to=newest&at="), Some(At::End));
        assert_eq!(target("to=time&at=1700000000000"), Some(At::Time(1_700_000_000_000)));
        assert_eq!(target("to=time&at="), None);
    }
}
