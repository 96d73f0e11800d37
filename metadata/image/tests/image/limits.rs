//! The limits of a cluster, and the sizes of the commands that list partitions, streams or objects.

use aquifer_image::*;
use aquifer_types::{BrokerEpoch, LogIndex, NodeId, ObjectId, StreamId, TopicId};
use uuid::Uuid;

use crate::fixture::{Cluster, create_topic};

const TOPIC: TopicId = TopicId(Uuid::from_u128(u128::MAX));

fn assert_fits(command: impl Into<Command>) {
    let command = command.into();
    let bytes = encode_command(&command).len();
    assert!(bytes <= MAX_COMMAND_BYTES, "{} has {bytes} bytes", command.name());
}

#[test]
fn the_longest_lists_with_the_largest_numbers_fit_into_an_entry() {
    let (node, broker_epoch, now_ms) = (NodeId::MAX, BrokerEpoch(u64::MAX), i64::MAX);
    let (seen, objects) = (LogIndex(u64::MAX), vec![ObjectId(u64::MAX); MAX_OBJECTS_PER_COMMAND]);
    let handed_over = HandedOver { topic: TOPIC, index: i32::MAX, asked_at: seen, end: MAX_OFFSET };
    let trims = vec![(StreamId(u64::MAX), MAX_OFFSET); MAX_TRIMS_PER_COMMAND];
    assert_fits(create_topic("t", &vec![node; MAX_PARTITIONS_PER_TOPIC]));
    assert_fits(HandOver { node, broker_epoch, partitions: vec![handed_over; MAX_MOVES_PER_COMMAND] });
    assert_fits(TrimStreams { node, broker_epoch, now_ms, trims });
    assert_fits(DropCopies { node, broker_epoch, objects: objects.clone(), seen });
    assert_fits(RemoveObjects { objects });
}

#[test]
fn moves_are_split_by_their_number_and_by_their_replicas() {
    let split = |count, replicas| -> Vec<usize> {
        let (to, replicas) = (Some(NodeId::MAX), Some(vec![NodeId::MAX; replicas]));
        let commands =
            MovePartitions::split(vec![MovePartition { topic: TOPIC, index: i32::MAX, to, replicas }; count]);
        commands.iter().cloned().for_each(assert_fits);
        commands.iter().map(|command| command.moves.len()).collect()
    };
    assert!(split(0, 3).is_empty());
    assert_eq!(split(MAX_MOVES_PER_COMMAND + 1, 20), [MAX_MOVES_PER_COMMAND, 1]);
    assert_eq!(split(500, MAX_REPLICAS), [200, 200, 100]);
}

#[test]
fn the_partitions_of_a_cluster_are_limited_except_for_internal_topics_and_older_levels() {
    let image = Cluster::new().image;
    let free = MAX_PARTITIONS_PER_CLUSTER - image.partition_count();
    assert_eq!(image.check_partition_capacity("u", free), Ok(()));
    let rejection = image.check_partition_capacity("u", free + 1).unwrap_err();
    assert!(matches!(rejection, Rejection::InvalidPartitions { .. }));
    assert!(rejection.to_string().contains("delete unused topics"), "{rejection}");
    assert_eq!(image.check_partition_capacity(INTERNAL_TOPICS[0], free + 1), Ok(()));
    assert_eq!(Cluster::of_first_release().image.check_partition_capacity("u", free + 1), Ok(()));
}

#[test]
fn the_number_of_groups_with_configs_is_limited() {
    let mut image = Cluster::new().image;
    let mut set = |resource, value: Option<&str>| {
        let changes = vec![("name".to_owned(), value.map(str::to_owned))];
        image.apply(image.applied().next(), &AlterConfigs { resource, changes, expected: Vec::new() }.into())
    };
    let group = |number: usize| ConfigResource::Group(number.to_string());
    for number in 0..MAX_CONFIG_RESOURCES {
        set(group(number), Some("1")).unwrap();
    }
    assert!(matches!(set(group(usize::MAX), Some("1")), Err(Rejection::InvalidConfig { .. })));
    set(ConfigResource::Broker(None), Some("1")).expect("brokers are exempt");
    set(group(0), Some("2")).expect("the group already has configs");
    for number in 0..2 {
        set(group(number), None).unwrap();
    }
    set(group(usize::MAX), Some("1")).expect("the deletions have freed capacity");
}
