//! Dead-letter topics.

use std::time::Duration;

use aquifer_image::ConfigResource;
use aquifer_record::{BatchBuilder, Batches, Compression, NewRecord, Record, Records};
use aquifer_share_state::{DeliveryState, StateBatch, StateWrite};
use tokio::time::sleep;

use super::consumer::{Queue, REJECT, RELEASE, acquired};
use crate::client::{batch, produce};
use crate::node::{NOW_MS, Setup};

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";

pub(super) async fn letters(queue: &mut Queue) -> Vec<Record> {
    sleep(Duration::from_secs(1)).await;
    let batches = Batches::new(queue.admin.fetch("dlq.t", 0).await.records.unwrap_or_default());
    let records =
        batches.flat_map(|batch| Records::new(&batch.expect("it is valid").1).expect("it is valid"));
    records.map(|record| record.expect("it is valid")).collect()
}

fn headers(record: &Record) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let pairs =
        record.headers.iter().map(|it| (text(&it.key), text(it.value.as_deref().unwrap_or_default())));
    pairs.map(|(key, value)| format!("{key}={value}")).collect()
}

#[tokio::test(start_paused = true)]
async fn rejected_and_exhausted_records_are_written_with_kafkas_headers() {
    let mut queue = Queue::start().await;
    queue
        .configure(ConfigResource::Broker(None), "errors.deadletterqueue.auto.create.topics.enable", "true")
        .await;
    queue.configure_group(TOPIC_NAME, "dlq.t").await;
    queue.configure_group("errors.deadletterqueue.copy.record.enable", "true").await;
    queue.configure_group("share.delivery.count.limit", "2").await;
    queue.produce(2).await;
    let mut a = queue.consumer("a");
    a.fetch(9).await;
    assert_eq!((a.acknowledge(1, 1, REJECT).await, a.acknowledge(0, 0, RELEASE).await), (0, 0));
    assert_eq!(a.fetch(9).await, [(0, 0, 2)]);
    sleep(Duration::from_secs(30)).await;
    let written = letters(&mut queue).await;
    let [rejected, exhausted] = &written[..] else { panic!("{written:?}") };
    let expected = [
        "__dlq.errors.topic=t",
        "__dlq.errors.partition=0",
        "__dlq.errors.offset=1",
        "__dlq.errors.group=g",
        "__dlq.errors.delivery.count=1",
        "__dlq.errors.message=Offset rejected by client.",
    ];
    assert_eq!(
        (headers(rejected), rejected.value.as_deref()),
        (expected.map(str::to_owned).to_vec(), Some(&b"x"[..]))
    );
    assert_eq!(headers(exhausted)[5], "__dlq.errors.message=Offset delivery count exceeded the threshold.");
    assert_eq!(queue.stored_start().await, 2);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn the_next_leader_resumes_dead_letters_and_only_an_enabled_topic_receives_them() {
    let mut queue = Queue::start().await;
    queue.admin.create("dlq.t", 1).await;
    queue.configure(ConfigResource::Topic("dlq.t".to_owned()), ENABLE, "true").await;
    queue.configure_group(TOPIC_NAME, "dlq.t").await;
    queue.produce(3).await;
    let (states, key) = (queue.node.share_states.clone(), queue.key());
    let state_epoch = states.read(&key, 0).await.expect("it is initialized").state_epoch;
    let batches = vec![StateBatch {
        first_offset: 0,
        last_offset: 1,
        state: DeliveryState::Archiving,
        delivery_count: 1,
    }];
    let write =
        StateWrite { state_epoch, leader_epoch: 0, start_offset: 0, delivery_complete_count: 0, batches };
    states.write(&key, write).await.expect("the epochs are current");

    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(9).await, [(2, 2, 1)]);
    let values: Vec<_> = letters(&mut queue).await.into_iter().map(|letter| letter.value).collect();
    assert_eq!(values, [None, None], "records are not copied by default");

    queue.configure(ConfigResource::Topic("dlq.t".to_owned()), ENABLE, "false").await;
    assert_eq!(a.acknowledge(2, 2, REJECT).await, 0);
    assert_eq!((letters(&mut queue).await.len(), queue.stored_start().await), (2, 3));
    assert_eq!(queue.node.share_sessions.shares().stats().dropped_dead_letters, 1);
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn a_reset_or_a_deletion_ends_a_window_that_is_full_of_failing_dead_letters() {
    let mut queue = Queue::start().await;
    queue
        .configure(ConfigResource::Broker(None), "errors.deadletterqueue.auto.create.topics.enable", "true")
        .await;
    // The dead-letter topic cannot be created, because its name collides with this one.
    queue.admin.create("dlq_t", 1).await;
    queue.configure_group(TOPIC_NAME, "dlq.t").await;
    queue.configure_group("share.partition.max.record.locks", "100").await;
    queue.produce(110).await;
    let mut a = queue.consumer("a");
    assert_eq!(a.fetch(500).await, [(0, 99, 1)]);
    assert_eq!(a.acknowledge(0, 99, REJECT).await, 0);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(a.fetch(500).await, []);

    queue.reset(2, 100).await;
    let mut b = queue.consumer("b");
    assert_eq!(b.fetch(500).await, [(100, 109, 1)]);
    assert_eq!(b.acknowledge(100, 109, REJECT).await, 0);
    queue.node.share_states.delete(&queue.key()).await.expect("the coordinator is available");
    sleep(Duration::from_secs(10)).await;
    assert_eq!(queue.node.share_sessions.shares().stats().partitions, 0);
    queue.node.stop().await;
}

/// Makes the group copy its rejected records to a topic with these configs.
async fn copy_to_topic(queue: &mut Queue, configs: &[(&str, &str)]) {
    queue.admin.create("dlq.t", 1).await;
    for (name, value) in configs.iter().chain(&[(ENABLE, "true")]) {
        queue.configure(ConfigResource::Topic("dlq.t".to_owned()), name, value).await;
    }
    queue.configure_group(TOPIC_NAME, "dlq.t").await;
    queue.configure_group("errors.deadletterqueue.copy.record.enable", "true").await;
}

#[tokio::test(start_paused = true)]
async fn a_letter_that_the_topic_rejects_does_not_drop_the_others() {
    let mut queue = Queue::start().await;
    copy_to_topic(&mut queue, &[("cleanup.policy", "compact"), ("max.message.bytes", "5000")]).await;
    let mut builder = BatchBuilder::new(Compression::None);
    for (key, bytes) in [(Some("a"), 1), (None, 1), (Some("b"), 1), (Some("large"), 6_000), (Some("c"), 1)] {
        let (key, value) = (key.map(str::as_bytes), vec![0; bytes]);
        builder.push(NewRecord { timestamp_ms: NOW_MS, key, value: Some(&value), ..NewRecord::default() });
    }
    queue.admin.produce("t", builder.build().freeze()).await;
    let mut a = queue.consumer("a");
    a.fetch(9).await;
    assert_eq!(a.acknowledge(0, 4, REJECT).await, 0);
    let keys: Vec<_> = letters(&mut queue).await.into_iter().filter_map(|letter| letter.key).collect();
    assert_eq!(keys, ["a", "b", "c"]);
    let stats = queue.node.share_sessions.shares().stats();
    assert_eq!((stats.dead_letters, stats.dropped_dead_letters, queue.stored_start().await), (3, 2, 5));
    queue.node.stop().await;
}

#[tokio::test(start_paused = true)]
async fn share_partitions_wait_for_the_memory_of_their_dead_letters() {
    const PARTITIONS: usize = 8;
    let mut setup = Setup::default();
    setup.shares.dead_letter_bytes = 1;
    let mut queue = Queue::start_as(setup, PARTITIONS as i32).await;
    copy_to_topic(&mut queue, &[]).await;
    for index in 0..PARTITIONS as i32 {
        queue.admin.call(9, &produce(9, "t", queue.topic, index, -1, batch(&["x"]))).await;
    }
    let (mut a, mut held) = (queue.consumer("a"), 0);
    while held < PARTITIONS {
        let request = a.request_for_all(&vec![Vec::new(); PARTITIONS]);
        held += acquired(&a.client.call(2, &request).await).len();
    }
    queue.node.disk.set_latency_ms(50);
    let request = a.request_for_all(&vec![vec![(0, 0, REJECT)]; PARTITIONS]);
    a.client.send(2, &request).await;
    let target = queue.node.partitions.get_by_name("dlq.t", 0).expect("it is open");
    while target.high_watermark() < PARTITIONS as i64 {
        assert!(target.log_end_offset() - target.high_watermark() <= 1, "one batch takes all the memory");
        sleep(Duration::from_millis(1)).await;
    }
    queue.node.stop().await;
}
