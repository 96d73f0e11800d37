//! ListPartitionReassignments: the partitions whose leadership has not yet moved to an assigned replica. Moves are short, so the list
//! is usually empty.

use std::collections::BTreeMap;

use aquifer_image::{Image, Partition, Reassignment, Topic};
use aquifer_server::handler::{Answer, ApiError, Call};
use aquifer_server::view;
use aquifer_types::NodeId;
use kafka_protocol::messages::list_partition_reassignments_response::{
    OngoingPartitionReassignment, OngoingTopicReassignment,
};
use kafka_protocol::messages::{ListPartitionReassignmentsRequest, ListPartitionReassignmentsResponse};

pub(crate) fn handle(call: Call) -> Answer {
    call.now(|call, request: ListPartitionReassignmentsRequest| {
        let image = call.image();
        let mut topics = BTreeMap::<&str, Vec<OngoingPartitionReassignment>>::new();
        for ((id, index), reassignment) in image.reassignments() {
            let found = image.topic(id).and_then(|topic| Some((topic, image.partition(id, index)?)));
            let Some((topic, partition)) = found else { continue };
            let wanted = request.topics.as_ref().is_none_or(|asked| {
                asked
                    .iter()
                    .any(|asked| *asked.name == *topic.name && asked.partition_indexes.contains(&index))
            });
            if wanted {
                let ongoing = ongoing(&image, topic, index, partition, reassignment);
                topics.entry(&topic.name).or_default().push(ongoing);
            }
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            OngoingTopicReassignment::default().with_name(view::topic_name(name)).with_partitions(partitions)
        });
        ListPartitionReassignmentsResponse::default().with_error_message(None).with_topics(topics.collect())
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|_, request: ListPartitionReassignmentsRequest| {
        let topics = request.topics.into_iter().flatten().map(|topic| {
            let partitions = topic.partition_indexes.into_iter();
            let partitions =
                partitions.map(|index| OngoingPartitionReassignment::default().with_partition_index(index));
            OngoingTopicReassignment::default().with_name(topic.name).with_partitions(partitions.collect())
        });
        ListPartitionReassignmentsResponse::default()
            .with_topics(topics.collect())
            .with_error_code(failure.code)
            .with_error_message(failure.text())
    })
}

/// As in Kafka, the replica list has the new replicas, followed by the replicas that are being removed.
fn ongoing(
    image: &Image,
    topic: &Topic,
    index: i32,
    partition: &Partition,
    reassignment: &Reassignment,
) -> OngoingPartitionReassignment {
    let after = image.assigned_replicas(topic.id, index).unwrap_or_default();
    let mut before = match &reassignment.former {
        Some(former) => former.to_vec(),
        None => view::nominal(image, topic, partition),
    };
    // A broker that has since taken the partition over counts as a former replica too.
    before.extend(partition.leader.filter(|leader| !before.contains(leader)));
    let without = |those: &[NodeId], others: &[NodeId]| -> Vec<NodeId> {
        those.iter().copied().filter(|node| !others.contains(node)).collect()
    };
    let ids = |nodes: &[NodeId]| nodes.iter().copied().map(view::broker_id).collect();
    let removing = without(&before, after);
    OngoingPartitionReassignment::default()
        .with_partition_index(index)
        .with_replicas(ids(&[after, &removing].concat()))
        .with_adding_replicas(ids(&without(after, &before)))
        .with_removing_replicas(ids(&removing))
}
