//! Which records a share group delivers, and how often.

use std::time::Duration;

use aquifer_image::DeleteTopic;
use aquifer_record::{BatchBuilder, Batches, Compression, NewRecord};
use aquifer_stream::StreamsConfig;
use aquifer_types::TopicId;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::DeleteRecordsRequest;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::share_fetch_request::FetchPartition;
use tokio::time::{Instant, sleep};

use super::consumer::{ACCEPT, Queue, REJECT, RELEASE, RENEW, acquired};
use crate::client::{batch, produce, topic};
use crate::node::{NOW_MS, Setup};
use crate::{quotas, transactions};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn members_share_a_partition_and_an_answered_acknowledgement_is_stored() {
    let mut queue = Queue::start().await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    for _ in 0..3 {
        queue.produce(10).await;
    }
    assert_eq!(a.fetch(4).await, [(0, 3, 1)]);
    // Version 1 has no acquire mode, and always completes the batch.
    let request = b.request(10, &[]);
    let response = b.client.call(1, &request).await;
    assert_eq!((acquired(&response), response.acquisition_lock_timeout_ms), (vec![(4, 19, 1)], 30_000));
    let records = response.responses[0].partitions[0].records.clone().expect("it has records");
    assert_eq!(Batches::new(records).count(), 2, "only batches with acquired records are sent");

    assert_eq!(a.acknowledge(4, 4, ACCEPT).await, Code::InvalidRecordState.code());
    assert_eq!(a.acknowledge(0, 99, ACCEPT).await, Code::InvalidRequest.code());
    assert_eq!(a.acknowledge(0, 3, ACCEPT).await, 0);
    assert_eq!(queue.stored_start().await, 4);
    let request = b.request(100, &[(4, 9, REJECT), (10, 11, RELEASE), (12, 19, ACCEPT)]);
    assert_eq!(acquired(&b.client.call(2, &request).await), [(10, 11, 2), (20, 29, 1)]);
    let summary =
        queue.node.share_states.summary(&queue.key()).await.expect("it responds").expect("it exists");
    assert_eq!((summary.start_offset, summary.lag(30)), (10, Some(12)));
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_fetch_wakes_for_an_append_a_release_and_an_expired_lock() {
    let mut queue = Queue::start().await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    let waiting = a.begin_waiting(&[]).await;
    sleep(SECOND).await;
    let began = Instant::now();
    queue.produce(2).await;
    assert_eq!(acquired(&a.end_waiting(waiting).await), [(0, 1, 1)]);

    let waiting = b.begin_waiting(&[]).await;
    sleep(SECOND).await;
    assert_eq!(a.acknowledge(0, 0, RELEASE).await, 0);
    assert_eq!(acquired(&b.end_waiting(waiting).await), [(0, 0, 2)]);
    assert!(began.elapsed() < 2 * SECOND);

    let waiting = b.begin_waiting(&[(0, 0, ACCEPT)]).await;
    sleep(10 * SECOND).await;
    assert_eq!(a.acknowledge(1, 1, RENEW).await, 0);
    assert_eq!(acquired(&b.end_waiting(waiting).await), [(1, 1, 2)]);
    assert_eq!(began.elapsed().as_secs(), 41, "the renewed lock lasts 30 s");
    assert_eq!(a.acknowledge(1, 1, ACCEPT).await, Code::InvalidRecordState.code());
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_group_configs_limit_locks_renewals_and_deliveries() {
    let mut queue = Queue::start().await;
    queue.configure_group("share.partition.max.record.locks", "100").await;
    queue.configure_group("share.delivery.count.limit", "2").await;
    queue.configure_group("share.renew.acknowledge.enable", "false").await;
    queue.produce(150).await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    assert_eq!(a.fetch(500).await, [(0, 99, 1)]);
    assert_eq!(a.acknowledge(0, 99, RENEW).await, Code::InvalidRecordState.code());
    assert_eq!(a.acknowledge(0, 99, RELEASE).await, 0);
    for offset in 0..100 {
        assert_eq!(a.fetch(500).await, [(offset, offset, 2)]);
    }
    let (waiting, began) = (b.begin_waiting(&[]).await, Instant::now());
    sleep(SECOND).await;
    assert_eq!(a.acknowledge(0, 99, RELEASE).await, 0);
    assert_eq!(acquired(&b.end_waiting(waiting).await), [(100, 149, 1)]);
    assert!(began.elapsed() < 2 * SECOND, "a window that moves wakes the fetch");
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_member_sees_a_reset_and_the_automatic_start_offset_is_stored() {
    let mut queue = Queue::start().await;
    let mut old = BatchBuilder::new(Compression::None);
    (0..5).for_each(|_| old.push(NewRecord { timestamp_ms: NOW_MS - 7_200_000, ..NewRecord::default() }));
    queue.admin.produce("t", old.build().freeze()).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(3).await, [(0, 2, 1)]);
    queue.reset(2, 1).await;
    assert_eq!(queue.consumer("b").fetch(9).await, [(1, 4, 1)]);

    queue.reset(3, -1).await;
    assert_eq!(queue.consumer("c").fetch(9).await, []);
    assert_eq!(queue.stored_start().await, 5);
    for (epoch, strategy, first) in
        [(4, "earliest", 0), (5, "by_duration:PT3H", 0), (6, "by_duration:PT1H", 5)]
    {
        queue.configure_group("share.auto.offset.reset", strategy).await;
        queue.reset(epoch, -1).await;
        queue.consumer("d").fetch(9).await;
        assert_eq!(queue.stored_start().await, first, "{strategy}");
    }

    queue.node.share_states.delete(&queue.key()).await.expect("the coordinator is available");
    let mut e = queue.consumer("e");
    let request = e.request(9, &[]);
    assert_eq!(
        e.client.call(2, &request).await.responses[0].partitions[0].error_code,
        Code::UnknownServerError.code()
    );
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_group_that_is_created_again_with_the_same_epoch_and_offset_starts_afresh() {
    let mut queue = Queue::start().await;
    queue.produce(10).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(10).await, [(0, 9, 1)]);
    assert_eq!(a.acknowledge(1, 9, ACCEPT).await, 0);
    queue.node.share_states.delete(&queue.key()).await.expect("the coordinator is available");
    queue.reset(1, 0).await;
    assert_eq!(queue.consumer("b").fetch(10).await, [(0, 9, 1)]);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn read_committed_waits_for_a_transaction_and_skips_it_if_it_is_aborted() {
    let mut queue = Queue::start().await;
    queue.configure_group("share.isolation.level", "read_committed").await;
    let producer = transactions::init(&mut queue.admin).await;
    assert_eq!(transactions::add(&mut queue.admin, producer, 0).await, 0);
    assert_eq!(transactions::send(&mut queue.admin, 7, producer, 0, "aborted").await, 0);
    queue.produce(1).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(9).await, []);
    let waiting = a.begin_waiting(&[]).await;
    // A new producer epoch aborts the transaction.
    transactions::init(&mut queue.admin).await;
    assert_eq!(acquired(&a.end_waiting(waiting).await), [(1, 1, 1)]);
    assert_eq!(a.acknowledge(1, 1, ACCEPT).await, 0);
    assert_eq!(queue.stored_start().await, 3, "the marker leaves no lag");
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_window_follows_the_log_start_and_ends_with_its_topic() {
    let mut queue = Queue::start().await;
    queue.produce(10).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(2).await, [(0, 1, 1)]);
    let partition = DeleteRecordsPartition::default().with_offset(6);
    let trimmed = DeleteRecordsTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    queue
        .admin
        .call(2, &DeleteRecordsRequest::default().with_topics(vec![trimmed]).with_timeout_ms(9_000))
        .await;
    assert_eq!(a.fetch(9).await, [(6, 9, 1)]);
    assert_eq!(a.acknowledge(0, 1, ACCEPT).await, 0);

    let (waiting, began) = (a.begin_waiting(&[]).await, Instant::now());
    sleep(SECOND).await;
    queue
        .node
        .metadata
        .propose(DeleteTopic { id: TopicId(queue.topic), now_ms: NOW_MS })
        .await
        .expect("it exists");
    assert_eq!(
        a.end_waiting(waiting).await.responses[0].partitions[0].error_code,
        Code::UnknownTopicId.code()
    );
    assert!(began.elapsed() < 2 * SECOND);
    sleep(SECOND).await;
    assert_eq!(queue.node.share_sessions.shares().stats().partitions, 0);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn partitions_take_turns_whether_their_records_are_cached_or_in_the_store() {
    let streams = StreamsConfig { upload_age: SECOND, log_cache_bytes: 0, ..StreamsConfig::default() };
    let mut queue = Queue::start_as(Setup { streams, ..Setup::default() }, 3).await;
    for index in [0, 2, 1] {
        sleep(10 * SECOND).await;
        queue.admin.call(9, &produce(9, "t", queue.topic, index, -1, batch(&["x"; 9]))).await;
    }
    let (mut a, mut served) = (queue.consumer("a"), Vec::new());
    for _ in 0..6 {
        let mut request = a.request(1, &[]);
        let partitions =
            (0..3).map(|partition_index| FetchPartition::default().with_partition_index(partition_index));
        request.topics[0].partitions = partitions.collect();
        let partitions = a.client.call(2, &request).await.responses.remove(0).partitions;
        served.extend(
            partitions.iter().filter(|it| !it.acquired_records.is_empty()).map(|it| it.partition_index),
        );
        sleep(2 * SECOND).await;
    }
    assert_eq!(served, [0, 1, 2, 0, 1, 2]);
    assert_eq!(queue.node.server.fetch_memory_bytes(), 0);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_fetch_waits_for_its_minimum_size_without_locking_records() {
    let mut queue = Queue::start().await;
    queue.produce(1).await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    let request = a.request(500, &[]).with_min_bytes(500).with_max_wait_ms(100_000);
    let waiting = a.client.send(2, &request).await;
    sleep(SECOND).await;
    assert_eq!(b.fetch(9).await, [(0, 0, 1)]);
    queue.produce(100).await;
    assert_eq!(acquired(&a.end_waiting(waiting).await), [(1, 100, 1)]);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_throttled_member_acquires_nothing_but_its_acknowledgements_count() {
    let mut queue = Queue::start().await;
    queue.produce(1_000).await;
    let (mut a, mut b) = (queue.consumer("a"), queue.consumer("b"));
    assert_eq!(b.fetch(1).await, [(0, 0, 1)]);
    quotas::limit(&queue.node, "consumer_byte_rate", 100.0).await;
    assert_eq!(a.fetch(1).await, [(1, 1, 1)]);
    let request = b.request(1, &[(0, 0, ACCEPT)]);
    let response = b.client.call(2, &request).await;
    assert!(response.throttle_time_ms > 0);
    assert_eq!((acquired(&response), response.responses.len()), (vec![], 1));
    assert_eq!(queue.stored_start().await, 1);
    assert_eq!(queue.node.share_sessions.shares().stats().first_deliveries, 2);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_share_partition_is_closed_and_loaded_again() {
    let mut queue = Queue::start().await;
    queue.produce(3).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(9).await, [(0, 2, 1)]);
    assert_eq!(a.acknowledge(1, 1, ACCEPT).await, 0);
    sleep(400 * SECOND).await;
    assert_eq!(queue.node.share_sessions.shares().stats().partitions, 0);
    assert_eq!(a.fetch(9).await, [(0, 0, 2), (2, 2, 2)]);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_last_attempt_is_alone_in_its_response_and_is_not_starved_by_busy_partitions() {
    for limit in [2, 5] {
        let mut queue = Queue::start_as(Setup::default(), 3).await;
        queue.configure_group("share.delivery.count.limit", &limit.to_string()).await;
        let (mut a, mut last_attempts) = (queue.consumer("a"), Vec::new());
        let mut acks = vec![Vec::new(); 3];
        for round in 0..20 {
            // Only the records of partition 1 fail. Its neighbors always have new records.
            for index in (0..3).filter(|index| round == 0 || *index != 1) {
                queue.admin.call(9, &produce(9, "t", queue.topic, index, -1, batch(&["x", "y"]))).await;
            }
            let request = a.request_for_all(&acks);
            let response = a.client.call(2, &request).await;
            let ranges = acquired(&response);
            if ranges.iter().any(|range| range.2 == limit) {
                last_attempts.push(ranges);
            }
            acks.fill(Vec::new());
            for partition in &response.responses[0].partitions {
                let kind = if partition.partition_index == 1 { RELEASE } else { ACCEPT };
                let ranges =
                    partition.acquired_records.iter().map(|it| (it.first_offset, it.last_offset, kind));
                acks[partition.partition_index as usize].extend(ranges);
            }
        }
        assert_eq!(last_attempts, [[(0, 0, limit)], [(1, 1, limit)]]);
        queue.node.stop().await;
    }
}
