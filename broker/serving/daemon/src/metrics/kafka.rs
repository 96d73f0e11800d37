//! The names of exporters for Apache Kafka, for dashboards and alerts that a site has already.
//!
//! Each node tells of the partitions that it leads and of the groups that it coordinates, so that sums over all nodes are right. Facts
//! about the whole cluster are told by each of them, as Kafka's brokers do.

use std::fmt::{Display, Result};

use aquifer_partition::Traffic;
use aquifer_quorum::{Quorum, Role};
use aquifer_server::Replicas;

use super::BrokerLayers;
use super::text::{family, series};
use super::topics::{Led, Topics};
use crate::lag::{GroupLag, Lags, PartitionLag};

/// Those of danielqsj/kafka_exporter.
pub(super) fn exporter(
    text: &mut String,
    broker: &BrokerLayers,
    topics: &Topics,
    lags: &Lags,
    most: usize,
) -> Result {
    let image = broker.metadata.image();
    let brokers = image.brokers().filter(|broker| broker.serves()).count();
    alone(text, "kafka_brokers", "Brokers of the cluster.", brokers)?;
    let name = "kafka_topic_partitions";
    family(text, name, "gauge", "Partitions of a topic.")?;
    // Whoever leads the first partition tells of the topic.
    let first = topics.partitions.iter().filter(|led| led.partition.id().index == 0);
    for topic in first.filter_map(|led| image.topic(led.partition.id().topic_id)).take(most) {
        series(text, name, &[("topic", &topic.name)], topic.partition_count)?;
    }
    partitions(text, topics, most)?;
    groups(text, lags, most)
}

fn partitions(text: &mut String, topics: &Topics, most: usize) -> Result {
    type Value = fn(&Led, &Replicas) -> i64;
    const METRICS: [(&str, &str, Value); 7] = [
        ("current_offset", "Behind the last record.", |led, _| led.partition.high_watermark()),
        ("oldest_offset", "Of the first record.", |led, _| led.partition.log_start_offset()),
        ("leader", "Node that leads it.", |led, _| led.partition.leader().0.get().into()),
        ("leader_is_preferred", "Whether its first replica leads it.", |_, seen| seen.led_by_first.into()),
        ("replicas", "Replicas.", |_, seen| seen.all as i64),
        ("in_sync_replica", "Replicas in sync.", |_, seen| seen.in_sync as i64),
        ("under_replicated_partition", "Whether replicas are not in sync.", |_, seen| {
            (seen.in_sync < seen.all).into()
        }),
    ];
    let seen: Vec<_> = topics.partitions.iter().take(most).map(|led| (led, replicas(topics, led))).collect();
    for (what, help, value) in METRICS {
        let name = format!("kafka_topic_partition_{what}");
        family(text, &name, "gauge", help)?;
        for (led, replicas) in &seen {
            of_partition(text, &name, led, value(led, replicas))?;
        }
    }
    Ok(())
}

fn groups(text: &mut String, lags: &Lags, most: usize) -> Result {
    type Value = fn(&PartitionLag) -> Option<i64>;
    const METRICS: [(&str, &str, Value); 2] = [
        ("current_offset", "Next offset that a group reads", |partition| Some(partition.committed)),
        ("lag", "Records that a group has not read yet", |partition| partition.lag),
    ];
    let by_partition = by_partition(lags, most);
    for (what, help, value) in METRICS {
        let name = format!("kafka_consumergroup_{what}");
        family(text, &name, "gauge", &format!("{help}."))?;
        for group in &by_partition {
            for partition in &group.partitions {
                let Some(value) = value(partition) else { continue };
                let index = partition.index.to_string();
                let labels: [(&str, &str); 3] =
                    [("consumergroup", &group.group), ("partition", &index), ("topic", &partition.topic)];
                series(text, &name, &labels, value)?;
            }
        }
        let name = format!("{name}_sum");
        family(text, &name, "gauge", &format!("{help}, over all partitions of a topic."))?;
        let of_topics = lags.groups.iter().flat_map(|group| {
            let topics = group.partitions.chunk_by(|a, b| a.topic == b.topic);
            topics.map(move |partitions| (&group.group, partitions))
        });
        for (group, partitions) in of_topics.take(most) {
            // Without those that are unknown it would look like progress.
            let Some(sum) = partitions.iter().map(value).sum::<Option<i64>>() else { continue };
            series(text, &name, &[("consumergroup", group), ("topic", &partitions[0].topic)], sum)?;
        }
    }
    let name = "kafka_consumergroup_members";
    family(text, name, "gauge", "Members of a consumer group.")?;
    let mut groups = lags.groups.iter().take(most);
    groups.try_for_each(|group| series(text, name, &[("consumergroup", &group.group)], group.members))
}

/// Groups that have a series for each partition: all of a group's, or none.
fn by_partition(lags: &Lags, most: usize) -> Vec<&GroupLag> {
    let mut left = most;
    let fits = |group: &&GroupLag| {
        let rest = left.checked_sub(group.partitions.len());
        left = rest.unwrap_or(left);
        rest.is_some()
    };
    lags.groups.iter().filter(fits).collect()
}

