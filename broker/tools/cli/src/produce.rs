//! `aquifer produce`

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::Metadata;
use std::io::IsTerminal as _;
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_kafka_client::{ProducedRecord, Producer};
use aquifer_record::Compression;
use aquifer_runtime::{Clock, boxed};
use aquifer_types::Counted;
use bytes::Bytes;
use clap::{Args, ValueEnum};
use kafka_protocol::error::ResponseError;
use serde::Serialize;
use tokio::fs::File;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::assignment::Assignment;
use crate::connect::ConnectionArgs;
use crate::progress::Progress;
use crate::record::JsonRecord;
use crate::suggestion::hint_for;
use crate::text_input::without_bom;

/// The maximum number of records in one request.
const MOST_RECORDS: usize = 5_000;
/// The size limit of one request, well below the brokers' default `max.message.bytes`.
const MOST_BYTES: usize = 512 << 10;
/// How long a batch waits for further lines.
const LINGER: Duration = Duration::from_millis(5);

/// The arguments of `aquifer produce`.
#[derive(Debug, Args)]
pub struct Produce {
    /// Topic to produce to.
    topic: String,
    /// Input file with one record per line. Default: standard input.
    file: Option<PathBuf>,
    /// Partition to produce to. Default: chosen by key, as the Java producer does.
    #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Key for all records.
    #[arg(long, short)]
    key: Option<String>,
    /// Separator between the key and the value in each line.
    #[arg(long, value_name = "TEXT", conflicts_with_all = ["key", "json"])]
    key_separator: Option<String>,
    /// Header to add to all records. May be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", conflicts_with = "json")]
    headers: Vec<Assignment>,
    /// Read each line as JSON in the format of `aquifer consume --format json`: `value` (null for a tombstone), and
    /// optionally `key`, `headers` and `time`.
    #[arg(long, conflicts_with = "key")]
    json: bool,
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
    let producer = Producer::new(&client, &produce.topic, produce.compression.into()).await;
    let mut producer = match producer {
        Err(error) if error.code() == Some(ResponseError::UnknownTopicOrPartition) => {
            let similar = hint_for(&client, &error).await;
            return Err(format!(
                "{error}; create the topic with `aquifer topic create {}`{similar}",
                produce.topic
            )
            .into());
        }
        producer => producer?,
    };
    let input = produce.input()?;
    let size = input.metadata().ok().filter(Metadata::is_file).map(|file| file.len());
    let input = BufReader::new(File::from_std(input));
    // Interactive input needs no progress bar.
    let typed = produce.file.is_none() && std::io::stdin().is_terminal();
    let progress = if typed { Progress::none() } else { Progress::bytes("writing", size) };
    let mut parts = BTreeMap::<i32, PartitionSummary>::new();
    let written = produce.write(Lines::new(input), &mut producer, &progress, &mut parts).await;
    progress.end();
    let parts: Vec<PartitionSummary> = parts.into_values().collect();
    let records = parts.iter().map(|part| part.records).sum();
    written.map_err(|stop| stop.message(&produce.topic, records))?;
    let answer = ProduceSummary { topic: produce.topic.clone(), records, partitions: parts };
    produce
        .connect
        .say(&answer, format!("wrote {} to topic '{}'", Counted(records, "record"), produce.topic));
    Ok(())
}

impl Produce {
    /// Writes the lines up to the first one that is bad, and counts in `parts` what was acknowledged.
    async fn write(
        &self,
        mut lines: Lines<impl AsyncBufRead + Unpin>,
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
                match self.record(line, text) {
                    Ok(record) => records.extend(record),
                    Err(reason) => {
                        bad = Some(ProduceError::BadLine { line, reason });
                        break;
                    }
                }
                last = line;
            }
            let sent = producer.send(self.partition, &records).await;
            for written in
                sent.map_err(|error| ProduceError::Unacknowledged { first, last, reason: error.to_string() })?
            {
                let new =
                    PartitionSummary { partition: written.partition, records: 0, offset: written.offset };
                parts.entry(written.partition).or_insert(new).records += written.records;
            }
            bad.map_or(Ok(()), Err)?;
            progress.advance(bytes as u64);
        }
    }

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

    /// The record of line `number`; `None` for an empty line between JSON records.
    fn record(&self, number: usize, mut line: Bytes) -> Result<Option<ProducedRecord>, String> {
        // JSON cannot start with a byte order mark, so there the marks of concatenated files are removed too.
        if number == 1 || self.json {
            line = line.slice_ref(without_bom(&line)?);
        }
        let now_ms = Clock::system().wall_ms();
        if self.json {
            if line.trim_ascii().is_empty() {
                return Ok(None);
            }
            return JsonRecord::parse(&line)?.into_record(now_ms).map(Some);
        }
        let (key, value) = match &self.key_separator {
            None => (self.key.clone().map(Bytes::from), line),
            Some(separator) => {
                let at = line.windows(separator.len().max(1)).position(|part| part == separator.as_bytes());
                let at = at.ok_or_else(|| format!("the key separator '{separator}' is missing"))?;
                (Some(line.slice(..at)), line.slice(at + separator.len()..))
            }
        };
        let headers = self.headers.iter();
        let headers =
            headers.map(|header| (header.name.clone(), Some(Bytes::from(header.value.clone())))).collect();
        Ok(Some(ProducedRecord { timestamp_ms: now_ms, key, value: Some(value), headers }))
    }
}

/// The lines of an input, in batches.
struct Lines<R> {
    input: R,
    /// The incomplete next line.
    begun: Vec<u8>,
    number: usize,
}

impl<R: AsyncBufRead + Unpin> Lines<R> {
    fn new(input: R) -> Self {
        Self { input, begun: Vec::new(), number: 0 }
    }

    /// Waits for a line, and adds the lines that follow immediately, each with its number. Returns no lines at the end of the input.
    async fn next_batch(&mut self) -> std::io::Result<Vec<(usize, Bytes)>> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < MOST_RECORDS && bytes < MOST_BYTES {
            let line = match batch.is_empty() {
                true => self.next().await?,
                false => match timeout(LINGER, self.next()).await {
                    Ok(line) => line?,
                    Err(_) => break,
                },
            };
            let Some(line) = line else { break };
            bytes += line.1.len();
            batch.push(line);
        }
        Ok(batch)
    }

    /// The next line, without its line break. Cancel-safe.
    async fn next(&mut self) -> std::io::Result<Option<(usize, Bytes)>> {
        self.input.read_until(b'\n', &mut self.begun).await?;
        if self.begun.is_empty() {
            return Ok(None);
        }
        let mut line = std::mem::take(&mut self.begun);
        if line.last() == Some(&b'\n') {
            line.pop();
            if line.last() == Some(&b'\r') {
                line.pop();
            }
        }
        self.number += 1;
        Ok(Some((self.number, line.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn lines_come_whole_with_their_numbers() {
        let mut lines = Lines::new(&b"a\r\n\nb"[..]);
        let batch = lines.next_batch().await.expect("readable");
        assert_eq!(batch, [(1, "a".into()), (2, "".into()), (3, "b".into())]);
        assert!(lines.next_batch().await.expect("readable").is_empty());
    }
}
