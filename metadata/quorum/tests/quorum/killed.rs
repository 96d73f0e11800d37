//! A member killed at any moment has everything that it acknowledged.

use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use aquifer_image::TrimStreams;
use aquifer_quorum::{Quorum, QuorumConfig};
use aquifer_types::{BrokerEpoch, NodeId, StreamId};
use futures::future::join_all;

use crate::support::{Lab, get, set, single};

const CHILD: &str = "AQUIFER_QUORUM_TEST_DIR";
const PROPOSERS: usize = 16;
const ROUNDS: u64 = 8;

fn config(dir: &Path) -> QuorumConfig {
    let mut config = single(dir);
    // Snapshots and purges all the time, so that many kills hit one.
    (config.snapshot_every, config.log_keep) = (40, 5);
    config
}

/// The process that is killed. It never returns.
fn propose_until_killed(dir: &Path) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let lab = Lab::new();
        let quorum = lab.start(config(dir)).await.unwrap();
        join_all((0..PROPOSERS).map(|proposer| count_up(&quorum, proposer))).await;
    });
}

async fn count_up(quorum: &Quorum, proposer: usize) {
    let name = format!("p{proposer}");
    let mut next = get(quorum, &name).map_or(0, |value| value.parse::<u64>().unwrap()) + 1;
    loop {
        if proposer == 0 {
            // The image rejects this command, but the log stores it first, in a file beside sled.
            let trims = vec![(StreamId(1), next); 1_100];
            let large = TrimStreams { node: NodeId(1), broker_epoch: BrokerEpoch(1), now_ms: 0, trims };
            quorum.propose(aquifer_image::Command::from(large)).await.unwrap().1.unwrap_err();
        }
        quorum.propose(set(&name, &next.to_string())).await.unwrap().1.unwrap();
        // One write per line: a kill may cut only the last one.
        let line = format!("acked {name} {next}\n");
        std::io::stdout().write_all(line.as_bytes()).unwrap();
        next += 1;
    }
}

#[test]
fn a_member_killed_at_any_moment_keeps_its_acknowledged_entries() {
    if let Some(dir) = std::env::var_os(CHILD) {
        return propose_until_killed(dir.as_ref());
    }
    let dir = tempfile::tempdir().unwrap();
    let random = aquifer_runtime::Random::seeded(1);
    let mut acked = [0u64; PROPOSERS];
    for round in 0..ROUNDS {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args([
                "a_member_killed_at_any_moment_keeps_its_acknowledged_entries",
                "--nocapture",
                "--test-threads=1",
            ])
            .env(CHILD, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let limit = 1 + random.below(2_500);
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut note = |line: &str| {
            let mut words = line.split_once("acked p").map(|(_, rest)| rest.split(' ')).into_iter().flatten();
            let (Some(proposer), Some(value)) = (words.next(), words.next()) else { return false };
            let proposer: usize = proposer.parse().unwrap();
            acked[proposer] = acked[proposer].max(value.parse().unwrap());
            true
        };
        let mut seen = 0;
        while seen < limit {
            let line =
                lines.next().unwrap_or_else(|| panic!("round {round}: the child ended by itself")).unwrap();
            seen += u64::from(note(&line));
        }
        child.kill().unwrap();
        // Lines that remain in the pipe were acknowledged too, except for a truncated last line.
        let rest: Vec<String> = lines.map_while(Result::ok).collect();
        for line in rest.iter().take(rest.len().saturating_sub(1)) {
            note(line);
        }
        child.wait().unwrap();

        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(async {
            let lab = Lab::new();
            let quorum =
                lab.start(config(dir.path())).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
            for (proposer, &value) in acked.iter().enumerate() {
                let found = get(&quorum, &format!("p{proposer}")).map_or(0, |value| value.parse().unwrap());
                assert!(
                    found >= value,
                    "round {round}: proposer {proposer} had {value} acknowledged, found {found}"
                );
            }
            quorum.shutdown().await;
        });
    }
}
