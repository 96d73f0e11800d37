//! The clients that keep running through each recovery: Java and librdkafka clients in every kind of group, which fetch ahead while
//! they execute or follow the orders of `scripts/bank.py`.

use std::time::Duration;

use aquifer_faults::seed;
use aquifer_harness::{Cluster, Script};
use aquifer_runtime::Random;
use serde_json::Value;
use tokio::time::sleep;

use super::cluster::LIMIT;
use super::records::reported_ends;

pub(crate) const JOURNAL_INTERVAL_MS: u64 = 2_000;

/// Waits for a seeded part of the time between two restore points, and returns it. A third of the calls do not wait.
pub(crate) async fn until_random_moment() -> Duration {
    // Each test has its own thread, and therefore its own sequence of delays.
    thread_local!(static RANDOM: Random = Random::seeded(seed()));
    let drawn_ms = RANDOM.with(|random| random.below(JOURNAL_INTERVAL_MS * 3 / 2));
    let delay_ms = drawn_ms.saturating_sub(JOURNAL_INTERVAL_MS / 2);
    let delay = Duration::from_millis(delay_ms);
    sleep(delay).await;
    delay
}

pub(crate) struct Bank {
    orders: Script,
    clients: [Script; 2],
}

impl Bank {
    /// Starts the clients.
    pub(crate) async fn open(cluster: &Cluster) -> Self {
        for group in ["share-java", "share-librdkafka"] {
            cluster
                .client(&format!("config alter group {group} --set share.auto.offset.reset=earliest"))
                .await;
        }
        let bootstrap = cluster.bootstrap();
        let mut orders = Script::start("bank.py", &[&bootstrap]).await;
        orders.expect("begins", LIMIT).await;
        let java = Script::start_java("Transfers.java", &[&bootstrap]);
        Self { orders, clients: [java, Script::start("transfers.py", &[&bootstrap]).await] }
    }

    /// Waits until every client has made progress.
    pub(crate) async fn run(&mut self) {
        self.command("run 5").await;
        self.command_clients("run").await;
    }

    /// Permits the loss of the records beyond the ends in the report of a restore. Call it before the restored cluster starts.
    pub(crate) async fn restored(&mut self, report: &Value) {
        let ends = ["orders", "ledger"].into_iter().flat_map(|topic| reported_ends(report, topic));
        let ends: Vec<_> = ends.map(|end| end.to_string()).collect();
        self.command(&format!("restored {}", ends.join(" "))).await;
    }

    /// Permits orders to fail because their topic is missing.
    pub(crate) async fn expect_deletion(&mut self) {
        self.command("deleting").await;
    }

    /// Checks that all clients continue, that each group has executed every order once, and that no follower has skipped one.
    /// Returns a summary.
    pub(crate) async fn audit(mut self) -> String {
        self.run().await;
        let answer = self.command("audit").await;
        let (lost, stored) = answer.split_once(' ').expect("there are orders");
        self.command_clients(&format!("followed {stored}")).await;
        format!("{} orders were executed once, and {lost} were lost", stored.split(' ').count())
    }

    async fn command(&mut self, command: &str) -> String {
        self.orders.tell(command).await;
        self.orders.expect("done", LIMIT).await
    }

    async fn command_clients(&mut self, command: &str) {
        for client in &mut self.clients {
            client.tell(command).await;
        }
        for client in &mut self.clients {
            client.expect("done", LIMIT).await;
        }
    }
}
