//! Producers without idempotence, whose later batches would overtake the retry of a rejected batch.

use std::time::Duration;

use aquifer_objects::{SimulatedStore, StoreFaults, StoreOptions};
use aquifer_runtime::{Clock, Random};
use aquifer_stream::StreamsConfig;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::messages::ProduceRequest;
use tokio::time::{Instant, sleep};

use crate::client::{batch, produce};
use crate::node::{NOW_MS, Node, Setup};

#[tokio::test(start_paused = true)]
async fn a_full_wal_rejects_batches_only_shortly_before_their_requests_time_out() {
    for (outage_s, expected) in [(15, 0), (40, Code::RequestTimedOut.code())] {
        let (clock, _) = Clock::simulated(NOW_MS);
        let store = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        let options = StoreOptions { time_limit: Duration::from_secs(1), ..StoreOptions::default() };
        let (attached, _) = store.attach(&options, clock, Random::seeded(2));
        let streams = StreamsConfig { unoffloaded_max_bytes: 1 << 20, ..StreamsConfig::default() };
        let node = Node::start_as(Setup { store: Some(attached), streams, ..Setup::default() }).await;
        let mut client = node.client_over(4 << 20);
        let request = produce(13, "t", client.create("t", 1).await, 0, -1, batch(&[&"z".repeat(600_000)]));
        store.set_faults(StoreFaults { down: true, ..StoreFaults::default() });
        client.call(13, &request).await;
        let producing = async {
            let (began, mut sent) = (Instant::now(), Vec::new());
            for _ in 0..5 {
                sent.push(client.send(13, &request).await);
            }
            for id in sent {
                let response = client.receive::<ProduceRequest>(13, id).await;
                assert_eq!(response.responses[0].partition_responses[0].error_code, expected);
            }
            assert!((15..30).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        };
        let recovering = async {
            sleep(Duration::from_secs(outage_s)).await;
            store.set_faults(StoreFaults::default());
        };
        tokio::join!(producing, recovering);
        node.stop().await;
    }
}
