//! `aquifer topic offsets` and `aquifer topic delete-records`

use std::collections::BTreeMap;

use aquifer_kafka_client::{At, Client, TopicPartition, When, time_text};
use aquifer_runtime::Clock;
use clap::Args;
use serde::Serialize;

use crate::Outcome;
use crate::confirmation::is_interactive;
use crate::connect::ConnectionArgs;
use crate::risk::{self, Risk};
use crate::selection::{self, Selection};
use crate::table::{Table, cell};
use crate::units;

#[derive(Debug, Args)]
pub(super) struct Offsets {
    /// Topics, or partitions of topics. Default: all topics.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    /// Also show the offset of the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or
    /// milliseconds since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    time: Option<When>,
    /// Include internal topics.
    #[arg(long, conflicts_with = "topics")]
    internal: bool,
}

#[derive(Debug, Args)]
pub(super) struct DeleteRecords {
    /// Topics, or partitions of topics.
    #[arg(required = true, value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    #[command(flatten)]
    boundary: Boundary,
    /// Delete the records instead of previewing the new earliest offsets. Only a restore from a kept point, with `aquifer
    /// topic restore`, can bring them back.
    #[arg(long)]
    execute: bool,
    /// With --execute, do not ask for confirmation.
    #[arg(long)]
    yes: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Boundary {
    /// Delete the records before this offset. Requires exactly one partition.
    #[arg(long, value_name = "OFFSET", value_parser = units::offset)]
    before_offset: Option<i64>,
    /// Delete the records before the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (7d), or
    /// milliseconds since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    before_time: Option<When>,
    /// Delete all records.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Serialize)]
struct PartitionOffsets<'a> {
    topic: &'a str,
    partition: i32,
    earliest: i64,
    /// The last stable offset, at which `read_committed` consumers wait.
    stable: i64,
    latest: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    at_time: Option<i64>,
}

#[derive(Debug, Serialize)]
struct Deletion<'a> {
    changed: bool,
    executed: bool,
    partitions: Vec<EarliestChange<'a>>,
    /// Only in a preview.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    at_risk: Vec<Risk>,
}

#[derive(Debug, Serialize)]
struct EarliestChange<'a> {
    topic: &'a str,
    partition: i32,
    before: i64,
    after: i64,
    latest: i64,
}

pub(super) async fn show(client: &Client, arguments: &Offsets, connect: &ConnectionArgs) -> Outcome {
    let selected = selection::resolve_or_all(client, &arguments.topics, arguments.internal).await?;
    let partitions = selection::partitions(selected);
    // In this order, each offset is at most the next one, even while producers write.
    let earliest = client.offsets(&partitions, At::Begin).await?;
    let at_time = match arguments.time {
        Some(When(ms)) => client.offsets(&partitions, At::Time(ms)).await?,
        None => BTreeMap::new(),
    };
    let stable = client.offsets(&partitions, At::Stable).await?;
    let latest = client.offsets(&partitions, At::End).await?;
    let offsets = partitions.iter().map(|it| PartitionOffsets {
        topic: &it.topic,
        partition: it.partition,
        earliest: earliest[it],
        stable: stable[it],
        latest: latest[it],
        at_time: at_time.get(it).copied(),
    });
    let offsets: Vec<_> = offsets.collect();
    connect.print_result(&offsets, offsets_text(&offsets, arguments.time.is_some()));
    Ok(())
}

