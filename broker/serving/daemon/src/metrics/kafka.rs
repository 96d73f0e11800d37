//! Metrics under the names of danielqsj/kafka_exporter, for existing dashboards and alerts.
//!
//! Each broker reports the partitions that it leads and the groups that it coordinates, so sums over all brokers are correct. Every
//! broker reports the number of brokers.

use std::fmt::Result;

use aquifer_image::Image;
use aquifer_types::NodeId;

use super::catalog;
use super::encoder::{Encoder, Metric};
use super::partitions::{Row, Rows};
use super::topics::Topics;
use crate::console::details::{address, client_endpoints};
use crate::lag::{GroupLag, PartitionLag};

/// Describes this broker, while clients can find it in the metadata.
pub(super) fn write_broker(out: &mut Encoder<'_>, image: &Image, node: NodeId) -> Result {
    let mut family = out.family(catalog::KAFKA_BROKER_INFO)?;
    if let Some(broker) = image.broker(node)
        && broker.serves()
        && let Some(endpoint) = client_endpoints(broker).next()
    {
        family.series(&[&address(&endpoint.host, endpoint.port), &node.to_string()], 1)?;
    }
    Ok(())
}

pub(super) fn write_topics(out: &mut Encoder<'_>, topics: &Topics, limit: usize) -> Result {
    let image = &topics.image;
    out.single(catalog::KAFKA_BROKERS, image.brokers().filter(|broker| broker.serves()).count())?;
    let mut family = out.family(catalog::KAFKA_TOPIC_PARTITIONS)?;
    // The leader of the first partition reports the topic.
    let first = topics.partitions.iter().filter(|led| led.partition.id().index == 0);
    for topic in first.filter_map(|led| image.topic(led.partition.id().topic_id)).take(limit) {
        family.series(&[&topic.name], topic.partition_count)?;
    }
    let rows = Rows::new(topics, limit);
    rows.write(out, catalog::KAFKA_CURRENT_OFFSET, |row| row.partition.known_end())?;
    rows.write(out, catalog::KAFKA_OLDEST_OFFSET, |row| row.partition.log_start_offset())?;
    rows.write(out, catalog::KAFKA_LEADER, |row| row.partition.leader().0.get().into())?;
    rows.write(out, catalog::KAFKA_LEADER_IS_PREFERRED, |row| row.replicas.led_by_first.into())?;
    rows.write(out, catalog::KAFKA_REPLICAS, |row| row.replicas.all as i64)?;
    rows.write(out, catalog::KAFKA_IN_SYNC_REPLICAS, |row| row.replicas.in_sync as i64)?;
    rows.write_flag(out, catalog::KAFKA_UNDER_REPLICATED, Row::is_under_replicated)?;
    Ok(())
}

pub(super) fn write_groups(out: &mut Encoder<'_>, groups: &[&GroupLag], limit: usize) -> Result {
    type Read = fn(&PartitionLag) -> Option<i64>;
    const METRICS: [(Metric, Metric, Read); 2] = [
        (catalog::KAFKA_GROUP_OFFSET, catalog::KAFKA_GROUP_OFFSET_SUM, |partition| partition.committed),
        (catalog::KAFKA_GROUP_LAG, catalog::KAFKA_GROUP_LAG_SUM, |partition| partition.lag),
    ];
    let by_partition = by_partition(groups, limit);
    for (per_partition, per_topic, value) in METRICS {
        let mut family = out.family(per_partition)?;
        for group in &by_partition {
            for partition in &group.partitions {
                let Some(value) = value(partition) else { continue };
                family.series(&[&group.group, &partition.index.to_string(), &partition.topic], value)?;
            }
        }
        let mut family = out.family(per_topic)?;
        let by_topic = groups.iter().flat_map(|group| {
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
    groups.iter().take(limit).try_for_each(|group| family.series(&[&group.group], group.members))
}

/// The groups that get per-partition series. A group gets all of its series or none.
fn by_partition<'a>(groups: &[&'a GroupLag], limit: usize) -> Vec<&'a GroupLag> {
    let mut left = limit;
    let fits = |group: &&GroupLag| {
        let rest = left.checked_sub(group.partitions.len());
        left = rest.unwrap_or(left);
        rest.is_some()
    };
    groups.iter().copied().filter(fits).collect()
}

/// The number of per-partition series of groups that are omitted.
pub(super) fn left_out(groups: &[&GroupLag], limit: usize) -> usize {
    let count = |group: &GroupLag| group.partitions.len();
    let reported: usize = by_partition(groups, limit).into_iter().map(count).sum();
    groups.iter().copied().map(count).sum::<usize>() - reported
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

    fn encoded(groups: Vec<GroupLag>, limit: usize) -> String {
        render(move |out| write_groups(out, &groups.iter().collect::<Vec<_>>(), limit))
    }

    #[test]
    fn a_sum_that_lacks_a_partition_is_omitted() {
        let groups = vec![group("a", &[Some(2), None]), group("b", &[Some(2), Some(3)])];
        let text = encoded(groups, 100);
        assert!(!text.contains("lag_sum{consumergroup=\"a\""), "{text}");
        assert!(text.contains("lag_sum{consumergroup=\"b\",topic=\"t\"} 5"), "{text}");
    }

    #[test]
    fn a_group_of_too_many_partitions_keeps_its_sum_and_is_counted() {
        let groups = vec![group("a", &[Some(1); 3]), group("b", &[Some(1)])];
        assert_eq!(left_out(&[&groups[0], &groups[1]], 2), 3);
        let text = encoded(groups, 2);
        assert!(text.contains("lag_sum{consumergroup=\"a\",topic=\"t\"} 3"), "{text}");
        assert!(!text.contains("lag{consumergroup=\"a\""), "{text}");
    }
}
