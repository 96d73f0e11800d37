//! `aquifer quickstart --demo`: creates a topic, sends 100 000 records through the Kafka protocol, and verifies each record.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;

use aquifer_kafka_client::{
    Client, ClientConfig, ConsumedRecord, Consumer, NewTopic, ProducedRecord, Producer, TopicPartition,
};
use aquifer_record::Compression;
use aquifer_runtime::Clock;
use bytes::Bytes;
use indicatif::{HumanCount, ProgressBar, ProgressState, ProgressStyle};
use tokio::time::{Duration, Instant};

const RECORDS: u64 = 100_000;
const RECORDS_PER_BATCH: u64 = 500;
const RECORD_BYTES: usize = 1024;
const PARTITIONS: i32 = 4;

/// What went wrong in the demo itself.
#[derive(Debug, thiserror::Error)]
enum DemoError {
    #[error("partition {partition}, offset {offset}: the consumed record differs from the produced record")]
    Different { partition: i32, offset: i64 },
    #[error("partition {partition} ends at offset {end}, expected {expected}")]
    Short { partition: i32, end: i64, expected: i64 },
}

type Outcome<T> = Result<T, Box<dyn Error>>;

/// Runs the demo against the node at `address`.
pub(crate) async fn run(address: &str) -> Outcome<()> {
    let mut config = ClientConfig::default();
    config.options.bootstrap_servers.push(address.to_owned());
    let client = Client::new(&config)?;
    let topic = format!("demo-{}", Clock::system().wall_ms());
    let new = NewTopic { name: topic.clone(), partitions: Some(PARTITIONS), ..NewTopic::default() };
    client.create_topic(&new, false).await?;

    let written = Instant::now();
    let bar = progress("writing");
    let mut producer = Producer::new(&client, &topic, Compression::None).await?;
    for batch in 0..RECORDS / RECORDS_PER_BATCH {
        let (partition, records) = records(batch);
        producer.send(Some(partition), &records).await?;
        bar.inc(RECORDS_PER_BATCH);
    }
    bar.finish();
    let written = written.elapsed();

    let read = Instant::now();
    let bar = progress("reading");
    verify(&client, &topic, &bar).await?;
    bar.finish();
    summary(&topic, written, read.elapsed());
    Ok(())
}

/// The `batch`-th batch. Batches are assigned to partitions round-robin.
fn records(batch: u64) -> (i32, Vec<ProducedRecord>) {
    let (partition, first) = place(batch);
    let timestamp_ms = Clock::system().wall_ms();
    let records = (first..first + RECORDS_PER_BATCH).map(|offset| ProducedRecord {
        timestamp_ms,
        key: Some(format!("{partition}-{offset}").into()),
        value: Some(value(partition, offset)),
        headers: Vec::new(),
    });
    (partition, records.collect())
}

/// Reads the topic from its beginning and compares each record with what was written.
async fn verify(client: &Client, topic: &str, bar: &ProgressBar) -> Outcome<()> {
    let expected = i64::try_from(RECORDS / u64::from(PARTITIONS.unsigned_abs()))?;
    let begin = (0..PARTITIONS).map(|partition| (TopicPartition::new(topic, partition), 0));
    let mut consumer = Consumer::new(client, begin.collect());
    let mut next = BTreeMap::new();
    let mut left = RECORDS;
    while left > 0 {
        let records = consumer.poll().await?;
        if records.is_empty() {
            let (place, end) =
                consumer.positions().iter().min_by_key(|(_, end)| **end).expect("it reads some");
            return Err(DemoError::Short { partition: place.partition, end: *end, expected }.into());
        }
        for ConsumedRecord { partition, offset, value: read, .. } in &records {
            let next = next.entry(*partition).or_insert(0);
            if offset != next || read.as_ref() != Some(&value(*partition, offset.unsigned_abs())) {
                return Err(DemoError::Different { partition: *partition, offset: *offset }.into());
            }
            *next += 1;
        }
        left = left.saturating_sub(records.len() as u64);
        bar.inc(records.len() as u64);
    }
    Ok(())
}

/// The partition and first offset of the `batch`-th batch.
fn place(batch: u64) -> (i32, u64) {
    let partitions = u64::from(PARTITIONS.unsigned_abs());
    let partition = i32::try_from(batch % partitions).expect("there are few partitions");
    (partition, batch / partitions * RECORDS_PER_BATCH)
}

/// A value that differs for each record and from byte to byte.
pub(super) fn value(partition: i32, offset: u64) -> Bytes {
    let mut state = (u64::from(partition.unsigned_abs()) << 40 | offset) + 1;
    let mut bytes = Vec::with_capacity(RECORD_BYTES);
    while bytes.len() < RECORD_BYTES {
        // xorshift64. Any generator suffices that the producer and the consumer can both reproduce.
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.into()
}

fn progress(what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("  {msg}  {bar:40}  {human_pos}/{human_len} records  {rate}")
        .expect("a constant template")
        .with_key("rate", |state: &ProgressState, text: &mut dyn fmt::Write| {
            // A line that cannot be drawn is no reason to fail.
            let _ = write!(text, "{}/s", HumanCount(state.per_sec() as u64));
        });
    ProgressBar::new(RECORDS).with_style(style).with_message(what)
}

#[expect(clippy::cast_precision_loss, reason = "a summary for a person")]
fn summary(topic: &str, written: Duration, read: Duration) {
    let megabytes = (RECORDS * RECORD_BYTES as u64) as f64 / 1e6;
    let line = |what: &str, time: Duration| {
        let seconds = time.as_secs_f64();
        format!("    {what:8}  {megabytes:.0} MB in {seconds:.2} s, {:.0} MB/s", megabytes / seconds)
    };
    aquifer_cli::show(&format!(
        "\n  Verified: all {} records were read back in order, byte for byte.\n\n\
         {}; each batch was durable before it was acknowledged\n\
         {}\n    topic     {topic}, {PARTITIONS} partitions, one request at a time",
        HumanCount(RECORDS),
        line("written", written),
        line("read", read)
    ));
    aquifer_cli::show("");
}
