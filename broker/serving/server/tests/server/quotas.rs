//! A client that exceeds its quota is throttled, and receives its throttle time.

use std::time::Duration;

use aquifer_image::{AlterQuotas, Named, QuotaChange, QuotaEntity};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::alter_client_quotas_request as asked;
use kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::*;
use tokio::time::{Instant, timeout};

use crate::client::{Client, batch, fetch, produce, text, topic};
use crate::node::Node;

/// Sets a default quota.
pub(crate) async fn limit(node: &Node, name: &str, value: f64) {
    let entity = QuotaEntity { user: Some(Named::Default), ..QuotaEntity::default() };
    let values = vec![(name.to_owned(), Some(value.to_string()))];
    node.metadata
        .propose(AlterQuotas { changes: vec![QuotaChange { entity, values }] })
        .await
        .expect("valid");
    // Lets the server load the quota.
    tokio::time::sleep(Duration::from_millis(1)).await;
}

fn large() -> bytes::Bytes {
    batch(&["x".repeat(10_000).as_str()])
}

#[tokio::test(start_paused = true)]
async fn a_producer_above_its_quota_gets_a_throttle_time_and_is_muted() {
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    limit(&node, "producer_byte_rate", 1000.0).await;
    let response = client.call(9, &produce(9, "t", id, 0, -1, large())).await;
    let first = response.throttle_time_ms;
    assert_eq!(first, 0, "what was saved up is free");
    let began = Instant::now();
    let response = client.call(9, &produce(9, "t", id, 0, -1, large())).await;
    let told = response.throttle_time_ms;
    assert!((9_000..10_000).contains(&told), "what is beyond a window: {told} ms");
    let response = client.call(9, &produce(9, "t", id, 0, -1, batch(&["a"]))).await;
    assert!(
        began.elapsed() >= Duration::from_millis(told.unsigned_abs().into()),
        "who does not listen is held"
    );
    assert!(response.throttle_time_ms < 200, "{}", response.throttle_time_ms);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "nothing is lost");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_consumer_gets_what_its_quota_allows() {
    const BATCHES: usize = 40;
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    let records = batch(&["x".repeat(1000).as_str()]);
    let batch_bytes = records.len();
    for _ in 0..BATCHES {
        client.produce("t", records.clone()).await;
    }
    limit(&node, "consumer_byte_rate", batch_bytes as f64).await;
    let (mut got, mut told) = (0, 0);
    let began = Instant::now();
    while got < BATCHES {
        let response = client.call(12, &fetch(12, "t", id, got as i64)).await;
        let records = response.responses[0].partitions[0].records.as_ref().expect("it waited as it was told");
        got += records.len() / batch_bytes;
        told = told.max(response.throttle_time_ms);
    }
    assert!((10_000..=11_000).contains(&told), "no longer than the window: {told} ms");
    let took = began.elapsed().as_secs();
    assert!((18..=30).contains(&took), "one batch per second, of which 22 are free at first: {took} s");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn consumers_of_one_user_share_one_quota() {
    let node = Node::start().await;
    let (mut one, mut other) = (node.client(), node.client());
    let id = one.create("t", 1).await;
    one.produce("t", large()).await;
    limit(&node, "consumer_byte_rate", 100.0).await;
    let response = one.call(12, &fetch(12, "t", id, 0)).await;
    assert_eq!(response.responses.len(), 1, "he had saved up something");
    let response = other.call(12, &fetch(12, "t", id, 0)).await;
    assert_eq!((response.responses.len(), response.error_code), (0, 0), "now he has to pause");
    assert!(response.throttle_time_ms > 60_000, "{}", response.throttle_time_ms);
    let response = other.call(12, &fetch(12, "t", id, 0)).await;
    assert_eq!(response.responses.len(), 1);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_beyond_the_whole_window_is_delivered() {
    let node = Node::start().await;
    let mut client = node.client();
    let id = client.create("t", 1).await;
    client.produce("t", large()).await;
    limit(&node, "consumer_byte_rate", 10.0).await;
    let response = client.call(12, &fetch(12, "t", id, 0)).await;
    assert!(
        response.responses[0].partitions[0].records.as_ref().is_some_and(|records| records.len() > 10_000)
    );
    assert!(response.throttle_time_ms > 60_000, "{}", response.throttle_time_ms);
    node.stop().await;
}

async fn create(client: &mut Client, version: i16, name: &str) -> (i16, i32) {
    let asked =
        CreatableTopic::default().with_name(topic(name)).with_num_partitions(10).with_replication_factor(1);
    let request = CreateTopicsRequest::default().with_topics(vec![asked]).with_timeout_ms(1000);
    let response = client.call(version, &request).await;
    (response.topics[0].error_code, response.throttle_time_ms)
}

#[tokio::test(start_paused = true)]
async fn topic_creations_beyond_the_quota_fail_only_in_versions_that_have_the_error() {
    let node = Node::start().await;
    limit(&node, "controller_mutation_rate", 1.0).await;
    let mut client = node.client();
    assert_eq!(create(&mut client, 7, "a").await, (0, 0));
    assert_eq!(create(&mut client, 7, "b").await, (0, 0), "a bucket may be overdrawn once");
    let (code, pause_ms) = create(&mut client, 7, "c").await;
    assert_eq!(code, Code::ThrottlingQuotaExceeded.code());
    assert!((8_000..=9_000).contains(&pause_ms), "{pause_ms} ms");
    let (code, pause_ms) = create(&mut client, 5, "d").await;
    assert_eq!(code, 0, "an older client is let through");
    assert!(pause_ms > 9_000, "{pause_ms} ms");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_quota_of_an_address_closes_connections_after_a_pause() {
    let node = Node::start().await;
    let entity = QuotaEntity { ip: Some(Named::Default), ..QuotaEntity::default() };
    let values = vec![("connection_creation_rate".to_owned(), Some("1".to_owned()))];
    node.metadata
        .propose(AlterQuotas { changes: vec![QuotaChange { entity, values }] })
        .await
        .expect("valid");
    tokio::time::sleep(Duration::from_millis(1)).await;
    let mut clients: Vec<_> = (0..13).map(|_| node.client()).collect();
    let mut late = clients.pop().expect("thirteen");
    for client in &mut clients {
        client.call(9, &MetadataRequest::default()).await;
    }
    assert!(timeout(Duration::from_secs(5), late.reply()).await.expect("closed by then").is_none());
    node.stop().await;
}

fn entry(parts: &[(&str, Option<&str>)], name: &str, value: f64) -> asked::EntryData {
    let part = |(kind, name): &(&str, Option<&str>)| {
        asked::EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    asked::EntryData::default()
        .with_entity(parts.iter().map(part).collect())
        .with_ops(vec![asked::OpData::default().with_key(text(name)).with_value(value)])
}

async fn set(client: &mut Client, entries: Vec<asked::EntryData>) -> Vec<i16> {
    let response = client.call(1, &AlterClientQuotasRequest::default().with_entries(entries)).await;
    response.entries.iter().map(|entry| entry.error_code).collect()
}

/// The described quotas, formatted as `kind=name … key=value`.
async fn described(client: &mut Client, strict: bool, filter: &[(&str, i8, Option<&str>)]) -> Vec<String> {
    let part = |(kind, how, name): &(&str, i8, Option<&str>)| {
        ComponentData::default().with_entity_type(text(kind)).with_match_type(*how).with_match(name.map(text))
    };
    let request = DescribeClientQuotasRequest::default()
        .with_components(filter.iter().map(part).collect())
        .with_strict(strict);
    let response = client.call(1, &request).await;
    assert_eq!(response.error_code, 0, "{response:?}");
    let entries = response.entries.expect("no error").into_iter().map(|entry| {
        let parts = entry.entity.iter().map(|part| {
            format!("{}={} ", &*part.entity_type, part.entity_name.as_deref().unwrap_or("<default>"))
        });
        let values = entry.values.iter().map(|value| format!("{}={}", &*value.key, value.value));
        parts.chain(values).collect()
    });
    entries.collect()
}

#[tokio::test(start_paused = true)]
async fn quotas_are_set_described_by_filter_and_removed() {
    let node = Node::start().await;
    let mut client = node.client();
    let (ann, any, app) = (("user", Some("ann")), ("user", None), ("client-id", Some("app")));
    let rate = "producer_byte_rate";
    let entries = vec![
        entry(&[ann], rate, 1e6),
        entry(&[ann, app], rate, 2e6),
        entry(&[any], "request_percentage", 0.1),
        entry(&[("ip", Some("10.0.0.1"))], "connection_creation_rate", 5.0),
    ];
    assert_eq!(set(&mut client, entries).await, [0; 4]);
    let of_users = described(&mut client, true, &[("user", 2, None)]).await;
    assert_eq!(of_users, ["user=<default> request_percentage=0.1", "user=ann producer_byte_rate=1000000"]);
    let of_ann = described(&mut client, false, &[("user", 0, Some("ann"))]).await;
    assert_eq!(of_ann.len(), 2, "{of_ann:?}");
    assert_eq!(described(&mut client, false, &[]).await.len(), 4, "no filter is everything");
    let mut removal = entry(&[any], "request_percentage", 0.0);
    removal.ops[0].remove = true;
    assert_eq!(set(&mut client, vec![removal]).await, [0]);
    assert_eq!(described(&mut client, true, &[("user", 1, None)]).await, [""; 0]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_quota_entries_are_rejected_and_valid_ones_are_applied() {
    let node = Node::start().await;
    let mut client = node.client();
    let ann = ("user", Some("ann"));
    let entries = vec![
        entry(&[], "producer_byte_rate", 1.0),
        entry(&[("group", Some("g"))], "producer_byte_rate", 1.0),
        entry(&[("user", Some(""))], "producer_byte_rate", 1.0),
        entry(&[ann, ("ip", None)], "producer_byte_rate", 1.0),
        entry(&[ann], "connection_creation_rate", 1.0),
        entry(&[("ip", None)], "producer_byte_rate", 1.0),
        entry(&[("ip", Some("example.com"))], "connection_creation_rate", 1.0),
        entry(&[ann], "producer_byte_rate", 0.0),
        entry(&[ann], "producer_byte_rate", f64::NAN),
        entry(&[ann], "producer_byte_rate", 1.5),
        entry(&[ann], "consumer_byte_rate", 7.0),
        entry(&[ann], "consumer_byte_rate", 8.0),
    ];
    let refused = Code::InvalidRequest.code();
    let mut expected = vec![refused; 12];
    expected[10] = 0;
    assert_eq!(set(&mut client, entries).await, expected);
    assert_eq!(described(&mut client, false, &[]).await, ["user=ann consumer_byte_rate=7"]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn automatically_created_topics_count_against_the_mutation_quota() {
    let node = Node::start().await;
    limit(&node, "controller_mutation_rate", 1.0).await;
    let named = |number| {
        metadata_request::MetadataRequestTopic::default().with_name(Some(topic(&format!("t{number}"))))
    };
    let request = MetadataRequest::default().with_topics(Some((0..30).map(named).collect()));
    let mut client = node.client();
    let response = client.call(9, &request).await;
    let created = node.metadata.image().topics().count();
    assert!((11..15).contains(&created) && response.throttle_time_ms > 0, "{created}: {response:?}");
    assert_eq!(response.topics[29].error_code, Code::LeaderNotAvailable.code(), "clients retry this error");
    client.call(9, &request).await;
    assert!(node.metadata.image().topics().count() > created, "the retry creates more");
    node.stop().await;
}
