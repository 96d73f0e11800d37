//! What goes in and out of each topic, and how large it is.

use std::collections::BTreeMap;
use std::fmt::Result;
use std::sync::Arc;

use aquifer_image::Image;
use aquifer_partition::{Partition, Traffic};

use super::BrokerLayers;
use super::text::{family, series};

/// The topics as this node sees them at one moment.
pub(super) struct Topics {
    pub(super) image: Arc<Image>,
    pub(super) by_name: BTreeMap<Arc<str>, TopicUse>,
    /// Of all topics, deleted ones too.
    pub(super) total: Traffic,
    /// What this node leads, by topic and index.
    pub(super) partitions: Vec<Led>,
}

#[derive(Default)]
pub(super) struct TopicUse {
    pub(super) traffic: Traffic,
    log_bytes: u64,
    store_bytes: u64,
}

/// A partition that this node leads.
pub(super) struct Led {
    pub(super) partition: Arc<Partition>,
    /// In the log and in the store together.
    pub(super) bytes: u64,
}

impl Topics {
    pub(super) fn look(broker: &BrokerLayers) -> Self {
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
            partitions.push(Led { partition, bytes: log_bytes + store_bytes });
        }
        partitions.sort_unstable_by(|a: &Led, b: &Led| {
            let (a, b) = (a.partition.id(), b.partition.id());
            (&a.topic, a.index).cmp(&(&b.topic, b.index))
        });
        Self { image, by_name, total, partitions }
    }
}

/// Name, kind, help, and where the value is.
type Metric = (&'static str, &'static str, &'static str, fn(&TopicUse) -> u64);

const METRICS: [Metric; 6] = [
    (
        "aquifer_topic_written_records_total",
        "counter",
        "Records written to a topic through this node.",
        |topic| topic.traffic.written_records,
    ),
    (
        "aquifer_topic_written_bytes_total",
        "counter",
        "Bytes written to a topic through this node.",
        |topic| topic.traffic.written_bytes,
    ),
    ("aquifer_topic_read_records_total", "counter", "Records of a topic that this node sent.", |topic| {
        topic.traffic.read_records
    }),
    ("aquifer_topic_read_bytes_total", "counter", "Bytes of a topic that this node sent.", |topic| {
        topic.traffic.read_bytes
    }),
    (
        "aquifer_topic_log_bytes",
        "gauge",
        "Bytes of the partitions that this node leads that are in the log, and not in the store yet.",
        |topic| topic.log_bytes,
    ),
    (
        "aquifer_topic_store_bytes",
        "gauge",
        "Bytes of the partitions that this node leads that are in the object store.",
        |topic| topic.store_bytes,
    ),
];

pub(super) fn write(text: &mut String, topics: &Topics, most: usize) -> Result {
    for (name, kind, help, value) in METRICS {
        family(text, name, kind, help)?;
        for (topic, used) in topics.by_name.iter().take(most) {
            series(text, name, &[("topic", topic)], value(used))?;
        }
    }
    Ok(())
}
