//! Fetches of records that are only in the object store.

use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
use aquifer_runtime::{Clock, Random};
use aquifer_stream::StreamsConfig;
use bytes::Bytes;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::client::{batch, fetch};
use crate::node::{NOW_MS, Node, Setup};

#[tokio::test(start_paused = true)]
async fn an_unavailable_store_does_not_delay_the_cached_partitions_of_a_fetch() {
    let (clock, _) = Clock::simulated(NOW_MS);
    let store = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
    let (attached, _) = store.attach(&StoreOptions::default(), clock, Random::seeded(2));
    let streams =
        StreamsConfig { upload_age: Duration::from_secs(1), log_cache_bytes: 0, ..StreamsConfig::default() };
    let node = Node::start_as(Setup { store: Some(attached), streams, ..Setup::default() }).await;
    let mut client = node.client();
    for name in ["cold", "hot"] {
        client.create(name, 1).await;
    }
    client.produce("cold", batch(&["a"])).await;
    sleep(Duration::from_secs(10)).await;
    store.set_faults(StoreFaults { down: true, ..StoreFaults::default() });
    client.produce("hot", batch(&["b".repeat(2_000).as_str()])).await;

    let mut both = fetch(12, "cold", Uuid::nil(), 0);
    both.topics.extend(fetch(12, "hot", Uuid::nil(), 0).topics);
    // A long poll still returns the available records, and reads from the store leave space for them in the response.
    both.max_wait_ms = 20_000;
    both.max_bytes = 1_000;
    let began = Instant::now();
    let found = client.call(12, &both).await.responses;
    let [cold, hot] = &found[..] else { panic!("{found:?}") };
    assert_eq!((cold.partitions[0].error_code, cold.partitions[0].high_watermark), (0, 1));
    assert!(cold.partitions[0].records.as_ref().is_none_or(Bytes::is_empty));
    assert!(hot.partitions[0].records.as_ref().is_some_and(|records| !records.is_empty()));
    assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());

    store.set_faults(StoreFaults::default());
    while client.fetch("cold", 0).await.records.as_ref().is_none_or(Bytes::is_empty) {
        assert!(began.elapsed() < Duration::from_secs(60), "what the store has does not come back");
    }
    node.stop().await;
}
