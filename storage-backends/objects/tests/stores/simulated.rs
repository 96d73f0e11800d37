//! Tests that need the simulated store.

use std::time::Duration;

use aquifer_objects::{
    Effect, ErrorKind, RetryLimits, SimulatedStore, StoreFaults, StoreLatency, StoreOptions,
};
use aquifer_runtime::{Clock, Random};
use bytes::Bytes;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

fn store(faults: StoreFaults) -> SimulatedStore {
    SimulatedStore::new(5, faults, Clock::simulated(1_000).0)
}

fn once() -> StoreOptions {
    let retry = RetryLimits { attempts: 1, ..RetryLimits::default() };
    StoreOptions { retry, ..StoreOptions::default() }
}

#[tokio::test(start_paused = true)]
async fn a_put_that_timed_out_still_takes_effect() {
    let simulated = store(StoreFaults { latency_ms: 60_000, ..StoreFaults::default() });
    let (store, _) = simulated.attach(&once(), Clock::system(), Random::seeded(1));
    let mut late = 0;
    for key in ["a", "b", "c", "d", "e", "f"] {
        match store.put_new(key, vec![Bytes::from_static(b"x")]).await {
            Ok(()) => {}
            Err(error) => {
                assert_eq!((error.kind, error.effect), (ErrorKind::Timeout, Effect::Unknown), "{error}");
                late += 1;
            }
        }
    }
    assert!((1..6).contains(&late), "{late}");
    sleep(Duration::from_secs(60)).await;
    assert_eq!(simulated.objects().len(), 6);
}

#[tokio::test(start_paused = true)]
async fn requests_of_a_killed_process_do_not_reach_the_store() {
    let simulated = store(StoreFaults { latency_ms: 10, ..StoreFaults::default() });
    let (store, process) = simulated.attach(&once(), Clock::system(), Random::seeded(1));
    simulated.kill(process);
    store.put_new("a", vec![Bytes::from_static(b"x")]).await.expect_err("nobody answers");
    assert!(simulated.objects().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_request_hangs_during_an_outage_and_succeeds_after_it() {
    let simulated = store(StoreFaults { down: true, ..StoreFaults::default() });
    let (store, _) = simulated.attach(&StoreOptions::default(), Clock::system(), Random::seeded(1));
    let put = store.put_new("a", vec![Bytes::from_static(b"x")]);
    tokio::pin!(put);
    timeout(Duration::from_secs(5), &mut put).await.expect_err("nobody answers");
    simulated.set_faults(StoreFaults::default());
    put.await.expect("a later attempt arrives");
}

const LATENCY: StoreLatency =
    StoreLatency { get: Duration::from_millis(10), put: Duration::from_millis(500) };
/// The tests of background uploads scale the default parts and budgets down by this factor.
const SCALE: usize = 1024;

fn scaled_down() -> StoreOptions {
    let defaults = StoreOptions::default();
    StoreOptions {
        part_bytes: defaults.part_bytes / SCALE,
        upload_bytes_in_flight: defaults.upload_bytes_in_flight / SCALE,
        background_upload_bytes_in_flight: defaults.background_upload_bytes_in_flight / SCALE,
        ..defaults
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_has_one_latency_and_does_not_time_out_while_idle() {
    let simulated = store(StoreFaults::default());
    let (store, _) = simulated.attach(&once(), Clock::system(), Random::seeded(1));
    store.put_new("a", vec![vec![7; 4 << 20].into()]).await.expect("it is new");
    simulated.set_latency(LATENCY);
    let (mut download, start) = (store.download("a", 0..4 << 20), Instant::now());
    for _ in 0..3 {
        download.read(1 << 20).await.expect("it is there");
        assert_eq!(store.metrics().download_bytes_in_flight, 0);
        sleep(Duration::from_secs(120)).await;
    }
    assert_eq!(start.elapsed(), Duration::from_secs(360) + LATENCY.get);
    assert_eq!((simulated.traffic().gets, simulated.traffic().read_bytes), (1, 3 << 20));

    simulated.set_faults(StoreFaults { down: true, ..StoreFaults::default() });
    assert_eq!(download.read(1 << 20).await.expect_err("the store is down").kind, ErrorKind::Timeout);
    simulated.set_faults(StoreFaults::default());
    assert_eq!(download.read(1 << 20).await.expect("it resumes").len(), 1 << 20);
}

#[tokio::test(start_paused = true)]
async fn background_uploads_reach_250_mb_per_second_and_do_not_delay_other_uploads() {
    for uploads in [1, 8] {
        let simulated = store(StoreFaults::default());
        simulated.set_latency(LATENCY);
        let (store, _) = simulated.attach(&scaled_down(), Clock::system(), Random::seeded(1));
        let (store, bytes, start) = (&store, (1 << 30) / SCALE, Instant::now());
        let background = join_all((0..uploads).map(|number| async move {
            let key = format!("merged/{number}");
            let mut upload = store.background_upload(&key, bytes as u64).await.expect("it begins");
            for _ in 0..bytes / 512 {
                upload.write(Bytes::from_static(&[7; 512])).await.expect("it is taken");
            }
            upload.finish().await.expect("it is new");
        }));
        let foreground = async {
            sleep(Duration::from_secs(1)).await;
            store.put_new("fresh", vec![vec![7; (32 << 20) / SCALE].into()]).await.expect("it is new");
            assert_eq!(start.elapsed(), Duration::from_secs(1) + LATENCY.put);
        };
        tokio::join!(background, foreground);
        let rate = (uploads * bytes * SCALE) as f64 / start.elapsed().as_secs_f64();
        assert!((250e6..270e6).contains(&rate), "{uploads} uploads: {rate}");
        assert_eq!(simulated.traffic().written_bytes, (uploads * bytes + (32 << 20) / SCALE) as u64);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_does_not_wait_for_the_budget_that_its_own_parts_hold() {
    let simulated = store(StoreFaults::default());
    simulated.set_latency(LATENCY);
    let options = StoreOptions { upload_bytes_in_flight: 1024, ..scaled_down() };
    let (store, _) = simulated.attach(&options, Clock::system(), Random::seeded(1));
    let mut upload = store.upload("a", 0).await.expect("it begins");
    let write = upload.write(Bytes::from(vec![7; 4 * options.part_bytes]));
    timeout(Duration::from_secs(10), write).await.expect("no deadlock").expect("it is taken");
    upload.finish().await.expect("it is new");
}
