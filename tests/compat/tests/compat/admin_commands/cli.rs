//! Runs `aquifer` commands. A command is written as one string, whose words are separated by spaces.

use std::process::Stdio;
use std::time::Duration;

use aquifer_compat::{LIMIT, aquifer};
use serde_json::Value;
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, sleep, timeout};

/// How long a broker may take to report an acknowledged change, and how often it is queried meanwhile.
const APPLY_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) struct Cli {
    connection: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Cli {
    pub(crate) fn new(bootstrap: &str) -> Self {
        Self { connection: vec!["--bootstrap-server".to_owned(), bootstrap.to_owned()] }
    }

    pub(crate) fn with_config(mut self, path: &std::path::Path) -> Self {
        self.connection.extend(["--command-config".to_owned(), path.display().to_string()]);
        self
    }

    pub(crate) async fn run(&self, words: &str, input: &str) -> Output {
        let mut command = tokio::process::Command::new(aquifer());
        command.args(words.split(' ')).args(&self.connection).kill_on_drop(true);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().expect("the binary runs");
        let mut stdin = process.stdin.take().expect("it is piped");
        // A command that reads nothing may have exited.
        let _ = stdin.write_all(input.as_bytes()).await;
        drop(stdin);
        let output = timeout(LIMIT, process.wait_with_output()).await;
        let output = output.unwrap_or_else(|_| panic!("`{words}` has not exited")).expect("it exits");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Output { code: output.status.code(), out: text(&output.stdout), err: text(&output.stderr) }
    }

    /// The standard output of a command that succeeds with this input.
    pub(crate) async fn feed(&self, words: &str, input: &str) -> String {
        let output = self.run(words, input).await;
        assert_eq!(output.code, Some(0), "{words}: {output:?}");
        output.out
    }

    /// Checks that a command succeeds and prints `expected`.
    pub(crate) async fn prints(&self, words: &str, expected: &str) {
        let out = self.feed(words, "").await;
        assert!(out.contains(expected), "{words}: {out}");
    }

    pub(crate) async fn json(&self, words: &str) -> Value {
        let out = self.feed(&format!("{words} --format json"), "").await;
        serde_json::from_str(&out).unwrap_or_else(|error| panic!("{words}: {error} in {out}"))
    }

    /// Whether a command reports a change.
    pub(crate) async fn changes(&self, words: &str) -> bool {
        self.json(words).await["changed"].as_bool().expect("the output has the field")
    }

    /// Checks that a command exits with 1, and that its error contains `expected`.
    pub(crate) async fn fails(&self, words: &str, expected: &str) {
        let output = self.run(words, "").await;
        assert!(output.code == Some(1) && output.err.contains(expected), "{words}: {output:?}");
    }

    /// Repeats a command until it prints `expected`. Brokers apply a metadata change after its acknowledgement.
    pub(crate) async fn until_prints(&self, words: &str, expected: &str) {
        let deadline = Instant::now() + APPLY_LIMIT;
        loop {
            let output = self.run(words, "").await;
            if output.out.contains(expected) {
                return;
            }
            assert!(Instant::now() < deadline, "{words} does not print {expected}: {output:?}");
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates a topic, and waits until all its partitions can be queried.
    pub(crate) async fn create(&self, topic: &str, options: &str) {
        assert!(self.changes(&format!("topic create {topic} {options}")).await);
        self.until_prints(&format!("topic offsets {topic}"), topic).await;
    }
}

/// One field of each element of a list.
pub(crate) fn column(list: &Value, field: &str) -> Value {
    list.as_array().expect("a list").iter().map(|row| row[field].clone()).collect()
}
