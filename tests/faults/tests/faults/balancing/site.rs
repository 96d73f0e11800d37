//! A cluster that can grow and shrink, with a producer whose load is skewed.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use aquifer_harness::{Cluster, ClusterBuilder, Node, Script};
use futures::future::join_all;
use serde_json::Value;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

pub(crate) const TOPIC: &str = "orders";
/// This limit only catches hangs. It leaves time for the balancer's slow trigger, which takes up to three minutes.
pub(crate) const LIMIT: Duration = Duration::from_secs(240);
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A broker's written bytes divided by its share. The balancer tolerates 0.8 to 1.15 and also counts requests.
const BALANCED: RangeInclusive<f64> = 0.75..=1.2;
/// The load is measured over this time.
const WINDOW: Duration = Duration::from_secs(5);
pub(crate) const DEFAULT_WEIGHT: u32 = 100;
const SETTINGS: [(&str, &str); 4] = [
    ("wal.size", "64MiB"),
    ("wal.mirror.size", "128MiB"),
    ("store.offload.interval.ms", "2000"),
    // A broker that stutters on a busy machine must not be fenced.
    ("broker.session.timeout.ms", "10000"),
];

/// The value of `aquifer_topic_written_bytes_total` on each broker.
pub(crate) struct Counters {
    at: Instant,
    bytes: BTreeMap<u16, u64>,
}

pub(crate) struct Site {
    // The processes are dropped before their directory.
    cluster: Cluster,
    /// The weight of each broker that is in service.
    weights: BTreeMap<u16, u32>,
    producer: Script,
    _dir: TempDir,
}

