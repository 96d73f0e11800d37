//! Tests of the client against failing brokers, invalid responses, and servers that are not brokers.

mod broker;
mod features;
mod groups;
mod producer;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_kafka_client::{At, Client, ClientConfig, ClientError, Consumer, TopicPartition};
use broker::{Answer, answered, metadata, with_broker, with_broker_serving};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsTopicResponse,
};
use kafka_protocol::messages::{
    ApiKey, ListOffsetsResponse, MetadataRequest, SaslHandshakeResponse, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

/// A response with the end offset of partition 0 of topic `t`.
fn end(offset: i64, code: i16) -> ListOffsetsResponse {
    let partition = ListOffsetsPartitionResponse::default().with_offset(offset).with_error_code(code);
    let name = TopicName(StrBytes::from_static_str("t"));
    let topic = ListOffsetsTopicResponse::default().with_name(name).with_partitions(vec![partition]);
    ListOffsetsResponse::default().with_topics(vec![topic])
}

async fn query_end_offset(client: &Client) -> Result<i64, ClientError> {
    let place = TopicPartition::new("t", 0);
    Ok(client.offsets(std::slice::from_ref(&place), At::End).await?[&place])
}

#[tokio::test]
async fn transient_errors_are_retried() {
    let asked = AtomicUsize::new(0);
    let answer = |key, version, port| match key {
        ApiKey::ListOffsets => match asked.fetch_add(1, Ordering::Relaxed) {
            0 => answered(&end(-1, ResponseError::NotLeaderOrFollower.code()), version),
            1 => Answer::Close,
            _ => answered(&end(7, 0), version),
        },
        _ => metadata(port, version),
    };
    let end = with_broker(answer, &[], async |client| query_end_offset(&client).await).await;
    assert_eq!(end.expect("the third answer is good"), 7);
    assert_eq!(asked.into_inner(), 3);
}

#[tokio::test]
async fn a_permanent_error_is_returned_without_a_retry() {
    let asked = AtomicUsize::new(0);
    let answer = |key, version, port| match key {
        ApiKey::ListOffsets => {
            asked.fetch_add(1, Ordering::Relaxed);
            answered(&end(-1, ResponseError::TopicAuthorizationFailed.code()), version)
        }
        _ => metadata(port, version),
    };
    let refused = with_broker(answer, &[], async |client| query_end_offset(&client).await).await;
    let refused = refused.expect_err("it may not be read");
    assert_eq!(refused.code(), Some(ResponseError::TopicAuthorizationFailed));
    assert_eq!(asked.into_inner(), 1);
}

#[tokio::test]
async fn a_persistent_retriable_error_is_returned_after_the_api_timeout() {
    let answer = |key, version, port| match key {
        ApiKey::ListOffsets => answered(&end(-1, ResponseError::NotLeaderOrFollower.code()), version),
        _ => metadata(port, version),
    };
    let limits = [("default.api.timeout.ms", "300"), ("retry.backoff.ms", "10")];
    let begun = Instant::now();
    let refused = with_broker(answer, &limits, async |client| query_end_offset(&client).await).await;
    assert_eq!(refused.expect_err("it stays").code(), Some(ResponseError::NotLeaderOrFollower));
    assert!(begun.elapsed() < Duration::from_secs(30), "the limit is 0.3 s");
}

/// The decoder would allocate memory for the claimed count.
#[tokio::test]
async fn a_response_whose_count_exceeds_its_size_is_rejected() {
    let answer = |_, _, _| Answer::Body(vec![0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x07]);
    let said = with_broker(answer, &[], async |client| client.metadata(None).await).await;
    assert!(matches!(said, Err(ClientError::Malformed { .. })), "{said:?}");
}

#[tokio::test]
async fn a_request_to_an_unresponsive_broker_times_out() {
    let limits = [("request.timeout.ms", "50"), ("default.api.timeout.ms", "100")];
    let said =
        with_broker(|_, _, _| Answer::Nothing, &limits, async |client| client.metadata(None).await).await;
    assert!(matches!(said, Err(ClientError::Timeout { .. })), "{said:?}");
}

/// The futures must be `Send`, because the console runs on a multi-threaded runtime.
#[test]
fn calls_may_wait_on_any_thread() {
    fn movable(_: impl Send) {}
    let config = ClientConfig::from_texts(&BTreeMap::new()).expect("defaults are valid");
    let client = Client::new(&config).expect("a sound configuration");
    let place = TopicPartition::new("t", 0);
    let places = std::slice::from_ref(&place);
    let mut consumer = Consumer::new(&client, BTreeMap::from([(place.clone(), 0)]));
    movable(client.overview(0));
    movable(client.cluster_permissions());
    movable(client.reassignments());
    movable(client.partition_sizes(places));
    movable(client.offsets(places, At::End));
    movable(client.known_offsets(&[], places, At::End));
    movable(client.groups());
    movable(client.group("g"));
    movable(client.committed("g"));
    movable(client.delete_topic("t"));
    movable(consumer.poll());
}

#[tokio::test]
async fn a_login_that_the_broker_cannot_verify_is_not_blamed_on_the_security_protocol() {
    let served = [ApiKey::SaslHandshake as i16, ApiKey::SaslAuthenticate as i16];
    let answer = |key, version, _| match key == served[0] {
        true => answered(&SaslHandshakeResponse::default(), version),
        false => Answer::Close,
    };
    let options = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", "PLAIN"),
        ("sasl.jaas.config", r#"PlainLoginModule required username="ann" password="hush";"#),
        ("default.api.timeout.ms", "1000"),
    ];
    let result =
        with_broker_serving(&served, answer, &options, async |client| query_end_offset(&client).await).await;
    let error = result.expect_err("the login fails").to_string();
    assert!(error.contains("LDAP directory") && !error.contains("security.protocol"), "{error}");
}

#[tokio::test]
async fn only_a_new_connection_that_closes_is_blamed_on_the_security_protocol() {
    for answers in [0, 1] {
        let asked = AtomicUsize::new(0);
        let answer = |_, version, port| match asked.fetch_add(1, Ordering::Relaxed) < answers {
            true => metadata(port, version),
            false => Answer::Close,
        };
        let request = MetadataRequest::default();
        let work = async |client: Client| {
            client.any(&request).await?;
            client.any(&request).await
        };
        let error = with_broker(answer, &[], work).await.expect_err("the broker closes").to_string();
        assert_eq!(error.contains("security.protocol"), answers == 0, "{error}");
    }
}
