//! A fetch session skips the partitions that have no news, and misses no change of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use aquifer_access::{Authorizer, Operation, Requester, Resource};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{DeleteRecordsRequest, DeleteTopicsRequest, FetchRequest};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{Client, batch, fetch, produce, topic};
use crate::node::{Node, Setup};

const PARTITIONS: i32 = 200;
const MAX_WAIT: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

/// A fetch authorizes every partition that it reads, so this authorizer counts the work of fetches.
#[derive(Debug, Default)]
struct Reads {
    count: AtomicUsize,
    is_denied: AtomicBool,
}

impl Authorizer for Reads {
    fn allows(&self, _: Requester<'_>, operation: Operation, resource: Resource<'_>) -> bool {
        self.count.fetch_add(usize::from(operation == Operation::Read), Ordering::Relaxed);
        let is_denied =
            self.is_denied.load(Ordering::Relaxed) || matches!(resource, Resource::Topic("denied"));
        operation != Operation::Read || !is_denied
    }

    fn is_unlimited(&self, _: Requester<'_>) -> bool {
        false
    }
}

struct Consumer {
    client: Client,
    request: FetchRequest,
    id: Uuid,
}

impl Consumer {
    /// Changes these offsets, and returns the response with its duration.
    async fn fetch(&mut self, offsets: &[(i32, i64)]) -> (Vec<PartitionData>, Duration) {
        let partitions = offsets.iter().map(|(index, offset)| {
            let partition = FetchPartition::default().with_partition(*index).with_fetch_offset(*offset);
            partition.with_partition_max_bytes(1 << 20)
        });
        self.request.topics =
            vec![FetchTopic::default().with_topic_id(self.id).with_partitions(partitions.collect())];
        let began = Instant::now();
        let response = self.client.call(13, &self.request).await;
        assert_eq!(response.error_code, 0);
        self.request.session_id = response.session_id;
        self.request.session_epoch += 1;
        (response.responses.into_iter().flat_map(|topic| topic.partitions).collect(), began.elapsed())
    }
}

async fn start() -> (Node, Arc<Reads>, Consumer) {
    let reads = Arc::new(Reads::default());
    let node = Node::start_as(Setup { authorizer: reads.clone(), ..Setup::default() }).await;
    let mut client = node.client();
    let id = client.create("t", PARTITIONS).await;
    let request = fetch(13, "t", id, 0).with_session_epoch(0).with_max_wait_ms(MAX_WAIT.as_millis() as i32);
    let mut consumer = Consumer { client, request, id };
    let (opened, _) = consumer.fetch(&Vec::from_iter((0..PARTITIONS).map(|index| (index, 0)))).await;
    assert!(opened.len() == PARTITIONS as usize && opened.iter().all(|it| it.error_code == 0));
    reads.count.store(0, Ordering::Relaxed);
    (node, reads, consumer)
}

/// Writes one record to each partition, a second apart.
async fn write(node: &Node, id: Uuid, indexes: &[i32]) {
    let mut client = node.client();
    for index in indexes {
        sleep(SECOND).await;
        client.call(13, &produce(13, "t", id, *index, -1, batch(&["x"]))).await;
    }
}

fn with_records(partitions: &[PartitionData]) -> Vec<i32> {
    let has_records = |it: &&PartitionData| it.records.as_ref().is_some_and(|records| !records.is_empty());
    partitions.iter().filter(has_records).map(|it| it.partition_index).collect()
}

