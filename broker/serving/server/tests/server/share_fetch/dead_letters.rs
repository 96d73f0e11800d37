//! Dead-letter topics.

use std::time::Duration;

use aquifer_image::ConfigResource;
use aquifer_record::{Batches, Record, Records};
use aquifer_share_state::{DeliveryState, StateBatch, StateWrite};
use tokio::time::sleep;

use super::consumer::{Queue, REJECT, RELEASE};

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
    const ENABLE: &str = "errors.deadletterqueue.group.enable";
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
