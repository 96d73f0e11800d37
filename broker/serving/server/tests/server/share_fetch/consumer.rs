//! A share consumer without a group coordinator, and the node that it fetches from.

use std::sync::Arc;

use aquifer_image::{AlterConfigs, ConfigResource};
use aquifer_share_state::ShareKey;
use aquifer_types::TopicId;
use kafka_protocol::messages::share_acknowledge_request::{
    self as ack, AcknowledgePartition, AcknowledgeTopic,
};
use kafka_protocol::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use kafka_protocol::messages::{GroupId, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use uuid::Uuid;

use crate::client::{Client, batch, text};
use crate::node::{Node, Setup};

pub(super) const ACCEPT: i8 = 1;
pub(super) const RELEASE: i8 = 2;
pub(super) const REJECT: i8 = 3;
pub(super) const RENEW: i8 = 4;

/// The first offset, the last offset and the delivery count.
pub(super) type Acquired = (i64, i64, i16);

/// A node with the topic `t`, which the share group `g` consumes from offset 0.
pub(super) struct Queue {
    pub(super) node: Node,
    pub(super) admin: Client,
    pub(super) topic: Uuid,
}

impl Queue {
    pub(super) async fn start() -> Self {
        Self::start_as(Setup::default(), 1).await
    }

    pub(super) async fn start_as(mut setup: Setup, partitions: i32) -> Self {
        Arc::make_mut(&mut setup.config.groups).share_state.num_partitions = 1;
        let node = Node::start_as(setup).await;
        let mut admin = node.client();
        let topic = admin.create("t", partitions).await;
        for index in 0..partitions {
            let key = ShareKey::new("g", TopicId(topic), index);
            node.share_states.initialize(&key, 1, 0).await.expect("the coordinator is available");
        }
        Self { node, admin, topic }
    }

    /// Resets the group's offset in partition 0. With -1, `share.auto.offset.reset` applies.
    pub(super) async fn reset(&self, state_epoch: i32, offset: i64) {
        self.node.share_states.initialize(&self.key(), state_epoch, offset).await.expect("the epoch is new");
    }

    pub(super) fn key(&self) -> ShareKey {
        ShareKey::new("g", TopicId(self.topic), 0)
    }

    /// The start offset that the share coordinator has stored for partition 0.
    pub(super) async fn stored_start(&self) -> i64 {
        let summary =
            self.node.share_states.summary(&self.key()).await.expect("the coordinator is available");
        summary.expect("it is initialized").start_offset
    }

    /// Appends one batch to partition 0.
    pub(super) async fn produce(&mut self, records: usize) {
        assert_eq!(self.admin.produce("t", batch(&vec!["x"; records])).await.error_code, 0);
    }

    /// Keeps all further writes from becoming durable. The node cannot be stopped afterwards.
    pub(super) fn stall_writes(&self) {
        self.node.disk.set_latency_ms(u32::MAX.into());
    }

    pub(super) async fn configure_group(&self, name: &str, value: &str) {
        self.configure(ConfigResource::Group("g".to_owned()), name, value).await;
    }

    pub(super) async fn configure(&self, resource: ConfigResource, name: &str, value: &str) {
        let changes = vec![(name.to_owned(), Some(value.to_owned()))];
        self.node
            .metadata
            .propose(AlterConfigs { resource, changes, expected: Vec::new() })
            .await
            .expect("it is valid");
    }

    pub(super) fn consumer(&self, member: &'static str) -> Consumer {
        Consumer::new(&self.node, self.topic, member)
    }
}

pub(super) struct Consumer {
    pub(super) client: Client,
    topic: Uuid,
    member: &'static str,
    pub(super) epoch: i32,
}

impl Consumer {
    pub(super) fn new(node: &Node, topic: Uuid, member: &'static str) -> Self {
        Self { client: node.client(), topic, member, epoch: 0 }
    }

    /// The next request of the session: for up to `max_records` of partition 0, without a wait.
    pub(super) fn request(&mut self, max_records: i32, acks: &[(i64, i64, i8)]) -> ShareFetchRequest {
        self.epoch += 1;
        ShareFetchRequest::default()
            .with_group_id(Some(GroupId(text("g"))))
            .with_member_id(Some(text(self.member)))
            .with_share_session_epoch(self.epoch - 1)
            .with_min_bytes(1)
            .with_max_records(max_records)
            .with_batch_size(max_records)
            .with_share_acquire_mode(1)
            .with_topics(vec![
                FetchTopic::default().with_topic_id(self.topic).with_partitions(vec![fetched(0, acks)]),
            ])
    }

    /// The same for as many partitions as there are lists of acknowledgements.
    pub(super) fn request_for_all(&mut self, acks: &[Vec<(i64, i64, i8)>]) -> ShareFetchRequest {
        let mut request = self.request(500, &[]);
        request.topics[0].partitions = (0..).zip(acks).map(|(index, acks)| fetched(index, acks)).collect();
        request
    }

    pub(super) async fn fetch(&mut self, max_records: i32) -> Vec<Acquired> {
        let request = self.request(max_records, &[]);
        acquired(&self.client.call(2, &request).await)
    }

    /// Sends a fetch that waits for up to 100 s, and returns its correlation id.
    pub(super) async fn begin_waiting(&mut self, acks: &[(i64, i64, i8)]) -> i32 {
        let request = self.request(500, acks).with_max_wait_ms(100_000);
        self.client.send(2, &request).await
    }

    pub(super) async fn end_waiting(&mut self, id: i32) -> ShareFetchResponse {
        self.client.receive::<ShareFetchRequest>(2, id).await
    }

    /// Returns the error code of the request, or else that of the partition.
    pub(super) async fn acknowledge(&mut self, first_offset: i64, last_offset: i64, kind: i8) -> i16 {
        let batch = ack::AcknowledgementBatch::default()
            .with_first_offset(first_offset)
            .with_last_offset(last_offset)
            .with_acknowledge_types(vec![kind]);
        let partition =
            AcknowledgePartition::default().with_partition_index(0).with_acknowledgement_batches(vec![batch]);
        let request = ShareAcknowledgeRequest::default()
            .with_group_id(Some(GroupId(text("g"))))
            .with_member_id(Some(text(self.member)))
            .with_share_session_epoch(self.epoch)
            .with_is_renew_ack(kind == RENEW)
            .with_topics(vec![
                AcknowledgeTopic::default().with_topic_id(self.topic).with_partitions(vec![partition]),
            ]);
        self.epoch += 1;
        let response = self.client.call(2, &request).await;
        response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
    }
}

fn fetched(partition_index: i32, acks: &[(i64, i64, i8)]) -> FetchPartition {
    let batches = acks.iter().map(|&(first_offset, last_offset, kind)| {
        AcknowledgementBatch::default()
            .with_first_offset(first_offset)
            .with_last_offset(last_offset)
            .with_acknowledge_types(vec![kind])
    });
    FetchPartition::default()
        .with_partition_index(partition_index)
        .with_acknowledgement_batches(batches.collect())
}

/// The acquired records of a response without errors.
pub(super) fn acquired(response: &ShareFetchResponse) -> Vec<Acquired> {
    assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let ranges = partitions.flat_map(|partition| {
        assert_eq!((partition.error_code, partition.acknowledge_error_code), (0, 0), "{partition:?}");
        &partition.acquired_records
    });
    ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
}
