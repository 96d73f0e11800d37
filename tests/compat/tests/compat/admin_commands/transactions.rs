//! `aquifer transaction`

use aquifer_compat::{LIMIT, Script};
use serde_json::{Value, json};

use super::cli::{Cli, column};

pub(crate) async fn hanging(cli: &Cli, bootstrap: &str) {
    let mut script = Script::start("hanging.py", &[bootstrap, "events"]).await;
    script.expect("hanging", LIMIT).await;
    let found = cli.run("transaction find-hanging --broker 1 --older-than 0s --format json", "").await;
    assert_eq!(found.code, Some(3), "{found:?}");
    let found: Value = serde_json::from_str(&found.out).expect("JSON");
    let fields = ["topic", "producer_id", "start_offset"].map(|field| column(&found, field));
    assert_eq!(fields, [json!(["events"]), json!([4711]), json!([0])]);
    cli.fails("transaction find-hanging --broker 9", "broker 9 does not exist").await;
    cli.fails("transaction abort events:0 --start-offset 1 --yes", "no open transaction starts at offset 1")
        .await;
    cli.fails("transaction abort events:0 --start-offset 0", "add --yes").await;
    assert!(cli.changes("transaction abort events:0 --start-offset 0 --yes").await);
    script.expect("read", LIMIT).await;
    script.finish(LIMIT).await;
    cli.prints("transaction find-hanging --older-than 0s", "no hanging transactions").await;
}

pub(crate) async fn open(cli: &Cli, bootstrap: &str) {
    cli.create("ledger", "--partitions 1").await;
    let mut script = Script::start("terminated.py", &[bootstrap, "ledger", "payments"]).await;
    script.expect("open", LIMIT).await;
    let ids = async |filter: &str| {
        column(&cli.json(&format!("transaction list {filter}")).await, "transactional_id")
    };
    assert_eq!(ids("--state ongoing --pattern pay.*").await, json!(["payments"]));
    for filter in ["--state complete-commit", "--older-than 1h", "--pattern pay", "--producer-id 4711"] {
        assert_eq!(ids(filter).await, json!([]), "{filter}");
    }
    let described = &cli.json("transaction describe payments").await[0];
    assert_eq!(described["partitions"], json!([{"topic": "ledger", "partition": 0}]));
    cli.prints("transaction describe payments", "timeout:     10m").await;
    cli.fails("transaction describe paymnets", "did you mean 'payments'?").await;
    let producer = &cli.json("transaction producers ledger").await[0];
    assert!(
        producer["producer_id"] == described["producer_id"] && producer["start_offset"] == 0,
        "{producer}"
    );
    let offsets = &cli.json("topic offsets ledger").await[0];
    assert!(offsets["stable"] == 0 && offsets["latest"] == 1, "{offsets}");

    cli.prints("transaction find-hanging ledger --older-than 0s", "no hanging transactions").await;
    cli.fails("transaction abort ledger:0 --start-offset 0 --yes", "is not hanging").await;
    cli.fails("transaction terminate payments", "add --yes").await;
    assert!(cli.changes("transaction terminate payments --yes").await);
    assert!(!cli.changes("transaction terminate payments --yes").await);
    cli.until_prints("topic offsets ledger --format json", r#""stable":2"#).await;
    let committed = "consume ledger --from-beginning --until-end --isolation-level read_committed";
    assert_eq!(cli.feed(committed, "").await, "");
    script.tell("terminated").await;
    script.expect("fenced", LIMIT).await;
    script.finish(LIMIT).await;
}
