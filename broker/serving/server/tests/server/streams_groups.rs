//! Streams groups over the wire: internal topics, permissions, quotas and descriptions.

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::Operation::{Create, Describe, Read};
use aquifer_access::Resource;
use aquifer_image::{AlterConfigs, ConfigResource, features::STREAMS_VERSION};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::streams_group_describe_response::DescribedGroup;
use kafka_protocol::messages::streams_group_heartbeat_request::{
    Endpoint, KeyValue, Subtopology, TopicInfo, Topology,
};
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, ListGroupsRequest, StreamsGroupDescribeRequest,
    StreamsGroupHeartbeatRequest as Heartbeat, StreamsGroupHeartbeatResponse as HeartbeatResponse,
    StreamsGroupTopologyDescriptionUpdateRequest,
};
use tokio::time::sleep;

use crate::client::{Client, text, topic};
use crate::node::{Node, Setup};
use crate::quotas::limit;
use crate::rights::Rights;

const MISSING_INTERNAL_TOPICS: i8 = 3;
const INTERVAL: Duration = Duration::from_secs(5);

/// A word count whose changelog topic has the given `cleanup.policy`.
fn join(policy: &str) -> Heartbeat {
    let internal = |name, topic_configs| {
        vec![
            TopicInfo::default()
                .with_name(topic(name))
                .with_partitions(0)
                .with_replication_factor(-1)
                .with_topic_configs(topic_configs),
        ]
    };
    let split = Subtopology::default()
        .with_subtopology_id(text("0"))
        .with_source_topics(vec![topic("lines")])
        .with_repartition_sink_topics(vec![topic("words")]);
    let count = Subtopology::default()
        .with_subtopology_id(text("1"))
        .with_repartition_source_topics(internal("words", vec![]))
        .with_state_changelog_topics(internal(
            "log",
            vec![KeyValue::default().with_key(text("cleanup.policy")).with_value(text(policy))],
        ));
    at_epoch(0)
        .with_rebalance_timeout_ms(60_000)
        .with_topology(Some(Topology::default().with_epoch(0).with_subtopologies(vec![split, count])))
        .with_active_tasks(Some(vec![]))
        .with_standby_tasks(Some(vec![]))
        .with_warmup_tasks(Some(vec![]))
        .with_process_id(Some(text("process")))
        .with_user_endpoint(Some(Endpoint::default().with_host(text("host")).with_port(7070)))
}

fn at_epoch(member_epoch: i32) -> Heartbeat {
    Heartbeat::default()
        .with_group_id(GroupId(text("app")))
        .with_member_id(text("m"))
        .with_member_epoch(member_epoch)
}

/// Creates the source topic, and waits until the coordinator has loaded.
async fn prepare(node: &Node, partitions: i32) -> Client {
    let mut client = node.client();
    client.create("lines", partitions).await;
    assert_eq!(client.call(0, &FindCoordinatorRequest::default().with_key(text("app"))).await.error_code, 0);
    while client.call(1, &at_epoch(1)).await.error_code != Code::GroupIdNotFound.code() {
        sleep(Duration::from_millis(20)).await;
    }
    client
}

async fn next(client: &mut Client, previous: &HeartbeatResponse) -> HeartbeatResponse {
    sleep(INTERVAL).await;
    let response = client.call(1, &at_epoch(previous.member_epoch)).await;
    assert_eq!(response.error_code, 0, "{response:?}");
    response
}

async fn describe(client: &mut Client, version: i16) -> DescribedGroup {
    let request = StreamsGroupDescribeRequest::default()
        .with_group_ids(vec![GroupId(text("app"))])
        .with_include_authorized_operations(false)
        .with_include_topology_description(version >= 1);
    client.call(version, &request).await.groups.remove(0)
}

fn missing_topics(response: &HeartbeatResponse) -> &str {
    let status = response.status.iter().flatten().find(|it| it.status_code == MISSING_INTERNAL_TOPICS);
    status.map_or("", |status| status.status_detail.as_str())
}

fn exists(node: &Node, name: &str) -> bool {
    node.metadata.image().topic_by_name(name).is_some()
}

