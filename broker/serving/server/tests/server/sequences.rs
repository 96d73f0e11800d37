//! Which sequence a producer's first batch in a partition may have.

use std::time::Duration;

use aquifer_audit::AuditOptions;
use aquifer_record::{BatchBuilder, Compression, NewRecord};
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::DeleteTopicsRequest;
use tokio::time::sleep;
use uuid::Uuid;

use crate::client::{Client, batch, produce, topic, transactional_batch};
use crate::node::{NOW_MS, Node, Setup};
use crate::transactions::{add, id, init, send};

/// After a refusal, a missing sequence is reported as a retriable error for less than this.
const RETRY_WINDOW: Duration = Duration::from_secs(6);

fn out_of_order() -> i16 {
    Code::OutOfOrderSequenceNumber.code()
}

/// A node with the topic `t`, which holds a record.
async fn with_a_record() -> (Node, Client) {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    client.produce("t", batch(&["earlier"])).await;
    (node, client)
}

async fn send_idempotent(client: &mut Client, producer_id: i64, sequence: i32) -> i16 {
    let mut builder = BatchBuilder::new(Compression::None).producer(producer_id, 0, sequence);
    builder.push(NewRecord { timestamp_ms: NOW_MS, ..NewRecord::default() });
    let request = produce(9, "t", Uuid::nil(), 0, -1, builder.build().freeze());
    client.call(9, &request).await.responses[0].partition_responses[0].error_code
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_never_held_a_record_accepts_only_sequence_zero() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    assert_eq!(send_idempotent(&mut client, 7, 1).await, out_of_order());
    assert_eq!(send_idempotent(&mut client, 7, 0).await, 0);
    assert_eq!(send_idempotent(&mut client, 7, 1).await, 0);
    assert_eq!(send_idempotent(&mut client, 8, 40).await, 0, "this producer may have expired");
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_producer_continues_its_sequence_in_a_topic_that_was_deleted_and_created_again() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 1).await;
    assert_eq!(send_idempotent(&mut client, 7, 0).await, 0);
    client.call(1, &DeleteTopicsRequest::default().with_topic_names(vec![topic("t")])).await;
    client.create("t", 1).await;
    let early = send_idempotent(&mut client, 7, 1).await;
    assert_eq!(early, Code::NotLeaderOrFollower.code(), "an earlier batch may still be retried");
    sleep(RETRY_WINDOW).await;
    assert_eq!(send_idempotent(&mut client, 7, 1).await, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_transaction_with_its_own_epoch_starts_at_sequence_zero() {
    let (node, mut client) = with_a_record().await;
    let producer = init(&mut client).await;
    assert_eq!(send(&mut client, 12, producer, 5, "late").await, out_of_order());
    assert_eq!(send(&mut client, 12, producer, 0, "first").await, 0);
    node.stop().await;
}

/// Flink reuses a producer, with its sequences, under another transactional id.
#[tokio::test(start_paused = true)]
async fn an_older_transactional_producer_starts_at_any_sequence_where_records_exist() {
    let (node, mut client) = with_a_record().await;
    let producer = init(&mut client).await;
    assert_eq!(add(&mut client, producer, 0).await, 0);
    assert_eq!(send(&mut client, 11, producer, 5, "pooled").await, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_the_coordinator_did_not_admit_is_not_overtaken() {
    let (node, mut client) = with_a_record().await;
    let producer = init(&mut client).await;
    assert_eq!(send(&mut client, 9, producer, 3, "first").await, Code::InvalidTxnState.code());
    assert_eq!(add(&mut client, producer, 0).await, 0);
    sleep(RETRY_WINDOW).await;
    assert_eq!(send(&mut client, 9, producer, 4, "second").await, out_of_order());
    assert_eq!(send(&mut client, 9, producer, 3, "first").await, 0);
    assert_eq!(send(&mut client, 9, producer, 4, "second").await, 0);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_request_with_two_epochs_of_a_producer_is_refused() {
    let node = Node::start().await;
    let mut client = node.client();
    client.create("t", 2).await;
    let (producer_id, epoch) = init(&mut client).await;
    let request = |index, epoch| {
        produce(12, "t", Uuid::nil(), index, -1, transactional_batch((producer_id, epoch), 0, "v"))
    };
    let mut both = request(0, epoch).with_transactional_id(Some(id()));
    both.topic_data[0].partition_data.append(&mut request(1, epoch + 5).topic_data[0].partition_data);
    let response = client.call(12, &both).await.responses.remove(0).partition_responses;
    let codes: Vec<_> = response.iter().map(|partition| partition.error_code).collect();
    assert_eq!(codes, [Code::InvalidProducerIdMapping.code(); 2]);
    node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_batch_that_was_refused_for_the_audit_log_is_not_overtaken() {
    let dir = tempfile::tempdir().expect("a directory");
    let audit = AuditOptions {
        log: Some(dir.path().join("audit.log").display().to_string()),
        topics: vec!["t".to_owned()],
        on_failure: "reject".to_owned(),
        ..AuditOptions::default()
    };
    let node = Node::start_as(Setup { audit, ..Setup::default() }).await;
    let mut client = node.client();
    client.create("t", 1).await;
    client.produce("t", batch(&["earlier"])).await;
    // The writer must be idle, or it could create the file again during the removal.
    sleep(Duration::from_millis(1500)).await;
    std::fs::remove_dir_all(&dir).expect("removed");
    sleep(RETRY_WINDOW).await;
    assert_eq!(send_idempotent(&mut client, 7, 0).await, Code::KafkaStorageError.code());
    std::fs::create_dir(&dir).expect("created");
    sleep(RETRY_WINDOW).await;
    assert_eq!(send_idempotent(&mut client, 7, 1).await, out_of_order());
    assert_eq!(send_idempotent(&mut client, 7, 0).await, 0);
    assert_eq!(send_idempotent(&mut client, 7, 1).await, 0);
    node.stop().await;
}
