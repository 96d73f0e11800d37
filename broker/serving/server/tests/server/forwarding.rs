//! Produce requests that reach the former leader of a partition, in a cluster of three brokers.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_image::{DeleteTopic, MarkDegraded};
use aquifer_record::legacy::Magic;
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use aquifer_server::ForwardError;
use aquifer_stream::StreamsConfig;
use aquifer_types::{NodeId, Symptom, TopicId};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::PartitionProduceData;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::client::{Client, batch, produce};
use crate::cluster::{Cluster, LATENCY, NOT_LEADER};
use crate::node::NOW_MS;
use crate::{old_formats, transactions};

const HEAD_START: Duration = Duration::from_millis(100);

fn numbered(acks: i16, is_idempotent: bool, number: i32) -> ProduceRequest {
    let mut builder = BatchBuilder::new(Compression::None);
    if is_idempotent {
        builder = builder.producer(7, 0, number);
    }
    builder.push(NewRecord { timestamp_ms: NOW_MS + i64::from(number), ..NewRecord::default() });
    produce(9, "t", Uuid::nil(), 0, acks, builder.build().freeze())
}

async fn code(client: &mut Client, version: i16, request: &ProduceRequest) -> i16 {
    client.call(version, request).await.responses[0].partition_responses[0].error_code
}