#[tokio::test(start_paused = true)]
async fn a_fetch_reads_only_the_partitions_that_have_news() {
    let (node, reads, mut consumer) = start().await;
    let (idle, took) = consumer.fetch(&[]).await;
    assert!(idle.is_empty() && took >= MAX_WAIT);
    let (id, mut offsets) = (consumer.id, Vec::new());
    for indexes in [[7], [150], [3]] {
        let ((news, took), ()) = tokio::join!(consumer.fetch(&offsets), write(&node, id, &indexes));
        assert!(with_records(&news) == indexes && news.len() == 1 && took < 2 * SECOND, "{news:?}");
        offsets = vec![(indexes[0], 1)];
    }
    write(&node, id, &[7, 7, 9]).await;
    let (news, took) = consumer.fetch(&offsets).await;
    assert_eq!((with_records(&news), took < SECOND), (vec![9, 7], true), "the served partition comes last");
    let (again, _) = consumer.fetch(&[(9, 1), (150, 0)]).await;
    assert_eq!(with_records(&again), [150, 7], "a seek and an unchanged offset both have records");
    assert!(reads.count.load(Ordering::Relaxed) < 30, "{reads:?}");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_minimum_size_counts_the_bytes_of_all_quiet_partitions() {
    let (node, _, mut consumer) = start().await;
    consumer.request.min_bytes = 3 * batch(&["x"]).len() as i32;
    let id = consumer.id;
    let ((news, took), ()) = tokio::join!(consumer.fetch(&[]), write(&node, id, &[5, 6, 5]));
    assert_eq!((with_records(&news), took.as_secs()), (vec![5, 6], 3));
    let ((news, took), ()) = tokio::join!(consumer.fetch(&[(5, 2), (6, 1)]), write(&node, id, &[8]));
    assert_eq!((with_records(&news), took >= MAX_WAIT), (vec![8], true));
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn changes_without_records_are_reported() {
    let (node, reads, mut consumer) = start().await;
    write(&node, consumer.id, &[0]).await;
    consumer.fetch(&[(0, 1)]).await;
    let partition = DeleteRecordsPartition::default().with_offset(1);
    let deleted = DeleteRecordsTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    node.client().call(2, &DeleteRecordsRequest::default().with_topics(vec![deleted])).await;
    let (news, _) = consumer.fetch(&[]).await;
    assert_eq!(Vec::from_iter(news.iter().map(|it| (it.partition_index, it.log_start_offset))), [(0, 1)]);

    for (is_denied, code) in [(true, Code::TopicAuthorizationFailed.code()), (false, 0)] {
        reads.is_denied.store(is_denied, Ordering::Relaxed);
        let (news, _) = consumer.fetch(&[]).await;
        assert!(news.len() == PARTITIONS as usize && news.iter().all(|it| it.error_code == code));
    }

    let delete = async {
        sleep(SECOND).await;
        let named = DeleteTopicState::default().with_name(Some(topic("t")));
        let request = DeleteTopicsRequest::default().with_topics(vec![named]).with_timeout_ms(10_000);
        node.client().call(6, &request).await;
    };
    let ((news, took), ()) = tokio::join!(consumer.fetch(&[]), delete);
    assert!(!news.is_empty() && news.iter().all(|it| it.error_code != 0) && took < MAX_WAIT);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_denied_topic_does_not_end_the_wait_for_the_others() {
    let (node, _, mut consumer) = start().await;
    consumer.id = node.client().create("denied", 1).await;
    let (news, took) = consumer.fetch(&[(0, 0)]).await;
    assert_eq!(Vec::from_iter(news.iter().map(|it| it.error_code)), [Code::TopicAuthorizationFailed.code()]);
    assert!(took >= MAX_WAIT);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_superseded_fetch_leaves_the_news_to_its_successor() {
    let (node, _, mut consumer) = start().await;
    let (mut client, request, id) =
        (node.client(), consumer.request.clone().with_topics(Vec::new()), consumer.id);
    consumer.request.session_epoch += 1;
    let successor = async {
        sleep(SECOND / 2).await;
        consumer.fetch(&[]).await
    };
    let (superseded, (news, took), ()) =
        tokio::join!(client.call(13, &request), successor, write(&node, id, &[4]));
    assert_eq!(superseded.error_code, Code::InvalidFetchSessionEpoch.code());
    assert!(with_records(&news) == [4] && took < SECOND);
    node.stop().await;
}
