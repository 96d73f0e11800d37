//! Share groups after the deletion of their state topic.

use std::time::Duration;

use aquifer_image::{DeleteTopic, SHARE_STATE_TOPIC};
use tokio::time::sleep;

use super::consumer::Queue;
use crate::node::NOW_MS;

#[tokio::test(start_paused = true)]
async fn a_fetch_names_the_remedy_for_a_deleted_state_topic_and_a_reset_recovers() {
    let mut queue = Queue::start().await;
    queue.produce(2).await;
    assert_eq!(queue.consumer("a").fetch(1).await, [(0, 0, 1)]);
    let id = queue.node.metadata.image().topic_by_name(SHARE_STATE_TOPIC).expect("it was created").id;
    queue.node.metadata.propose(DeleteTopic { id, now_ms: NOW_MS }).await.expect("the topic exists");
    // The expired lock cannot be stored, which closes the share partition.
    sleep(Duration::from_secs(60)).await;

    let mut b = queue.consumer("b");
    let waiting = b.begin_waiting(&[]).await;
    let partition = b.end_waiting(waiting).await.responses.remove(0).partitions.remove(0);
    let message = partition.error_message.as_deref().unwrap_or_default();
    assert!(message.contains("aquifer group reset"), "{partition:?}");

    queue.reset(2, 0).await;
    assert_eq!(queue.consumer("c").fetch(2).await, [(0, 1, 1)]);
    queue.node.stop().await;
}
