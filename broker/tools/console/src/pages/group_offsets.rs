//! The forms that change the offsets of a group, and the deletion of offsets.

use std::collections::BTreeSet;

use aquifer_kafka_client::{GroupLag, GroupOffsets};
use maud::{Markup, html};

use super::{Outcome, PageContext, PageError, changed, group_reset};
use crate::fields::{Fields, link};
use crate::layout::token;

/// The forms for a group without members.
pub(super) fn forms(context: &PageContext<'_>, id: &str, lag: &GroupLag<'_>) -> Markup {
    let topics: BTreeSet<&str> = lag.partitions.iter().map(|row| row.partition.topic.as_str()).collect();
    html! {
        @if !topics.is_empty() {
            details.sheet { summary { "Reset offsets" } (group_reset::form(id, &topics, &Fields::default())) }
            details.sheet {
                summary { "Delete the offsets of a topic" }
                form.line method="post" action=(link("group/offsets/delete", &[])) {
                    (token(context.user))
                    input type="hidden" name="id" value=(id);
                    div.field {
                        label for="deleted-topic" { "Topic" }
                        select #deleted-topic name="topic" { @for topic in &topics { option { (topic) } } }
                    }
                    button.risky { "Delete offsets" }
                }
            }
        }
    }
}

pub(super) async fn current(context: &PageContext<'_>, id: &str) -> Result<GroupOffsets, PageError> {
    let is_share = context.client.is_share_group(id).await?;
    Ok(context.client.group_offsets(id, is_share).await?)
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
