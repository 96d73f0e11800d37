//! `aquifer group reset` and `aquifer group delete-offsets`

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use aquifer_kafka_client::{At, Client, ClientError, GroupKind, TopicPartition, When};
use clap::Args;
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::connect::Change;
use crate::output::warn;
use crate::selection::Selection;
use crate::suggestion::{group_hint, hint};
use crate::table::{Table, cell};

#[derive(Debug, Args)]
pub(super) struct Reset {
    /// Group id.
    #[arg(value_name = "GROUP")]
    name: String,
    /// Topic, or partitions of a topic, to reset. May be repeated. Default: all partitions that the group has offsets for.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    #[command(flatten)]
    to: Target,
    /// If the group does not exist, create it as a share group. An existing share group needs no flag.
    #[arg(long)]
    share: bool,
    /// Set the new offsets instead of previewing them.
    #[arg(long)]
    execute: bool,
}

#[derive(Debug, Args)]
pub(super) struct DeleteOffsets {
    /// Group id.
    #[arg(value_name = "GROUP")]
    name: String,
    /// Topic, or partitions of a topic. May be repeated. For a share group, only whole topics can be selected.
    #[arg(long = "topic", value_name = "TOPIC[:PARTITION,…]", required = true)]
    topics: Vec<Selection>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Target {
    /// Reset to the earliest offset.
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the latest offset.
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset.
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move the current offset by this many records; a negative number moves it back.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or milliseconds
    /// since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    to_time: Option<When>,
}

#[derive(Debug, Serialize)]
pub(super) struct ResetResult {
    changed: bool,
    executed: bool,
    /// In a preview for a group that does not exist, the kind of group that `--execute` creates.
    #[serde(skip_serializing_if = "Option::is_none")]
    creates: Option<&'static str>,
    offsets: Vec<OffsetChange>,
}

#[derive(Debug, Serialize)]
struct OffsetChange {
    topic: String,
    partition: i32,
    before: Option<i64>,
    after: i64,
}

pub(super) async fn reset(client: &Client, reset: &Reset) -> Result<ResetResult, Box<dyn Error>> {
    let is_share = reset.share || client.is_share_group(&reset.name).await?;
    let current = client.group_offsets(&reset.name, is_share).await?;
    let offset_name = if is_share { "start offset" } else { "committed offset" };
    let places = match reset.topics.is_empty() {
        true => current.partitions(),
        false => selected(client, &reset.topics).await?,
    };
    if places.is_empty() {
        if reset.share
            && let Ok(group) = client.group(&reset.name).await
            && group.kind != GroupKind::Share
        {
            return Err(
                format!("'{}' is a {} group, not a share group; omit --share", group.id, group.kind).into()
            );
        }
        let similar = group_hint(client, &reset.name).await;
        return Err(format!(
            "group '{}' has no {offset_name}s; specify topics with --topic{similar}",
            reset.name
        )
        .into());
    }
    let begins = client.offsets(&places, At::Begin).await?;
    let ends = client.offsets(&places, At::End).await?;
    let at_time = match reset.to.to_time {
        Some(When(ms)) => client.offsets(&places, At::Time(ms)).await?,
        None => BTreeMap::new(),
    };
    let mut wanted = BTreeMap::new();
    for place in &places {
        let (begin, end) = (begins[place], ends[place]);
        let offset = match &reset.to {
            Target { to_earliest: true, .. } => begin,
            Target { to_latest: true, .. } => end,
            Target { to_offset: Some(offset), .. } => *offset,
            Target { shift_by: Some(number), .. } => {
                let at = current.offsets.get(place);
                at.ok_or_else(|| format!("{place}: there is no {offset_name} to shift"))?
                    .saturating_add(*number)
            }
            Target { .. } => at_time[place],
        };
        wanted.insert(place.clone(), offset.clamp(begin, end));
    }
    if reset.execute {
        client.reset_offsets(&reset.name, is_share, &wanted).await?;
    }
    let offsets: Vec<_> = wanted
        .into_iter()
        .map(|(place, after)| {
            let before = current.offsets.get(&place).copied();
            OffsetChange { topic: place.topic, partition: place.partition, before, after }
        })
        .collect();
    // Resetting a share group also discards its delivery counts and acknowledgements.
    let changed =
        reset.execute && (is_share || offsets.iter().any(|moved| moved.before != Some(moved.after)));
    let is_new = !reset.execute
        && current.offsets.is_empty()
        && client
            .group(&reset.name)
            .await
            .is_err_and(|error| error.code() == Some(ResponseError::GroupIdNotFound));
    if is_new {
        warn_if_misspelt(client, &reset.name).await;
    }
    let kind = if is_share { GroupKind::Share } else { GroupKind::Classic };
    Ok(ResetResult { changed, executed: reset.execute, creates: is_new.then_some(kind.name()), offsets })
}

/// For commands that succeed for a group that does not exist.
async fn warn_if_misspelt(client: &Client, group: &str) {
    let similar = group_hint(client, group).await;
    if !similar.is_empty() {
        warn(&format!("group '{group}' does not exist{similar}"));
    }
}

/// The selected partitions.
async fn selected(client: &Client, selections: &[Selection]) -> Result<Vec<TopicPartition>, ClientError> {
    let mut places = BTreeSet::new();
    for Selection { topic, partitions } in selections {
        let all = client.metadata(Some(&[topic])).await?.topics;
        let all = all.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.index);
        let all: BTreeSet<i32> = all.collect();
        let meant = partitions.as_ref().unwrap_or(&all);
        places.extend(meant.iter().map(|index| TopicPartition::new(topic, *index)));
    }
    Ok(places.into_iter().collect())
}