/// Partitions of groups that lack their series.
pub(super) fn left_out(lags: &Lags, most: usize) -> usize {
    let count = |group: &GroupLag| group.partitions.len();
    let told: usize = by_partition(lags, most).into_iter().map(count).sum();
    lags.groups.iter().map(count).sum::<usize>() - told
}

/// Those that Prometheus' JMX exporter makes with its example for Kafka 2.0 and later.
pub(super) fn jmx(
    text: &mut String,
    broker: &BrokerLayers,
    topics: &Topics,
    quorum: Option<&Quorum>,
    most: usize,
) -> Result {
    type Value = fn(&Traffic) -> u64;
    const TRAFFIC: [(&str, &str, Value); 3] = [
        ("messagesin", "Records written.", |traffic| traffic.written_records),
        ("bytesin", "Bytes written.", |traffic| traffic.written_bytes),
        ("bytesout", "Bytes read.", |traffic| traffic.read_bytes),
    ];
    for (what, help, value) in TRAFFIC {
        let name = format!("kafka_server_brokertopicmetrics_{what}_total");
        family(text, &name, "counter", help)?;
        // As Kafka has it: one for all topics, then one for each.
        series(text, &name, &[], value(&topics.total))?;
        for (topic, used) in topics.by_name.iter().take(most) {
            series(text, &name, &[("topic", topic)], value(&used.traffic))?;
        }
    }
    let name = "kafka_log_log_size";
    family(text, name, "gauge", "Bytes of a partition, in the log and in the store.")?;
    topics.partitions.iter().take(most).try_for_each(|led| of_partition(text, name, led, led.bytes))?;

    let name = "kafka_network_requestmetrics_requests_total";
    family(text, name, "counter", "Requests that were answered.")?;
    for (api, times) in broker.server.metrics().answer_times() {
        series(text, name, &[("request", api)], times.count())?;
    }

    let image = &topics.image;
    let led = topics.partitions.len();
    let incomplete = topics.partitions.iter().map(|led| replicas(topics, led));
    let incomplete = incomplete.filter(|seen| seen.in_sync < seen.all).count();
    let (live, fenced): (Vec<_>, Vec<_>) = image.brokers().partition(|broker| broker.serves());
    let active = usize::from(quorum.is_some_and(|quorum| quorum.status().role == Role::Leader));
    for (name, help, value) in [
        ("kafka_server_replicamanager_leadercount", "Partitions that this node leads.", led),
        ("kafka_server_replicamanager_partitioncount", "Partitions that this node leads.", led),
        (
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Partitions that this node leads whose replicas are not all in sync.",
            incomplete,
        ),
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            "Whether this node leads the quorum.",
            active,
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Partitions of the cluster without a leader.",
            image.partitions_without_leader(),
        ),
        ("kafka_controller_kafkacontroller_activebrokercount", "Brokers that serve.", live.len()),
        ("kafka_controller_kafkacontroller_fencedbrokercount", "Brokers that do not.", fenced.len()),
        ("kafka_controller_kafkacontroller_globaltopiccount", "Topics.", image.topic_count()),
        ("kafka_controller_kafkacontroller_globalpartitioncount", "Partitions.", image.partition_count()),
    ] {
        alone(text, name, help, value)?;
    }
    Ok(())
}

fn replicas(topics: &Topics, led: &Led) -> Replicas {
    let id = led.partition.id();
    Replicas::of(&topics.image, id.topic_id, id.index)
}

fn alone(text: &mut String, name: &str, help: &str, value: usize) -> Result {
    family(text, name, "gauge", help)?;
    series(text, name, &[], value)
}

fn of_partition(text: &mut String, name: &str, led: &Led, value: impl Display) -> Result {
    let id = led.partition.id();
    series(text, name, &[("partition", &id.index.to_string()), ("topic", &id.topic)], value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str, lags: &[Option<i64>]) -> GroupLag {
        let partition =
            |(index, &lag)| PartitionLag { topic: "t".into(), index, committed: 1, lag, topic_partitions: 1 };
        let partitions = (0..).zip(lags).map(partition).collect();
        GroupLag { group: name.to_owned(), members: 1, partitions }
    }

    fn told(lags: &Lags, most: usize) -> String {
        let mut text = String::new();
        groups(&mut text, lags, most).expect("written");
        text
    }

    #[test]
    fn a_sum_that_lacks_a_partition_is_not_told() {
        let groups = vec![group("a", &[Some(2), None]), group("b", &[Some(2), Some(3)])];
        let text = told(&Lags { groups, left_out: 0 }, 100);
        assert!(!text.contains("lag_sum{consumergroup=\"a\""), "{text}");
        assert!(text.contains("lag_sum{consumergroup=\"b\",topic=\"t\"} 5"), "{text}");
    }

    #[test]
    fn a_group_of_too_many_partitions_keeps_its_sum_and_is_counted() {
        let lags = Lags { groups: vec![group("a", &[Some(1); 3]), group("b", &[Some(1)])], left_out: 0 };
        let text = told(&lags, 2);
        assert!(text.contains("lag_sum{consumergroup=\"a\",topic=\"t\"} 3"), "{text}");
        assert!(!text.contains("lag{consumergroup=\"a\""), "{text}");
        assert_eq!(left_out(&lags, 2), 3);
    }
}
