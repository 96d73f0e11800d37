//! Measures how long producers stall when nodes die, partitions move, or the quorum loses its leader.
//!
//! The result is the longest gap between acknowledgements, at 100 records per second and partition. It is
//! reported, not asserted.

use std::env;
use std::time::Duration;

use aquifer_faults::{Flow, HostCluster, Scale, Steady, Times, measured};
use aquifer_harness::{Role, Script, in_own_namespaces};
use aquifer_services::Artifact;
use tokio::time::sleep;

const STEADY: Flow = Flow { partitions: 6, written: 6, per_second: 100, fill_mib: 0 };
/// Acknowledgements of each partition after which an interruption is over.
const OVER: u32 = 50;
/// An additional wait, to catch a second interruption.
const AFTER: Duration = Duration::from_secs(1);
const LIMIT: Duration = Duration::from_secs(120);

fn rounds() -> u32 {
    aquifer_faults::rounds(3, 10)
}

/// A simultaneous failure of nodes.
#[derive(Clone, Copy, Debug)]
struct End {
    /// The number of nodes.
    nodes: usize,
    /// Whether the whole host fails. Otherwise only the process dies, and the kernel resets its connections.
    host: bool,
    /// Whether the quorum's leader is among the nodes.
    leads_quorum: bool,
}

impl End {
    const PROCESS: Self = Self { nodes: 1, host: false, leads_quorum: false };

    /// Chooses the nodes: partition leaders first, and other nodes if there are too few leaders.
    fn of(self, partitions: &[u16], quorum: u16, all: impl Iterator<Item = u16>) -> Vec<u16> {
        let mut nodes: Vec<u16> = self.leads_quorum.then_some(quorum).into_iter().collect();
        for node in partitions.iter().copied().chain(all).filter(|node| *node != quorum) {
            if nodes.len() < self.nodes && !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        assert_eq!(nodes.len(), self.nodes, "what is measured is what is said");
        nodes
    }

    /// Measures the stall of the partitions that these nodes led, and of the other partitions.
    async fn measure(self, cluster: &mut HostCluster, steady: &mut Steady) -> [Option<Duration>; 2] {
        cluster.until_ready().await;
        cluster.until_copies(3).await;
        let leaders = steady.leaders().await;
        let gone = self.of(&leaders, cluster.quorum_leader().await, cluster.nodes());
        steady.mark().await;
        for &node in &gone {
            if self.host {
                cluster.network().cut(node);
            }
            cluster.kill(node);
        }
        let gaps = gaps(steady).await;
        for &node in &gone {
            if self.host {
                cluster.network().join(node);
            }
            cluster.launch(node);
        }
        [true, false].map(|led| {
            let gaps = gaps.iter().zip(&leaders).filter(|(_, leader)| gone.contains(leader) == led);
            gaps.map(|(gap, _)| *gap).max()
        })
    }
}

/// Waits until the interruption is over, and returns the gap of each partition.
async fn gaps(steady: &mut Steady) -> Vec<Duration> {
    steady.flows(OVER).await;
    sleep(AFTER).await;
    steady.gaps().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, MinIO and librdkafka"]
async fn how_long_producers_wait_when_nodes_die() {
    let Some(dir) = in_own_namespaces(&env::temp_dir()) else { return };
    let mut cluster = HostCluster::start(&dir, &[Role::Both; 5]).await;
    let bootstrap = cluster.bootstrap();
    let mut steady = Steady::start(&bootstrap, "steady", STEADY).await;
    let events = [
        ("a process", End::PROCESS),
        ("two processes at once", End { nodes: 2, ..End::PROCESS }),
        ("a process that leads the quorum too", End { leads_quorum: true, ..End::PROCESS }),
        ("a host", End { host: true, ..End::PROCESS }),
    ];
    for (what, end) in events {
        let (mut own, mut others) = (Times::default(), Times::default());
        for _ in 0..rounds() {
            let [led, not_led] = end.measure(&mut cluster, &mut steady).await;
            own.extend(led);
            others.extend(not_led);
        }
        measured(&format!("produce after the death of {what}: {own}; partitions that others led: {others}"));
    }
    steady.end().await;
    cluster.stop().await;
}

/// The size of the large partition that is moved.
fn large_mib() -> u32 {
    Scale::chosen().of(64, 10_240)
}

/// The partitions for a mass move. librdkafka sends a separate request for each partition, so writing to a
/// thousand partitions would measure the client.
fn many() -> Flow {
    Flow { partitions: Scale::chosen().of(50, 1_000), written: 50, per_second: 20, fill_mib: 0 }
}

/// Once records flow, moves all partitions of a topic to the next broker. Returns the gaps.
async fn move_all(reassign: &mut Script, steady: &mut Steady, topic: &str) -> Vec<Duration> {
    steady.flows(OVER).await;
    let leader = steady.leaders().await[0];
    let next = if leader == 6 { 4 } else { leader + 1 };
    steady.mark().await;
    reassign.tell(&format!("{topic} {next}")).await;
    reassign.expect("moved", LIMIT).await;
    gaps(steady).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, MinIO, kafka-python and librdkafka"]
async fn how_long_producers_wait_for_moves_and_without_the_quorums_leader() {
    let Some(dir) = in_own_namespaces(&env::temp_dir()) else { return };
    let [controller, broker] = [Role::Controller, Role::Broker];
    let roles = [controller, controller, controller, broker, broker, broker];
    let mut cluster = HostCluster::start(&dir, &roles).await;
    cluster.until_copies(3).await;
    let bootstrap = cluster.bootstrap();

    let mut reassign = Script::start_with(Artifact::Clients, "reassign.py", &[&bootstrap]).await;
    for (topic, mib) in [("small", 1), ("large", large_mib())] {
        let one = Flow { partitions: 1, written: 1, fill_mib: mib, ..STEADY };
        let mut steady = Steady::start(&bootstrap, topic, one).await;
        let mut times = Times::default();
        for _ in 0..rounds() {
            times.extend(move_all(&mut reassign, &mut steady, topic).await);
        }
        steady.end().await;
        measured(&format!("produce during the move of a partition of {mib} MiB: {times}"));
    }
    let mut steady = Steady::start(&bootstrap, "many", many()).await;
    // Gather the partitions on one broker, so that all of them move in later rounds.
    move_all(&mut reassign, &mut steady, "many").await;
    let mut times = Times::default();
    for _ in 0..rounds() {
        times.extend(move_all(&mut reassign, &mut steady, "many").await);
    }
    steady.end().await;
    let Flow { partitions, written, per_second, .. } = many();
    measured(&format!(
        "produce during the move of {partitions} partitions at once, with {per_second} records a second to {written} of them: {times}"
    ));
    reassign.tell("enough").await;

    let mut steady = Steady::start(&bootstrap, "steady", STEADY).await;
    let (mut undisturbed, mut times) = (Times::default(), Times::default());
    for _ in 0..rounds() {
        cluster.until_ready().await;
        steady.mark().await;
        undisturbed.extend(gaps(&mut steady).await.into_iter().max());
        let leader = cluster.quorum_leader().await;
        steady.mark().await;
        cluster.kill(leader);
        times.extend(gaps(&mut steady).await.into_iter().max());
        let _next = cluster.quorum_leader().await;
        cluster.launch(leader);
    }
    steady.end().await;
    cluster.stop().await;
    measured(&format!(
        "produce after the loss of the quorum's leader: {times}; when nothing happens: {undisturbed}"
    ));
}