#[tokio::test(start_paused = true)]
async fn an_application_gets_its_internal_topics_and_then_its_tasks() {
    let node = Node::start().await;
    let mut client = prepare(&node, 3).await;
    // The assignment interval follows the wall clock, which stands still in these tests.
    let changes = vec![("streams.assignment.interval.ms".to_owned(), Some("0".to_owned()))];
    let configs =
        AlterConfigs { resource: ConfigResource::Group("app".to_owned()), changes, expected: vec![] };
    node.metadata.propose(configs).await.expect("the config is valid");
    let joined = client.call(0, &join("compact")).await;
    assert_eq!((joined.error_code, joined.member_epoch, joined.heartbeat_interval_ms), (0, 1, 5_000));
    assert!(missing_topics(&joined).contains("log, words"), "{joined:?}");
    assert_eq!(describe(&mut client, 0).await.group_state.as_str(), "NotReady");
    let image = node.metadata.image();
    let log = image.topic_by_name("log").expect("the changelog topic was created");
    assert_eq!((log.partition_count, log.configs["cleanup.policy"].as_str()), (3, "compact"));

    let assigned = next(&mut client, &joined).await;
    assert_eq!((&assigned.status, assigned.acceptable_recovery_lag), (&Some(vec![]), 10_000));
    let tasks = assigned.active_tasks.iter().flatten();
    let tasks: Vec<_> = tasks.map(|it| (it.subtopology_id.as_str(), it.partitions.clone())).collect();
    assert_eq!(tasks, [("0", vec![0, 1, 2]), ("1", vec![0, 1, 2])]);
    let endpoints = assigned.partitions_by_user_endpoint.as_ref().expect("the endpoints have changed");
    assert_eq!((endpoints[0].user_endpoint.port, endpoints[0].active_partitions.len()), (7070, 2));

    let described = describe(&mut client, 1).await;
    assert_eq!((described.group_state.as_str(), described.topology_description_status), ("Stable", 1));
    assert_eq!(described.assignor_name, Some(text("sticky")));
    assert_eq!(described.members[0].assignment.active_tasks.len(), 2);
    let subtopologies = described.topology.and_then(|it| it.subtopologies).expect("there is a topology");
    assert_eq!(subtopologies[1].state_changelog_topics[0].partitions, 3);
    let listed = client.call(5, &ListGroupsRequest::default()).await.groups.remove(0);
    assert_eq!((listed.group_type.as_str(), listed.protocol_type.as_str()), ("streams", "streams"));

    assert_eq!(client.call(1, &at_epoch(-1)).await.member_epoch, -1);
    assert_eq!(describe(&mut client, 1).await.group_state.as_str(), "Empty");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_creation_is_reported_in_the_status() {
    let node = Node::start().await;
    let mut client = prepare(&node, 1).await;
    let joined = client.call(1, &join("shred")).await;
    for response in [next(&mut client, &joined).await, joined] {
        assert!(missing_topics(&response).contains("could not create log ("), "{response:?}");
    }
    assert!(exists(&node, "words") && !exists(&node, "log"));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn internal_topics_count_against_the_mutation_quota() {
    let node = Node::start().await;
    let mut client = prepare(&node, 20).await;
    limit(&node, "controller_mutation_rate", 1.0).await;
    let mut response = client.call(1, &join("compact")).await;
    assert!(missing_topics(&response).contains("quota"), "{response:?}");
    for _ in 0..4 {
        response = next(&mut client, &response).await;
    }
    assert_eq!(missing_topics(&response), "");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn each_step_needs_its_permission() {
    let rights = Arc::new(Rights::default());
    let node = Node::start_as(Setup { authorizer: rights.clone(), ..Setup::default() }).await;
    let group = [Describe, Read].map(|operation| (operation, Resource::Group("app")));
    let topics = |operation| ["log", "words", "lines"].map(|name| (operation, Resource::Topic(name)));
    rights.set(&[&group[..], &topics(Create)].concat());
    let mut client = prepare(&node, 1).await;
    rights.set(&topics(Describe));
    assert_eq!(client.call(1, &join("compact")).await.error_code, Code::GroupAuthorizationFailed.code());
    assert_eq!(describe(&mut client, 1).await.error_code, Code::GroupAuthorizationFailed.code());
    rights.set(&[&group[..], &topics(Describe)[1..]].concat());
    assert_eq!(client.call(1, &join("compact")).await.error_code, Code::TopicAuthorizationFailed.code());

    rights.set(&[&group[..], &topics(Describe), &topics(Create)[1..]].concat());
    let joined = client.call(1, &join("compact")).await;
    assert!(missing_topics(&joined).contains("lacks the Create permission for log."), "{joined:?}");
    assert!(!exists(&node, "words"));
    rights.set(&[&group[..], &topics(Create)].concat());
    next(&mut client, &joined).await;
    assert!(exists(&node, "words") && exists(&node, "log"));
    let hidden = describe(&mut client, 1).await;
    assert_eq!((hidden.error_code, hidden.topology), (Code::TopicAuthorizationFailed.code(), None));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_heartbeats_get_the_error_codes_of_kafka() {
    let node = Node::start().await;
    let mut client = prepare(&node, 1).await;
    fn first(request: &mut Heartbeat) -> &mut Subtopology {
        &mut request.topology.as_mut().expect("a join has a topology").subtopologies[0]
    }
    type Damage = fn(&mut Heartbeat);
    let cases: [(Code, Damage); 9] = [
        (Code::InvalidRequest, |it| it.member_id = text(" ")),
        (Code::InvalidRequest, |it| it.rebalance_timeout_ms = -1),
        (Code::InvalidRequest, |it| it.topology = None),
        (Code::InvalidRequest, |it| it.warmup_tasks = None),
        (Code::InvalidRequest, |it| it.member_epoch = 1),
        (Code::InvalidRequest, |it| it.process_id = Some(text(&"p".repeat(20_000)))),
        (Code::InvalidRequest, |it| first(it).source_topic_regex.push(text("l.*"))),
        (Code::StreamsInvalidTopology, |it| first(it).source_topics.push(topic("__consumer_offsets"))),
        (Code::StreamsInvalidTopology, |it| first(it).repartition_sink_topics.clear()),
    ];
    for (at, (code, damage)) in cases.into_iter().enumerate() {
        let mut request = join("compact");
        damage(&mut request);
        assert_eq!(client.call(1, &request).await.error_code, code.code(), "case {at}");
    }
    assert_eq!(describe(&mut client, 1).await.error_code, Code::GroupIdNotFound.code());
    let update = StreamsGroupTopologyDescriptionUpdateRequest::default();
    assert_eq!(client.call(0, &update).await.error_code, Code::UnsupportedVersion.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_apis_name_the_feature_while_it_is_disabled() {
    let mut setup = Setup::default();
    setup.features.retain(|(name, _)| name != STREAMS_VERSION);
    let node = Node::start_as(setup).await;
    let mut client = node.client();
    let refused = client.call(1, &join("compact")).await;
    assert_eq!(refused.error_code, Code::UnsupportedVersion.code());
    assert!(refused.error_message.is_some_and(|message| message.contains(STREAMS_VERSION)));
    assert_eq!(describe(&mut client, 1).await.error_code, Code::UnsupportedVersion.code());
    node.stop().await;
}
