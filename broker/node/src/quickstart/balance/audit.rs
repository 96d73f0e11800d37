//! Compares the contents of the topic with the records that were acknowledged.

use std::error::Error;
use std::fmt;

use aquifer_kafka_client::{At, Client, ConsumedRecord, Consumer, TopicPartition};
use tokio::time::{Duration, timeout};

use super::workload::{PARTITIONS, TOPIC};
use crate::quickstart::demo::value;

/// The time limit for reading the whole topic.
const READ_LIMIT: Duration = Duration::from_secs(120);

/// The topic could not be read to its end.
#[derive(Debug, thiserror::Error)]
#[error("the records could not be read back within {READ_LIMIT:?}")]
struct ReadTimeout;

/// The numbers of faulty records. All are zero after a correct run.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Findings {
    lost: usize,
    duplicated: usize,
    reordered: usize,
    /// Records that no producer of the demonstration wrote in this form.
    unknown: usize,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { lost, duplicated, reordered, unknown } = self;
        write!(
            f,
            "{lost} lost, {duplicated} duplicated, {reordered} reordered, {unknown} unknown or corrupted"
        )
    }
}

/// Reads every partition to its end. `acknowledged` has the number of records of each partition.
pub(super) async fn read_back(client: &Client, acknowledged: &[u64]) -> Result<Findings, Box<dyn Error>> {
    let partitions: Vec<_> = (0..PARTITIONS).map(|index| TopicPartition::new(TOPIC, index)).collect();
    let ends = client.offsets(&partitions, At::End).await?;
    let mut consumer =
        Consumer::new(client, partitions.into_iter().map(|partition| (partition, 0)).collect());
    let mut audit = Audit::new(acknowledged);
    let read = async {
        while ends.iter().any(|(partition, end)| consumer.positions().get(partition) < Some(end)) {
            consumer.poll().await?.iter().for_each(|record| audit.check(record));
        }
        Ok::<_, Box<dyn Error>>(())
    };
    timeout(READ_LIMIT, read).await.map_err(|_| ReadTimeout)??;
    Ok(audit.finish())
}

struct Audit {
    partitions: Vec<PartitionAudit>,
    findings: Findings,
}

struct PartitionAudit {
    /// Whether each acknowledged record has been read, by sequence number.
    seen: Vec<bool>,
    highest_sequence: usize,
}

impl Audit {
    fn new(acknowledged: &[u64]) -> Self {
        let partition =
            |&count: &u64| PartitionAudit { seen: vec![false; count as usize], highest_sequence: 0 };
        Self { partitions: acknowledged.iter().map(partition).collect(), findings: Findings::default() }
    }

    fn check(&mut self, record: &ConsumedRecord) {
        let partition = &mut self.partitions[record.partition as usize];
        let sequence = record.key.as_deref().and_then(|key| str::from_utf8(key).ok()?.parse::<usize>().ok());
        let is_known = |&sequence: &usize| {
            sequence < partition.seen.len() && record.value == Some(value(record.partition, sequence as u64))
        };
        match sequence.filter(is_known) {
            None => self.findings.unknown += 1,
            Some(sequence) if partition.seen[sequence] => self.findings.duplicated += 1,
            Some(sequence) => {
                self.findings.reordered += usize::from(sequence < partition.highest_sequence);
                partition.highest_sequence = partition.highest_sequence.max(sequence);
                partition.seen[sequence] = true;
            }
        }
    }

    fn finish(self) -> Findings {
        let lost =
            self.partitions.iter().flat_map(|partition| &partition.seen).filter(|seen| !**seen).count();
        Findings { lost, ..self.findings }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(sequence: u64) -> ConsumedRecord {
        let (key, value) = (Some(sequence.to_string().into()), Some(value(0, sequence)));
        ConsumedRecord { partition: 0, offset: 0, timestamp_ms: 0, key, value, headers: Vec::new() }
    }

    /// The findings if three records were acknowledged.
    fn findings(read: impl IntoIterator<Item = ConsumedRecord>) -> Findings {
        let mut audit = Audit::new(&[3]);
        read.into_iter().for_each(|record| audit.check(&record));
        audit.finish()
    }

    #[test]
    fn each_kind_of_fault_is_counted() {
        let none = Findings::default;
        assert_eq!(findings([0, 1, 2].map(record)), none());
        assert_eq!(findings([0, 1].map(record)), Findings { lost: 1, ..none() });
        assert_eq!(findings([0, 1, 1, 2].map(record)), Findings { duplicated: 1, ..none() });
        assert_eq!(findings([0, 2, 1].map(record)), Findings { reordered: 1, ..none() });
        assert_eq!(findings([0, 1, 2, 3].map(record)), Findings { unknown: 1, ..none() });
        let corrupted = ConsumedRecord { value: record(0).value, ..record(2) };
        assert_eq!(findings([record(0), record(1), corrupted]), Findings { lost: 1, unknown: 1, ..none() });
    }
}