pub(super) fn reset_text(answer: &ResetResult) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for moved in &answer.offsets {
        table.row([
            moved.topic.clone(),
            moved.partition.to_string(),
            cell(moved.before),
            moved.after.to_string(),
        ]);
    }
    let end = if answer.executed {
        "the offsets were reset"
    } else {
        "dry run: add --execute to commit these offsets"
    };
    match answer.creates {
        Some(kind) if kind == GroupKind::Share.name() => format!("{table}{end} and create a share group"),
        Some(kind) => format!("{table}{end} and create a {kind} group (for a share group, also add --share)"),
        None => format!("{table}{end}"),
    }
}

/// Deletes the offsets of each selection. A selection without offsets is left alone, so the command can be repeated.
pub(super) async fn delete(
    client: &Client,
    arguments: &DeleteOffsets,
) -> Result<Vec<Result<Change, ClientError>>, Box<dyn Error>> {
    let name = &arguments.name;
    let is_share = client.is_share_group(name).await?;
    if is_share && arguments.topics.iter().any(|selection| selection.partitions.is_some()) {
        return Err(
            format!("'{name}' is a share group, whose offsets can only be deleted for whole topics").into()
        );
    }
    let mut stored = client.group_offsets(name, is_share).await?.partitions();
    if stored.is_empty() {
        warn_if_misspelt(client, name).await;
    }
    let topics: BTreeSet<String> = stored.iter().map(|partition| partition.topic.clone()).collect();
    let mut changes = Vec::new();
    for selection in &arguments.topics {
        let topic = &selection.topic;
        let selected: Vec<_>;
        (selected, stored) = stored.into_iter().partition(|partition| selection.contains(partition));
        if selected.is_empty() {
            let message = format!(
                "group '{name}' has no offsets to delete for topic '{topic}'{}",
                hint(topic, &topics)
            );
            changes.push(Ok(Change::new(topic, false, message)));
            continue;
        }
        let deleted = client.delete_offsets(name, is_share, &selected).await;
        let message = format!("deleted offsets of group '{name}' for topic '{topic}'");
        changes.push(deleted.map(|()| Change::new(topic, true, message)));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preview_names_the_kind_of_group_that_would_be_created() {
        let text = |creates| {
            reset_text(&ResetResult { changed: false, executed: false, creates, offsets: Vec::new() })
        };
        assert!(text(None).ends_with("dry run: add --execute to commit these offsets"));
        assert!(text(Some("share")).ends_with("offsets and create a share group"));
        assert!(text(Some("classic")).contains("offsets and create a classic group"));
    }
}
