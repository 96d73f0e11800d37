//! `aquifer feature`

use std::path::Path;

use super::cli::Cli;

pub(crate) async fn levels(cli: &Cli) {
    let level = async || {
        let features = cli.json("feature list").await;
        let found = features.as_array().expect("a list").iter().find(|it| it["name"] == "streams.version");
        found.expect("the feature is listed")["level"].clone()
    };
    let lower = "feature downgrade --feature streams.version=0";
    cli.prints(&format!("{lower} --dry-run"), "would be lowered from 1 to 0").await;
    cli.fails(lower, "add --yes").await;
    assert_eq!(level().await, 1);
    assert!(cli.changes(&format!("{lower} --yes")).await);
    assert_eq!(level().await, 0);
    cli.prints("feature list", "can be raised").await;
    cli.fails("feature upgrade --feature streams.version=99 --yes", "INVALID_UPDATE_VERSION").await;
    cli.fails("feature upgrade --all", "add --yes").await;
    assert!(!cli.changes("feature upgrade --all --dry-run").await);
    assert_eq!(level().await, 0);
    cli.prints("feature upgrade --all --yes", "raised streams.version from 0 to 1").await;
    assert!(!cli.changes("feature upgrade --all").await);

    assert!(cli.changes(&format!("{lower} --yes")).await);
    assert!(cli.changes("feature upgrade --feature streams.version --yes").await);
    assert_eq!(level().await, 1);
}

/// Only for Aquifer, because the status suggests no upgrade of Apache Kafka's features.
pub(crate) async fn suggested_upgrade(cli: &Cli, dir: &Path) {
    let file = dir.join("client.properties");
    std::fs::write(&file, "security.protocol=PLAINTEXT\n").expect("written");
    let flag = format!("--command-config {}", file.display());
    assert!(cli.changes("feature downgrade --feature streams.version=0 --yes").await);
    cli.prints(&format!("cluster status {flag}"), &flag).await;
}
