//! Clusters with one host per node, under repeated crashes, hangs, network partitions and full disks.
//!
//! The producers' histories are compared with the records that are read afterwards.

use std::env;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aquifer_faults::{ClusterFault, Faults, HostCluster, Kept, Load, Network, Place, Times, measured, seed};
use aquifer_harness::{Role, Script, in_own_namespaces};
use tokio::time::Instant;

/// After this many rounds, all records are verified and new topics are started.
const ROUNDS_A_TOPIC: u32 = 30;
const PARTITIONS: &str = "6";
/// The number of records that each partition must accept after a fault has ended.
const RECORDS_AFTER: u64 = 20;
/// How long a cluster may need to serve everything again once a fault has ended.
const SERVES_AGAIN: Duration = Duration::from_secs(120);

fn rounds() -> u32 {
    aquifer_faults::rounds(9, 60)
}

/// Producers of both kinds on topics of their own, and a group that commits.
struct Clients {
    idempotent: Load,
    plain: Load,
    group: Script,
}

impl Clients {
    async fn start(dir: &Path, bootstrap: &str, number: u32) -> Self {
        let load = async |kind: &str| {
            let (topic, kind) = (format!("{kind}-{number}"), format!("kind={kind}"));
            let partitions = format!("partitions={PARTITIONS}");
            Load::start(dir, bootstrap, &topic, &[&kind, &partitions, "burst=6", "pace_ms=20"]).await
        };
        let (mut idempotent, mut plain) = (load("idempotent").await, load("plain").await);
        for load in [&mut idempotent, &mut plain] {
            load.run_everywhere(RECORDS_AFTER).await;
        }
        let (topic, group) = (format!("plain-{number}"), format!("group-{number}"));
        let arguments = [bootstrap, &topic, PARTITIONS, &group];
        Self { idempotent, plain, group: Script::start("commit.py", &arguments).await }
    }

    /// Waits until all nodes are ready and both producers progress in every partition. Returns the elapsed
    /// time.
    async fn until_serving(&mut self, cluster: &mut HostCluster) -> Duration {
        let start = Instant::now();
        cluster.until_ready().await;
        self.produce_everywhere(cluster).await;
        let served = start.elapsed();
        // A later commit would hide a lost commit, so check after each fault, once all nodes are healthy.
        self.group.tell("look").await;
        self.group.expect("looked", SERVES_AGAIN).await;
        served
    }

    /// Waits until both producers make progress in every partition.
    async fn produce_everywhere(&mut self, cluster: &mut HostCluster) {
        let going_on = async {
            for load in [&mut self.idempotent, &mut self.plain] {
                load.run_everywhere(RECORDS_AFTER).await;
            }
        };
        let well = tokio::select! {
            () = going_on => true,
            () = cluster.supervise(SERVES_AGAIN) => false,
        };
        assert!(well, "producers do not go on within {SERVES_AGAIN:?}:\n{}", cluster.logs());
    }

    /// Stops the clients, and verifies their acknowledgements. Returns each producer's record count, and the
    /// number of commits.
    async fn judge(mut self, dir: &Path) -> [usize; 3] {
        let mut counted = [0; 3];
        for (load, count) in [&mut self.idempotent, &mut self.plain].into_iter().zip(&mut counted) {
            let said = load.stop().await;
            let history = load.check(dir, Kept::All).await;
            assert_eq!(history.failed(), 0, "no record may fail: {said}");
            *count = history.acknowledged();
        }
        self.group.tell("stop").await;
        self.group.expect("stopped", SERVES_AGAIN).await;
        self.group.tell("check").await;
        let checked = self.group.expect("checked", SERVES_AGAIN).await;
        counted[2] = checked.split(' ').next().and_then(|count| count.parse().ok()).expect("it counts");
        counted
    }
}

