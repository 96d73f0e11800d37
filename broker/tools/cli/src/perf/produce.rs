//! `aquifer perf produce`
//!
//! Each request in flight belongs to a sender with its own connections and its own producer id. A retry therefore never duplicates
//! or reorders the records of a sender. All senders run on one task.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::ops::Range;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError, ProducedRecord, Producer};
use aquifer_record::Compression;
use aquifer_runtime::{Clock, Random};
use bytes::Bytes;
use clap::{Args, value_parser};
use futures::future::try_join_all;
use tokio::time::{Instant, sleep_until};

use super::measurement::{Measurement, Report};
use super::schedule::{Schedule, Step};
use crate::progress::Progress;
use crate::selection::{self, Selection};
use crate::units;

const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// The largest record and the largest batch.
const MAX_SIZE_BYTES: u64 = 64 << 20;
/// An upper estimate of the bytes that a record adds to its value in a batch.
const RECORD_OVERHEAD_BYTES: u64 = 12;
/// Values are slices of a random buffer that is this much longer than one value.
const VALUE_VARIETY_BYTES: u64 = 4 << 20;
/// The latencies of unsent records are recorded in at most this many steps.
const UNSENT_STEPS: u64 = 1000;

#[derive(Debug, Args)]
pub(super) struct Load {
    /// An existing topic, or partitions of it.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topic: Selection,
    /// The size of each record's value.
    #[arg(long, value_name = "SIZE", default_value = "1KiB", value_parser = size)]
    record_size: u64,
    /// Records per second (5000), or bytes per second (20MiB). Default: as fast as the cluster acknowledges them.
    #[arg(long, value_name = "RATE", value_parser = rate)]
    rate: Option<Rate>,
    /// Stop after this time. Default: 10s, or no limit with --records.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    duration: Option<Duration>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "NUMBER")]
    records: Option<u64>,
    /// The largest batch. Each request has one batch of the records that are due.
    #[arg(long, value_name = "SIZE", default_value = "256KiB", value_parser = size)]
    batch_size: u64,
    /// The number of concurrent requests. Each has its own connection to each broker.
    #[arg(long, value_name = "NUMBER", default_value_t = 16, value_parser = value_parser!(u16).range(1..=256))]
    in_flight: u16,
}

#[derive(Clone, Copy, Debug)]
enum Rate {
    Records(u64),
    Bytes(u64),
}

/// The state that the senders share.
struct Test {
    started: Instant,
    started_ms: i64,
    schedule: RefCell<Schedule>,
    measurement: RefCell<Measurement>,
    partitions: Vec<i32>,
    batches: Cell<usize>,
    values: Bytes,
    record_size: u64,
    progress: Progress,
}

pub(super) async fn run(client: &Client, load: &Load) -> Result<Report, Box<dyn Error>> {
    let topic = &load.topic.topic;
    let selected = selection::resolve(client, std::slice::from_ref(&load.topic)).await?;
    let clients =
        (0..load.in_flight).map(|_| client.with_own_connections()).collect::<Result<Vec<_>, _>>()?;
    let partitions = selection::partitions(selected);
    let producers = try_join_all(clients.iter().map(|client| async {
        // This opens the connections to the leaders, so that logins do not count as latency.
        client.offsets(&partitions, aquifer_kafka_client::At::End).await?;
        Producer::new(client, topic, Compression::None).await
    }));
    let producers = producers.await?;
    let test = Test::new(load, partitions.iter().map(|it| it.partition).collect());
    let mut senders = Box::pin(try_join_all(producers.into_iter().map(|producer| test.send(producer))));
    let outcome = tokio::select! {
        outcome = &mut senders => outcome,
        Ok(()) = tokio::signal::ctrl_c() => {
            test.schedule.borrow_mut().interrupt(test.started.elapsed());
            senders.await
        }
    };
    test.progress.end();
    outcome?;
    Ok(test.report(topic))
}

