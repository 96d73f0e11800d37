//! Metrics under the names of common exporters for Apache Kafka, for existing dashboards and alerts.
//!
//! Each broker reports the partitions that it leads and the groups that it coordinates, so sums over all brokers are correct. Every
//! broker reports the cluster-wide figures.

use std::fmt::Result;

use aquifer_partition::Traffic;
use aquifer_quorum::{Quorum, Role};
use aquifer_server::Replicas;

use super::encoder::{Encoder, Family, Metric, Value};
use super::topics::{LedPartition, Topics};
use super::{BrokerLayers, catalog};
use crate::lag::{GroupLag, Lags, PartitionLag};

/// The metrics of danielqsj/kafka_exporter.
pub(super) fn exporter(
    out: &mut Encoder<'_>,
    broker: &BrokerLayers,
    topics: &Topics,
    lags: &Lags,
    limit: usize,
) -> Result {
    let image = broker.metadata.image();
    out.single(catalog::KAFKA_BROKERS, image.brokers().filter(|broker| broker.serves()).count())?;
    let mut family = out.family(catalog::KAFKA_TOPIC_PARTITIONS)?;
    // The leader of the first partition reports the topic.
    let first = topics.partitions.iter().filter(|led| led.partition.id().index == 0);
    for topic in first.filter_map(|led| image.topic(led.partition.id().topic_id)).take(limit) {
        family.series(&[&topic.name], topic.partition_count)?;
    }
    partitions(out, topics, limit)?;
    groups(out, lags, limit)
}

fn partitions(out: &mut Encoder<'_>, topics: &Topics, limit: usize) -> Result {
    type Read = fn(&LedPartition, &Replicas) -> i64;
    const METRICS: [(Metric, Read); 7] = [
        (catalog::KAFKA_CURRENT_OFFSET, |led, _| led.partition.known_end()),
        (catalog::KAFKA_OLDEST_OFFSET, |led, _| led.partition.log_start_offset()),
        (catalog::KAFKA_LEADER, |led, _| led.partition.leader().0.get().into()),
        (catalog::KAFKA_LEADER_IS_PREFERRED, |_, replicas| replicas.led_by_first.into()),
        (catalog::KAFKA_REPLICAS, |_, replicas| replicas.all as i64),
        (catalog::KAFKA_IN_SYNC_REPLICAS, |_, replicas| replicas.in_sync as i64),
        (catalog::KAFKA_UNDER_REPLICATED, |_, replicas| (replicas.in_sync < replicas.all).into()),
    ];
    let rows: Vec<_> = topics.partitions.iter().take(limit).map(|led| (led, replicas(topics, led))).collect();
    for (metric, value) in METRICS {
        let mut family = out.family(metric)?;
        for (led, replicas) in &rows {
            partition_series(&mut family, led, value(led, replicas))?;
        }
    }
    Ok(())
}

fn groups(out: &mut Encoder<'_>, lags: &Lags, limit: usize) -> Result {
    type Read = fn(&PartitionLag) -> Option<i64>;
    const METRICS: [(Metric, Metric, Read); 2] = [
        (catalog::KAFKA_GROUP_OFFSET, catalog::KAFKA_GROUP_OFFSET_SUM, |partition| partition.committed),
        (catalog::KAFKA_GROUP_LAG, catalog::KAFKA_GROUP_LAG_SUM, |partition| partition.lag),
    ];
    let by_partition = by_partition(lags, limit);
    for (per_partition, per_topic, value) in METRICS {
        let mut family = out.family(per_partition)?;
        for group in &by_partition {
            for partition in &group.partitions {
                let Some(value) = value(partition) else { continue };
                family.series(&[&group.group, &partition.index.to_string(), &partition.topic], value)?;
            }
        }
        let mut family = out.family(per_topic)?;
        let by_topic = lags.groups.iter().flat_map(|group| {
            let topics = group.partitions.chunk_by(|a, b| a.topic == b.topic);
            topics.map(move |partitions| (&group.group, partitions))
        });
        for (group, partitions) in by_topic.take(limit) {
            // A partial sum would look like progress.
            let Some(sum) = partitions.iter().map(value).sum::<Option<i64>>() else { continue };
            family.series(&[group, &partitions[0].topic], sum)?;
        }
    }
    let mut family = out.family(catalog::KAFKA_GROUP_MEMBERS)?;
    lags.groups.iter().take(limit).try_for_each(|group| family.series(&[&group.group], group.members))
}

/// The groups that get per-partition series. A group gets all of its series or none.
fn by_partition(lags: &Lags, limit: usize) -> Vec<&GroupLag> {
    let mut left = limit;
    let fits = |group: &&GroupLag| {
        let rest = left.checked_sub(group.partitions.len());
        left = rest.unwrap_or(left);
        rest.is_some()
    };
    lags.groups.iter().filter(fits).collect()
}

