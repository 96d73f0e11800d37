//! `aquifer consume`

mod decoder;
mod printer;
mod range;
mod template;

use std::collections::BTreeMap;
use std::error::Error;
use std::io::IsTerminal as _;

use aquifer_kafka_client::{
    At, Client, ClientError, ConsumedRecord, Consumer, ShareConsumer, TopicPartition,
};
use aquifer_runtime::boxed;
use clap::{Args, ValueEnum};

use self::decoder::DecodeArgs;
pub(crate) use self::decoder::registry;
use self::printer::{Layout, Printer};
use self::range::{Offsets, Range, RangeArgs};
use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::output::warn;
use crate::progress::Progress;
use crate::reading::OffsetTracker;
use crate::selection::{self, Selection};
use crate::share_reading::{self, Verdict};
use crate::suggestion::with_hints;
use crate::topic_pattern::is_pattern;

/// The arguments of `aquifer consume`.
#[derive(Debug, Args)]
pub struct Consume {
    /// Topics, patterns such as `'orders-*'`, or partitions of topics.
    #[arg(required = true, value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    /// Partitions to consume from, in each topic. Default: all partitions.
    #[arg(long = "partition", short, value_name = "NUMBER,…", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Resume from this consumer group's committed offsets, and commit progress to it. The group must have no active
    /// members. For partitions without a committed offset, --from-beginning, --offset or --from-time sets the start.
    #[arg(long, short = 'g', value_name = "GROUP")]
    group: Option<String>,
    /// Join this share group, and acknowledge each printed record. The group determines the partitions and the offsets.
    #[arg(long, value_name = "GROUP")]
    #[arg(conflicts_with_all = ["partitions", "group", "from_beginning", "offsets", "from_time", "until_time", "until_end", "isolation_level"])]
    share_group: Option<String>,
    /// How to acknowledge the records of a share group. Default: accept.
    #[arg(long, value_enum, value_name = "TYPE", requires = "share_group")]
    acknowledge: Option<Verdict>,
    #[command(flatten)]
    range: RangeArgs,
    /// Exit after this many records.
    #[arg(long, short = 'n', value_name = "NUMBER")]
    max_messages: Option<u64>,
    /// Whether to read the records of open and aborted transactions. Default: isolation.level in the --command-config
    /// file, or read_uncommitted.
    #[arg(long, value_enum, value_name = "LEVEL")]
    isolation_level: Option<Isolation>,
    #[command(flatten)]
    layout: Layout,
    #[command(flatten)]
    decode: DecodeArgs,
    #[command(flatten)]
    connect: ConnectionArgs,
}

/// As Kafka's console consumer has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
enum Isolation {
    /// Read all records.
    ReadUncommitted,
    /// Read only committed and non-transactional records.
    ReadCommitted,
}

/// Runs `aquifer consume`.
#[boxed(?Send)]
pub async fn run(consume: &Consume) -> Result<(), Box<dyn Error>> {
    let (client, registry) = consume.connect.client_and_registry()?;
    let format = consume.connect.format;
    let decoder = consume.decode.decoder(registry, format)?;
    let mut printer = Printer { layout: &consume.layout, format, decoder };
    match &consume.share_group {
        Some(group) => {
            with_hints(&client, Box::pin(read_shared(&client, consume, group, &mut printer))).await?;
        }
        None => with_hints(&client, Box::pin(read(&client, consume, &mut printer))).await?,
    }
    printer.decoder.outcome()
}

async fn read_shared(client: &Client, consume: &Consume, group: &str, printer: &mut Printer<'_>) -> Outcome {
    let topic = match &consume.topics[..] {
        [Selection { topic, partitions: None }] if !is_pattern(topic) => topic,
        _ => return Err("--share-group requires exactly one topic, without a pattern or partitions".into()),
    };
    let consumer = ShareConsumer::new(client, group, topic).await?;
    let limit = consume.max_messages.unwrap_or(u64::MAX);
    let verdict = consume.acknowledge.unwrap_or(Verdict::Accept);
    let print = async |records: &[ConsumedRecord]| printer.print(topic, records).await;
    share_reading::read(consumer, limit, verdict, print).await
}

