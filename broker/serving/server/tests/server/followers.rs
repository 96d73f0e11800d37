//! Fetches that reach a broker which does not lead the partition.

use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_audit::AuditOptions;
use aquifer_image::{AlterConfigs, ConfigResource, CreatePartitions, REPLICATION_FACTOR_CONFIG, StopBroker};
use aquifer_server::ForwardError;
use aquifer_stream::StreamsConfig;
use aquifer_types::{NodeId, TopicId};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{ApiVersionsRequest, FetchRequest};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{Client, batch, fetch, produce};
use crate::cluster::{Cluster, NOT_LEADER};
use crate::node::Setup;
use crate::{quotas, transactions};

const NO_EPOCH: i32 = -1;
/// Longer than the former leader serves every client.
const LATER: Duration = Duration::from_secs(31);

/// A cluster in which partition 0 has two records, and has moved from broker 1 to broker 2 in leader epoch 1.
async fn moved(factor: &str) -> Cluster {
    let cluster = Cluster::start().await;
    let changes = vec![(REPLICATION_FACTOR_CONFIG.to_owned(), Some(factor.to_owned()))];
    let alter =
        AlterConfigs { resource: ConfigResource::Topic("t".to_owned()), changes, expected: Vec::new() };
    cluster.nodes[0].metadata.propose(alter).await.expect("the factor is valid");
    assert_eq!(cluster.client(1).produce("t", batch(&["a", "b"])).await.error_code, 0);
    cluster.move_to(2).await;
    cluster
}

fn with_epoch(mut request: FetchRequest, epoch: i32) -> FetchRequest {
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    request
}

async fn first(client: &mut Client, version: i16, request: &FetchRequest) -> PartitionData {
    client.call(version, request).await.responses.remove(0).partitions.remove(0)
}

/// The error of a fetch from the beginning. Without an error, the response must equal the leader's.
async fn code(cluster: &Cluster, broker: u32, version: i16, epoch: i32) -> i16 {
    let request = with_epoch(fetch(version, "t", cluster.topic, 0), epoch);
    let mut client = cluster.client(broker);
    client.call(2, &ApiVersionsRequest::default()).await;
    let data = first(&mut client, version, &request).await;
    if data.error_code == 0 {
        assert_eq!(data.high_watermark, 2);
        assert_eq!(data, first(&mut cluster.client(2), version, &request).await);
    }
    data.error_code
}

/// Adds partition 1, which stays with broker 1.
fn with_second(mut request: FetchRequest) -> FetchRequest {
    let second = FetchPartition::default().with_partition(1).with_partition_max_bytes(1 << 20);
    request.topics[0].partitions.push(second);
    request
}

fn bytes(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, bytes::Bytes::len)
}

