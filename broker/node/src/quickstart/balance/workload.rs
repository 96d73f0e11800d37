//! The producers of the demonstration: one for each partition, each at a fixed rate.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeSet;
use std::error::Error;

use aquifer_kafka_client::{Client, ClientError, ProducedRecord, Producer};
use aquifer_record::Compression;
use aquifer_runtime::Clock;
use bytes::Bytes;
use futures::future::try_join_all;
use tokio::time::{Duration, Instant, sleep_until};

use crate::quickstart::demo::value;

pub(super) const TOPIC: &str = "demo";
/// With this number, moving only hot partitions can balance the skewed load exactly, on three brokers and on four.
pub(super) const PARTITIONS: i32 = 54;

/// The interval between two batches of a partition.
const PERIOD: Duration = Duration::from_millis(375);
/// Records per period before the skew.
const EVEN_RECORDS: u64 = 16;
/// Records per period of a hot partition. The skew leaves the total unchanged.
const HOT_RECORDS: u64 = 36;
/// Records per period of the other partitions after the skew.
const COLD_RECORDS: u64 = 6;
/// A producer that is behind catches up with batches of at most this many periods, which fit `message.max.bytes`.
const MAX_PERIODS_PER_BATCH: u32 = 16;

/// The rates of the partitions, which change while the producers run.
#[derive(Default)]
pub(super) struct Workload {
    hot: OnceCell<BTreeSet<i32>>,
    stopped: Cell<bool>,
}

/// Creates one producer for each partition, so that a partition that is moving delays no other partition.
pub(super) async fn producers(client: &Client) -> Result<Vec<Producer<'_>>, ClientError> {
    try_join_all((0..PARTITIONS).map(|_| Producer::new(client, TOPIC, Compression::None))).await
}

impl Workload {
    /// Shifts most of the load to these partitions.
    pub(super) fn skew(&self, hot: BTreeSet<i32>) {
        self.hot.set(hot).expect("the load is skewed only once");
    }

    /// Lets each producer finish its current batch and then stop.
    pub(super) fn stop(&self) {
        self.stopped.set(true);
    }

    /// Produces until [`Self::stop`]. Returns the number of acknowledged records of each partition.
    pub(super) async fn produce(&self, producers: Vec<Producer<'_>>) -> Result<Vec<u64>, Box<dyn Error>> {
        let start = Instant::now();
        let all = (0..PARTITIONS).zip(producers).map(|(partition, producer)| {
            // Staggered batches make the measured rates smooth.
            let offset = PERIOD * partition.unsigned_abs() / PARTITIONS.unsigned_abs();
            self.produce_to(partition, producer, start + offset)
        });
        Ok(try_join_all(all).await?)
    }

    async fn produce_to(
        &self,
        partition: i32,
        mut producer: Producer<'_>,
        mut due: Instant,
    ) -> Result<u64, ClientError> {
        let mut acknowledged = 0;
        while !self.stopped.get() {
            sleep_until(due).await;
            let periods = periods_due(due.elapsed());
            due += PERIOD * periods;
            let end = acknowledged + u64::from(periods) * self.records_per_period(partition);
            let timestamp_ms = Clock::system().wall_ms();
            let records = (acknowledged..end).map(|sequence| ProducedRecord {
                timestamp_ms,
                key: Some(Bytes::from(sequence.to_string())),
                value: Some(value(partition, sequence)),
                headers: Vec::new(),
            });
            producer.send(Some(partition), &records.collect::<Vec<_>>()).await?;
            acknowledged = end;
        }
        Ok(acknowledged)
    }

    fn records_per_period(&self, partition: i32) -> u64 {
        match self.hot.get() {
            None => EVEN_RECORDS,
            Some(hot) if hot.contains(&partition) => HOT_RECORDS,
            Some(_) => COLD_RECORDS,
        }
    }
}

/// The number of periods that the next batch covers, if the producer is `late`.
fn periods_due(late: Duration) -> u32 {
    (late.div_duration_f64(PERIOD) as u32).saturating_add(1).min(MAX_PERIODS_PER_BATCH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_skew_keeps_the_total_and_gives_one_of_three_brokers_more_than_twice_the_mean() {
        let workload = Workload::default();
        let sum = |count| (0..count).map(|partition| workload.records_per_period(partition)).sum::<u64>();
        let total = sum(PARTITIONS);
        workload.skew((0..PARTITIONS / 3).collect());
        assert_eq!(sum(PARTITIONS), total);
        assert!(sum(PARTITIONS / 3) > 2 * total / 3);
    }

    #[test]
    fn a_late_producer_catches_up_with_batches_of_limited_size() {
        assert_eq!(periods_due(Duration::from_millis(3)), 1);
        assert_eq!(periods_due(PERIOD * 2), 3);
        assert_eq!(periods_due(Duration::from_secs(3600)), MAX_PERIODS_PER_BATCH);
    }
}
