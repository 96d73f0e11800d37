//! The topics that every client reads, and the records that it must return.

use std::time::Duration;

use aquifer_compat::python;

use super::client::{Visibility, source};

const LIMIT: Duration = Duration::from_secs(180);

/// Runs `matrix/python/fixture.py` and returns its output.
pub(crate) async fn fixture(action: &str, bootstrap: &str, names: &[String]) -> String {
    let mut command = python();
    command.arg(source("python/fixture.py")).args([action, bootstrap]).args(names);
    let output = tokio::time::timeout(LIMIT, command.output()).await;
    let output = output.expect("the fixture finishes in time").expect("the fixture starts");
    assert!(output.status.success(), "{action}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("UTF-8")
}

/// A line of a driver's output.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Record<'a> {
    pub(crate) offset: &'a str,
    pub(crate) timestamp: Option<i64>,
    pub(crate) key: &'a str,
    pub(crate) value: &'a str,
}

/// The records in a driver's output that belong to a topic.
pub(crate) fn records_of<'a>(topic: &str, output: &'a str) -> Vec<Record<'a>> {
    let record = |line: &'a str| match line.splitn(5, ' ').collect::<Vec<_>>()[..] {
        [name, offset, timestamp, key, value] if name == topic => {
            // Clients represent a missing timestamp by various numbers below 1.
            let timestamp = timestamp.parse().ok().filter(|timestamp| *timestamp > 0);
            Some(Record { offset, timestamp, key, value })
        }
        _ => None,
    };
    output.lines().filter_map(record).collect()
}

#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    /// `OFFSET STATE VALUE` for each offset that exists.
    pub(crate) entries: String,
}

impl Topic {
    /// Writes a topic of one of the fixture's kinds.
    pub(crate) async fn write(kind: &str, name: &str, bootstrap: &str) -> Self {
        let entries = fixture(kind, bootstrap, &[name.to_owned()]).await;
        Self { name: name.to_owned(), entries }
    }

    fn expected(&self, visibility: Visibility) -> Vec<String> {
        let visible = |line: &str| {
            let (offset, state, value) = match line.split_whitespace().collect::<Vec<_>>()[..] {
                [offset, state] => (offset, state, ""),
                [offset, state, value] => (offset, state, value),
                _ => panic!("{}: invalid entry: {line}", self.name),
            };
            let needed = match state {
                "committed" => Visibility::Committed,
                "aborted" => Visibility::Uncommitted,
                _ => Visibility::Markers,
            };
            (visibility >= needed).then(|| format!("{offset} {value}"))
        };
        self.entries.lines().filter_map(visible).collect()
    }

    /// Compares a driver's output with the records that its client must return.
    pub(crate) fn check(&self, output: &str, visibility: Visibility) -> Result<(), String> {
        let (found, expected) = (records_of(&self.name, output), self.expected(visibility));
        let found: Vec<_> =
            found.iter().map(|record| format!("{} {}", record.offset, record.value)).collect();
        let pairs = (0..found.len().max(expected.len())).map(|index| (found.get(index), expected.get(index)));
        match pairs.into_iter().find(|(found, expected)| found != expected) {
            None => Ok(()),
            Some((found, expected)) => {
                Err(format!("{}: returned {found:?}, expected {expected:?}", self.name))
            }
        }
    }
}
