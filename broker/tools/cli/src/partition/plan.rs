//! The JSON file of `kafka-reassign-partitions.sh`.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::Path;

use aquifer_kafka_client::TopicPartition;
use serde::{Deserialize, Serialize};

use crate::output::warn;
use crate::text_input::without_bom;

/// The only version of the format.
const VERSION: u32 = 1;
/// The log directory that leaves the choice to the broker.
const ANY_DIRECTORY: &str = "any";

/// The replicas of each partition.
pub(super) type Targets = BTreeMap<TopicPartition, Vec<i32>>;

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Plan {
    version: Option<u32>,
    partitions: Vec<Entry>,
}

#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    log_dirs: Vec<String>,
}

impl Plan {
    pub(super) fn new<'a>(targets: impl Iterator<Item = (&'a TopicPartition, &'a Vec<i32>)>) -> Self {
        let entries = targets.map(|(partition, replicas)| Entry {
            topic: partition.topic.clone(),
            partition: partition.partition,
            replicas: replicas.clone(),
            log_dirs: Vec::new(),
        });
        Self { version: Some(VERSION), partitions: entries.collect() }
    }
}

/// Reads a file, or standard input for `-`.
pub(super) fn read(path: &Path) -> Result<Targets, String> {
    let mut bytes = Vec::new();
    let read = match path.to_str() {
        Some("-") => std::io::stdin().read_to_end(&mut bytes),
        _ => std::fs::File::open(path).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    let targets = read.map_err(|error| error.to_string()).and_then(|_| parse(&bytes));
    targets.map_err(|reason| format!("{}: {reason}", path.display()))
}

fn parse(bytes: &[u8]) -> Result<Targets, String> {
    let bytes = without_bom(bytes).map_err(str::to_owned)?;
    let plan: Plan =
        serde_json::from_slice(bytes).map_err(|error| format!("not a reassignment file: {error}"))?;
    if let Some(version) = plan.version.filter(|version| *version != VERSION) {
        return Err(format!("the file has version {version}, but only version {VERSION} is supported"));
    }
    if plan.partitions.iter().flat_map(|entry| &entry.log_dirs).any(|dir| dir != ANY_DIRECTORY) {
        warn("the log_dirs in the file have no effect; each broker chooses the directory");
    }
    let mut targets = Targets::new();
    for Entry { topic, partition, replicas, .. } in plan.partitions {
        let partition = TopicPartition::new(topic, partition);
        if targets.insert(partition.clone(), replicas).is_some() {
            return Err(format!("{partition} is listed more than once"));
        }
    }
    if targets.is_empty() { Err("the file lists no partitions".to_owned()) } else { Ok(targets) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_files_are_read_and_faulty_files_are_rejected() {
        let entry = r#"{"topic":"a","partition":1,"replicas":[2,1],"log_dirs":["any","any"]}"#;
        let parsed = |text: String| parse(text.as_bytes());
        let targets = parsed(format!(r#"{{"version":1,"partitions":[{entry}]}}"#)).expect("a valid file");
        assert_eq!(targets, [(TopicPartition::new("a", 1), vec![2, 1])].into());
        assert_eq!(parsed(serde_json::json!(Plan::new(targets.iter())).to_string()), Ok(targets));
        for (text, expected) in [
            (format!(r#"{{"partitions":[{entry},{entry}]}}"#), "more than once"),
            (format!(r#"{{"version":2,"partitions":[{entry}]}}"#), "version 2"),
            (r#"{"partitions":[]}"#.to_owned(), "no partitions"),
            (r#"{"topics":[{"topic":"a"}]}"#.to_owned(), "not a reassignment file"),
        ] {
            assert!(parsed(text).is_err_and(|error| error.contains(expected)), "{expected}");
        }
    }
}
