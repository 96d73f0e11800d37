//! The commands that need several brokers, against an Aquifer cluster.

use std::time::Duration;

use aquifer_compat::QuickstartCluster;
use serde_json::json;
use tokio::time::sleep;

use super::cli::{Cli, column};

/// How long a broker is frozen during a load test.
const STALL: Duration = Duration::from_millis(1500);

#[tokio::test]
#[ignore = "needs the aquifer binary"]
async fn partitions_move_and_a_stall_is_measured_in_a_cluster() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut cluster =
        QuickstartCluster::start_with(dir.path(), 3, &["auto.leader.rebalance.enable=false"]).await;
    let cli = Cli::new(&cluster.bootstrap());
    let mut roles =
        column(&cli.json("quorum status").await["nodes"], "role").as_array().cloned().expect("a list");
    roles.sort_by_key(ToString::to_string);
    assert_eq!(roles, ["leader", "voter", "voter"]);
    moves_and_elections(&cli).await;
    stall(&cli, &cluster).await;

    // A move to a broker that is down waits, so it can be listed and cancelled.
    cluster.terminate(3).await;
    cluster.until_fenced(1, 3).await;
    cli.fails("partition move events:0 --to 3 --execute --timeout 1s", "1 partition still moving").await;
    assert_eq!(column(&cli.json("partition moves").await, "target"), json!([[3]]));
    assert!(!cli.changes("partition cancel events:1").await);
    cli.until_prints("partition cancel --all --dry-run", "would cancel the reassignment of events-0").await;
    assert!(cli.changes("partition cancel events:0").await);
    cli.until_prints("partition moves", "no reassignments").await;
    let sizes = cli.run("topic sizes --by broker", "").await;
    assert!(sizes.code == Some(0) && sizes.err.contains("broker 3 is down"), "{sizes:?}");
    cluster.stop().await;
}

async fn moves_and_elections(cli: &Cli) {
    cli.create("events", "--partitions 3 --replication-factor 1").await;
    cli.feed("produce events --partition 0", "kept\n").await;
    let first = cli.json("partition move events --to 2 --execute").await;
    assert!(first["changed"] == true && first["complete"] == true, "{first}");
    assert_eq!(column(&first["moves"], "leader"), json!([2, 2, 2]));

    let second = cli.json("partition move events --to 1,2 --execute").await;
    assert_eq!(column(&second["moves"], "leader"), json!([2, 2, 2]), "a leader among the new replicas stays");
    cli.until_prints("partition elect events:0 --dry-run", "would request an election for events-0").await;
    assert!(cli.changes("partition elect events:0").await);
    let leaders = async || column(&cli.json("topic describe events").await[0]["partitions"], "leader");
    assert_eq!(leaders().await, json!([1, 2, 2]));

    cli.feed("partition move --file - --execute", &second["rollback"].to_string()).await;
    assert_eq!(leaders().await, json!([2, 2, 2]));
    assert_eq!(cli.feed("consume events --from-beginning --until-end", "").await, "kept\n");
}

/// A tool that waits for each response would see one slow request. With a fixed schedule, all records of the stall are late.
async fn stall(cli: &Cli, cluster: &QuickstartCluster) {
    let freeze = async {
        while cli.json("topic offsets events:1").await[0]["latest"] == 0 {}
        cluster.freeze(2);
        sleep(STALL).await;
        cluster.thaw(2);
    };
    let (report, ()) =
        tokio::join!(cli.json("perf produce events:1 --rate 200 --duration 4s --in-flight 1"), freeze);
    assert!(report["records"] == 800 && report["unsent_records"] == 0, "{report}");
    let p95 = report["latency_ms"]["p95"].as_f64().expect("a number");
    assert!(p95 >= STALL.as_millis() as f64 / 2.0, "{report}");
}
