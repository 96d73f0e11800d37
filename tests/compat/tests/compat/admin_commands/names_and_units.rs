//! Values with units, suggestions for misspelt names, and log levels.

use serde_json::json;

use super::cli::{Cli, column};

pub(crate) async fn units(cli: &Cli) {
    cli.create("invoices", "--config retention.ms=7d").await;
    assert!(cli.changes("config alter topic invoices --set max.message.bytes=2MiB").await);
    cli.until_prints("config describe topic invoices", "2097152 (2MiB)").await;
    assert_eq!(
        column(&cli.json("config describe topic invoices").await, "value"),
        json!(["2097152", "604800000"])
    );
    assert!(!cli.changes("config alter topic invoices --set retention.ms=1w").await);
    cli.fails("config alter topic invoices --set retention.bytes=1G", "ambiguous").await;
    cli.fails("config alter topic invoices --set retention.ms=1GiB", "expected a time").await;
    cli.fails("config alter topic invoices --set min.insync.replicas=1d", "cannot have a unit").await;
    cli.fails("topic create other --config min.insync.replicas=1KiB", "cannot have a unit").await;

    assert!(cli.changes("config alter group billing --set consumer.session.timeout.ms=1m").await);
    cli.until_prints("config describe group billing", "60000 (1m)").await;
    assert!(cli.changes("config alter broker --all-brokers --set log.retention.ms=30d").await);
    cli.until_prints("config describe broker --all-brokers", "2592000000 (30d)").await;
    assert!(cli.changes("quota alter --user ann --set producer_byte_rate=10MiB/s").await);
    cli.until_prints("quota list", "10485760 (10MiB/s)").await;
    cli.fails("quota alter --user ann --set request_percentage=1MiB", "cannot have a unit").await;
}

pub(crate) async fn suggestions(cli: &Cli) {
    assert!(cli.changes("group reset readers --topic invoices --to-earliest --execute").await);
    cli.feed("user create alice --password-file -", "alice-secret").await;
    cli.until_prints("user list", "alice").await;
    for (words, expected) in [
        ("topic describe invocies", "invoices"),
        ("produce invoice", "invoices"),
        ("consume Invoices", "invoices"),
        ("config describe topic invoicez", "invoices"),
        ("config alter topic invoices --set retension.ms=1d", "retention.ms"),
        ("topic create other --config cleanup.polcy=compact", "cleanup.policy"),
        ("quota alter --user ann --set producer_bytes_rate=1", "producer_byte_rate"),
        ("group describe reader", "readers"),
        ("group reset raeders --to-latest", "readers"),
        ("user delete alcie", "alice"),
        ("feature upgrade --feature share.verison", "share.version"),
    ] {
        cli.fails(words, &format!("did you mean '{expected}'?")).await;
    }
    let unlike = cli.run("topic describe payments", "").await;
    assert!(unlike.code == Some(1) && !unlike.err.contains("did you mean"), "{unlike:?}");
    let misspelt = cli.run("group delete-offsets reader --topic invoices", "").await;
    assert!(misspelt.err.contains("did you mean 'readers'?"), "{misspelt:?}");
    assert!(cli.changes("group delete-offsets readers --topic invoices:0").await);
}

pub(crate) async fn loggers(cli: &Cli) {
    let level = async |name: &str| {
        let loggers = cli.json("config describe broker-logger 1").await;
        loggers.as_array().expect("a list").iter().find(|it| it["name"] == name).map(|it| it["value"].clone())
    };
    let logger =
        if level("aquifer_server").await.is_some() { "aquifer_server" } else { "kafka.server.KafkaApis" };
    let before = level(logger).await.expect("the logger exists");
    assert!(cli.changes(&format!("config alter broker-logger 1 --set {logger}=FATAL")).await);
    assert_eq!(level(logger).await, Some(json!("FATAL")));
    assert!(cli.changes(&format!("config alter broker-logger 1 --delete {logger}")).await);
    assert_eq!(level(logger).await, Some(before));
}
