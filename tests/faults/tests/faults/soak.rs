//! Twelve nodes run for a long time under a light load, while nodes are killed and partitions move.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_faults::{Flow, Scale, Steady, Times, asked, measured};
use aquifer_harness::{Cluster, memory_mib, until_metric};
use tokio::time::{Instant, sleep, sleep_until};

use crate::recovery::clients::Bank;
use crate::recovery::cluster::{LIMIT, settings, start_cluster};

/// These nodes are never killed, so that a leak shows in their memory. The first one is a controller.
const SURVIVORS: [u16; 5] = [1, 4, 5, 6, 7];
const VICTIMS: [u16; 7] = [8, 2, 9, 10, 3, 11, 12];
/// In each round, one partition of the next of these topics moves to the node that is then killed.
const MOVED: [&str; 4] = ["ledger", "__transaction_state", "orders", "__consumer_offsets"];
const ROUND: Duration = Duration::from_secs(30);
/// Retention, merges and deletions need this many rounds to reach their steady state.
const WARM_UP_ROUNDS: usize = 10;
/// Adds ranges on every broker, which then expire.
const WIDE: Flow = Flow { partitions: 12, written: 12, per_second: 1, fill_mib: 0 };
/// Measures the interruptions, which include up to 100 ms between two records.
const PROBE: Flow = Flow { partitions: 1, written: 1, per_second: 10, fill_mib: 0 };

/// With these sizes and times, a light load fills the caches, and a record passes through its whole life within minutes.
const SETTINGS: [(&str, &str); 10] = [
    ("wal.size", "64MiB"),
    ("wal.mirror.size", "128MiB"),
    ("wal.retain.after.offload.ms", "0"),
    ("cache.log.bytes", "1MiB"),
    ("cache.block.bytes", "8MiB"),
    ("store.offload.interval.ms", "5000"),
    ("store.merge.min.uploads", "4"),
    ("store.merge.age.ms", "30000"),
    ("store.delete.delay.ms", "10000"),
    ("log.retention.check.interval.ms", "10000"),
];

/// The value of each quantity at the end of each round.
#[derive(Default)]
struct Samples(BTreeMap<String, Vec<u64>>);

impl Samples {
    async fn take(&mut self, cluster: &Cluster) {
        for name in ["aquifer_metadata_ranges", "aquifer_metadata_objects"] {
            let value = until_metric(cluster.node(1), name, LIMIT, |_| true).await;
            self.0.entry(name.to_owned()).or_default().push(value);
        }
        for id in SURVIVORS {
            self.0.entry(format!("MiB of node {id}")).or_default().push(memory_mib(cluster.node(id).id()).0);
        }
    }

    fn report(&self) {
        for (name, values) in &self.0 {
            measured(&format!("soak: {name}: {values:?}"));
        }
    }

    /// Compares the last third of the run with the second third. A quantity that grows steadily from zero would be 67 % larger.
    fn check_level(&self) {
        for (name, values) in &self.0 {
            let third = values.len() / 3;
            if third < WARM_UP_ROUNDS {
                return measured("soak: the run is too short to check that memory and metadata stay level");
            }
            let sums: Vec<u64> = values.rchunks(third).map(|part| part.iter().sum()).collect();
            assert!(sums[0] * 100 <= sums[1] * 120, "{name} grew by more than 20 %: {values:?}");
        }
    }
}

/// The longest time between two acknowledgements since the last call.
async fn interruption(probe: &mut Steady) -> Vec<Duration> {
    // An acknowledgement that was already on its way does not end the interruption.
    probe.flows(PROBE.per_second).await;
    let gaps = probe.gaps().await;
    probe.mark().await;
    gaps
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Kafka Streams and librdkafka"]
async fn twelve_nodes_keep_a_ledger_and_their_size_through_kills_and_moves() {
    let minutes = asked("AQUIFER_SOAK_MINUTES").unwrap_or_else(|| Scale::chosen().of(1, 15));
    assert!(minutes > 0, "AQUIFER_SOAK_MINUTES must be at least 1");
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = start_cluster(dir.path(), &Vec::from_iter(1..=12), &settings(&SETTINGS)).await;
    let mut bank = Bank::open(&cluster).await;
    let mut wide = Steady::start(&cluster.bootstrap(), "wide", WIDE).await;
    let mut probe = Steady::start(&cluster.bootstrap(), "probe", PROBE).await;
    cluster.client("config alter topic wide --set retention.ms=120000").await;
    bank.run().await;

    let (mut moves, mut takeovers, mut samples) = (Times::default(), Times::default(), Samples::default());
    for round in 0..(60 * minutes / ROUND.as_secs()) as usize {
        let (end, victim) = (Instant::now() + ROUND, VICTIMS[round % VICTIMS.len()]);
        probe.mark().await;
        let (topic, index) = (MOVED[round % MOVED.len()], round / MOVED.len() % 4);
        cluster.client(&format!("partition move probe {topic}:{index} --to {victim} --execute")).await;
        let moved = interruption(&mut probe).await;
        cluster.kill(&[victim]);
        let taken_over = interruption(&mut probe).await;
        measured(&format!("soak: round {round}, node {victim}: move {moved:?}, takeover {taken_over:?}"));
        moves.extend(moved);
        takeovers.extend(taken_over);
        sleep(ROUND / 10).await;
        cluster.start_nodes(&[victim]).await;
        bank.run().await;
        wide.flows(1).await;
        sleep_until(end).await;
        cluster.until_mirrored().await;
        samples.take(&cluster).await;
        let point_age =
            until_metric(cluster.node(1), "aquifer_restore_point_age_seconds", LIMIT, |_| true).await;
        assert!(point_age < LIMIT.as_secs(), "the newest restore point is {point_age} s old");
    }
    measured(&format!("soak: a producer waited for moves: {moves}; for takeovers: {takeovers}"));
    samples.report();
    wide.end().await;
    probe.end().await;
    measured(&format!("soak: {}; peak memory {:?} MiB", bank.audit().await, cluster.peaks_mib()));
    cluster.run(1, "store verify --checksums").await.success();
    samples.check_level();
}
