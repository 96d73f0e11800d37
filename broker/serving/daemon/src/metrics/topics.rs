//! Traffic and size of each topic.

use std::collections::BTreeMap;
use std::fmt::Result;
use std::sync::Arc;

use aquifer_image::Image;
use aquifer_partition::{Partition, Traffic};

use super::encoder::{Encoder, Metric};
use super::{BrokerLayers, catalog};

/// The topics as this node sees them at one moment.
pub(super) struct Topics {
    pub(super) image: Arc<Image>,
    pub(super) by_name: BTreeMap<Arc<str>, TopicUse>,
    /// Traffic of all topics, including deleted ones.
    pub(super) total: Traffic,
    /// The partitions that this node leads, sorted by topic and index.
    pub(super) partitions: Vec<LedPartition>,
}

#[derive(Default)]
pub(super) struct TopicUse {
    pub(super) traffic: Traffic,
    log_bytes: u64,
    store_bytes: u64,
}

/// A partition that this node leads.
pub(super) struct LedPartition {
    pub(super) partition: Arc<Partition>,
    /// Its size in the WAL and the object store together.
    pub(super) bytes: u64,
}

impl Topics {
    pub(super) fn snapshot(broker: &BrokerLayers) -> Self {
        let image = broker.metadata.image();
        let (traffic, total) = broker.partitions.traffic();
        let mut by_name = BTreeMap::<Arc<str>, TopicUse>::new();
        for (id, traffic) in traffic {
            if let Some(topic) = image.topic(id) {
                by_name.entry(topic.name.clone()).or_default().traffic = traffic;
            }
        }
        let mut partitions = Vec::new();
        for partition in broker.partitions.open() {
            let store_bytes = image.stream(partition.stream_id()).map_or(0, |stream| stream.bytes);
            let log_bytes = partition.tail_bytes();
            if image.topic(partition.id().topic_id).is_some() {
                let of = by_name.entry(partition.id().topic.clone()).or_default();
                of.log_bytes += log_bytes;
                of.store_bytes += store_bytes;
            }
            partitions.push(LedPartition { partition, bytes: log_bytes + store_bytes });
        }
        partitions.sort_unstable_by(|a: &LedPartition, b: &LedPartition| {
            let (a, b) = (a.partition.id(), b.partition.id());
            (&a.topic, a.index).cmp(&(&b.topic, b.index))
        });
        Self { image, by_name, total, partitions }
    }
}

pub(super) fn write(out: &mut Encoder<'_>, topics: &Topics, limit: usize) -> Result {
    type Read = fn(&TopicUse) -> u64;
    const METRICS: [(Metric, Read); 6] = [
        (catalog::TOPIC_WRITTEN_RECORDS, |topic| topic.traffic.written_records),
        (catalog::TOPIC_WRITTEN_BYTES, |topic| topic.traffic.written_bytes),
        (catalog::TOPIC_READ_RECORDS, |topic| topic.traffic.read_records),
        (catalog::TOPIC_READ_BYTES, |topic| topic.traffic.read_bytes),
        (catalog::TOPIC_LOG_BYTES, |topic| topic.log_bytes),
        (catalog::TOPIC_STORE_BYTES, |topic| topic.store_bytes),
    ];
    for (metric, value) in METRICS {
        let mut family = out.family(metric)?;
        for (topic, used) in topics.by_name.iter().take(limit) {
            family.series(&[topic], value(used))?;
        }
    }
    Ok(())
}
