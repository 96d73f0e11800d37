//! The load that precedes the measurements: a JVM must compile its code, and Aquifer must write its WAL once.

use std::time::Duration;

use tokio::time::Instant;

use super::{Settings, Station};
use crate::BenchError;
use crate::broker::System;
use crate::load::{Producers, Progress, read};
use crate::scenario::Produce;

/// Every node of a cluster leads at least one partition.
const BULK: Produce = Produce { partitions: 6, ..Produce::FLAT_OUT };
const SMALL_BATCHES: Produce = Produce { rate: Some(20_000), ..BULK };
/// The longest time for which a JVM gets one kind of load without a change.
const PHASE: Duration = Duration::from_secs(2);
/// Bulk writes, reads, and small batches.
const PHASES: u32 = 3;
/// The JVMs of a cluster share the cores on which they compile.
const JVM_CLUSTER_FACTOR: u32 = 2;
/// Slightly more than the default of `wal.size`.
const WAL_BYTES: u64 = 2_300_000_000;
/// The CPU time of the DataNodes falls until they have received and sent about this much.
const HDFS_BYTES: u64 = 3_000_000_000;
const AQUIFER_LIMIT_PER_NODE: Duration = Duration::from_secs(10);

/// The longest warm-up of a system of `nodes` nodes, if one JVM gets `span`.
fn duration(system: System, nodes: u32, span: Duration) -> Duration {
    match system {
        System::Model => Duration::ZERO,
        _ if !system.is_kafka() && !system.has_hdfs() => span.min(AQUIFER_LIMIT_PER_NODE * nodes),
        _ if system.is_cluster() => span * JVM_CLUSTER_FACTOR,
        _ => span,
    }
}

/// The method, for a report.
pub(crate) fn describe(seconds: f64) -> String {
    let cluster = seconds * f64::from(JVM_CLUSTER_FACTOR);
    let aquifer = seconds.min(AQUIFER_LIMIT_PER_NODE.as_secs_f64());
    format!(
        "Kafka: {seconds} s ({cluster} s for a cluster) of large batches, small batches and fetches, and additional \
         time over TLS if TLS is measured. Aquifer: large batches until its WAL is written once, for at most \
         {aquifer} s per node. HDFS: 3 GB of writes and reads through Aquifer, for at most {cluster} s."
    )
}

impl Station {
    /// Warms the system up. `span` is the time that one JVM gets.
    pub(crate) fn warm_up(&mut self, span: Duration, settings: &Settings) -> Result<(), BenchError> {
        let nodes = self.meter().processes() as u32;
        let span = duration(self.system, nodes, span);
        if self.system.is_kafka() {
            self.exercise_all_paths(span)
        } else if self.system.has_hdfs() {
            self.exercise_store(span)
        } else {
            self.write_wal(span, WAL_BYTES * u64::from(nodes), settings)
        }
    }

    /// Each round has its own topic, so that the records do not accumulate on the disk.
    fn exercise_all_paths(&mut self, span: Duration) -> Result<(), BenchError> {
        let (begun, phase) = (Instant::now(), PHASE.min(span / PHASES));
        let mut idempotent = false;
        while begun.elapsed() < span {
            let topic = self.topic("warm-up", BULK.partitions)?;
            for load in [BULK, SMALL_BATCHES] {
                let mut producers = Producers::open(&topic, &Produce { idempotent, ..load })?;
                producers.run(phase)?;
                producers.flush()?;
            }
            read(&topic, &topic.watermarks()?, &Progress::default())?;
            topic.delete(self.runtime())?;
            idempotent = !idempotent;
        }
        Ok(())
    }

    /// The DataNodes see the reads only if the brokers have no disk cache. Otherwise no measurement reads from them either.
    fn exercise_store(&mut self, span: Duration) -> Result<(), BenchError> {
        let topic = self.topic("warm-up", BULK.partitions)?;
        let mut producers = Producers::open(&topic, &BULK)?;
        producers.run_up_to(span, HDFS_BYTES)?;
        producers.flush()?;
        drop(producers);
        read(&topic, &topic.watermarks()?, &Progress::default())?;
        topic.delete(self.runtime())
    }

    fn write_wal(&mut self, span: Duration, mut bytes: u64, settings: &Settings) -> Result<(), BenchError> {
        let deadline = Instant::now() + span;
        while bytes > 0 && Instant::now() < deadline {
            let portion = bytes.min(settings.load_bytes());
            self.until_store_has_space(portion, settings)?;
            let topic = self.topic("warm-up", BULK.partitions)?;
            let mut producers = Producers::open(&topic, &BULK)?;
            producers.run_up_to(deadline.saturating_duration_since(Instant::now()), portion)?;
            producers.flush()?;
            drop(producers);
            topic.delete(self.runtime())?;
            bytes -= portion;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_jvms_get_a_long_warm_up() {
        let seconds = |system, nodes, span| duration(system, nodes, Duration::from_secs(span)).as_secs();
        assert_eq!(seconds(System::Kafka, 1, 60), 60);
        assert_eq!(seconds(System::KafkaRf3, 3, 60), 120);
        assert_eq!(seconds(System::AquiferMirrorHdfs, 3, 60), 120);
        assert_eq!(seconds(System::Aquifer, 1, 60), 10);
        assert_eq!(seconds(System::AquiferMirror, 3, 60), 30);
        assert_eq!(seconds(System::AquiferMirror, 3, 1), 1);
        assert_eq!(seconds(System::Model, 1, 60), 0);
    }
}