impl Test {
    fn new(load: &Load, partitions: Vec<i32>) -> Self {
        let rate = load.rate.map(|rate| match rate {
            Rate::Records(records) => records,
            Rate::Bytes(bytes) => (bytes / load.record_size).max(1),
        });
        let duration =
            load.duration.unwrap_or(if load.records.is_some() { Duration::MAX } else { DEFAULT_DURATION });
        let batch_records = (load.batch_size / (load.record_size + RECORD_OVERHEAD_BYTES)).max(1);
        let random = Random::from_os();
        let words = (load.record_size + VALUE_VARIETY_BYTES).div_ceil(8);
        let values: Vec<u8> = (0..words).flat_map(|_| random.next_u64().to_le_bytes()).collect();
        Self {
            schedule: RefCell::new(Schedule::new(
                rate,
                duration,
                load.records.unwrap_or(u64::MAX),
                batch_records,
            )),
            measurement: RefCell::new(Measurement::new()),
            partitions,
            batches: Cell::new(0),
            values: values.into(),
            record_size: load.record_size,
            progress: Progress::records("producing", load.records),
            started: Instant::now(),
            started_ms: Clock::system().wall_ms(),
        }
    }

    /// Sends one batch after the other until the schedule ends.
    async fn send(&self, mut producer: Producer<'_>) -> Result<(), ClientError> {
        loop {
            let sent = self.started.elapsed();
            let step = self.schedule.borrow_mut().step(sent);
            match step {
                Step::Stop => return Ok(()),
                Step::WaitUntil(due) => sleep_until(self.started + due).await,
                Step::Send(numbers) => {
                    let turn = self.batches.replace(self.batches.get() + 1);
                    let partition = self.partitions[turn % self.partitions.len()];
                    let records: Vec<_> = numbers.clone().map(|number| self.record(number, sent)).collect();
                    producer.send(Some(partition), &records).await?;
                    self.acknowledged(numbers, sent);
                }
            }
        }
    }

    /// The timestamp is the due time, so that `perf consume` also counts the time for which the record had to wait.
    fn record(&self, number: u64, sent: Duration) -> ProducedRecord {
        let due = self.schedule.borrow().due(number).unwrap_or(sent);
        let start = (number.wrapping_mul(self.record_size + 1) % VALUE_VARIETY_BYTES) as usize;
        ProducedRecord {
            timestamp_ms: self.started_ms + due.as_millis() as i64,
            value: Some(self.values.slice(start..start + self.record_size as usize)),
            ..ProducedRecord::default()
        }
    }

    fn acknowledged(&self, numbers: Range<u64>, sent: Duration) {
        let (now, count) = (self.started.elapsed(), numbers.end - numbers.start);
        let (schedule, mut measurement) = (self.schedule.borrow(), self.measurement.borrow_mut());
        for number in numbers {
            measurement.add_latency(now.saturating_sub(schedule.due(number).unwrap_or(sent)), 1);
        }
        measurement.records += count;
        measurement.bytes += count * self.record_size;
        self.progress.advance(count);
    }

    fn report(&self, topic: &str) -> Report {
        let now = self.started.elapsed();
        let (schedule, mut measurement) = (self.schedule.borrow(), self.measurement.borrow_mut());
        let Some(unsent) = schedule.unsent() else {
            return measurement.report(topic, now, "from the request to its acknowledgement");
        };
        // Omitting the records that waited longest would make an overloaded cluster look better than it is.
        let step = (unsent.end - unsent.start).div_ceil(UNSENT_STEPS).max(1);
        for first in unsent.clone().step_by(step as usize) {
            let count = step.min(unsent.end - first);
            measurement
                .add_latency(now.saturating_sub(schedule.due(first + count - 1).unwrap_or(now)), count);
        }
        let mut report = measurement.report(topic, now, "from a record's due time to its acknowledgement");
        report.unsent_records = Some(unsent.end - unsent.start);
        report
    }
}

fn size(text: &str) -> Result<u64, String> {
    let bytes = Some(units::bytes(text)?).filter(|bytes| (1..=MAX_SIZE_BYTES).contains(bytes));
    bytes.ok_or_else(|| "the size must be from 1 byte to 64MiB".to_owned())
}

fn rate(text: &str) -> Result<Rate, String> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    match text.parse().map(Rate::Records).or_else(|_| units::bytes(text).map(Rate::Bytes))? {
        Rate::Records(0) | Rate::Bytes(0) => Err("the rate must be higher than 0".to_owned()),
        rate => Ok(rate),
    }
}
