//! A share group whose records are only in the object store.

use std::time::Duration;

use tokio::time::sleep;

use super::consumer::{Queue, acquired};
use crate::catching_up::{PARTITIONS, UPLOADS, setup, write_backlog};

#[tokio::test(start_paused = true)]
async fn the_partitions_of_a_member_share_requests_to_the_store() {
    let (setup, store) = setup(8 << 20);
    let mut queue = Queue::start_as(setup, PARTITIONS).await;
    write_backlog(&mut queue.admin).await;
    let (mut consumer, before, mut records) = (queue.consumer("a"), store.traffic().gets, 0);
    for _ in 0..6 {
        let request = consumer.request_for_all(&vec![Vec::new(); PARTITIONS as usize]);
        let response = consumer.client.call(2, &request).await;
        records += acquired(&response).iter().map(|(first, last, _)| last + 1 - first).sum::<i64>();
        sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(records, i64::from(PARTITIONS) * UPLOADS as i64);
    let gets = store.traffic().gets - before;
    assert!(gets <= 5 * UPLOADS, "{gets} GETs");
    queue.node.stop().await;
}