async fn read(client: &Client, consume: &Consume, printer: &mut Printer<'_>) -> Outcome {
    let range = consume.range.range()?;
    if range.is_empty() && consume.group.is_none() {
        warn(
            "the command starts and ends at the end of each partition; to read the existing records, use -o :end",
        );
    }
    let places = consume.places(client).await?;
    let committed_only =
        consume.isolation_level.map_or(client.reads_committed(), |level| level == Isolation::ReadCommitted);
    let latest = client.offsets(&places, if committed_only { At::Stable } else { At::End }).await?;
    let starts = consume.starts(client, &range, &latest).await?;
    let ends = range.ends(client, &latest).await?;
    let mut tracker = OffsetTracker::begin(client, consume.group.as_deref(), &starts).await?;
    let limit = consume.max_messages.unwrap_or(u64::MAX);
    let progress = progress(&starts, ends.as_ref(), limit);
    let mut consumer = Consumer::new(client, starts);
    if committed_only {
        consumer = consumer.committed_only();
    }
    let copied = copy(consumer, ends.as_ref(), limit, printer, &mut tracker, &progress).await;
    progress.end();
    let printed = copied?;
    // The records that were printed are committed also if later ones could not be printed.
    tracker.keep().await?;
    printed
}

/// Prints records until the `ends`, the `limit` or a closed pipe. The outer error is that of the cluster, and the inner one that
/// of the printer.
async fn copy(
    mut consumer: Consumer<'_>,
    ends: Option<&Offsets>,
    limit: u64,
    printer: &mut Printer<'_>,
    tracker: &mut OffsetTracker<'_>,
    progress: &Progress,
) -> Result<Outcome, ClientError> {
    let end_of = |place: &TopicPartition| ends.map_or(i64::MAX, |ends| ends[place]);
    let mut left = usize::try_from(limit).unwrap_or(usize::MAX);
    while left > 0 {
        if let Some(ends) = ends {
            leave_finished(&mut consumer, ends);
        }
        if consumer.positions().is_empty() {
            break;
        }
        let mut is_cut = false;
        for (place, mut records) in consumer.poll_by_partition().await? {
            let end = end_of(&place);
            records.retain(|record| record.offset < end);
            is_cut |= records.len() > left;
            records.truncate(left);
            let Some(last) = records.last() else { continue };
            let printed = printer.print(&place.topic, &records).await;
            if !matches!(printed, Ok(true)) {
                return Ok(printed.map(drop));
            }
            left -= records.len();
            progress.advance(records.len() as u64);
            tracker.advance(&place, last.offset + 1);
        }
        // The positions are also past transaction markers and aborted records.
        if !is_cut {
            for (place, next) in consumer.positions() {
                tracker.advance(place, end_of(place).min(*next));
            }
        }
        tracker.keep_if_due().await?;
    }
    Ok(Ok(()))
}

fn progress(starts: &Offsets, ends: Option<&Offsets>, limit: u64) -> Progress {
    // Records that scroll by show the progress themselves.
    if std::io::stdout().is_terminal() {
        return Progress::none();
    }
    let in_range = ends.map_or(u64::MAX, |ends| {
        let counts = starts.iter().map(|(place, start)| (ends[place] - start).max(0).unsigned_abs());
        counts.fold(0, u64::saturating_add)
    });
    Progress::records("reading", Some(limit.min(in_range)).filter(|total| *total < u64::MAX))
}

/// Stops reading the partitions that have reached their end offset.
pub(crate) fn leave_finished(consumer: &mut Consumer<'_>, ends: &BTreeMap<TopicPartition, i64>) {
    let finished = consumer.positions().iter().filter(|(place, next)| **next >= ends[*place]);
    let finished: Vec<_> = finished.map(|(place, _)| place.clone()).collect();
    finished.iter().for_each(|place| consumer.leave(place));
}

impl Consume {
    async fn places(&self, client: &Client) -> Result<Vec<TopicPartition>, Box<dyn Error>> {
        let mut selections = self.topics.clone();
        if !self.partitions.is_empty() {
            for selection in &mut selections {
                if selection.partitions.is_some() {
                    return Err("select partitions either with --partition or as TOPIC:PARTITION".into());
                }
                selection.partitions = Some(self.partitions.iter().copied().collect());
            }
        }
        Ok(selection::partitions(selection::resolve(client, &selections).await?))
    }

    /// The offsets of the group take precedence over the start of `range`.
    async fn starts(
        &self,
        client: &Client,
        range: &Range,
        latest: &Offsets,
    ) -> Result<Offsets, Box<dyn Error>> {
        let mut starts = range.starts(client, latest).await?;
        let Some(group) = &self.group else { return Ok(starts) };
        if client.is_share_group(group).await? {
            return Err(
                format!("'{group}' is a share group; --group requires a group that commits offsets, so use --share-group").into()
            );
        }
        let mut committed = client.committed(group).await?;
        committed.retain(|place, _| starts.contains_key(place));
        if !committed.is_empty() && range.has_specific_start() {
            warn(&format!(
                "--offset and --from-time do not apply where group '{group}' has committed offsets; use `aquifer group reset`"
            ));
        }
        starts.extend(committed.into_iter().map(|(place, at)| (place, at.offset)));
        Ok(starts)
    }
}
