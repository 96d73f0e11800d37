//! A cluster of the released binary is upgraded node by node, and can go back until its level is raised.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use aquifer_compat::{Cluster, JavaTools, Script, Target, aquifer, released};

const LIMIT: Duration = Duration::from_secs(180);
const PARTITIONS: usize = 6;
const NODES: u16 = 3;
const FEATURES: &str = "org.apache.kafka.tools.FeatureCommand";
/// The newest `aquifer.version` that the released binary supports.
const RELEASED_LEVEL: u16 = 5;

/// The same command with another binary.
fn with(binary: &Path, command: &Command) -> Command {
    let mut other = Command::new(binary);
    other.args(command.get_args());
    other
}

/// Stops a node and starts it with another binary, while clients go on.
async fn replace(cluster: &mut Cluster, node: u16, binary: &Path, clients: &mut Script) {
    let command = cluster.terminate(node).await;
    more(clients).await;
    cluster.start_again(node, &with(binary, &command)).await;
    more(clients).await;
}

/// Clients get on in every partition.
async fn more(clients: &mut Script) {
    clients.tell("more").await;
    clients.expect("more", LIMIT).await;
}

/// The finalized level and the highest supported level, as `kafka-features.sh` shows them. The tool queries any node.
async fn levels(tools: &mut JavaTools, bootstrap: &str) -> (u16, u16) {
    let said = tools.run(FEATURES, &["--bootstrap-server", bootstrap, "describe"]).await.ok();
    let line = said.lines().find(|line| line.contains("aquifer.version")).unwrap_or_else(|| panic!("{said}"));
    let value = |name: &str| {
        let number = line.split_once(name).and_then(|(_, rest)| rest.split_whitespace().next()?.parse().ok());
        number.unwrap_or_else(|| panic!("{name}: {said}"))
    };
    (value("FinalizedVersionLevel:"), value("SupportedMaxVersion:"))
}

/// Queries the levels until they are as `wanted`.
async fn until_levels(
    tools: &mut JavaTools,
    bootstrap: &str,
    wanted: impl Fn(u16, u16) -> bool,
) -> (u16, u16) {
    let deadline = tokio::time::Instant::now() + LIMIT;
    loop {
        let (finalized, supported) = levels(tools, bootstrap).await;
        if wanted(finalized, supported) {
            return (finalized, supported);
        }
        assert!(tokio::time::Instant::now() < deadline, "level {finalized}, supported up to {supported}");
    }
}

#[tokio::test]
async fn nodes_are_upgraded_one_by_one_and_can_go_back_until_the_level_is_raised() {
    if Target::chosen().skip_if_kafka() {
        // It starts Aquifer's own cluster.
        return;
    }
    let (Some(old), Some(mut tools)) = (released(), JavaTools::start().await) else { return };
    let new = aquifer();
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster = Cluster::start_from(&old, dir.path(), NODES, &[]).await;
    let bootstrap = cluster.bootstrap();
    let Some(mut clients) = Script::start("moves.py", &[&bootstrap, "events", &PARTITIONS.to_string()]).await
    else {
        return;
    };
    clients.expect("going", LIMIT).await;

    replace(&mut cluster, 1, &new, &mut clients).await;
    replace(&mut cluster, 2, &new, &mut clients).await;
    // One goes back, and forward again.
    replace(&mut cluster, 2, &old, &mut clients).await;
    replace(&mut cluster, 2, &new, &mut clients).await;

    let first = bootstrap.split(',').next().expect("an address").to_owned();
    let (present, newest) = until_levels(&mut tools, &first, |_, supported| supported > RELEASED_LEVEL).await;
    assert_eq!(present, RELEASED_LEVEL, "an upgrade does not raise the level");
    let asked = format!("aquifer.version={newest}");
    let raise = ["--bootstrap-server", &first, "upgrade", "--feature", &asked];
    let said = tools.run(FEATURES, &raise).await.failed();
    assert!(said.contains(&format!("Broker 3 only supports versions 1 to {RELEASED_LEVEL}")), "{said}");
    replace(&mut cluster, 3, &new, &mut clients).await;
    tools.run(FEATURES, &[&raise[..], &["--dry-run"]].concat()).await.ok();
    assert_eq!(levels(&mut tools, &first).await.0, RELEASED_LEVEL, "a dry run changes nothing");
    tools.run(FEATURES, &raise).await.ok();
    until_levels(&mut tools, &first, |finalized, _| finalized == newest).await;
    more(&mut clients).await;

    // Now there is no way back.
    let command = cluster.terminate(3).await;
    cluster.launch(3, &with(&old, &command));
    let said = cluster.until_ended(3).await;
    // The released binary fails either when it decodes a newer command, or when it applies the new level.
    let unsupported =
        format!("supports aquifer.version 1 to {RELEASED_LEVEL}, and the cluster is at {newest}");
    let refusals = ["written by a later release of aquifer", unsupported.as_str()];
    assert!(refusals.iter().any(|refusal| said.contains(refusal)), "{said}");
    cluster.start_again(3, &command).await;
    more(&mut clients).await;
    clients.tell("enough").await;
    clients.finish(LIMIT).await;
    cluster.stop().await;
}