impl Site {
    /// Starts brokers with the ids from 1, and creates the topic.
    pub(crate) async fn start(brokers: usize, partitions: usize) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let ids: Vec<u16> = (1..).take(brokers).collect();
        let cluster = ClusterBuilder::new(dir.path()).nodes(&ids).settings(&SETTINGS).start().await;
        let bootstrap = [1, 2, 3].map(|id| cluster.node(id).bootstrap()).join(",");
        let mut producer = Script::start("skewed.py", &[&bootstrap, TOPIC, &partitions.to_string()]).await;
        producer.expect("created", LIMIT).await;
        let weights = ids.into_iter().map(|id| (id, DEFAULT_WEIGHT)).collect();
        Self { cluster, weights, producer, _dir: dir }
    }

    /// Starts one more broker for each weight, concurrently.
    pub(crate) async fn add(&mut self, weights: &[u32]) {
        let first = self.weights.keys().last().map_or(1, |last| last + 1);
        let ids: Vec<u16> = (first..).take(weights.len()).collect();
        for (&id, &weight) in ids.iter().zip(weights) {
            let setting = (weight != DEFAULT_WEIGHT).then(|| ("broker.weight", weight.to_string()));
            self.cluster.add_broker(id, setting.as_slice());
            self.weights.insert(id, weight);
        }
        self.cluster.start_nodes(&ids).await;
        self.cluster.until_mirrored().await;
    }

    /// Decommissions a broker, and waits until its process has exited.
    pub(crate) async fn decommission(&mut self, id: u16) {
        let (node, seconds) = (id.to_string(), LIMIT.as_secs().to_string());
        let output = self.node(1).node_command(&["decommission", &node, "--timeout", &seconds]).await;
        assert!(output.contains("can be switched off"), "{output}");
        self.weights.remove(&id);
        let node = self.cluster.node_mut(id);
        let deadline = Instant::now() + LIMIT;
        while node.ended().is_none() {
            assert!(Instant::now() < deadline, "broker {id} does not exit:\n{}", node.log());
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(crate) fn node(&self, id: u16) -> &Node {
        self.cluster.node(id)
    }

    /// Sets the bytes per second that each partition receives.
    pub(crate) async fn produce(&mut self, rates: impl Iterator<Item = u32>) {
        let rates: Vec<_> = rates.map(|rate| rate.to_string()).collect();
        self.producer.tell(&format!("rates {}", rates.join(" "))).await;
    }

    /// The leader of each partition, or -1.
    pub(crate) async fn leaders(&mut self, topic: &str) -> Vec<i32> {
        self.producer.tell(&format!("leaders {topic}")).await;
        let leaders = self.producer.expect("leaders", LIMIT).await;
        leaders.split_whitespace().map(|node| node.parse().expect("a node id")).collect()
    }

    pub(crate) async fn counters(&self) -> Counters {
        let name = format!("aquifer_topic_written_bytes_total{{topic=\"{TOPIC}\"}} ");
        let read = async |id: u16| {
            let deadline = Instant::now() + LIMIT;
            loop {
                if let Some(page) = self.node(id).metrics().await {
                    let value = page.lines().find_map(|line| line.strip_prefix(&name));
                    return (id, value.map_or(0, |bytes| bytes.parse().expect("a number")));
                }
                assert!(Instant::now() < deadline, "broker {id} is unavailable:\n{}", self.node(id).log());
                sleep(POLL_INTERVAL).await;
            }
        };
        let bytes = join_all(self.weights.keys().map(|id| read(*id))).await.into_iter().collect();
        Counters { at: Instant::now(), bytes }
    }

    /// The bytes that each broker has received since `earlier`, divided by its share.
    pub(crate) async fn ratios_since(&self, earlier: &Counters) -> Vec<f64> {
        let now = self.counters().await;
        let written = |id: &u16| now.bytes[id].saturating_sub(earlier.bytes[id]) as f64;
        let total: f64 = self.weights.keys().map(written).sum();
        let weights: u32 = self.weights.values().sum();
        let per_weight = total.max(1.0) / f64::from(weights);
        self.weights.iter().map(|(id, weight)| written(id) / f64::from(*weight) / per_weight).collect()
    }

    /// Measures the ratios over the next window.
    pub(crate) async fn ratios(&self) -> Vec<f64> {
        let earlier = self.counters().await;
        sleep(WINDOW).await;
        self.ratios_since(&earlier).await
    }

    /// Waits until every broker receives its share. Returns the start of the first such window, and the ratios.
    pub(crate) async fn until_balanced(&self) -> (Instant, Vec<f64>) {
        let deadline = Instant::now() + LIMIT;
        let mut samples = Vec::new();
        loop {
            samples.push(self.counters().await);
            sleep(2 * POLL_INTERVAL).await;
            let Some(earlier) = samples.iter().rfind(|sample| sample.at.elapsed() >= WINDOW) else {
                continue;
            };
            let ratios = self.ratios_since(earlier).await;
            if is_balanced(&ratios) {
                return (earlier.at, ratios);
            }
            assert!(
                Instant::now() < deadline,
                "the load stays at {ratios:.2?}:\n{}",
                self.balance(&["status"]).await
            );
        }
    }

    /// The output of `aquifer balance`.
    pub(crate) async fn balance(&self, words: &[&str]) -> String {
        timeout(LIMIT, self.node(1).admin_command("balance", words)).await.expect("the command exits")
    }

    /// Waits until the JSON output of `aquifer balance status` meets a condition, and returns that output.
    pub(crate) async fn until_status(&self, goal: &str, condition: impl Fn(&Value) -> bool) -> Value {
        let deadline = Instant::now() + LIMIT;
        loop {
            // The command fails during an election.
            let output = self.balance(&["status", "--format", "json"]).await;
            let status: Value = serde_json::from_str(&output).unwrap_or_default();
            if status["brokers"].is_array() && condition(&status) {
                return status;
            }
            assert!(Instant::now() < deadline, "expected: {goal}\n{}", self.balance(&["status"]).await);
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Verifies that the topic has each record once and in order, and stops the nodes. Returns the number of records.
    pub(crate) async fn verify(mut self) -> String {
        self.producer.tell("enough").await;
        let records = self.producer.expect("verified", LIMIT).await;
        self.cluster.stop_all().await;
        records
    }
}

pub(crate) fn is_balanced(ratios: &[f64]) -> bool {
    ratios.iter().all(|ratio| BALANCED.contains(ratio))
}