#[tokio::test(start_paused = true)]
async fn pipelined_batches_stay_in_order_while_their_partition_moves_away_and_back() {
    const COUNT: i32 = 240;
    for (version, acks, is_idempotent) in [(12, 0, false), (7, 1, false), (9, -1, true)] {
        let cluster = Cluster::start().await;
        let mut client = cluster.client(1);
        let producing = async {
            let mut sent = Vec::new();
            for number in 0..COUNT {
                sent.push(client.send(version, &numbered(acks, is_idempotent, number)).await);
                sleep(Duration::from_millis(2)).await;
            }
            sent
        };
        let moving = async {
            for broker in [2, 3, 1, 2] {
                sleep(Duration::from_millis(41)).await;
                cluster.move_to(broker).await;
            }
        };
        let (sent, ()) = tokio::join!(producing, moving);
        for (offset, id) in (0..).zip(sent).filter(|_| acks != 0) {
            let response = client.receive::<ProduceRequest>(version, id).await;
            let partition = &response.responses[0].partition_responses[0];
            assert_eq!((partition.error_code, partition.base_offset), (0, offset));
        }
        assert_eq!(cluster.values(2).await, Vec::from_iter(0..COUNT), "acks={acks}");
        assert!(cluster.network.calls.load(Ordering::Relaxed) > 0);
        cluster.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn waiting_batches_share_a_round_trip_and_are_not_overtaken_at_the_new_leader() {
    let cluster = Cluster::start().await;
    let (mut former, mut present) = (cluster.client(1), cluster.client(2));
    cluster.move_to(2).await;
    for number in 0..100 {
        former.send(8, &numbered(0, false, number)).await;
    }
    present.send(8, &numbered(0, false, 100)).await;
    assert_eq!(cluster.values(2).await, Vec::from_iter(0..=100));
    assert!(cluster.network.calls.load(Ordering::Relaxed) <= 3);
    let samples = cluster.nodes[0].server.metrics().samples();
    let forwarded = samples.iter().find(|sample| sample.name == "aquifer_server_forwarded_batches_total");
    assert_eq!(forwarded.map(|sample| sample.value), Some(100));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_backlog_without_acknowledgements_is_not_overtaken_at_the_new_leader() {
    // A connection has at most 256 requests in progress, so forwarding these takes longer than the head start.
    const COUNT: i32 = 3_000;
    let cluster = Cluster::start().await;
    let (mut former, mut present) = (cluster.client(1), cluster.client(2));
    cluster.move_to(2).await;
    *cluster.network.extra_latency.lock() = Duration::from_millis(20);
    for number in 0..COUNT {
        former.send(8, &numbered(0, false, number)).await;
    }
    present.send(8, &numbered(0, false, COUNT)).await;
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.values(2).await, Vec::from_iter(0..=COUNT));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn batches_behind_a_slow_forwarded_request_are_not_overtaken_at_the_new_leader() {
    let cluster = Cluster::start().await;
    let (mut former, mut present) = (cluster.client(1), cluster.client(2));
    cluster.move_to(2).await;
    sleep(Duration::from_secs(1)).await;
    cluster.nodes[1].disk.set_latency_ms(2_000);
    // The batch with acks=all keeps the first forwarded request in progress.
    former.send(8, &numbered(0, false, 0)).await;
    former.send(8, &numbered(-1, false, 1)).await;
    sleep(LATENCY * 2).await;
    former.send(8, &numbered(0, false, 2)).await;
    present.send(8, &numbered(0, false, 3)).await;
    sleep(HEAD_START * 2).await;
    let partition = cluster.nodes[1].partitions.get(TopicId(cluster.topic), 0).expect("it is open");
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (0, 2));
    cluster.nodes[1].disk.set_latency_ms(0);
    sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.values(2).await, [0, 1, 2, 3]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_handover_waits_for_a_request_between_its_routing_and_its_append() {
    let cluster = Cluster::start().await;
    let partitions = &cluster.nodes[0].partitions;
    let guard = partitions.handover_barrier().try_enter().expect("no handover is waiting");
    assert!(timeout(Duration::from_secs(1), cluster.move_to(2)).await.is_err());
    assert!(!partitions.get(TopicId(cluster.topic), 0).expect("it is open").is_held());
    // This request arrives while the handover waits, and partition 1 does not move.
    let mut client = cluster.client(1);
    let id = client.send(9, &produce(9, "t", Uuid::nil(), 1, 1, batch(&["a"]))).await;
    client.send(9, &numbered(0, false, 0)).await;
    sleep(LATENCY).await;
    drop(guard);
    assert_eq!(
        client.receive::<ProduceRequest>(9, id).await.responses[0].partition_responses[0].error_code,
        0
    );
    assert_eq!(cluster.values(2).await, [0]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_new_leader_appends_pipelined_batches_without_waiting_for_the_durability_of_earlier_ones() {
    let cluster = Cluster::start().await;
    let (leader, mut client) = (&cluster.nodes[1], cluster.client(2));
    cluster.move_to(2).await;
    sleep(Duration::from_secs(1)).await;
    leader.disk.set_latency_ms(400);
    let partition = leader.partitions.get(TopicId(cluster.topic), 0).expect("it is open");
    let first = client.send(9, &numbered(-1, true, 0)).await;
    while partition.log_end_offset() == 0 {
        sleep(Duration::from_millis(1)).await;
    }
    let second = client.send(9, &numbered(-1, true, 1)).await;
    sleep(Duration::from_millis(1)).await;
    assert_eq!((partition.high_watermark(), partition.log_end_offset()), (0, 2));
    for (offset, id) in [(0, first), (1, second)] {
        let response = client.receive::<ProduceRequest>(9, id).await;
        assert_eq!(response.responses[0].partition_responses[0].base_offset, offset);
        assert!(partition.high_watermark() > offset, "the response waits for durability");
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_topic_that_is_deleted_during_forwarding_is_reported_by_name() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    cluster.move_to(2).await;
    *cluster.network.extra_latency.lock() = Duration::from_millis(500);
    let (request, began) = (numbered(-1, false, 0), Instant::now());
    let deleting = async {
        sleep(LATENCY).await;
        let command = DeleteTopic { id: TopicId(cluster.topic), now_ms: NOW_MS };
        cluster.nodes[0].metadata.propose(command).await.expect("the topic exists");
    };
    assert_eq!(
        tokio::join!(code(&mut client, 7, &request), deleting).0,
        Code::UnknownTopicOrPartition.code()
    );
    assert!(began.elapsed() < Duration::from_secs(1));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_degraded_broker_soon_sends_producers_that_can_retry_to_the_new_leader() {
    let cluster = Cluster::start().await;
    let mark = MarkDegraded { node: NodeId(1), symptom: Some(Symptom::Stalls) };
    cluster.nodes[0].metadata.propose(mark).await.expect("the broker is registered");
    cluster.move_to(2).await;
    assert_eq!(code(&mut cluster.client(1), 9, &numbered(1, false, 0)).await, 0);
    sleep(Duration::from_secs(11)).await;
    assert_eq!(code(&mut cluster.client(1), 9, &numbered(1, false, 1)).await, NOT_LEADER);
    cluster.client(1).send(9, &numbered(0, false, 2)).await;
    assert_eq!(cluster.values(2).await, [0, 2]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_mixed_request_reports_each_partition_and_the_leader_validates_records() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    cluster.move_to(2).await;
    let garbage = Bytes::from_static(b"not a batch");
    for (records, expected) in [(batch(&["a"]), 0), (garbage, Code::InvalidRecord.code())] {
        let mut request = produce(9, "t", Uuid::nil(), 0, -1, records);
        let local = PartitionProduceData::default().with_index(1).with_records(Some(batch(&["b"])));
        request.topic_data[0].partition_data.push(local);
        let partitions = client.call(9, &request).await.responses.remove(0).partition_responses;
        let codes: BTreeMap<_, _> = partitions.iter().map(|one| (one.index, one.error_code)).collect();
        assert_eq!(codes, BTreeMap::from([(0, expected), (1, 0)]));
    }
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_the_former_leader_forwards_and_only_for_a_limited_time() {
    let cluster = Cluster::start().await;
    let mut unacknowledged = cluster.client(1);
    cluster.move_to(2).await;
    let (plain, idempotent) = (numbered(1, false, 0), numbered(-1, true, 0));
    assert_eq!(code(&mut cluster.client(1), 10, &plain).await, NOT_LEADER, "this version has leader hints");
    assert_eq!(code(&mut cluster.client(3), 9, &plain).await, NOT_LEADER);
    sleep(Duration::from_secs(31)).await;
    assert_eq!(code(&mut cluster.client(1), 9, &idempotent).await, NOT_LEADER);
    assert_eq!(code(&mut cluster.client(1), 9, &plain).await, 0);
    for number in 1..=4 {
        sleep(Duration::from_secs(300)).await;
        unacknowledged.send(9, &numbered(0, false, number)).await;
    }
    assert_eq!(code(&mut cluster.client(1), 9, &plain).await, NOT_LEADER);
    assert_eq!(cluster.values(2).await, [0, 1, 2, 3, 4], "acks=0 is forwarded while the client sends");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn an_unknown_outcome_is_reported_and_later_batches_do_not_overtake_the_retry() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    cluster.move_to(2).await;
    *cluster.network.fault.lock() = Some(ForwardError::Unknown("the connection broke".to_owned()));
    let first = client.send(9, &numbered(-1, false, 0)).await;
    sleep(LATENCY / 2).await;
    let second = client.send(9, &numbered(-1, false, 1)).await;
    for (id, expected) in [(first, Code::RequestTimedOut.code()), (second, NOT_LEADER)] {
        let response = client.receive::<ProduceRequest>(9, id).await;
        assert_eq!(response.responses[0].partition_responses[0].error_code, expected);
    }
    assert_eq!(code(&mut client, 9, &numbered(-1, false, 2)).await, NOT_LEADER);
    assert_eq!(cluster.values(2).await, [0]);
    cluster.stop().await;
}

/// The new leader knows neither the producer nor the refusal, so it would store the second batch, and then never the first one.
#[tokio::test(start_paused = true)]
async fn no_batch_overtakes_one_that_a_former_leader_has_refused() {
    let mut outcomes = Vec::new();
    for (full, is_moving) in [(1, false), (1, true), (2, false)] {
        let cluster =
            Cluster::start_with(StreamsConfig { unoffloaded_max_bytes: 1, ..StreamsConfig::default() }).await;
        let (mut client, node) = (cluster.client(1), &cluster.nodes[full as usize - 1]);
        if full != 1 {
            cluster.move_to(full).await;
        }
        sleep(Duration::from_secs(10)).await;
        // This batch fills the WAL until it is durable and uploaded.
        node.disk.set_latency_ms(3_000);
        node.client().send(9, &numbered(0, false, 9)).await;
        sleep(HEAD_START * 2).await;
        let refused = code(&mut client, 9, &numbered(-1, true, 0).with_timeout_ms(100)).await;
        assert_eq!(refused, Code::RequestTimedOut.code());
        node.disk.set_latency_ms(0);
        // Until the first batch is durable, the handover holds appends.
        sleep(Duration::from_secs(if is_moving { 0 } else { 3 })).await;
        let send = async {
            sleep(HEAD_START).await;
            code(&mut client, 9, &numbered(-1, true, 1)).await
        };
        let ((), code) = tokio::join!(cluster.move_to(3), send);
        outcomes.push((code, cluster.values(3).await));
        cluster.stop().await;
    }
    assert_eq!(outcomes, vec![(NOT_LEADER, vec![9]); 3]);
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_batch_is_sent_again_only_if_its_producer_cannot_retry() {
    let cluster = Cluster::start().await;
    cluster.move_to(2).await;
    let fail_once = || *cluster.network.fault.lock() = Some(ForwardError::NotDelivered("refused".to_owned()));
    fail_once();
    assert_eq!(code(&mut cluster.client(1), 9, &numbered(1, false, 0)).await, NOT_LEADER);
    fail_once();
    // The client disconnects immediately.
    cluster.client(1).send(9, &numbered(0, false, 1)).await;
    assert_eq!(cluster.values(2).await, [1]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_verifies_a_forwarded_transactional_batch() {
    let cluster = Cluster::start().await;
    let mut coordinator = cluster.client(1);
    let producer = transactions::init(&mut coordinator).await;
    cluster.move_to(2).await;
    cluster.move_to(1).await;
    let mut former = cluster.client(2);
    assert_eq!(transactions::send(&mut former, 7, producer, 0, "a").await, Code::InvalidTxnState.code());
    assert_eq!(transactions::add(&mut coordinator, producer, 0).await, 0);
    assert_eq!(transactions::send(&mut former, 7, producer, 0, "a").await, 0);
    assert_eq!(transactions::send(&mut former, 7, producer, 1, "b").await, 0);
    assert_eq!(cluster.values(1).await.len(), 2);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_stopping_broker_forwards_what_was_sent_before_the_client_saw_the_end_of_the_stream() {
    let cluster = Cluster::start().await;
    cluster.move_to(3).await;
    cluster.move_to(2).await;
    let mut client = cluster.client(3);
    client.send(9, &numbered(0, false, 0)).await;
    sleep(Duration::from_secs(1)).await;
    cluster.nodes[2].tasks.stopping().cancel();
    assert_eq!(client.reply().await, None);
    client.send(9, &numbered(0, false, 1)).await;
    drop(client);
    assert_eq!(cluster.values(2).await, [0, 1]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_set_is_converted_before_it_is_forwarded() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    cluster.move_to(2).await;
    let set = old_formats::message_set(Magic::V1, Compression::Gzip, &["a"]);
    assert_eq!(old_formats::produce(&mut client, 2, &[&set]).await, [(0, 0, 0, -1)]);
    assert_eq!(cluster.values(2).await, [0]);
    assert_eq!(cluster.network.calls.load(Ordering::Relaxed), 1);
    cluster.stop().await;
}
