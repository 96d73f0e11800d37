//! Partitions move under seven client libraries that have their default settings.
//!
//! With `--no-capture` the test prints each client's pauses. `AQUIFER_MOVES` sets the number of moves.

use std::time::Duration;

use aquifer_compat::{QuickstartCluster, run_script};
use aquifer_services::Artifact;

/// One move to each broker, and one away from the first leader, with which some consumers have stayed.
const MOVES: u32 = 4;
/// The time limit for the start of the clients, and for each move.
const STEP_LIMIT: Duration = Duration::from_secs(180);

#[tokio::test]
#[ignore = "needs the client matrix"]
#[expect(clippy::print_stderr, reason = "the table is the source of the figures in the manual")]
async fn moves_cause_no_loss_no_failed_write_and_no_rebalance_with_default_client_settings() {
    let installed = Artifact::Matrix.path();
    let moves = std::env::var("AQUIFER_MOVES")
        .map_or(MOVES, |moves| moves.parse().expect("AQUIFER_MOVES is a number"));
    let dir = tempfile::tempdir().expect("a temporary directory");
    // One broker leads all partitions at a time. On a busy machine the balancer could mark that broker as degraded and move its
    // group coordinators, which is not the subject of this test.
    let cluster = QuickstartCluster::start_with(dir.path(), 3, &["auto.leader.rebalance.enable=false"]).await;
    cluster.until_copies(3).await;
    let arguments = [installed.display().to_string(), cluster.bootstrap(), moves.to_string()];
    let arguments = arguments.each_ref().map(String::as_str);
    let table = run_script("moves_felt.py", &arguments, "|", STEP_LIMIT * (moves + 1)).await;
    eprintln!("{}", table.join("\n"));
    cluster.stop().await;
}
