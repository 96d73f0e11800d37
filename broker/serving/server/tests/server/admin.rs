//! Topics, partitions and configs.

use std::time::Duration;

use futures::future::join_all;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::describe_topic_partitions_request::{Cursor, TopicRequest};
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteTopicsRequest, DescribeConfigsRequest,
    DescribeTopicPartitionsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, MetadataRequest,
    MetadataResponse,
};
use uuid::Uuid;

use crate::client::{Client, text, topic};
use crate::node::Node;
use crate::reassignments::{reassign, register};

fn creatable(name: &str, partitions: i32, factor: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(topic(name))
        .with_num_partitions(partitions)
        .with_replication_factor(factor)
}

fn with_config(creatable: CreatableTopic, name: &str, value: &str) -> CreatableTopic {
    let config = CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)));
    creatable.with_configs(vec![config])
}

#[tokio::test(start_paused = true)]
async fn valid_and_invalid_topics_of_one_request_are_each_answered() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("there", 1).await;
    let assigned = |index, brokers: &[i32]| {
        let broker_ids = brokers.iter().map(|id| BrokerId(*id)).collect();
        let assignment =
            CreatableReplicaAssignment::default().with_partition_index(index).with_broker_ids(broker_ids);
        creatable("assigned", -1, -1).with_assignments(vec![assignment])
    };
    let topics = vec![
        creatable("good", 3, 3),
        creatable("defaults", -1, -1),
        creatable("there", 1, 1),
        creatable("bad name", 1, 1),
        creatable("no-partitions", 0, 1),
        creatable("no-copies", 1, 0),
        with_config(creatable("odd", 1, 1), "retention.ms", "soon"),
        with_config(creatable("unknown-config", 1, 1), "retention.msec", "1"),
        creatable("twice", 1, 1),
        creatable("twice", 2, 1),
    ];
    let response = client.call(7, &CreateTopicsRequest::default().with_topics(topics)).await;
    let codes: Vec<_> =
        response.topics.iter().map(|topic| (topic.name.to_string(), topic.error_code)).collect();
    let expected = [
        ("good", 0),
        ("defaults", 0),
        ("there", Code::TopicAlreadyExists.code()),
        ("bad name", Code::InvalidTopicException.code()),
        ("no-partitions", Code::InvalidPartitions.code()),
        ("no-copies", Code::InvalidReplicationFactor.code()),
        ("odd", Code::InvalidConfig.code()),
        ("unknown-config", Code::InvalidConfig.code()),
        ("twice", Code::InvalidRequest.code()),
    ];
    assert_eq!(codes, expected.map(|(name, code)| (name.to_owned(), code)));
    let good = &response.topics[0];
    assert_eq!((good.num_partitions, good.replication_factor, &good.error_message), (3, 3, &None));
    assert!(good.configs.as_ref().is_some_and(|configs| configs.len() > 30));
    for (topics, code) in [
        (assigned(1, &[1]), Code::InvalidReplicaAssignment),
        (assigned(0, &[7]), Code::InvalidReplicaAssignment),
        (assigned(0, &[]), Code::InvalidReplicaAssignment),
        (assigned(0, &[1]).with_num_partitions(1), Code::InvalidRequest),
    ] {
        let response = client.call(7, &CreateTopicsRequest::default().with_topics(vec![topics])).await;
        assert_eq!(response.topics[0].error_code, code.code());
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn validate_only_creates_nothing() {
    let node = Node::start().await;
    let mut client = node.client();
    let request =
        CreateTopicsRequest::default().with_topics(vec![creatable("t", 1, 1)]).with_validate_only(true);
    for _ in 0..2 {
        assert_eq!(client.call(7, &request).await.topics[0].error_code, 0);
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn partitions_are_added_and_each_topic_has_a_result() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 2).await;
    for (count, code) in [(2, Code::InvalidPartitions.code()), (1, Code::InvalidPartitions.code()), (5, 0)] {
        let asked =
            CreatePartitionsTopic::default().with_name(topic("t")).with_count(count).with_assignments(None);
        let response = client.call(3, &CreatePartitionsRequest::default().with_topics(vec![asked])).await;
        assert_eq!((response.results.len(), response.results[0].error_code), (1, code));
    }
    client.create("__consumer_offsets", 2).await;
    let groups = CreatePartitionsTopic::default()
        .with_name(topic("__consumer_offsets"))
        .with_count(3)
        .with_assignments(None);
    let response = client.call(3, &CreatePartitionsRequest::default().with_topics(vec![groups])).await;
    assert_eq!(
        response.results[0].error_code,
        Code::InvalidPartitions.code(),
        "groups would lose their offsets"
    );
    let asked = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![asked]))).await;
    assert_eq!(metadata.topics[0].partitions.len(), 5);
    for partition in &metadata.topics[0].partitions {
        assert_eq!((partition.error_code, partition.leader_id), (0, BrokerId(1)));
        assert_eq!(partition.replica_nodes, partition.isr_nodes);
        assert_eq!(partition.replica_nodes, [BrokerId(1)]);
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_replicas_that_a_user_assigns_are_those_that_clients_see() {
    let node = Node::start().await;
    register(&node, 2).await;
    register(&node, 3).await;
    let mut client = node.client();
    let brokers = |ids: &[i32]| ids.iter().map(|id| BrokerId(*id)).collect::<Vec<_>>();
    let first = CreatableReplicaAssignment::default().with_broker_ids(brokers(&[1, 3, 2]));
    let created = creatable("t", -1, -1).with_assignments(vec![first]);
    let response = client.call(7, &CreateTopicsRequest::default().with_topics(vec![created])).await;
    assert_eq!(response.topics[0].error_code, 0);
    let second = CreatePartitionsAssignment::default().with_broker_ids(brokers(&[3, 2, 1]));
    let more = CreatePartitionsTopic::default()
        .with_name(topic("t"))
        .with_count(2)
        .with_assignments(Some(vec![second]));
    let response = client.call(3, &CreatePartitionsRequest::default().with_topics(vec![more])).await;
    assert_eq!(response.results[0].error_code, 0);
    let asked = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![asked]))).await;
    let mut seen: Vec<_> = metadata.topics[0].partitions.iter().collect();
    seen.sort_by_key(|partition| partition.partition_index);
    let seen: Vec<_> = seen.iter().map(|one| (one.leader_id, one.replica_nodes.clone())).collect();
    assert_eq!(seen, [(BrokerId(1), brokers(&[1, 3, 2])), (BrokerId(3), brokers(&[3, 2, 1]))]);
    // Added partitions follow the replica count that a reassignment has raised.
    client.create("u", 1).await;
    assert_eq!(reassign(&mut client, "u", 0, Some(&[1, 2, 3])).await, 0);
    let more = CreatePartitionsTopic::default().with_name(topic("u")).with_count(2).with_assignments(None);
    let response = client.call(3, &CreatePartitionsRequest::default().with_topics(vec![more])).await;
    assert_eq!(response.results[0].error_code, 0);
    let asked = MetadataRequestTopic::default().with_name(Some(topic("u")));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![asked]))).await;
    for partition in &metadata.topics[0].partitions {
        assert_eq!(partition.replica_nodes.len(), 3);
        assert!(partition.replica_nodes.contains(&partition.leader_id));
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn topics_are_deleted_by_name_and_by_id_and_come_back_with_a_new_id() {
    let node = Node::start().await;
    let mut client = node.client();
    let first = client.create("t", 1).await;
    let by_id = DeleteTopicState::default().with_name(None).with_topic_id(first);
    let unknown = DeleteTopicState::default().with_name(None).with_topic_id(Uuid::from_u128(5));
    let response = client.call(6, &DeleteTopicsRequest::default().with_topics(vec![by_id, unknown])).await;
    assert_eq!((response.responses[0].error_code, response.responses[0].name.clone()), (0, Some(topic("t"))));
    assert_eq!(response.responses[1].error_code, Code::UnknownTopicId.code());
    let second = client.create("t", 1).await;
    assert_ne!(first, second);
    let twice = [
        DeleteTopicState::default().with_name(Some(topic("t"))),
        DeleteTopicState::default().with_name(None).with_topic_id(second),
    ];
    let refused = client.call(6, &DeleteTopicsRequest::default().with_topics(twice.to_vec())).await;
    assert_eq!((refused.responses.len(), refused.responses[0].error_code), (1, Code::InvalidRequest.code()));
    let by_name = DeleteTopicsRequest::default().with_topic_names(vec![topic("t")]);
    assert_eq!(client.call(5, &by_name).await.responses[0].error_code, 0);
    let gone = client.call(5, &by_name).await;
    assert_eq!(gone.responses[0].error_code, Code::UnknownTopicOrPartition.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn metadata_creates_a_topic_only_if_the_request_allows_it() {
    let node = Node::start().await;
    let mut client = node.client();
    let asked = |name| Some(vec![MetadataRequestTopic::default().with_name(Some(topic(name)))]);
    let request = MetadataRequest::default().with_topics(asked("auto"));
    let refused = client.call(9, &request.clone().with_allow_auto_topic_creation(false)).await;
    assert_eq!(refused.topics[0].error_code, Code::UnknownTopicOrPartition.code());
    let created = client.call(9, &request).await;
    assert_eq!((created.topics[0].error_code, created.topics[0].partitions.len()), (0, 1));
    assert_eq!(created.controller_id, BrokerId(1));
    assert_eq!((&*created.brokers[0].host, created.brokers[0].port), ("127.0.0.1", 9092));
    let all = client.call(0, &MetadataRequest::default().with_topics(Some(Vec::new()))).await;
    assert_eq!(all.topics.len(), 1);
    let none = client.call(1, &MetadataRequest::default().with_topics(Some(Vec::new()))).await;
    assert!(none.topics.is_empty());
    node.stop().await;
}

/// As after a restart, when all clients come back.
#[tokio::test(start_paused = true)]
async fn concurrent_metadata_requests_for_all_topics_share_one_response() {
    const VERSION: i16 = 12;
    let node = Node::start().await;
    let mut clients: Vec<_> = (0..20).map(|_| node.client_over(4 << 10)).collect();
    clients[0].create("large", 2_000).await;
    let everything = MetadataRequest::default().with_topics(None);
    let partitions = |metadata: MetadataResponse| {
        metadata.topics.into_iter().map(|topic| topic.partitions.len()).collect::<Vec<_>>()
    };
    let mut asked = Vec::new();
    for client in &mut clients {
        asked.push(client.send(VERSION, &everything).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let held = node.server.request_memory_bytes();
    for (client, id) in clients.iter_mut().zip(asked) {
        assert_eq!(partitions(client.receive::<MetadataRequest>(VERSION, id).await), [2_000]);
    }
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!((50_000..80_000).contains(&held), "{held} bytes were held, where one answer has about 60 000");
    assert_eq!(node.server.request_memory_bytes(), 0);

    // No client gets stale metadata, even while the previous response is still being sent to another client.
    let (last, others) = clients.split_last_mut().expect("twenty");
    let slow = last.send(VERSION, &everything).await;
    others[0].create("new", 1).await;
    assert_eq!(partitions(others[0].call(VERSION, &everything).await), [2_000, 1]);
    assert_eq!(partitions(last.receive::<MetadataRequest>(VERSION, slow).await), [2_000]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn topics_are_described_in_pages() {
    let node = Node::start().await;
    let mut client = node.client();
    for (name, partitions) in [("a", 2), ("b", 3), ("c", 1)] {
        client.create(name, partitions).await;
    }
    let mut seen = Vec::new();
    let mut cursor: Option<Cursor> = None;
    let mut pages = 0;
    loop {
        pages += 1;
        let request = DescribeTopicPartitionsRequest::default()
            .with_topics(["c", "b", "a"].map(|name| TopicRequest::default().with_name(topic(name))).to_vec())
            .with_response_partition_limit(2)
            .with_cursor(cursor.take());
        let page = client.call(0, &request).await;
        for described in page.topics {
            let name = described.name.expect("named").to_string();
            seen.extend(
                described.partitions.iter().map(|partition| (name.clone(), partition.partition_index)),
            );
        }
        let Some(next) = page.next_cursor else { break };
        cursor = Some(
            Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index),
        );
    }
    let expected = [("a", 0), ("a", 1), ("b", 0), ("b", 1), ("b", 2), ("c", 0)];
    assert_eq!(seen, expected.map(|(name, index)| (name.to_owned(), index)));
    assert_eq!(pages, 3, "a full last page names no next one");
    node.stop().await;
}

async fn config(client: &mut Client, name: &str) -> DescribeConfigsResourceResult {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configuration_keys(Some(vec![text(name)]));
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let mut result = client.call(4, &request).await.results.remove(0);
    assert_eq!(result.error_code, 0);
    result.configs.remove(0)
}

pub(crate) async fn alter(
    client: &mut Client,
    resource: (i8, &str),
    name: &str,
    operation: i8,
    value: Option<&str>,
) -> i16 {
    let change = AlterableConfig::default()
        .with_name(text(name))
        .with_config_operation(operation)
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(resource.0)
        .with_resource_name(text(resource.1))
        .with_configs(vec![change]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    client.call(1, &request).await.responses[0].error_code
}

#[tokio::test(start_paused = true)]
async fn configs_are_set_appended_subtracted_deleted_and_described_with_their_source() {
    const TOPIC: (i8, &str) = (2, "t");
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let before = config(&mut client, "cleanup.policy").await;
    assert_eq!((before.value, before.config_source), (Some(text("delete")), 5));
    assert_eq!(alter(&mut client, TOPIC, "cleanup.policy", 2, Some("compact")).await, 0);
    assert_eq!(config(&mut client, "cleanup.policy").await.value, Some(text("delete,compact")));
    assert_eq!(alter(&mut client, TOPIC, "cleanup.policy", 3, Some("delete")).await, 0);
    let compacted = config(&mut client, "cleanup.policy").await;
    assert_eq!((compacted.value, compacted.config_source), (Some(text("compact")), 1));
    assert_eq!(alter(&mut client, TOPIC, "cleanup.policy", 3, Some("compact")).await, 0);
    assert_eq!(config(&mut client, "cleanup.policy").await.value, Some(text("")));
    assert_eq!(alter(&mut client, TOPIC, "cleanup.policy", 1, None).await, 0);
    assert_eq!(config(&mut client, "cleanup.policy").await.config_source, 5);
    let all = DescribeConfigsResource::default()
        .with_resource_type(2)
        .with_resource_name(text("t"))
        .with_configuration_keys(Some(Vec::new()));
    let all = client.call(4, &DescribeConfigsRequest::default().with_resources(vec![all])).await;
    assert!(all.results[0].configs.len() > 30, "no names are all names");
    let broker =
        |name| DescribeConfigsResource::default().with_resource_type(4).with_resource_name(text(name));
    let twice = DescribeConfigsRequest::default().with_resources(["1", "01", "+1"].map(broker).into());
    assert_eq!(client.call(4, &twice).await.results.len(), 1, "one broker");
    for (name, operation, value, code) in [
        ("retention.ms", 0, Some("-5"), Code::InvalidConfig),
        ("retention.ms", 2, Some("5"), Code::InvalidConfig),
        ("retention.ms", 0, None, Code::InvalidRequest),
        ("retention.msec", 0, Some("5"), Code::InvalidConfig),
    ] {
        assert_eq!(alter(&mut client, TOPIC, name, operation, value).await, code.code(), "{name}");
    }
    assert_eq!(alter(&mut client, (4, ""), "log.retention.hours", 0, Some("1")).await, 0);
    let inherited = config(&mut client, "retention.ms").await;
    assert_eq!((inherited.value, inherited.config_source), (Some(text("3600000")), 3));
    assert_eq!(alter(&mut client, (4, "1"), "log.retention.hours", 0, Some("2")).await, 0);
    let one = DescribeConfigsRequest::default().with_resources(vec![broker("1")]).with_include_synonyms(true);
    let configs = client.call(4, &one).await.results.remove(0).configs;
    let hours = configs.iter().find(|config| *config.name == *"log.retention.hours").expect("it is set");
    let layers: Vec<_> = hours.synonyms.iter().map(|layer| (layer.value.clone(), layer.source)).collect();
    let expected = [(Some(text("2")), 2), (Some(text("1")), 3), (Some(text("168")), 5)];
    assert_eq!(layers, expected, "what comes back when the first goes");
    assert_eq!(alter(&mut client, (4, "1"), "node.id", 0, Some("2")).await, Code::InvalidRequest.code());
    let unknown = (2, "gone");
    let code = alter(&mut client, unknown, "retention.ms", 0, Some("1")).await;
    assert_eq!(code, Code::UnknownTopicOrPartition.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_first_find_coordinator_request_creates_the_internal_topic() {
    let node = Node::start().await;
    let mut client = node.client();
    for (key_type, name) in [(0, "__consumer_offsets"), (1, "__transaction_state")] {
        let request = FindCoordinatorRequest::default().with_key_type(key_type);
        let request = request.with_coordinator_keys(vec![text("a"), text("b")]);
        let response = client.call(4, &request).await;
        for coordinator in &response.coordinators {
            assert_eq!((coordinator.error_code, coordinator.node_id), (0, BrokerId(1)));
        }
        let asked = MetadataRequestTopic::default().with_name(Some(topic(name)));
        let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![asked]))).await;
        assert_eq!((metadata.topics[0].is_internal, metadata.topics[0].partitions.len()), (true, 50));
    }
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_appends_to_a_list_config_lose_no_entry() {
    const NAME: &str = "leader.replication.throttled.replicas";
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    let adding = (0..8).map(|index| {
        let mut client = node.client();
        async move { alter(&mut client, (2, "t"), NAME, 2, Some(&format!("{index}:1"))).await }
    });
    assert_eq!(join_all(adding).await, [0; 8]);
    let value = config(&mut client, NAME).await.value.expect("it is set");
    let mut entries: Vec<_> = value.split(',').collect();
    entries.sort_unstable();
    assert_eq!(entries.join(","), "0:1,1:1,2:1,3:1,4:1,5:1,6:1,7:1");
    node.stop().await;
}
