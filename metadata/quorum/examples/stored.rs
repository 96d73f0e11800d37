//! Writes the fixtures of `tests/quorum/stored.rs`: the directories of a sole voter, and of a cluster of
//! three voters.
//!
//! `cargo run -p aquifer-quorum --example stored DIR`, in a checkout of the release whose directories later ones must open.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_image::{AlterConfigs, Command, ConfigResource, RemoveObjects};
use aquifer_quorum::{Formation, Quorum, QuorumConfig, Role, Router, Storage};
use aquifer_runtime::{Random, TaskGroup};
use aquifer_types::{NodeId, ObjectId};
use futures::future::try_join_all;
use tokio::time::sleep;

type Failure = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Failure> {
    let dir = std::env::args().nth(1).ok_or("say which directory to write")?;
    // Enough entries that some are purged after a snapshot.
    write(&[1], 300, &Path::new(&dir).join("alone")).await?;
    write(&[1, 2, 3], 60, &Path::new(&dir).join("three")).await
}

/// Each command sets one of ten names. The last one of a name counts.
async fn write(nodes: &[u32], commands: u64, dir: &Path) -> Result<(), Failure> {
    let random = Random::from_os();
    let router = Router::new(random.clone());
    let voters: BTreeMap<_, _> =
        nodes.iter().map(|node| (NodeId(*node), format!("host-{node}:9093"))).collect();
    let starts = voters.keys().map(|node| {
        let storage = Storage::Directory(dir.join(format!("node-{node}")));
        let mut config = QuorumConfig::new(*node, storage, Formation::Bootstrap(voters.clone()));
        // A snapshot, and what follows it.
        (config.snapshot_every, config.log_keep) = (25, 5);
        let (network, random) = (router.endpoint(*node), random.clone());
        async move { Quorum::start(config, network, &random, &TaskGroup::new()).await }
    });
    let members = try_join_all(starts).await?;
    members.iter().for_each(|member| router.attach(member));
    for member in &members {
        member.ready().await?;
    }
    for n in 0..commands {
        let changes = vec![(format!("name-{}", n % 10), Some(n.to_string()))];
        propose(
            &members,
            AlterConfigs { resource: ConfigResource::Broker(None), changes, expected: Vec::new() }.into(),
        )
        .await?;
    }
    // One entry that the store keeps in several pieces.
    let objects = (0..1_000).map(|id| ObjectId(u64::MAX - id)).collect();
    propose(&members, RemoveObjects { objects }.into()).await?;
    let last = members.iter().map(|member| member.status().last_log).max();
    while members.iter().any(|member| Some(member.status().applied) != last) {
        sleep(Duration::from_millis(10)).await;
    }
    for (member, node) in members.iter().zip(voters.keys()) {
        member.shutdown().await;
        // The end of sled's file is unused space.
        let pages = dir.join(format!("node-{node}/log/db"));
        let bytes = fs::read(&pages)?;
        let used = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        fs::write(&pages, &bytes[..used])?;
        fs::remove_file(dir.join(format!("node-{node}/lock")))?;
    }
    Ok(())
}

async fn propose(members: &[Quorum], command: Command) -> Result<(), Failure> {
    let leader = loop {
        match members.iter().find(|member| member.role() == Role::Leader) {
            Some(leader) => break leader,
            None => sleep(Duration::from_millis(10)).await,
        }
    };
    // A rejected command is stored in the log too.
    let _ = leader.propose(command).await?;
    Ok(())
}
