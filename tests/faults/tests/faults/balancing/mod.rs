//! The balancer with real processes: hot partitions, scaling out and in, and a broker that stutters.
//!
//! The load is what the brokers export as metrics, not what the balancer reports. Durations are printed, not asserted.
//! The number of moves depends on how evenly a busy host runs the producer, so the simulation's scenario `Steps` limits that number.

mod site;

use std::time::Duration;

use aquifer_faults::measured;
use aquifer_harness::Node;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use self::site::{DEFAULT_WEIGHT, LIMIT, POLL_INTERVAL, Site, TOPIC, is_balanced};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A broker's entry in the output of `aquifer balance status`.
fn broker(status: &Value, id: u16) -> &Value {
    let mut brokers = status["brokers"].as_array().into_iter().flatten();
    brokers.find(|broker| broker["node"] == id).unwrap_or(&Value::Null)
}

fn recent_moves(status: &Value) -> impl Iterator<Item = &Value> {
    status["recent_moves"].as_array().into_iter().flatten()
}

fn seconds(from: Instant, to: Instant) -> u64 {
    to.saturating_duration_since(from).as_secs()
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn hot_partitions_are_spread_and_then_stay() {
    /// Longer than two of the balancer's 10 s observation periods.
    const REST: Duration = Duration::from_secs(25);
    let mut site = Site::start(3, 12).await;
    let (initial, coordinators) = (site.leaders(TOPIC).await, site.leaders(OFFSETS_TOPIC).await);
    assert_eq!(initial.iter().filter(|leader| **leader == initial[0]).count(), 4, "{initial:?}");
    assert!(!coordinators.is_empty(), "the offsets topic exists");

    // One broker receives 2.16 times its share, and two moves reduce that to 1.08. With four partitions on each broker, the
    // best result is 1.29.
    let start = Instant::now();
    site.produce(initial.iter().map(|leader| if *leader == initial[0] { 90_000 } else { 17_500 })).await;
    let before = site.ratios().await;
    assert!(!is_balanced(&before), "the load must be uneven at first: {before:.2?}");
    site.until_balanced().await;

    // The load can count as balanced before the last move.
    let deadline = Instant::now() + LIMIT;
    let (balanced_at, balanced, after) = loop {
        let (leaders, counters, since) = (site.leaders(TOPIC).await, site.counters().await, Instant::now());
        let mut is_at_rest = true;
        while is_at_rest && since.elapsed() < REST {
            sleep(POLL_INTERVAL).await;
            is_at_rest = site.leaders(TOPIC).await == leaders;
        }
        let ratios = site.ratios_since(&counters).await;
        if is_at_rest && is_balanced(&ratios) {
            break (since, leaders, ratios);
        }
        assert!(
            Instant::now() < deadline,
            "the load does not settle: {ratios:.2?}\n{}",
            site.balance(&["status"]).await
        );
    };
    assert_eq!(site.leaders(OFFSETS_TOPIC).await, coordinators, "internal topics do not move for load");
    let moved = initial.iter().zip(&balanced).filter(|(before, after)| before != after).count();

    let records = site.verify().await;
    measured(&format!(
        "hot partitions: from {before:.2?} to {after:.2?} of a share after {} s, by {moved} moves; {records} records verified",
        seconds(start, balanced_at)
    ));
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn new_brokers_take_their_share_of_traffic_and_mirroring_and_give_it_back() {
    const PARTITIONS: usize = 36;
    const ADDED: [u16; 3] = [4, 5, 6];
    let mut site = Site::start(3, PARTITIONS).await;
    site.produce((0..PARTITIONS).map(|index| if index % 4 == 0 { 90_000 } else { 22_000 })).await;
    site.until_balanced().await;

    site.add(&[DEFAULT_WEIGHT, DEFAULT_WEIGHT, 2 * DEFAULT_WEIGHT]).await;
    let joined_at = Instant::now();
    let mirroring = async {
        let mirrors = |status: &Value, id| broker(status, id)["mirrored_brokers"].as_u64() > Some(0);
        let all_mirror = |status: &Value| ADDED.iter().all(|id| mirrors(status, *id));
        (site.until_status("each new broker is a mirror", all_mirror).await, Instant::now())
    };
    let ((grown_at, grown), (status, mirroring_at)) = tokio::join!(site.until_balanced(), mirroring);
    assert_eq!(broker(&status, 6)["weight"], 2 * DEFAULT_WEIGHT, "{status}");

    let leaving_at = Instant::now();
    for id in ADDED {
        site.decommission(id).await;
    }
    let (shrunk_at, shrunk) = site.until_balanced().await;

    let records = site.verify().await;
    measured(&format!(
        "from 3 to 6 brokers, one of double weight: {grown:.2?} of a share after {} s, all are mirrors after {} s; back to 3: \
         {shrunk:.2?} after {} s; {records} records verified",
        seconds(joined_at, grown_at),
        seconds(joined_at, mirroring_at),
        seconds(leaving_at, shrunk_at)
    ));
}

/// Pauses a node for 80 % of the time until `work` completes, as a CPU quota does. No pause is long enough for a segment roll.
async fn while_stuttering<T>(node: &Node, work: impl Future<Output = T>) -> T {
    let stutter = async {
        loop {
            node.freeze();
            sleep(Duration::from_millis(80)).await;
            node.thaw();
            sleep(Duration::from_millis(20)).await;
        }
    };
    let result = tokio::select! {
        result = work => result,
        () = stutter => unreachable!("the loop does not end"),
    };
    node.thaw();
    result
}

#[tokio::test]
#[ignore = "needs librdkafka"]
async fn a_stuttering_broker_is_reported_and_emptied_and_gets_load_again_after_it_recovers() {
    const PARTITIONS: usize = 16;
    /// This node is not a controller.
    const SICK: u16 = 4;
    let mut site = Site::start(4, PARTITIONS).await;
    site.produce([40_000; PARTITIONS].into_iter()).await;
    site.until_balanced().await;

    let start = Instant::now();
    let (marked_at, emptied_at) = while_stuttering(site.node(SICK), async {
        site.until_status("the broker is degraded", |status| broker(status, SICK)["degraded"].is_string())
            .await;
        let marked_at = Instant::now();
        let status =
            site.until_status("the broker is empty", |status| broker(status, SICK)["partitions"] == 0).await;
        let emptied_at = Instant::now();
        assert!((1..SICK).all(|id| broker(&status, id)["degraded"].is_null()), "{status}");
        assert!(
            recent_moves(&status).any(|moved| moved["reason"] == "degraded" && moved["from"] == SICK),
            "{status}"
        );
        let ratios = site.ratios().await;
        assert!(
            ratios[usize::from(SICK) - 1] < 0.1,
            "the degraded broker still receives records: {ratios:.2?}"
        );
        let report = site.balance(&["status"]).await;
        assert!(report.contains("degraded"), "{report}");
        (marked_at, emptied_at)
    })
    .await;

    let recovered_at = Instant::now();
    let (balanced_at, ratios) = site.until_balanced().await;
    site.until_status("the broker is healthy", |status| broker(status, SICK)["degraded"].is_null()).await;

    let records = site.verify().await;
    measured(&format!(
        "a stuttering broker: degraded after {} s, empty after {} s; {ratios:.2?} of a share {} s after it recovered; {records} \
         records verified",
        seconds(start, marked_at),
        seconds(start, emptied_at),
        seconds(recovered_at, balanced_at)
    ));
}