#[tokio::test(start_paused = true)]
async fn a_listed_replica_responds_like_a_follower_of_kafka() {
    let cluster = moved("3").await;
    for (broker, version) in [(1, 11), (1, 17), (3, 11), (3, 12), (3, 17)] {
        assert_eq!(code(&cluster, broker, version, NO_EPOCH).await, 0);
        assert_eq!(code(&cluster, broker, version, 1).await, 0);
        let outdated = if version < 16 { Code::FencedLeaderEpoch.code() } else { NOT_LEADER };
        assert_eq!(code(&cluster, broker, version, 0).await, outdated);
    }
    assert_eq!(code(&cluster, 1, 10, NO_EPOCH).await, NOT_LEADER);
    let hinted = first(&mut cluster.client(1), 17, &with_epoch(fetch(17, "t", cluster.topic, 0), 0)).await;
    assert_eq!((hinted.current_leader.leader_id.0, hinted.current_leader.leader_epoch), (2, 1));
    let mut platformatic = with_epoch(fetch(17, "t", cluster.topic, 0), 0);
    platformatic.topics[0].partitions[0].last_fetched_epoch = 0;
    for broker in [1, 2] {
        let fenced = first(&mut cluster.client(broker), 17, &platformatic).await;
        assert_eq!(
            (fenced.error_code, fenced.current_leader.leader_id.0),
            (Code::FencedLeaderEpoch.code(), -1)
        );
    }
    assert_eq!(cluster.client(3).fetch("t", 9).await.error_code, Code::OffsetOutOfRange.code());

    sleep(LATER).await;
    assert_eq!(code(&cluster, 1, 12, NO_EPOCH).await, NOT_LEADER, "this client has missed the move");
    assert_eq!([code(&cluster, 1, 12, 1).await, code(&cluster, 3, 12, NO_EPOCH).await], [0, 0]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn of_the_brokers_that_are_not_listed_only_the_former_leader_serves_and_only_briefly() {
    let cluster = moved("1").await;
    assert_eq!(code(&cluster, 1, 12, 0).await, Code::FencedLeaderEpoch.code());
    assert_eq!(
        [code(&cluster, 1, 17, NO_EPOCH).await, code(&cluster, 3, 17, NO_EPOCH).await],
        [0, NOT_LEADER]
    );
    sleep(LATER).await;
    assert_eq!(code(&cluster, 1, 17, 1).await, NOT_LEADER);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_fetch_survives_two_moves_and_returns_the_next_record_promptly() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    let request = with_second(fetch(12, "t", Uuid::nil(), 0)).with_max_wait_ms(20_000);
    let id = client.send(12, &request).await;
    for broker in [2, 3] {
        sleep(Duration::from_secs(1)).await;
        cluster.move_to(broker).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.client(3).produce("t", batch(&["a"])).await.error_code, 0);
    let produced = Instant::now();
    let partitions = client.receive::<FetchRequest>(12, id).await.responses.remove(0).partitions;
    assert!(produced.elapsed() < Duration::from_millis(100), "{:?}", produced.elapsed());
    let seen: Vec<_> =
        partitions.iter().map(|it| (it.error_code, it.high_watermark, bytes(it) > 0)).collect();
    assert_eq!(seen, [(0, 1, true), (0, 0, false)]);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_session_keeps_reading_a_partition_that_has_moved() {
    let cluster = Cluster::start().await;
    let mut client = cluster.client(1);
    let session = client.call(12, &fetch(12, "t", Uuid::nil(), 0).with_session_epoch(0)).await.session_id;
    let next = |epoch| {
        let request = FetchRequest::default().with_max_bytes(1 << 20).with_min_bytes(1).with_max_wait_ms(500);
        request.with_session_id(session).with_session_epoch(epoch)
    };
    cluster.move_to(2).await;
    assert!(client.call(12, &next(1)).await.responses.is_empty(), "the move is no news");
    assert_eq!(cluster.client(2).produce("t", batch(&["a"])).await.error_code, 0);
    let data = first(&mut client, 12, &next(2)).await;
    assert_eq!((data.error_code, data.high_watermark, bytes(&data) > 0), (0, 1, true));
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_relayed_fetch_from_the_store_reports_aborted_and_open_transactions() {
    let cluster = Cluster::start().await;
    let mut producer = cluster.client(1);
    let id = transactions::init(&mut producer).await;
    for (sequence, value) in [(0, "aborted"), (1, "open")] {
        while transactions::add(&mut producer, id, 0).await != 0 {
            sleep(Duration::from_millis(20)).await;
        }
        assert_eq!(transactions::send(&mut producer, 9, id, sequence, value).await, 0);
        if value == "aborted" {
            transactions::end(&mut producer, 4, id, false).await.expect("it is open");
        }
    }
    // After two moves, no broker has the records in memory.
    cluster.move_to(3).await;
    cluster.move_to(2).await;
    let request = fetch(12, "t", Uuid::nil(), 0).with_isolation_level(1).with_max_wait_ms(5_000);
    let data = first(&mut cluster.client(1), 12, &request).await;
    assert_eq!((data.error_code, data.last_stable_offset, data.high_watermark), (0, 2, 3));
    assert_eq!(data.aborted_transactions.as_ref().map(Vec::len), Some(1));
    assert_eq!(data, first(&mut cluster.client(2), 12, &request).await);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn local_and_relayed_records_share_the_limit_of_a_response_and_neither_starves() {
    let cluster = moved("1").await;
    let mut client = cluster.client(1);
    client.call(9, &produce(9, "t", Uuid::nil(), 1, -1, batch(&["local"]))).await;
    let request = with_second(fetch(12, "t", Uuid::nil(), 0)).with_max_bytes(1);
    let mut served = [0, 0];
    for _ in 0..30 {
        let partitions = client.call(12, &request).await.responses.remove(0).partitions;
        let with_records: Vec<_> = (0..2).filter(|index| bytes(&partitions[*index]) > 0).collect();
        assert_eq!(with_records.len(), 1, "only one batch may exceed the limit");
        served[with_records[0]] += 1;
    }
    assert!(served.iter().all(|count| *count > 0), "{served:?}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn no_relayed_partition_starves_behind_another_one_of_its_leader() {
    let cluster = Cluster::start().await;
    for index in [0, 1] {
        cluster.client(1).call(9, &produce(9, "t", Uuid::nil(), index, -1, batch(&["a"]))).await;
    }
    let (mut client, mut served) = (cluster.client(3), [0, 0]);
    let request = with_second(fetch(12, "t", Uuid::nil(), 0)).with_max_bytes(1);
    for _ in 0..30 {
        let partitions = client.call(12, &request).await.responses.remove(0).partitions;
        served[partitions.iter().position(|it| bytes(it) > 0).expect("the first batch is exempt")] += 1;
    }
    assert!(served.iter().all(|count| *count > 0), "{served:?}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_large_fetch_that_waits_polls_its_leader_less_often() {
    const PARTITIONS: i32 = 1_000;
    let cluster = Cluster::start().await;
    let leaders = (2..PARTITIONS).map(|_| NodeId(1)).collect();
    let more = CreatePartitions { id: TopicId(cluster.topic), total: PARTITIONS, leaders };
    cluster.nodes[0].metadata.propose(more).await.expect("the count is valid");
    let mut request = fetch(12, "t", Uuid::nil(), 0).with_max_wait_ms(5_000);
    let first = request.topics[0].partitions[0].clone();
    request.topics[0].partitions = (0..PARTITIONS).map(|index| first.clone().with_partition(index)).collect();
    let partitions = cluster.client(3).call(12, &request).await.responses.remove(0).partitions;
    assert!(partitions.iter().all(|it| it.error_code == 0));
    let polls = cluster.network.calls.load(Ordering::Relaxed);
    assert!((10..=12).contains(&polls), "{polls}");
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn relays_to_an_unresponsive_leader_leave_memory_for_the_brokers_own_reads() {
    let streams =
        StreamsConfig { upload_age: Duration::from_secs(1), log_cache_bytes: 0, ..StreamsConfig::default() };
    let cluster = Cluster::start_with(streams).await;
    cluster.client(1).call(9, &produce(9, "t", Uuid::nil(), 1, -1, batch(&["stored"]))).await;
    sleep(Duration::from_secs(10)).await;
    cluster.move_to(2).await;
    *cluster.network.extra_latency.lock() = Duration::from_secs(4);
    let mut large = fetch(12, "t", Uuid::nil(), 0);
    large.topics[0].partitions[0].partition_max_bytes = 8 << 20;
    let mut waiting: Vec<_> = (0..20).map(|_| cluster.client(1)).collect();
    for client in &mut waiting {
        client.send(12, &large).await;
    }
    sleep(Duration::from_secs(1)).await;

    let mut own = fetch(12, "t", Uuid::nil(), 0);
    own.topics[0].partitions[0].partition = 1;
    let began = Instant::now();
    assert!(bytes(&first(&mut cluster.client(1), 12, &own).await) > 0);
    assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_clients_broker_audits_a_relayed_read_and_charges_its_quota() {
    let dir = tempfile::tempdir().expect("a directory");
    let path = |node: NodeId| dir.path().join(format!("audit-{node}.log"));
    let cluster = Cluster::start_as(|node| {
        let log = Some(path(node).display().to_string());
        let audit = AuditOptions { log, topics: vec!["t".to_owned()], ..AuditOptions::default() };
        Setup { audit, ..Setup::default() }
    })
    .await;
    cluster.client(1).produce("t", batch(&["a", "x".repeat(10_000).as_str()])).await;
    quotas::limit(&cluster.nodes[0], "consumer_byte_rate", 100.0).await;
    let (mut client, request) = (cluster.client(3), fetch(12, "t", Uuid::nil(), 0));
    assert!(bytes(&first(&mut client, 12, &request).await) > 10_000);
    let throttled = cluster.client(3).call(12, &request).await;
    assert!(throttled.responses.is_empty() && throttled.throttle_time_ms > 60_000, "{throttled:?}");
    cluster.stop().await;

    let reads = |node| {
        let log = std::fs::read_to_string(path(NodeId(node))).expect("it is there");
        log.lines().filter(|line| line.contains(r#""action":"Read""#)).map(str::to_owned).collect::<Vec<_>>()
    };
    let [read] = &reads(3)[..] else { panic!("{:?}", reads(3)) };
    assert!(
        read.contains(r#""resource":"topic:t""#) && read.contains(r#""offsets":{"0":[[0,1]]}"#),
        "{read}"
    );
    assert!(reads(1).is_empty(), "{:?}", reads(1));
}

#[tokio::test(start_paused = true)]
async fn a_client_is_sent_to_the_leader_if_that_does_not_respond_or_this_broker_is_stopping() {
    let cluster = moved("3").await;
    *cluster.network.fault.lock() = Some(ForwardError::Unknown("no response".to_owned()));
    assert_eq!(code(&cluster, 1, 12, NO_EPOCH).await, NOT_LEADER);
    assert_eq!(code(&cluster, 1, 12, NO_EPOCH).await, 0);

    let (metadata, node) = (&cluster.nodes[0].metadata, NodeId(1));
    let broker_epoch = metadata.image().broker(node).expect("it is registered").epoch;
    metadata.propose(StopBroker { node, broker_epoch }).await.expect("it is running");
    assert_eq!(code(&cluster, 1, 12, NO_EPOCH).await, NOT_LEADER);
    cluster.stop().await;
}

#[tokio::test(start_paused = true)]
async fn only_a_fetch_like_that_of_kafkajs_is_answered_by_closing_the_connection() {
    let cluster = moved("3").await;
    let request = fetch(11, "t", Uuid::nil(), 0);
    let mut kafkajs = cluster.client(1);
    assert_eq!(first(&mut kafkajs, 11, &request).await.error_code, 0);
    sleep(LATER).await;
    kafkajs.send(11, &request).await;
    assert_eq!(kafkajs.reply().await, None);
    assert_eq!(code(&cluster, 1, 11, NO_EPOCH).await, NOT_LEADER);
    assert_eq!(cluster.client(1).fetch("t", 0).await.error_code, NOT_LEADER);
    cluster.stop().await;
}
