//! `aquifer consume`

use std::collections::BTreeMap;
use std::error::Error;
use std::io::IsTerminal as _;

use aquifer_kafka_client::{At, Client, ClientError, ConsumedRecord, Consumer, TopicPartition};
use aquifer_kafka_client::{ShareConsumer, When, time_text};
use aquifer_runtime::boxed;
use bytes::Bytes;
use clap::{Args, ValueEnum};

use crate::OutputFormat;
use crate::connect::ConnectionArgs;
use crate::output::{Printed, warn, write_output};
use crate::progress::Progress;
use crate::reading::OffsetTracker;
use crate::record::JsonRecord;
use crate::share_reading::{self, Verdict};
use crate::suggestion::with_hints;
use crate::table::NONE;

/// The arguments of `aquifer consume`.
#[derive(Debug, Args)]
pub struct Consume {
    /// Topic to consume from.
    topic: String,
    /// Partitions to consume from. Default: all partitions.
    #[arg(long = "partition", short, value_name = "NUMBER,…", value_delimiter = ',')]
    partitions: Vec<i32>,
    /// Resume from this consumer group's committed offsets, and commit progress to it. The group must have no active
    /// members. For partitions without a committed offset, --from-beginning, --offset or --from-time sets the start.
    #[arg(long, short = 'g', value_name = "GROUP")]
    group: Option<String>,
    /// Join this share group, and acknowledge each printed record. The group determines the partitions and the offsets.
    #[arg(long, value_name = "GROUP")]
    #[arg(conflicts_with_all = ["partitions", "group", "from_beginning", "offset", "from_time", "until_end", "isolation_level"])]
    share_group: Option<String>,
    /// How to acknowledge the records of a share group. Default: accept.
    #[arg(long, value_enum, value_name = "TYPE", requires = "share_group")]
    acknowledge: Option<Verdict>,
    #[command(flatten)]
    start: Start,
    /// Exit after this many records.
    #[arg(long, short = 'n', value_name = "NUMBER")]
    max_messages: Option<u64>,
    /// Exit at the current end of the partitions instead of waiting for new records.
    #[arg(long)]
    until_end: bool,
    /// Whether to read the records of open and aborted transactions. Default: isolation.level in the --command-config
    /// file, or read_uncommitted.
    #[arg(long, value_enum, value_name = "LEVEL")]
    isolation_level: Option<Isolation>,
    /// Fields to print before each value, separated by tabs.
    #[arg(long, value_enum, value_name = "FIELD,…", value_delimiter = ',')]
    show: Vec<RecordField>,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Args)]
