//! The client of `scripts/records.py`, and the end offsets in the report of a restore.

use aquifer_harness::{Cluster, Script};
use serde_json::Value;

use super::cluster::LIMIT;

pub(crate) struct Records(Script);

impl Records {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        Self(Script::start("records.py", &[&cluster.bootstrap()]).await)
    }

    /// Executes a command of the script, and returns its result.
    pub(crate) async fn run(&mut self, command: &str) -> String {
        self.0.tell(command).await;
        self.0.expect("done", LIMIT).await
    }

    /// The end offsets of a topic, by partition.
    pub(crate) async fn ends(&mut self, topic: &str) -> Vec<u64> {
        let ends = self.run(&format!("ends {topic}")).await;
        ends.split(' ').map(|end| end.parse().expect("an offset")).collect()
    }
}

/// The end offsets of a topic in the JSON of `aquifer restore`, by partition.
pub(crate) fn reported_ends(report: &Value, topic: &str) -> Vec<u64> {
    let partitions = report["partitions"].as_array().unwrap_or_else(|| panic!("no partitions in {report}"));
    let mut partitions: Vec<_> = partitions.iter().filter(|partition| partition["topic"] == topic).collect();
    partitions.sort_by_key(|partition| partition["partition"].as_u64());
    partitions.iter().map(|partition| partition["end_offset"].as_u64().expect("an offset")).collect()
}