fn offsets_text(offsets: &[PartitionOffsets<'_>], with_time: bool) -> String {
    let mut table = Table::new([
        "TOPIC",
        "PARTITION",
        "EARLIEST",
        "STABLE",
        "LATEST",
        if with_time { "AT TIME" } else { "" },
    ]);
    for it in offsets {
        table.row([
            it.topic.to_owned(),
            it.partition.to_string(),
            it.earliest.to_string(),
            it.stable.to_string(),
            it.latest.to_string(),
            if with_time { cell(it.at_time) } else { String::new() },
        ]);
    }
    if table.is_empty() { "no topics found".to_owned() } else { table.to_string() }
}

pub(super) async fn delete_records(
    client: &Client,
    arguments: &DeleteRecords,
    connect: &ConnectionArgs,
) -> Outcome {
    let partitions = selection::partitions(selection::resolve(client, &arguments.topics).await?);
    let earliest = client.offsets(&partitions, At::Begin).await?;
    // If no record is as new as the time, the limit is the end. Reading it first keeps the records that arrive meanwhile.
    let latest = client.offsets(&partitions, At::End).await?;
    let mut limits = match arguments.boundary {
        Boundary { before_offset: Some(offset), .. } => single_limit(&latest, offset)?,
        Boundary { before_time: Some(When(ms)), .. } if ms > Clock::system().wall_ms() => {
            let time = time_text(ms);
            return Err(format!(
                "--before-time {time} is in the future (the default zone is UTC); to delete all records, use --all"
            )
            .into());
        }
        Boundary { before_time: Some(When(ms)), .. } => client.offsets(&partitions, At::Time(ms)).await?,
        Boundary { .. } => latest.clone(),
    };
    for (partition, limit) in &mut limits {
        *limit = (*limit).min(latest[partition]);
    }
    limits.retain(|partition, limit| *limit > earliest[partition]);
    let mut at_risk = risks(&earliest, &latest, &limits);
    if arguments.execute {
        risk::accept(&at_risk, !arguments.yes && is_interactive())?;
        at_risk.clear();
    }
    let (after, outcome) = match arguments.execute && !limits.is_empty() {
        true => client.delete_records(&limits).await,
        false => (limits, Ok(())),
    };
    let changes = partitions.iter().map(|it| EarliestChange {
        topic: &it.topic,
        partition: it.partition,
        before: earliest[it],
        after: after.get(it).copied().unwrap_or(earliest[it]),
        latest: latest[it],
    });
    let executed = arguments.execute;
    let deletion =
        Deletion { changed: executed && !after.is_empty(), executed, partitions: changes.collect(), at_risk };
    if outcome.is_ok() || deletion.changed {
        connect.print_result(&deletion, deletion.text());
    }
    Ok(outcome?)
}

/// The records before `limits`, for each topic. The totals include only the selected partitions.
fn risks(
    earliest: &BTreeMap<TopicPartition, i64>,
    latest: &BTreeMap<TopicPartition, i64>,
    limits: &BTreeMap<TopicPartition, i64>,
) -> Vec<Risk> {
    let mut by_topic = BTreeMap::<&str, (i64, i64)>::new();
    for (partition, start) in earliest {
        let (at_risk, records) = by_topic.entry(&partition.topic).or_default();
        *at_risk += limits.get(partition).map_or(0, |limit| limit - start);
        *records += latest[partition] - start;
    }
    by_topic.into_iter().map(|(topic, (at_risk, records))| Risk::counted(topic, at_risk, records)).collect()
}

/// Offsets of different partitions are unrelated, and an offset beyond the end is probably a mistake. Neither may delete records.
fn single_limit(
    latest: &BTreeMap<TopicPartition, i64>,
    offset: i64,
) -> Result<BTreeMap<TopicPartition, i64>, String> {
    match latest.first_key_value().filter(|_| latest.len() == 1) {
        None => {
            Err("--before-offset requires exactly one partition; specify it as TOPIC:PARTITION".to_owned())
        }
        Some((partition, end)) if offset > *end => Err(format!(
            "{partition}: offset {offset} is beyond the latest offset, {end}; to delete all records, use --all"
        )),
        Some((partition, _)) => Ok(BTreeMap::from([(partition.clone(), offset)])),
    }
}

impl Deletion<'_> {
    fn text(&self) -> String {
        let mut table = Table::new(["TOPIC", "PARTITION", "EARLIEST BEFORE", "EARLIEST AFTER", "LATEST"]);
        for it in &self.partitions {
            table.row([
                it.topic.to_owned(),
                it.partition.to_string(),
                it.before.to_string(),
                it.after.to_string(),
                it.latest.to_string(),
            ]);
        }
        let offsets: i64 = self.partitions.iter().map(|it| it.after - it.before).sum();
        let risks: Vec<_> = self.at_risk.iter().map(|risk| format!("{risk}\n")).collect();
        match (offsets, self.executed) {
            (0, _) => format!("{table}there are no records to delete"),
            (_, true) => format!("{table}deleted the records of {offsets} offsets"),
            (_, false) => format!(
                "{table}{}dry run: add --execute to permanently delete the records of {offsets} offsets",
                risks.concat()
            ),
        }
    }
}
