//! `partition` and `quorum status` with a single broker. `cluster` has the real moves.

use serde_json::json;

use super::cli::Cli;

pub(crate) async fn on_one_broker(cli: &Cli) {
    cli.prints("partition move orders --to 1", "dry run").await;
    cli.fails("partition move orders --to 7 --execute", "broker 7 does not exist").await;
    cli.fails("partition move orders --to 1,1 --execute", "only once").await;
    let file =
        r#"{"version":1,"partitions":[{"topic":"orders","partition":1,"replicas":[1],"log_dirs":["any"]}]}"#;
    let moved = cli.feed("partition move --file - --execute", file).await;
    assert!(moved.ends_with("the partitions have moved\n"), "{moved}");
    assert_eq!(cli.json("partition moves").await, json!([]));
    assert!(!cli.changes("partition cancel --all").await);
    assert!(!cli.changes("partition elect orders").await);

    let quorum = cli.json("quorum status").await;
    let node = &quorum["nodes"][0];
    assert!(quorum["leader"] == 1 && quorum["high_watermark"].as_i64() > Some(0), "{quorum}");
    assert!(node["role"] == "leader" && node["lag"] == 0, "{quorum}");
    cli.prints("quorum status", "leader 1, epoch").await;
}