async fn survives(nodes: u16) {
    let Some(dir) = in_own_namespaces(&env::temp_dir()) else { return };
    let roles = vec![Role::Both; usize::from(nodes)];
    let mut cluster = HostCluster::start(&dir, &roles).await;
    let bootstrap = cluster.bootstrap();
    let (seed, mut number, mut counted) = (seed(), 0, [0; 3]);
    let mut faults = Faults::seeded(seed, nodes);
    let mut times = Times::default();
    while number < rounds() {
        let mut clients = Clients::start(&dir, &bootstrap, number).await;
        for (fault, lasts) in faults.by_ref().take((rounds() - number).min(ROUNDS_A_TOPIC) as usize) {
            number += 1;
            tell(&format!(
                "{nodes} hosts, seed {seed}, round {number}: {fault} for {:.1} s",
                lasts.as_secs_f64()
            ));
            fault.begin(&mut cluster);
            cluster.supervise(lasts).await;
            if matches!(fault, ClusterFault::SilentDisk(_)) {
                // Producers must not wait for a disk that may hang forever.
                clients.produce_everywhere(&mut cluster).await;
            }
            fault.end(&mut cluster);
            let took = clients.until_serving(&mut cluster).await;
            tell(&format!("served again {:.1} s after", took.as_secs_f64()));
            times.add(took);
        }
        let found = clients.judge(&dir).await;
        counted.iter_mut().zip(found).for_each(|(all, more)| *all += more);
    }
    let returns = cluster.returns();
    cluster.stop().await;
    let [idempotent, plain, commits] = counted;
    measured(&format!(
        "cluster of {nodes}: {number} faults (seed {seed}), {idempotent} records of idempotent producers acknowledged and \
         there once and in order, {plain} of plain ones there, {commits} commits; nodes that ended by themselves came back \
         {returns} times; everything served again after the fault: {times}"
    ));
}

#[expect(clippy::print_stderr, reason = "where a test stands, for who waits or looks for a cause")]
fn tell(what: &str) {
    eprintln!("{what}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, MinIO and librdkafka"]
async fn three_hosts_lose_nothing_under_random_faults() {
    survives(3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, MinIO and librdkafka"]
async fn five_hosts_lose_nothing_under_random_faults() {
    survives(5).await;
}

/// Checks the fault injection itself: ineffective network faults would make the other tests meaningless.
#[test]
#[ignore = "needs root and iproute2"]
fn network_faults_cut_only_the_specified_routes() {
    if in_own_namespaces(&env::temp_dir()).is_none() {
        return;
    }
    let network = Network::build(2);
    let ours = TcpListener::bind((Place::Outside.address(), 0)).expect("a port on the bridge");
    let port = ours.local_addr().expect("it is bound").port();
    // Connections are made by the kernel's backlog; nobody needs to accept them.
    let reaches = |host: u16| {
        let connect = format!("exec 3<>/dev/tcp/{}/{port}", Place::Outside.address());
        let mut command = Command::new("timeout");
        command.args(["1", "bash", "-c", &connect]);
        network.on(host, &command).output().expect("nsenter starts").status.success()
    };
    // A link that has come up asks for its neighbour's address first.
    let reaches_again = |host: u16| (0..10).any(|_| reaches(host));
    let [first, outside] = [Place::Host(1), Place::Outside];
    assert!(reaches(1) && reaches(2), "all is well at first");
    network.mute(first, outside);
    assert!(!reaches(1), "what the host says is lost");
    assert!(reaches(2), "what another one says is not");
    network.unmute(first, outside);
    assert!(reaches_again(1));
    network.mute(outside, first);
    assert!(!reaches(1), "the answer is lost");
    network.unmute(outside, first);
    network.mute(first, Place::Host(2));
    assert!(reaches_again(1), "this way is open");
    network.unmute(first, Place::Host(2));
    network.cut(1);
    assert!(!reaches(1) && reaches(2));
    network.join(1);
    assert!(reaches_again(1));
}