#[group(multiple = false)]
struct Start {
    /// Start at the earliest offset. Default: consume only new records.
    #[arg(long)]
    from_beginning: bool,
    /// Start at this offset. A negative number counts from the end: -5 reads the last five records of each partition.
    #[arg(long, short, value_name = "NUMBER", allow_hyphen_values = true)]
    offset: Option<i64>,
    /// Start at the first record at or after this time: a timestamp (2026-01-31T18:30:00Z), an age (2h), or milliseconds
    /// since the Unix epoch.
    #[arg(long, value_name = "TIME")]
    from_time: Option<When>,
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RecordField {
    /// The record timestamp.
    Time,
    /// The partition number.
    Partition,
    /// The offset.
    Offset,
    /// The headers, as comma-separated NAME=VALUE pairs.
    Headers,
    /// The key.
    Key,
}

/// Runs `aquifer consume`.
#[boxed(?Send)]
pub async fn run(consume: &Consume) -> Result<(), Box<dyn Error>> {
    let client = consume.connect.client()?;
    match &consume.share_group {
        Some(group) => with_hints(&client, Box::pin(read_shared(&client, consume, group))).await,
        None => with_hints(&client, Box::pin(read(&client, consume))).await,
    }
}

async fn read_shared(client: &Client, consume: &Consume, group: &str) -> Result<(), Box<dyn Error>> {
    let consumer = ShareConsumer::new(client, group, &consume.topic).await?;
    let (limit, verdict) =
        (consume.max_messages.unwrap_or(u64::MAX), consume.acknowledge.unwrap_or(Verdict::Accept));
    share_reading::read(consumer, limit, verdict, |records| consume.print(records)).await
}

async fn read(client: &Client, consume: &Consume) -> Result<(), Box<dyn Error>> {
    let places = consume.places(client).await?;
    let committed_only =
        consume.isolation_level.map_or(client.reads_committed(), |level| level == Isolation::ReadCommitted);
    let end = if committed_only { At::Stable } else { At::End };
    let ends = client.offsets(&places, end).await?;
    let mut starts = consume.starts(client, &places, &ends).await?;
    let group = consume.group.as_deref();
    if let Some(group) = group {
        if client.is_share_group(group).await? {
            return Err(
                format!("'{group}' is a share group; --group requires a group that commits offsets, so use --share-group").into()
            );
        }
        let mut committed = client.committed(group).await?;
        committed.retain(|place, _| starts.contains_key(place));
        if !committed.is_empty() && (consume.start.offset.is_some() || consume.start.from_time.is_some()) {
            warn(&format!(
                "--offset and --from-time do not apply where group '{group}' has committed offsets; use `aquifer group reset`"
            ));
        }
        starts.extend(committed.into_iter().map(|(place, at)| (place, at.offset)));
    }
    let mut tracker = OffsetTracker::begin(client, group, &starts).await?;
    let there = starts.iter().map(|(place, start)| (ends[place] - start).max(0).unsigned_abs()).sum();
    let most = consume.max_messages.unwrap_or(u64::MAX);
    let total = if consume.until_end { most.min(there) } else { most };
    // Records that scroll by show the progress themselves.
    let progress = match std::io::stdout().is_terminal() {
        true => Progress::none(),
        false => Progress::records("reading", Some(total).filter(|total| *total < u64::MAX)),
    };
    let mut consumer = Consumer::new(client, starts);
    if committed_only {
        consumer = consumer.committed_only();
    }
    let (mut left, mut printed) = (most, Ok(true));
    while left > 0 {
        if consume.until_end {
            leave_finished(&mut consumer, &ends);
        }
        if consumer.positions().is_empty() {
            break;
        }
        let mut records = consumer.poll().await?;
        if consume.until_end {
            let is_new = |record: &ConsumedRecord| {
                record.offset >= ends[&TopicPartition::new(&consume.topic, record.partition)]
            };
            records.retain(|record| !is_new(record));
        }
        let is_cut = records.len() as u64 > left;
        records.truncate(usize::try_from(left).unwrap_or(usize::MAX));
        left -= records.len() as u64;
        printed = consume.print(&records);
        if !matches!(printed, Ok(true)) {
            break;
        }
        progress.advance(records.len() as u64);
        let positions = consumer.positions().iter().filter(|_| !is_cut);
        let positions = positions.map(|(place, next)| match consume.until_end {
            true => (place, (*next).min(ends[place])),
            false => (place, *next),
        });
        tracker.advance(&consume.topic, &records, positions);
        tracker.keep_if_due().await?;
    }
    tracker.keep().await?;
    progress.end();
    printed.map(drop)
}

/// Stops reading the partitions that have reached their end offset as of the command's start.
pub(crate) fn leave_finished(consumer: &mut Consumer<'_>, ends: &BTreeMap<TopicPartition, i64>) {
    let finished = consumer.positions().iter().filter(|(place, next)| **next >= ends[*place]);
    let finished: Vec<_> = finished.map(|(place, _)| place.clone()).collect();
    finished.iter().for_each(|place| consumer.leave(place));
}

impl Consume {
    async fn places(&self, client: &Client) -> Result<Vec<TopicPartition>, ClientError> {
        if !self.partitions.is_empty() {
            return Ok(self
                .partitions
                .iter()
                .map(|index| TopicPartition::new(&self.topic, *index))
                .collect());
        }
        let topics = client.metadata(Some(&[&self.topic])).await?.topics;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.map(|partition| TopicPartition::new(&self.topic, partition.index)).collect())
    }

    async fn starts(
        &self,
        client: &Client,
        places: &[TopicPartition],
        ends: &BTreeMap<TopicPartition, i64>,
    ) -> Result<BTreeMap<TopicPartition, i64>, ClientError> {
        match self.start {
            Start { from_beginning: true, .. } => client.offsets(places, At::Begin).await,
            Start { from_time: Some(When(ms)), .. } => client.offsets(places, At::Time(ms)).await,
            Start { offset: Some(offset), .. } if offset >= 0 => {
                Ok(places.iter().map(|place| (place.clone(), offset)).collect())
            }
            Start { offset: Some(last), .. } => {
                let begins = client.offsets(places, At::Begin).await?;
                let start = |(place, begin): (TopicPartition, i64)| {
                    let start = ends[&place].saturating_add(last).max(begin);
                    (place, start)
                };
                Ok(begins.into_iter().map(start).collect())
            }
            Start { .. } => Ok(ends.clone()),
        }
    }

    fn print(&self, records: &[ConsumedRecord]) -> Printed {
        let mut out = Vec::new();
        for record in records {
            match self.connect.format {
                OutputFormat::Json => serde_json::to_writer(&mut out, &JsonRecord::new(&self.topic, record))?,
                OutputFormat::Text => {
                    for part in &self.show {
                        out.extend_from_slice(&part.of(record));
                        out.push(b'\t');
                    }
                    out.extend_from_slice(record.value.as_deref().unwrap_or_default());
                }
            }
            out.push(b'\n');
        }
        // A file or a pipe gets the records byte for byte.
        if std::io::stdout().is_terminal() {
            out = aquifer_types::printable(&String::from_utf8_lossy(&out)).into_bytes();
        }
        write_output(&out)
    }
}

impl RecordField {
    fn of(self, record: &ConsumedRecord) -> Bytes {
        match self {
            Self::Time => time_text(record.timestamp_ms).into(),
            Self::Partition => record.partition.to_string().into(),
            Self::Offset => record.offset.to_string().into(),
            Self::Key => record.key.clone().unwrap_or_else(|| NONE.into()),
            Self::Headers => {
                let headers = record.headers.iter().map(|header| {
                    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
                    format!("{}={}", text(&header.key), header.value.as_ref().map_or(String::new(), text))
                });
                let headers: Vec<_> = headers.collect();
                if headers.is_empty() { NONE.into() } else { headers.join(",").into() }
            }
        }
    }
}
