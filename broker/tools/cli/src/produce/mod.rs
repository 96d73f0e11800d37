//! `aquifer produce`

mod delay;
mod lines;
mod parser;

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::Metadata;
use std::io::IsTerminal as _;
use std::os::fd::AsFd as _;
use std::path::PathBuf;

use aquifer_kafka_client::{Client, Producer};
use aquifer_record::Compression;
use aquifer_runtime::boxed;
use aquifer_types::Counted;
use clap::{Args, ValueEnum};
use kafka_protocol::error::ResponseError;
use serde::Serialize;
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, BufReader};

use self::lines::{Lines, MAX_LINE_BYTES};
use self::parser::Parser;
use crate::assignment::Assignment;
use crate::connect::ConnectionArgs;
use crate::progress::Progress;
use crate::suggestion::hint_for;

const READ_BUFFER_BYTES: usize = 1 << 20;

/// The arguments of `aquifer produce`.
#[derive(Debug, Args)]
pub struct Produce {
    /// Topic to produce to.
    topic: String,
    /// Input file. Each line is one record, unless --whole-file is set. Default: standard input.
    file: Option<PathBuf>,
    /// Write the whole input as the value of one record, byte for byte.
    #[arg(long, conflicts_with_all = ["json", "key_separator"])]
    whole_file: bool,
    /// Partition to produce to. Default: chosen by key, as the Java producer does.
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Key for all records.
    #[arg(long, short)]
    key: Option<String>,
    /// Separator between the key and the value in each line.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["key", "json"])]
    key_separator: Option<String>,
    /// Header to add to all records, after the headers of a JSON record. May be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE")]
    headers: Vec<Assignment>,
    /// Read each line as JSON in the format of `aquifer consume --format json`: `value` (null for a tombstone), and
    /// optionally `key`, `headers` and `time`.
    #[arg(long, conflicts_with = "key")]
    json: bool,
    /// Write each JSON record to the partition in its `partition` field, as a copy of a topic requires.
    #[arg(long, requires = "json", conflicts_with_all = ["partition", "key", "key_separator", "whole_file"])]
    keep_partitions: bool,
    /// Compression codec.
    #[arg(long, value_enum, default_value = "none")]
    compression: Codec,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Codec {
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl From<Codec> for Compression {
    fn from(codec: Codec) -> Self {
        match codec {
            Codec::None => Self::None,
            Codec::Gzip => Self::Gzip,
            Codec::Snappy => Self::Snappy,
            Codec::Lz4 => Self::Lz4,
            Codec::Zstd => Self::Zstd,
        }
    }
}

#[derive(Debug, Serialize)]
struct ProduceSummary {
    topic: String,
    records: usize,
    partitions: Vec<PartitionSummary>,
}

/// The records that were written to one partition.
#[derive(Debug, Serialize)]
struct PartitionSummary {
    partition: i32,
    records: usize,
    /// Offset of the first record.
    offset: i64,
}

/// Why the input was not written to its end.
#[derive(Debug)]
enum ProduceError {
    /// This line cannot be read. All lines before it are written.
    BadLine { line: usize, reason: String },
    /// The cluster did not acknowledge all records of these lines. All lines before them are written.
    Unacknowledged { first: usize, last: usize, reason: String },
}

impl ProduceError {
    /// The error, with what the user needs to continue without writing a record twice.
    fn message(&self, topic: &str, written: usize) -> String {
        let wrote = format!("wrote {} to topic '{topic}'", Counted(written, "record"));
        match self {
            Self::BadLine { line, reason } => {
                format!("line {line}: {reason}\n{wrote}; nothing from line {line} on was written")
            }
            Self::Unacknowledged { first, last, reason } => format!(
                "{reason}\n{wrote} before line {first}; lines {first} to {last} may be partly written, later lines are not"
            ),
        }
    }
}

/// Runs `aquifer produce`.
#[boxed(?Send)]
pub async fn run(produce: &Produce) -> Result<(), Box<dyn Error>> {
    let client = produce.connect.client()?;
    let producer = Producer::new(&client, &produce.topic, produce.compression.into());
    let producer = delay::explained(&client, &Progress::none(), producer).await;
    let mut producer = match producer {
        Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => {
            let similar = hint_for(&client, &error).await;
            return Err(format!(
                "{error}; create the topic with `aquifer topic create {}`{similar}",
                produce.topic
            )
            .into());
        }
        producer => producer?.splitting_batches(),
    };
    let input = produce.input()?;
    let size = input.metadata().ok().filter(Metadata::is_file).map(|file| file.len());
    let input = BufReader::with_capacity(READ_BUFFER_BYTES, File::from_std(input));
    // Interactive input needs no progress bar.
    let typed = produce.file.is_none() && std::io::stdin().is_terminal();
    let progress = if typed { Progress::none() } else { Progress::bytes("writing", size) };
    let parser = Parser::new(produce, &client);
    let written = if produce.whole_file {
        write_whole(&client, input, parser, &mut producer).await
    } else {
        let mut parts = BTreeMap::new();
        let written = write(&client, Lines::new(input), parser, &mut producer, &progress, &mut parts).await;
        let records = parts.values().map(|part| part.records).sum();
        written.map(|()| parts.into_values().collect()).map_err(|stop| stop.message(&produce.topic, records))
    };
    progress.end();
    let parts = written?;
    let records = parts.iter().map(|part| part.records).sum();
    let answer = ProduceSummary { topic: produce.topic.clone(), records, partitions: parts };
    produce
        .connect
        .print_result(&answer, format!("wrote {} to topic '{}'", Counted(records, "record"), produce.topic));
    Ok(())
}

/// Writes the input as one record.
async fn write_whole(
    client: &Client,
    input: impl AsyncBufRead + Unpin,
    mut parser: Parser<'_>,
    producer: &mut Producer<'_>,
) -> Result<Vec<PartitionSummary>, String> {
    let mut value = Vec::new();
    let read = input.take(MAX_LINE_BYTES as u64).read_to_end(&mut value).await;
    read.map_err(|error| format!("cannot read the input: {error}"))?;
    let record = parser.whole(value.into(), producer).await;
    let (partition, record) =
        record.map_err(|reason| format!("the input is too large for one record: {reason}"))?;
    let records = [record];
    let sent = delay::explained(client, &Progress::none(), producer.send(Some(partition), &records)).await;
    let written = sent.map_err(|error| error.to_string())?;
    Ok(written.iter().map(|it| PartitionSummary { partition, records: 1, offset: it.offset }).collect())
}

/// Writes the lines up to the first one that is bad, and counts in `parts` what was acknowledged.
async fn write(
    client: &Client,
    mut lines: Lines<impl AsyncBufRead + Unpin>,
    mut parser: Parser<'_>,
    producer: &mut Producer<'_>,
    progress: &Progress,
    parts: &mut BTreeMap<i32, PartitionSummary>,
) -> Result<(), ProduceError> {
    loop {
        let first = lines.number + 1;
        let batch = lines.next_batch().await;
        let batch =
            batch.map_err(|error| ProduceError::BadLine { line: first, reason: error.to_string() })?;
        if batch.is_empty() {
            return Ok(());
        }
        let bytes: usize = batch.iter().map(|(_, line)| line.len() + 1).sum();
        let (mut records, mut last, mut bad) = (Vec::with_capacity(batch.len()), first, None);
        for (line, text) in batch {
            match parser.parse(line, text, producer).await {
                Ok(record) => records.extend(record),
                Err(reason) => {
                    bad = Some(ProduceError::BadLine { line, reason });
                    break;
                }
            }
            last = line;
        }
        let (partitions, records): (Vec<_>, Vec<_>) = records.into_iter().unzip();
        let sent = delay::explained(client, progress, producer.send_partitioned(&partitions, &records)).await;
        for written in
            sent.map_err(|error| ProduceError::Unacknowledged { first, last, reason: error.to_string() })?
        {
            let new = PartitionSummary { partition: written.partition, records: 0, offset: written.offset };
            parts.entry(written.partition).or_insert(new).records += written.records;
        }
        bad.map_or(Ok(()), Err)?;
        progress.advance(bytes as u64);
    }
}

impl Produce {
    /// The file, or standard input.
    fn input(&self) -> Result<std::fs::File, String> {
        match &self.file {
            Some(path) => std::fs::File::open(path).map_err(|error| format!("{}: {error}", path.display())),
            None => {
                let input = std::io::stdin().as_fd().try_clone_to_owned();
                input.map(Into::into).map_err(|error| format!("standard input: {error}"))
            }
        }
    }
}
