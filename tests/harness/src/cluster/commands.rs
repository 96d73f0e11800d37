//! The commands that an operator runs on the hosts of a cluster.

use std::time::Duration;

use serde_json::Value;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::Cluster;
use crate::aquifer;
use crate::observe::{POLL_INTERVAL, STEP_LIMIT, until};

/// The result of a command.
#[derive(Debug)]
pub struct Output {
    command: String,
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Output {
    /// Runs `aquifer` with the words of `line`, and further arguments.
    pub async fn of(line: &str, arguments: &[&str]) -> Self {
        let mut command = Command::new(aquifer());
        command.args(line.split(' ')).args(arguments).kill_on_drop(true);
        let output = timeout(STEP_LIMIT, command.output()).await;
        let output = output.unwrap_or_else(|_| panic!("`aquifer {line}` hangs")).expect("the binary runs");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let (stdout, stderr) = (text(&output.stdout), text(&output.stderr));
        Self { command: line.to_owned(), code: output.status.code(), stdout, stderr }
    }

    fn expect_code(&self, code: i32) {
        let Self { command, stdout, stderr, .. } = self;
        assert_eq!(self.code, Some(code), "the exit code of `aquifer {command}`:\n{stdout}\n{stderr}");
    }

    /// The standard output of a command that must succeed.
    pub fn success(self) -> String {
        self.expect_code(0);
        self.stdout
    }

    /// Both outputs of a command that must fail.
    pub fn failure(self) -> String {
        self.expect_code(1);
        self.stdout + &self.stderr
    }

    /// The JSON of a command that must exit with `code`.
    pub fn json(self, code: i32) -> Value {
        self.expect_code(code);
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

impl Cluster {
    /// Runs a command with the configuration of a node.
    pub async fn run(&self, id: u16, line: &str) -> Output {
        Output::of(line, &["--config", &self.node(id).properties().display().to_string()]).await
    }

    /// Runs a command that must succeed, and returns its JSON.
    pub async fn json(&self, id: u16, line: &str) -> Value {
        self.run(id, &format!("{line} --json")).await.json(0)
    }

    /// Runs a command that uses the Kafka protocol and must succeed.
    pub async fn client(&self, line: &str) -> String {
        Output::of(line, &["--bootstrap-server", &self.bootstrap()]).await.success()
    }

    /// Waits for a restore point that contains everything that has been acknowledged so far.
    pub async fn until_restore_point(&self) {
        let id = *self.running_ids().first().expect("a node runs");
        let newest = async || self.json(id, "store status").await["restore_point"]["id"].as_u64();
        // The first new point may have been cut before this call.
        let mut known = newest().await;
        for _ in 0..2 {
            let newer = async || newest().await.filter(|point| Some(*point) > known);
            known = Some(until("the cluster writes a restore point", newer).await);
        }
    }

    /// Waits until `aquifer cluster status` succeeds, which is the last step of each procedure.
    pub async fn until_healthy(&self) {
        let is_healthy = async || {
            let status = Output::of("cluster status", &["--bootstrap-server", &self.bootstrap()]).await;
            (status.code == Some(0)).then_some(())
        };
        until("`aquifer cluster status` succeeds", is_healthy).await;
    }

    /// Waits until `aquifer cluster status` reports a condition of a node or of the cluster, and returns its JSON.
    pub async fn until_condition(&self, condition: &str, node: Option<u16>) -> Value {
        let is_meant = |it: &Value| it["condition"] == condition && it["node"] == Value::from(node);
        let reported = async || {
            let status =
                Output::of("cluster status --format json", &["--bootstrap-server", &self.bootstrap()]).await;
            let status = (status.code == Some(3)).then(|| status.json(3))?;
            status["conditions"].as_array()?.iter().any(is_meant).then_some(status)
        };
        until(&format!("`aquifer cluster status` reports {condition} of node {node:?}"), reported).await
    }

    /// Waits until the nodes are voters of the metadata quorum.
    pub async fn until_voters(&self, ids: &[u16]) {
        for &id in ids {
            let is_voter = async || {
                let status = self.run(id, &format!("node status {id} --format json")).await;
                status.stdout.contains(r#""voter":true"#).then_some(())
            };
            until(&format!("node {id} becomes a voter"), is_voter).await;
        }
    }

    /// Waits until a node reports that it is safe to stop.
    pub async fn until_safe(&self, id: u16, limit: Duration) {
        let start = Instant::now();
        loop {
            let output = self.run(id, &format!("node safe-to-stop {id} --format json")).await;
            if output.stdout.contains(r#""safe":true"#) {
                return;
            }
            assert!(start.elapsed() < limit, "node {id} does not become safe to stop: {output:?}");
            sleep(POLL_INTERVAL).await;
        }
    }
}
