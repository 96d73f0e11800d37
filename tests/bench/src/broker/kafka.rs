use std::path::Path;

use aquifer_services::{Kafka, KafkaConfig};

use super::{HEARTBEAT_BOUNDS, System, keys};
use crate::BenchError;

/// Syncs a partition's log before the records are acknowledged. Kafka has no group commit over partitions.
const SYNCED: (&str, &str) = ("log.flush.interval.messages", "1");

/// Deleted topics leave the disk immediately, so that their removal does not fall into the next measurement.
const TIDY: (&str, &str) = ("log.segment.delete.delay.ms", "100");

/// A measurement of compaction need not wait for it.
const EAGER: (&str, &str) = ("log.cleaner.backoff.ms", "1000");

/// The replication settings for a cluster's topics.
const COPIES: [(&str, &str); 2] = [("default.replication.factor", "3"), ("min.insync.replicas", "2")];

/// A real Apache Kafka, of a node for each `process.roles`.
pub(super) async fn start(
    system: System,
    roles: &[&str],
    directory: &Path,
    heap: &str,
) -> Result<Vec<Kafka>, BenchError> {
    let authority = keys::authority(directory).display().to_string();
    let encrypts_replication = system == System::KafkaRf3Tls;
    let mut own = vec![TIDY, EAGER];
    own.extend(HEARTBEAT_BOUNDS);
    if system.is_synced() {
        own.push(SYNCED);
    }
    if system.is_cluster() {
        own.extend(COPIES);
    }
    if encrypts_replication {
        own.extend([
            ("inter.broker.listener.name", "TLS"),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &authority),
        ]);
    }
    let config = KafkaConfig {
        heap: heap.to_owned(),
        properties: own.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect(),
        directory: Some(directory.to_owned()),
        keystore: (roles.len() == 1 || encrypts_replication).then(|| keys::keystore(directory)),
    };
    Ok(Kafka::start_cluster(&config, roles).await?)
}
