//! Share sessions: their epochs, their limit, and their end.

use std::sync::Arc;
use std::time::Duration;

use aquifer_access::{Operation, Resource};
use aquifer_group_configs::GroupOptions;
use aquifer_image::features::{SHARE_VERSION, newest_levels};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::GroupId;
use kafka_protocol::messages::share_fetch_request::ForgottenTopic;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::consumer::{ACCEPT, Consumer, Queue, acquired};
use crate::client::text;
use crate::node::{Node, Setup};
use crate::rights::Rights;

#[tokio::test(start_paused = true)]
async fn invalid_requests_get_kafkas_errors() {
    let queue = Queue::start().await;
    let mut a = queue.consumer("a");
    assert_eq!(a.acknowledge(0, 0, ACCEPT).await, Code::InvalidShareSessionEpoch.code());
    assert_eq!(a.acknowledge(0, 0, ACCEPT).await, Code::ShareSessionNotFound.code());
    a.epoch = 0;
    let (first, with_acks) = (a.request(1, &[]), a.request(1, &[(0, 0, ACCEPT)]));
    let with_epoch = |share_session_epoch| first.clone().with_share_session_epoch(share_session_epoch);
    let cases = [
        (with_epoch(1), Some(Code::ShareSessionNotFound)),
        (with_epoch(-1), Some(Code::ShareSessionNotFound)),
        (first.clone().with_group_id(None), Some(Code::InvalidRequest)),
        (first.clone().with_member_id(Some(text(&"m".repeat(37)))), Some(Code::InvalidRequest)),
        (
            first.clone().with_group_id(Some(GroupId(text(&"g".repeat(16 * 1024 + 1))))),
            Some(Code::InvalidRequest),
        ),
        (first.clone().with_is_renew_ack(true), Some(Code::InvalidRequest)),
        (with_acks.with_share_session_epoch(0), Some(Code::InvalidRequest)),
        (with_epoch(0), None),
        (with_epoch(2), Some(Code::InvalidShareSessionEpoch)),
        (with_epoch(1), None),
        (with_epoch(1), Some(Code::InvalidShareSessionEpoch)),
        (with_epoch(-1), None),
        (with_epoch(2), Some(Code::ShareSessionNotFound)),
    ];
    for (request, expected) in cases {
        assert_eq!(Code::try_from_code(a.client.call(2, &request).await.error_code), expected, "{request:?}");
    }
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn both_apis_require_the_share_version() {
    let features = newest_levels().into_iter().filter(|(name, _)| name != SHARE_VERSION).collect();
    let node = Node::start_as(Setup { features, ..Setup::default() }).await;
    let mut a = Consumer::new(&node, Uuid::nil(), "a");
    let request = a.request(1, &[]);
    assert_eq!(a.client.call(2, &request).await.error_code, Code::UnsupportedVersion.code());
    assert_eq!(a.acknowledge(0, 0, ACCEPT).await, Code::UnsupportedVersion.code());
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_disconnection_releases_the_records_even_while_a_request_waits() {
    let mut queue = Queue::start().await;
    queue.produce(4).await;
    let (mut idle, mut waiting, mut other) = (queue.consumer("a"), queue.consumer("b"), queue.consumer("c"));
    assert_eq!(idle.fetch(2).await, [(0, 1, 1)]);
    assert_eq!(waiting.fetch(2).await, [(2, 3, 1)]);
    waiting.begin_waiting(&[(2, 2, ACCEPT)]).await;
    sleep(Duration::from_secs(1)).await;
    drop((waiting, idle));
    sleep(Duration::from_millis(10)).await;
    assert_eq!(queue.node.share_sessions.count(), 0);
    assert_eq!(other.fetch(9).await, [(0, 1, 2), (3, 3, 2)]);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_final_request_releases_the_records_of_forgotten_partitions_too() {
    let mut queue = Queue::start().await;
    queue.produce(4).await;
    let (mut earlier, mut a) = (queue.consumer("a"), queue.consumer("a"));
    assert_eq!(earlier.fetch(1).await, [(0, 0, 1)]);
    assert_eq!(a.fetch(1).await, [(1, 1, 1)]);
    drop(earlier);
    let forgotten_topics_data =
        vec![ForgottenTopic::default().with_topic_id(queue.topic).with_partitions(vec![0])];
    let request = a.request(9, &[]).with_topics(Vec::new()).with_forgotten_topics_data(forgotten_topics_data);
    assert_eq!(a.client.call(2, &request).await.responses, []);
    a.epoch = -1;
    assert_eq!(a.acknowledge(1, 1, ACCEPT).await, 0);
    assert_eq!(queue.consumer("b").fetch(9).await, [(0, 0, 2), (2, 3, 1)]);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_session_beyond_the_limit_is_refused_after_the_wait() {
    let (mut setup, mut options) = (Setup::default(), GroupOptions::default());
    options.share.max_share_sessions = 1;
    setup.config.groups = Arc::new(options);
    let queue = Queue::start_as(setup, 1).await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    assert_eq!(a.fetch(1).await, []);
    let (request, began) = (b.request(1, &[]).with_max_wait_ms(3_000), Instant::now());
    assert_eq!(b.client.call(2, &request).await.error_code, Code::ShareSessionLimitReached.code());
    assert_eq!(began.elapsed().as_secs(), 3);
    drop(a);
    sleep(Duration::from_millis(10)).await;
    assert_eq!(acquired(&b.client.call(2, &request).await), []);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn both_apis_need_read_permission_for_the_group_and_the_topic() {
    let rights = Arc::new(Rights::default());
    let (group, topic) = ((Operation::Read, Resource::Group("g")), (Operation::Read, Resource::Topic("t")));
    rights.set(&[
        (Operation::Create, Resource::Cluster),
        (Operation::Write, Resource::Topic("t")),
        group,
        topic,
    ]);
    let mut queue = Queue::start_as(Setup { authorizer: rights.clone(), ..Setup::default() }, 1).await;
    queue.produce(2).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(1).await, [(0, 0, 1)]);

    rights.set(&[group]);
    let denied = Code::TopicAuthorizationFailed.code();
    let request = a.request(1, &[(0, 0, ACCEPT)]);
    let partition = a.client.call(2, &request).await.responses.remove(0).partitions.remove(0);
    assert_eq!(
        (partition.error_code, partition.acknowledge_error_code, partition.acquired_records),
        (denied, denied, vec![])
    );
    assert_eq!(a.acknowledge(0, 0, ACCEPT).await, denied);

    rights.set(&[topic]);
    let request = a.request(1, &[]);
    assert_eq!(a.client.call(2, &request).await.error_code, Code::GroupAuthorizationFailed.code());
    assert_eq!(a.acknowledge(0, 0, ACCEPT).await, Code::GroupAuthorizationFailed.code());
    queue.node.stop().await;
}
