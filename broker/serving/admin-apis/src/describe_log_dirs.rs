//! DescribeLogDirs: the size of each partition, in the WAL and the object store together. The leader reports the whole size. The other
//! nominal replicas are listed with size 0, because `kafka-reassign-partitions.sh` expects them.

use std::collections::BTreeMap;

use aquifer_image::{Image, Leaving, Topic};
use aquifer_server::handler::{Answer, ApiError, Call};
use aquifer_server::view;
use kafka_protocol::messages::describe_log_dirs_response::{
    DescribeLogDirsPartition, DescribeLogDirsResult, DescribeLogDirsTopic,
};
use kafka_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};

pub(crate) fn handle(call: Call) -> Answer {
    call.now(|call, request: DescribeLogDirsRequest| {
        let image = call.image();
        let topics = match request.topics {
            None => {
                image.topics().map(|topic| sizes(call, &image, topic, 0..topic.partition_count)).collect()
            }
            Some(asked) => {
                let mut by_name = BTreeMap::<_, Vec<i32>>::new();
                for topic in asked {
                    by_name.entry(topic.topic).or_default().extend(topic.partitions);
                }
                let known = by_name.into_iter().filter_map(|(name, mut indexes)| {
                    indexes.sort_unstable();
                    indexes.dedup();
                    Some((image.topic_by_name(&name)?, indexes))
                });
                known.map(|(topic, indexes)| sizes(call, &image, topic, indexes)).collect::<Vec<_>>()
            }
        };
        let topics = topics.into_iter().filter(|topic| !topic.partitions.is_empty()).collect();
        // As with a cordoned directory in Kafka, no partition is placed on a broker that an operator drains.
        let leaving = image.broker(call.config().node).and_then(|broker| broker.leaving);
        let dir = DescribeLogDirsResult::default()
            .with_log_dir(view::text(&*call.config().log_dir))
            .with_topics(topics)
            .with_is_cordoned(matches!(leaving, Some(Leaving::Drain | Leaving::Decommission)));
        DescribeLogDirsResponse::default().with_results(vec![dir])
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, _: DescribeLogDirsRequest| DescribeLogDirsResponse::default().with_error_code(failure.code))
}

fn sizes(
    call: &Call,
    image: &Image,
    topic: &Topic,
    indexes: impl IntoIterator<Item = i32>,
) -> DescribeLogDirsTopic {
    let node = call.config().node;
    let here = indexes.into_iter().filter_map(|index| {
        let partition = image.partition(topic.id, index)?;
        view::is_replica(image, topic, partition, node).then_some((index, partition))
    });
    let partitions = here
        .map(|(index, partition)| {
            if partition.leader != Some(node) {
                return DescribeLogDirsPartition::default().with_partition_index(index);
            }
            let offloaded = image.stream(partition.data).map_or(0, |stream| stream.bytes);
            let open = call.services().partitions.get(topic.id, index).ok();
            let waiting = open.map_or(0, |partition| partition.tail_bytes());
            let bytes = i64::try_from(offloaded.saturating_add(waiting)).unwrap_or(i64::MAX);
            DescribeLogDirsPartition::default().with_partition_index(index).with_partition_size(bytes)
        })
        .collect();
    DescribeLogDirsTopic::default().with_name(view::topic_name(&topic.name)).with_partitions(partitions)
}
