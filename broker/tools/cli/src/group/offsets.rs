//! `aquifer group reset` and `aquifer group delete-offsets`

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;

use aquifer_kafka_client::{
    At, Client, ClientError, GroupKind, GroupOffsets, TopicPartition, When, time_text,
};
use clap::Args;
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use super::offsets_file::{self, Offsets};
use crate::confirmation::Safeguards;
use crate::connect::Change;
use crate::output::{warn, warn_about};
use crate::selection::{self, Selection};
use crate::suggestion::{group_hint, hint};
use crate::table::{Table, cell};
use crate::text_input::read_text;
use crate::topic_pattern::is_pattern;
use crate::units;

#[derive(Debug, Args)]
pub(super) struct Reset {
    /// Group id.
    #[arg(value_name = "GROUP")]
    name: String,
    /// Topic, topic pattern, or partitions of a topic. May be repeated. Default: all partitions that the group, or the source of
    /// the new offsets, has offsets for.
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
    #[command(flatten)]
    safeguards: Safeguards,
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
    #[arg(long, value_name = "OFFSET", value_parser = units::offset)]
    to_offset: Option<i64>,
    /// Move the current offset by this many records; a negative number moves it back.
    #[arg(long, value_name = "NUMBER", allow_hyphen_values = true, value_parser = units::number)]
    shift_by: Option<i64>,
    /// Reset to the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or milliseconds
    /// since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    to_time: Option<When>,
    /// Reset to the offsets in this file, or `-` for standard input: lines of TOPIC,PARTITION,OFFSET, or the output of
    /// `aquifer group describe --format json`.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
    /// Reset to the offsets of this group.
    #[arg(long, value_name = "GROUP")]
    from_group: Option<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct ResetResult {
    changed: bool,
    executed: bool,
    /// If the group did not exist, the kind of group that `--execute` creates.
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
    let source = reset.source(client).await?;
    let partitions = reset.partitions(client, &current, source.as_ref()).await?;
    let wanted = reset.to.offsets(client, &partitions, &current, source).await?;
    let is_new = current.offsets.is_empty()
        && client
            .group(&reset.name)
            .await
            .is_err_and(|error| error.code() == Some(ResponseError::GroupIdNotFound));
    if is_new {
        let similar = group_hint(client, &reset.name).await;
        warn(&format!("group '{}' does not exist, so the reset creates it{similar}", reset.name));
    }
    if reset.execute
        && let Err(error) = client.reset_offsets(&reset.name, is_share, &wanted).await
    {
        // The broker accepts or rejects each partition separately.
        if error.code().is_some()
            && let Ok(after) = client.group_offsets(&reset.name, is_share).await
        {
            let is_reset = |it: &&TopicPartition| {
                after.offsets.get(*it) == wanted.get(*it) && current.offsets.get(*it) != wanted.get(*it)
            };
            warn_about(
                "despite the error, these partitions have their new offset",
                &Vec::from_iter(partitions.iter().filter(is_reset)),
            );
        }
        return Err(error.into());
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
    let kind = if is_share { GroupKind::Share } else { GroupKind::Classic };
    Ok(ResetResult { changed, executed: reset.execute, creates: is_new.then_some(kind.name()), offsets })
}

impl Reset {
    /// The offsets of `--from-file` or `--from-group`.
    async fn source(&self, client: &Client) -> Result<Option<Offsets>, Box<dyn Error>> {
        if let Some(path) = &self.to.from_file {
            let offsets = offsets_file::parse(&read_text(path)?, &self.name);
            return Ok(Some(offsets.map_err(|reason| format!("{}: {reason}", path.display()))?));
        }
        let Some(group) = &self.to.from_group else { return Ok(None) };
        let offsets = client.group_offsets(group, client.is_share_group(group).await?).await?.offsets;
        if offsets.is_empty() {
            return Err(
                format!("group '{group}' has no offsets to copy{}", group_hint(client, group).await).into()
            );
        }
        Ok(Some(offsets))
    }

    /// The partitions to reset. There is at least one, and a `source` has an offset for each.
    async fn partitions(
        &self,
        client: &Client,
        current: &GroupOffsets,
        source: Option<&Offsets>,
    ) -> Result<Vec<TopicPartition>, Box<dyn Error>> {
        let name = &self.name;
        let selected = match self.topics.is_empty() {
            true => current.partitions(),
            false => selection::partitions(selection::resolve(client, &self.topics).await?),
        };
        if let Some(source) = source {
            let (covered, omitted): (Vec<_>, Vec<_>) =
                selected.into_iter().partition(|it| source.contains_key(it));
            warn_about("the source has no offset for these partitions, so they are not reset", &omitted);
            return match (self.topics.is_empty(), covered.is_empty()) {
                (true, _) => Ok(source.keys().cloned().collect()),
                (false, true) => Err("the source has no offsets for the partitions of --topic".into()),
                (false, false) => Ok(covered),
            };
        }
        if !selected.is_empty() {
            return Ok(selected);
        }
        if self.share
            && let Ok(group) = client.group(name).await
            && group.kind != GroupKind::Share
        {
            return Err(format!("'{name}' is a {} group, not a share group; omit --share", group.kind).into());
        }
        let similar = group_hint(client, name).await;
        Err(format!("group '{name}' has no {}s; specify topics with --topic{similar}", offset_name(current))
            .into())
    }
}

impl Target {
    /// The new offsets. Warns if a target is outside the records of its partition.
    async fn offsets(
        &self,
        client: &Client,
        partitions: &[TopicPartition],
        current: &GroupOffsets,
        source: Option<Offsets>,
    ) -> Result<Offsets, Box<dyn Error>> {
        let begins = client.offsets(partitions, At::Begin).await?;
        let ends = client.offsets(partitions, At::End).await?;
        let individual = match self.to_time {
            Some(When(ms)) => client.offsets(partitions, At::Time(ms)).await?,
            None => source.unwrap_or_default(),
        };
        let (mut offsets, mut clamped) = (Offsets::new(), Vec::new());
        for partition in partitions {
            let (begin, end) = (begins[partition], ends[partition]);
            let requested = match self {
                Self { to_earliest: true, .. } => begin,
                Self { to_latest: true, .. } => end,
                Self { to_offset: Some(offset), .. } => *offset,
                Self { shift_by: Some(number), .. } => {
                    let missing = || format!("{partition}: there is no {} to shift", offset_name(current));
                    current.offsets.get(partition).ok_or_else(missing)?.saturating_add(*number)
                }
                Self { .. } => individual[partition],
            };
            let offset = requested.clamp(begin, end);
            let (limit, side) =
                if offset == end { ("latest", "at or after") } else { ("earliest", "before") };
            let reason = match self.to_time {
                Some(When(ms)) if begin < end && [begin, end].contains(&offset) => {
                    Some(format!("no record is {side} {}", time_text(ms)))
                }
                Some(_) => None,
                None => (offset != requested).then(|| format!("offset {requested} is out of range")),
            };
            clamped.extend(
                reason.map(|reason| format!("{partition}: {reason}; using the {limit} offset, {offset}")),
            );
            offsets.insert(partition.clone(), offset);
        }
        warn_about("the target is outside the records of these partitions", &clamped);
        Ok(offsets)
    }
}

fn offset_name(offsets: &GroupOffsets) -> &'static str {
    if offsets.is_share() { "start offset" } else { "committed offset" }
}

/// For commands that succeed for a group that does not exist.
async fn warn_if_misspelt(client: &Client, group: &str) {
    let similar = group_hint(client, group).await;
    if !similar.is_empty() {
        warn(&format!("group '{group}' does not exist{similar}"));
    }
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
        Some(kind) if answer.executed => format!("{table}{end}, and a {kind} group was created"),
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
    let safeguards = arguments.safeguards;
    let affected: Vec<_> =
        stored.iter().filter(|it| arguments.topics.iter().any(|selection| selection.contains(it))).collect();
    match arguments.topics.iter().any(|selection| is_pattern(&selection.topic)) {
        true => safeguards.require("delete", "offset", &affected)?,
        false => safeguards.ask("delete", "offset", &affected)?,
    }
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
        for partitions in selected.chunk_by(|one, other| one.topic == other.topic) {
            let topic = &partitions[0].topic;
            let deleted = match safeguards.dry_run {
                true => Ok(()),
                false => client.delete_offsets(name, is_share, partitions).await,
            };
            let what = format!("offsets of group '{name}' for topic '{topic}'");
            changes.push(deleted.map(|()| safeguards.deleted(topic, &what)));
        }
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
