//! `aquifer perf consume`

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use aquifer_kafka_client::{At, Client, ClientError, ConsumedRecord, Consumer, TopicPartition};
use aquifer_runtime::Clock;
use bytes::Bytes;
use clap::Args;
use futures::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::measurement::{Measurement, Report};
use crate::progress::Progress;
use crate::selection::{self, Selection};
use crate::units;

const DEFAULT_DURATION: Duration = Duration::from_secs(10);

type Offsets = BTreeMap<TopicPartition, i64>;

#[derive(Debug, Args)]
pub(super) struct Read {
    /// A topic, or partitions of it.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topic: Selection,
    /// Read the existing records and stop at their end. Default: read only new records.
    #[arg(long)]
    from_beginning: bool,
    /// Stop after this time. Default: 10s, or no limit with --from-beginning.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    duration: Option<Duration>,
}

/// The state that the readers share.
struct Test {
    measurement: RefCell<Measurement>,
    /// The offsets at which a test of existing records ends.
    ends: Option<Offsets>,
    clock: Clock,
    progress: Progress,
}

pub(super) async fn run(client: &Client, read: &Read) -> Result<Report, Box<dyn Error>> {
    let selected = selection::resolve(client, std::slice::from_ref(&read.topic)).await?;
    let partitions: Vec<_> = selected.keys().cloned().collect();
    let ends = client.offsets(&partitions, At::End).await?;
    let starts =
        if read.from_beginning { client.offsets(&partitions, At::Begin).await? } else { ends.clone() };
    // One reader for each leader, so that a broker without new records does not delay the records of another.
    let mut by_leader = BTreeMap::<Option<i32>, Offsets>::new();
    for (partition, state) in selected {
        let start = starts[&partition];
        by_leader.entry(state.leader).or_default().insert(partition, start);
    }
    let test = Test {
        measurement: RefCell::new(Measurement::new()),
        ends: read.from_beginning.then_some(ends),
        clock: Clock::system(),
        progress: Progress::records("consuming", None),
    };
    let duration =
        read.duration.unwrap_or(if read.from_beginning { Duration::MAX } else { DEFAULT_DURATION });
    let readers =
        by_leader.into_values().map(|starts| test.read(&read.topic.topic, Consumer::new(client, starts)));
    let started = Instant::now();
    let outcome = tokio::select! {
        outcome = try_join_all(readers) => outcome.map(drop),
        () = sleep(duration) => Ok(()),
        Ok(()) = tokio::signal::ctrl_c() => Ok(()),
    };
    test.progress.end();
    outcome?;
    let span = "from a record's timestamp to its arrival";
    Ok(test.measurement.into_inner().report(&read.topic.topic, started.elapsed(), span))
}

impl Test {
    async fn read(&self, topic: &str, mut consumer: Consumer<'_>) -> Result<(), ClientError> {
        loop {
            if let Some(ends) = &self.ends {
                crate::consume::leave_finished(&mut consumer, ends);
                if consumer.positions().is_empty() {
                    return Ok(());
                }
            }
            let mut records = consumer.poll().await?;
            if let Some(ends) = &self.ends {
                let mut partition = TopicPartition::new(topic, 0);
                records.retain(|record| {
                    partition.partition = record.partition;
                    record.offset < ends[&partition]
                });
            }
            self.count(&records);
        }
    }

    fn count(&self, records: &[ConsumedRecord]) {
        let (now_ms, mut measurement) = (self.clock.wall_ms(), self.measurement.borrow_mut());
        let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len) as u64;
        for record in records {
            measurement.records += 1;
            measurement.bytes += length(&record.key) + length(&record.value);
            if self.ends.is_none() {
                let age_ms = u64::try_from(now_ms.saturating_sub(record.timestamp_ms)).unwrap_or(0);
                measurement.add_latency(Duration::from_millis(age_ms), 1);
            }
        }
        self.progress.advance(records.len() as u64);
    }
}
