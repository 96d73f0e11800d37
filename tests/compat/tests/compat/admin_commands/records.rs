//! `topic offsets`, `topic sizes`, `topic delete-records` and `consume --share-group`.

use std::time::UNIX_EPOCH;

use serde_json::json;

use super::cli::{Cli, column};

pub(crate) async fn offsets_sizes_and_deletion(cli: &Cli) {
    cli.create("orders", "--partitions 2").await;
    let now_ms = UNIX_EPOCH.elapsed().expect("the clock is set").as_millis() as u64;
    // The records are 10.5, 9.5, … 1.5 hours old.
    let record = |index: u64| {
        let time = (now_ms - (21 - 2 * index) * 1_800_000).to_string();
        format!("{}\n", json!({"value": index.to_string(), "time": time}))
    };
    cli.feed("produce orders --partition 0 --json", &(0..10).map(record).collect::<String>()).await;
    let offsets = cli.json("topic offsets --time 4h").await;
    let first =
        json!({"topic": "orders", "partition": 0, "earliest": 0, "stable": 10, "latest": 10, "at_time": 7});
    assert_eq!((&offsets[0], column(&offsets, "at_time")), (&first, json!([7, 0])));
    cli.fails("topic offsets orders:2", "has no partition 2").await;

    let sizes = cli.json("topic sizes orders --by partition").await;
    assert!(sizes[0]["bytes"].as_u64() > Some(100) && sizes[1]["bytes"] == 0, "{sizes}");
    let bytes = &sizes[0]["bytes"];
    assert_eq!(
        cli.json("topic sizes orders").await,
        json!([{"topic": "orders", "replicas": 2, "bytes": bytes}])
    );
    let by_broker = cli.json("topic sizes orders --by broker").await;
    assert_eq!(by_broker, json!([{"broker": 1, "replicas": 2, "bytes": bytes}]));
    cli.prints("topic sizes", "orders").await;

    let earliest = async || cli.json("topic offsets orders:0").await[0]["earliest"].clone();
    cli.prints("topic delete-records orders:0 --before-offset 3", "dry run").await;
    cli.fails("topic delete-records orders --before-offset 3 --execute", "exactly one partition").await;
    cli.fails("topic delete-records orders:0 --before-offset 11 --execute", "beyond the latest offset").await;
    assert_eq!(earliest().await, 0);
    assert!(cli.changes("topic delete-records orders:0 --before-offset 3 --execute").await);
    assert!(!cli.changes("topic delete-records orders:0 --before-offset 2 --execute").await);
    assert_eq!(earliest().await, 3);
    cli.fails("topic delete-records orders --before-time 2999-01-01 --execute", "in the future").await;
    assert!(cli.changes("topic delete-records orders --before-time 4h --execute").await);
    assert_eq!(cli.feed("consume orders --from-beginning --until-end", "").await, "7\n8\n9\n");
    assert!(cli.changes("topic delete-records orders --all --execute").await);
    assert_eq!(earliest().await, 10);
}

pub(crate) async fn share_group(cli: &Cli) {
    cli.create("tasks", "--partitions 1").await;
    assert!(cli.changes("config alter group workers --set share.auto.offset.reset=earliest").await);
    cli.until_prints("config describe group workers", "earliest").await;
    cli.feed("produce tasks", "a\nb\nc\nd\n").await;
    let read =
        async |options: &str| cli.feed(&format!("consume tasks --share-group workers {options}"), "").await;
    assert_eq!(read("-n 1 --acknowledge release").await, "a\n");
    assert_eq!(read("-n 1 --acknowledge reject").await, "a\n");
    assert_eq!(read("-n 3").await, "b\nc\nd\n");
    cli.until_prints("group describe workers --format json", r#""end":4,"lag":0"#).await;
    // This requires that the members have left the group.
    assert!(cli.changes("group delete-offsets workers --topic tasks").await);
}
