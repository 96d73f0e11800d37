//! DescribeQuorum (KIP-595, KIP-836, KIP-853): the metadata quorum, as `kafka-metadata-quorum.sh` shows it.
//!
//! The metadata log appears as Kafka's topic `__cluster_metadata`, which clients cannot fetch.

use std::time::Duration;

use aquifer_client::{Described, DescribedMember, Observer};
use aquifer_image::Image;
use aquifer_server::handler::{Answer, ApiError, Call};
use aquifer_server::view;
use aquifer_types::{LogIndex, NodeId};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::describe_quorum_response::{
    Listener, Node, PartitionData, ReplicaState, TopicData,
};
use kafka_protocol::messages::{DescribeQuorumRequest, DescribeQuorumResponse};
use uuid::Uuid;

/// From this version on, the response has timestamps.
const TIMES_FROM: i16 = 1;
/// From this version on, the response has directory ids, addresses and error messages.
const NODES_FROM: i16 = 2;

pub(crate) fn handle(call: Call) -> Answer {
    call.later(|call, request: DescribeQuorumRequest| async move {
        let version = call.version();
        let said = |message: String| (version >= NODES_FROM).then(|| view::text(message));
        let described = match call.services().metadata.describe_quorum().await {
            Ok(described) => described,
            Err(error) => {
                return DescribeQuorumResponse::default()
                    .with_error_code(Code::LeaderNotAvailable.code())
                    .with_error_message(said(error.to_string()));
            }
        };
        let now_ms = call.services().clock.wall_ms();
        let image = call.image();
        let topics = request.topics.into_iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|asked| {
                let partition = PartitionData::default()
                    .with_partition_index(asked.partition_index)
                    .with_error_message(None);
                if *topic.topic_name == *view::METADATA_TOPIC && asked.partition_index == 0 {
                    with_members(partition, &described, &image, now_ms, version)
                } else {
                    partition.with_error_code(Code::UnknownTopicOrPartition.code())
                }
            });
            let partitions = partitions.collect();
            TopicData::default().with_topic_name(topic.topic_name).with_partitions(partitions)
        });
        // While a wiped controller rejoins, its node has two members. They are adjacent, because the list is sorted.
        let mut members: Vec<_> = described.members.iter().filter(|_| version >= NODES_FROM).collect();
        members.dedup_by_key(|member| member.node);
        let nodes = members.into_iter().map(node);
        DescribeQuorumResponse::default()
            .with_error_message(None)
            .with_topics(topics.collect())
            .with_nodes(nodes.collect())
    })
}

pub(crate) fn refuse(call: Call, failure: ApiError) -> Answer {
    call.now(|call, _: DescribeQuorumRequest| {
        let message = failure.clone().text().filter(|_| call.version() >= NODES_FROM);
        DescribeQuorumResponse::default().with_error_code(failure.code).with_error_message(message)
    })
}

fn with_members(
    partition: PartitionData,
    described: &Described,
    image: &Image,
    now_ms: i64,
    version: i16,
) -> PartitionData {
    let state = |node: NodeId, end: Option<LogIndex>, silent: Option<Duration>| {
        let mut state = ReplicaState::default()
            .with_replica_id(view::broker_id(node))
            .with_log_end_offset(end.map_or(-1, |end| offset(end.0)))
            .with_last_fetch_timestamp(-1)
            .with_last_caught_up_timestamp(-1);
        if let (Some(silent), true) = (silent, version >= TIMES_FROM) {
            let heard_ms = now_ms.saturating_sub(i64::try_from(silent.as_millis()).unwrap_or(i64::MAX));
            state.last_fetch_timestamp = heard_ms;
            // A replica that responds lacks only the entries in flight, so it counts as caught up at its last response.
            state.last_caught_up_timestamp = heard_ms;
        }
        state
    };
    let member = |member: &DescribedMember| {
        let mut state = state(member.node, member.end, member.silent);
        if version >= NODES_FROM {
            state.replica_directory_id = crate::voters::directory_id(member);
        }
        state
    };
    let broker = |observer: &Observer| {
        let mut state = state(observer.node, Some(observer.end), Some(observer.silent));
        if version >= NODES_FROM {
            state.replica_directory_id = directory_id(image, observer.node);
        }
        state
    };
    let (voters, learners): (Vec<_>, Vec<_>) = described.members.iter().partition(|member| member.votes);
    let observers = learners.into_iter().map(member).chain(described.observers.iter().map(broker));
    partition
        .with_leader_id(view::broker_id(described.leader))
        .with_leader_epoch(i32::try_from(described.term).unwrap_or(i32::MAX))
        .with_high_watermark(offset(described.applied.0))
        .with_current_voters(voters.into_iter().map(member).collect())
        .with_observers(observers.collect())
}

/// A broker that is not a controller stores no metadata log, so the id of its disk stands in for the directory id. A broker without a
/// durable disk is identified by its process, and one that has not registered yet has no id.
fn directory_id(image: &Image, node: NodeId) -> Uuid {
    image
        .broker(node)
        .map_or(Uuid::nil(), |broker| broker.mirror_disk.map_or(broker.incarnation, |disk| disk.0))
}

/// The offset after an entry.
fn offset(index: u64) -> i64 {
    i64::try_from(index).map_or(i64::MAX, |index| index.saturating_add(1))
}

fn node(member: &DescribedMember) -> Node {
    let address = member.address.rsplit_once(':');
    let listener = address.and_then(|(host, port)| {
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let port = port.parse().ok()?;
        Some(
            Listener::default()
                .with_name(view::text("CONTROLLER"))
                .with_host(view::text(host))
                .with_port(port),
        )
    });
    Node::default().with_node_id(view::broker_id(member.node)).with_listeners(listener.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use aquifer_image::{Bootstrap, Command, Endpoint, OfferMirror, RegisterBroker, SecurityProtocol};
    use aquifer_types::{ClusterId, DiskId};

    use super::*;

    fn apply(image: &mut Image, command: impl Into<Command>) {
        image.apply(image.applied().next(), &command.into()).expect("valid");
    }

    #[test]
    fn an_observer_is_identified_by_its_disk_or_else_by_its_process() {
        let (node, process, disk) = (NodeId(4), Uuid::from_u128(1), Uuid::from_u128(2));
        let mut image = Image::new();
        apply(&mut image, Bootstrap::new(ClusterId(Uuid::from_u128(3))));
        let (listener, host) = ("PLAINTEXT".to_owned(), "host".to_owned());
        let endpoint = Endpoint { listener, host, port: 9092, security: SecurityProtocol::Plaintext };
        apply(&mut image, RegisterBroker::new(node, process, vec![endpoint], None));
        assert_eq!(directory_id(&image, node), process);
        let broker_epoch = image.broker_epoch(node).expect("registered");
        apply(&mut image, OfferMirror { node, broker_epoch, disk: DiskId(disk) });
        assert_eq!(directory_id(&image, node), disk);
    }
}