/// The number of per-partition series of groups that are omitted.
pub(super) fn left_out(lags: &Lags, limit: usize) -> usize {
    let count = |group: &GroupLag| group.partitions.len();
    let reported: usize = by_partition(lags, limit).into_iter().map(count).sum();
    lags.groups.iter().map(count).sum::<usize>() - reported
}

/// The metrics of the Prometheus JMX exporter with its example configuration for Kafka 2.0 and later.
pub(super) fn jmx(
    out: &mut Encoder<'_>,
    broker: &BrokerLayers,
    topics: &Topics,
    quorum: Option<&Quorum>,
    limit: usize,
) -> Result {
    type Read = fn(&Traffic) -> u64;
    const TRAFFIC: [(Metric, Read); 3] = [
        (catalog::JMX_MESSAGES_IN, |traffic| traffic.written_records),
        (catalog::JMX_BYTES_IN, |traffic| traffic.written_bytes),
        (catalog::JMX_BYTES_OUT, |traffic| traffic.read_bytes),
    ];
    for (metric, value) in TRAFFIC {
        let mut family = out.family(metric)?;
        // As in Kafka: one series for all topics, then one for each topic.
        family.unlabelled(value(&topics.total))?;
        for (topic, used) in topics.by_name.iter().take(limit) {
            family.series(&[topic], value(&used.traffic))?;
        }
    }
    let mut family = out.family(catalog::JMX_LOG_SIZE)?;
    for led in topics.partitions.iter().take(limit) {
        partition_series(&mut family, led, led.bytes)?;
    }
    let mut family = out.family(catalog::JMX_REQUESTS)?;
    for (api, times) in broker.server.metrics().answer_times() {
        family.series(&[api], times.count())?;
    }

    let image = &topics.image;
    let all_replicas = topics.partitions.iter().map(|led| replicas(topics, led));
    let under_replicated = all_replicas.filter(|replicas| replicas.in_sync < replicas.all).count();
    let (live, fenced): (Vec<_>, Vec<_>) = image.brokers().partition(|broker| broker.serves());
    let is_active = quorum.is_some_and(|quorum| quorum.status().role == Role::Leader);
    out.single(catalog::JMX_LEADERS, topics.partitions.len())?;
    out.single(catalog::JMX_PARTITIONS, topics.partitions.len())?;
    out.single(catalog::JMX_UNDER_REPLICATED, under_replicated)?;
    out.single(catalog::JMX_ACTIVE_CONTROLLER, is_active)?;
    out.single(catalog::JMX_OFFLINE_PARTITIONS, image.partitions_without_leader())?;
    out.single(catalog::JMX_ACTIVE_BROKERS, live.len())?;
    out.single(catalog::JMX_FENCED_BROKERS, fenced.len())?;
    out.single(catalog::JMX_GLOBAL_TOPICS, image.topic_count())?;
    out.single(catalog::JMX_GLOBAL_PARTITIONS, image.partition_count())
}

fn replicas(topics: &Topics, led: &LedPartition) -> Replicas {
    let id = led.partition.id();
    Replicas::of(&topics.image, id.topic_id, id.index)
}

fn partition_series<'v>(family: &mut Family<'_>, led: &LedPartition, value: impl Into<Value<'v>>) -> Result {
    let id = led.partition.id();
    family.series(&[&id.index.to_string(), &id.topic], value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::encoder::render;

    fn group(name: &str, lags: &[Option<i64>]) -> GroupLag {
        let partition = |(index, &lag)| PartitionLag {
            topic: "t".into(),
            index,
            committed: Some(1),
            lag,
            topic_partitions: 1,
        };
        let partitions = (0..).zip(lags).map(partition).collect();
        GroupLag { group: name.to_owned(), members: 1, partitions }
    }

    fn encoded(lags: Lags, limit: usize) -> String {
        render(move |out| groups(out, &lags, limit))
    }

    #[test]
    fn a_sum_that_lacks_a_partition_is_omitted() {
        let groups = vec![group("a", &[Some(2), None]), group("b", &[Some(2), Some(3)])];
        let text = encoded(Lags { groups, ..Lags::default() }, 100);
        assert!(!text.contains("lag_sum{consumergroup=\"a\""), "{text}");
        assert!(text.contains("lag_sum{consumergroup=\"b\",topic=\"t\"} 5"), "{text}");
    }

    #[test]
    fn a_group_of_too_many_partitions_keeps_its_sum_and_is_counted() {
        let lags =
            Lags { groups: vec![group("a", &[Some(1); 3]), group("b", &[Some(1)])], ..Lags::default() };
        assert_eq!(left_out(&lags, 2), 3);
        let text = encoded(lags, 2);
        assert!(text.contains("lag_sum{consumergroup=\"a\",topic=\"t\"} 3"), "{text}");
        assert!(!text.contains("lag{consumergroup=\"a\""), "{text}");
    }
}
