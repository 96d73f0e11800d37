use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_harness::{Script, run_script};
use tokio::time::Instant;

use crate::{Expected, History, Kept, Scale};

/// Time limit for one script command, including the duration of faults.
const LIMIT: Duration = Duration::from_secs(600);

/// A producer that runs during faults, and records its history.
#[derive(Debug)]
pub struct Load {
    script: Script,
    bootstrap: String,
    topic: String,
    partitions: u32,
    size: u32,
    idempotent: bool,
    history: PathBuf,
}

impl Load {
    /// Starts `scripts/produce.py` with these `name=value`, and waits until its topic is there.
    ///
    /// # Panics
    /// If it cannot be started, or the topic not be made.
    pub async fn start(dir: &Path, bootstrap: &str, topic: &str, options: &[&str]) -> Self {
        let given =
            |name: &str| options.iter().find_map(|option| option.strip_prefix(name)?.strip_prefix('='));
        let number =
            |name: &str, default| given(name).map_or(default, |text| text.parse().expect("a number"));
        let history = dir.join(format!("{topic}.history"));
        let path = history.display().to_string();
        let arguments = [&[bootstrap, topic, &path], options].concat();
        let mut script = Script::start("produce.py", &arguments).await;
        script.expect("begins", LIMIT).await;
        Self {
            script,
            bootstrap: bootstrap.to_owned(),
            topic: topic.to_owned(),
            partitions: number("partitions", 3),
            size: number("size", 1_500),
            idempotent: given("kind") != Some("plain"),
            history,
        }
    }

    /// Waits until `records` more records are acknowledged.
    pub async fn run(&mut self, records: u64) {
        self.script.tell(&format!("run {records}")).await;
        self.script.expect("ran", LIMIT).await;
    }

    /// Waits until `records` more records are acknowledged in each partition.
    pub async fn run_everywhere(&mut self, records: u64) {
        self.script.tell(&format!("each {records}")).await;
        self.script.expect("ran", LIMIT).await;
    }

    /// Sends nothing more until [`Self::go`].
    pub async fn rest(&mut self) {
        self.script.tell("rest").await;
    }

    /// Pauses, waits for all outstanding responses, and returns the number of acknowledged records.
    ///
    /// # Panics
    /// If one has failed, or the answers do not come.
    pub async fn rest_acknowledged(&mut self) -> u64 {
        self.rest().await;
        let start = Instant::now();
        loop {
            let [acknowledged, failed, sent] = self.counts().await;
            assert_eq!(failed, 0, "records of {} have failed", self.topic);
            if acknowledged == sent {
                return sent;
            }
            assert!(start.elapsed() < LIMIT, "{acknowledged} of {sent} records are acknowledged");
        }
    }

    /// Resumes sending.
    pub async fn go(&mut self) {
        self.script.tell("go").await;
    }

    /// Records acknowledged, failed and sent so far.
    ///
    /// # Panics
    /// If the script does not answer.
    pub async fn counts(&mut self) -> [u64; 3] {
        self.script.tell("count").await;
        let counts = self.script.expect("counted", LIMIT).await;
        let counts: Vec<u64> = counts.split(' ').map(|word| word.parse().expect("a number")).collect();
        counts.try_into().expect("three numbers")
    }

    /// Flushes and stops the producer, and returns its final report.
    pub async fn stop(&mut self) -> String {
        self.script.tell("stop").await;
        self.script.expect("sent", LIMIT).await
    }

    /// Reads everything and compares, after [`Self::stop`].
    ///
    /// # Panics
    /// If anything acknowledged is lost.
    pub async fn check(&self, dir: &Path, kept: Kept) -> History {
        let found = dir.join(format!("{}.found", self.topic));
        read(&self.bootstrap, &self.topic, self.partitions, self.size, &found, &[]).await;
        let history = History::from_files(&self.history, &found);
        history.check(Expected { idempotent: self.idempotent, kept });
        history
    }
}

/// Reads a whole topic into a file, and returns the number of records.
///
/// # Panics
/// If that cannot be done.
pub async fn read(
    bootstrap: &str,
    topic: &str,
    partitions: u32,
    size: u32,
    out: &Path,
    settings: &[&str],
) -> u64 {
    let (partitions, size, out) = (partitions.to_string(), size.to_string(), out.display().to_string());
    let arguments = [&[bootstrap, topic, &partitions, &size, &out], settings].concat();
    // The full form reads up to 90 GB. The script fails by itself if it stops receiving records.
    let limit = Scale::chosen().of(LIMIT, LIMIT * 12);
    let said = run_script("read.py", &arguments, "read", limit).await;
    let count = said[0].strip_prefix("read ").and_then(|count| count.parse().ok());
    count.unwrap_or_else(|| panic!("read.py said {said:?}"))
}
