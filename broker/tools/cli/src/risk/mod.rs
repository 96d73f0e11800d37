//! The records that a command would delete. They are counted through the Kafka protocol, so a count is one of offsets.

mod policy;
pub(crate) mod retention;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use aquifer_kafka_client::{At, Client, ClientError, ResourceKind, Topic, TopicPartition};
use aquifer_runtime::Clock;
use aquifer_types::Counted;
use serde::Serialize;
use tokio::time::timeout;

use crate::Outcome;
use crate::confirmation::confirm;
use crate::output::warn_about;
use crate::units;

/// How long a query may take. A command must not hang on information that it can do without.
const QUERY_LIMIT: Duration = Duration::from_secs(15);

/// The records of one topic that a command would delete.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Risk {
    pub(crate) topic: String,
    /// The options whose effective values change.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) options: Vec<OptionChange>,
    /// `None` if the number is unknown.
    pub(crate) records_at_risk: Option<i64>,
    /// The number in words, or the reason why it is unknown.
    pub(crate) message: String,
}

/// The effective value of an option before and after a change. `None` is unknown.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct OptionChange {
    name: &'static str,
    before: Option<String>,
    after: Option<String>,
}

/// The records that a change lets the brokers delete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Threat {
    /// Any record may be deleted.
    is_total: bool,
    /// A lower limit for the age of records.
    max_age_ms: Option<i64>,
    /// A lower limit for the size of a partition.
    max_bytes: Option<i64>,
}

/// What the brokers have reported about partitions. A partition is absent if its query has failed.
#[derive(Debug, Default)]
struct Measures {
    earliest: BTreeMap<TopicPartition, i64>,
    latest: BTreeMap<TopicPartition, i64>,
    /// The first offset that the limit for the age keeps, or -1 if it keeps none.
    first_kept: BTreeMap<TopicPartition, i64>,
    bytes: BTreeMap<TopicPartition, i64>,
}

impl Risk {
    /// The deletion of `at_risk` of a topic's `records`.
    pub(crate) fn counted(topic: &str, at_risk: i64, records: i64) -> Self {
        let message = match at_risk {
            0 => "no records are at risk now".to_owned(),
            _ => format!("{at_risk} of {} at risk", Counted(records.unsigned_abs() as usize, "record")),
        };
        Self { topic: topic.to_owned(), options: Vec::new(), records_at_risk: Some(at_risk), message }
    }

    fn unknown(topic: &str, reason: &str) -> Self {
        let message = format!("the records at risk are unknown, because {reason}");
        Self { topic: topic.to_owned(), options: Vec::new(), records_at_risk: None, message }
    }

    fn is_harmless(&self) -> bool {
        self.records_at_risk == Some(0)
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "topic '{}': ", self.topic)?;
        for OptionChange { name, before, after } in &self.options {
            let [before, after] = [before, after].map(|value| match value.as_deref() {
                None => "unknown".to_owned(),
                Some(value) => shown(name, value),
            });
            write!(formatter, "{name} from {before} to {after}; ")?;
        }
        formatter.write_str(&self.message)
    }
}

/// The value of an option as a part of a sentence.
pub(crate) fn shown(name: &str, value: &str) -> String {
    if value.is_empty() { "''".to_owned() } else { units::annotated(name, value) }
}

/// Whether records are at risk, or may be.
pub(crate) fn exists(risks: &[Risk]) -> bool {
    !risks.iter().all(Risk::is_harmless)
}

/// Warns on standard error if records are at risk, or may be.
pub(crate) fn warn(risks: &[Risk]) {
    let endangered: Vec<_> = risks.iter().filter(|risk| !risk.is_harmless()).collect();
    warn_about("this command can delete records", &endangered);
}

/// Warns if records are at risk, or may be. With `prompts`, it then asks for confirmation.
pub(crate) fn accept(risks: &[Risk], prompts: bool) -> Outcome {
    warn(risks);
    let topics = risks.iter().filter(|risk| !risk.is_harmless()).count();
    confirm(
        !prompts || topics == 0,
        &format!("This can permanently delete records of {}", Counted(topics, "topic")),
    )
}

/// All records of those topics that exist.
pub(crate) async fn of_deletion(client: &Client, names: &[String]) -> Result<Vec<Risk>, ClientError> {
    let mut topics = client.metadata(None).await?.topics;
    topics.retain(|topic| names.contains(&topic.name));
    let threat = Threat { is_total: true, ..Threat::default() };
    let measures = Measures::query(client, &topics, threat).await;
    Ok(topics.iter().map(|topic| measures.risk(topic, threat)).collect())
}

/// Warns of the tables of topics that are about to be deleted.
pub(crate) async fn warn_of_tables(client: &Client, names: &[String]) {
    const ENABLE: &str = "table.enable";
    for (name, configs) in retention::describe(client, ResourceKind::Topic, names, &[ENABLE]).await {
        if configs.iter().any(|it| it.entry.name == ENABLE && it.entry.value.as_deref() == Some("true")) {
            crate::output::warn(&format!(
                "the table of '{name}' stays, but does not get the records after its last commit; see `aquifer table status {name}`"
            ));
        }
    }
}

impl Measures {
    async fn query(client: &Client, topics: &[Topic], threat: Threat) -> Self {
        let partitions: Vec<_> = topics.iter().flat_map(partitions).collect();
        let offsets = async |at: Option<At>| match at {
            Some(at) => {
                timeout(QUERY_LIMIT, client.known_offsets(topics, &partitions, at)).await.unwrap_or_default()
            }
            None => BTreeMap::new(),
        };
        let sizes = async {
            match threat.max_bytes {
                Some(_) => timeout(QUERY_LIMIT, client.replica_sizes(Some(&partitions))).await.ok()?.ok(),
                None => None,
            }
        };
        let oldest_kept =
            threat.max_age_ms.map(|age| At::Time(Clock::system().wall_ms().saturating_sub(age)));
        let (earliest, latest, first_kept, sizes) =
            tokio::join!(offsets(Some(At::Begin)), offsets(Some(At::End)), offsets(oldest_kept), sizes);
        let mut bytes = BTreeMap::new();
        for (partition, size) in sizes.into_iter().flat_map(BTreeMap::into_values).flatten() {
            let largest = bytes.entry(partition).or_insert(size);
            *largest = size.max(*largest);
        }
        Self { earliest, latest, first_kept, bytes }
    }

    fn risk(&self, topic: &Topic, threat: Threat) -> Risk {
        let (mut at_risk, mut records, mut failures) = (0, 0, Vec::new());
        for partition in partitions(topic) {
            match self.of_partition(&partition, threat) {
                Ok((deleted, present)) => {
                    at_risk += deleted;
                    records += present;
                }
                Err(missing) => failures.push(missing),
            }
        }
        let Some(missing) = failures.first() else { return Risk::counted(&topic.name, at_risk, records) };
        let all = Counted(topic.partitions.len(), "partition");
        let mut risk =
            Risk::unknown(&topic.name, &format!("{} of {all} reported no {missing}", failures.len()));
        if at_risk > 0 {
            risk.message.push_str(&format!("; the other partitions have {at_risk} at risk"));
        }
        risk
    }

    /// The numbers of the records at risk and of all records, or else the missing measure.
    fn of_partition(&self, partition: &TopicPartition, threat: Threat) -> Result<(i64, i64), &'static str> {
        const OFFSETS: &str = "offsets (a leader is unavailable, or a permission is missing)";
        const SIZE: &str = "size (a broker is unavailable, or Describe permission on the cluster is missing)";
        let earliest = *self.earliest.get(partition).filter(|offset| **offset >= 0).ok_or(OFFSETS)?;
        let latest = *self.latest.get(partition).filter(|offset| **offset >= 0).ok_or(OFFSETS)?;
        let records = (latest - earliest).max(0);
        if threat.is_total || records == 0 {
            return Ok((records, records));
        }
        let mut at_risk = 0;
        if threat.max_age_ms.is_some() {
            let first_kept = *self.first_kept.get(partition).ok_or(OFFSETS)?;
            at_risk = if first_kept < 0 { records } else { (first_kept - earliest).clamp(0, records) };
        }
        if let Some(limit) = threat.max_bytes {
            let bytes = *self.bytes.get(partition).filter(|bytes| **bytes >= 0).ok_or(SIZE)?;
            if bytes > limit {
                // Assumes that all records have the same size.
                let kept = i128::from(records) * i128::from(limit) / i128::from(bytes);
                at_risk = at_risk.max(records - kept as i64);
            }
        }
        Ok((at_risk, records))
    }
}

fn partitions(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| TopicPartition::new(&topic.name, partition.index))
}

#[cfg(test)]
mod tests {
    use aquifer_kafka_client::Partition;

    use super::*;

    fn by_partition(values: &[i64]) -> BTreeMap<TopicPartition, i64> {
        (0..).zip(values).map(|(index, value)| (TopicPartition::new("t", index), *value)).collect()
    }

    fn risk(measures: &Measures, threat: Threat) -> Risk {
        let partition = |index| Partition { index, leader: None, replicas: Vec::new(), in_sync: Vec::new() };
        let partitions = vec![partition(0), partition(1)];
        measures.risk(&Topic { name: "t".to_owned(), id: None, is_internal: false, partitions }, threat)
    }

    fn measures() -> Measures {
        Measures {
            earliest: by_partition(&[10, 0]),
            latest: by_partition(&[110, 50]),
            first_kept: by_partition(&[30, -1]),
            bytes: by_partition(&[1000, 500]),
        }
    }

    #[test]
    fn the_stricter_limit_decides_for_each_partition() {
        for (is_total, max_age_ms, max_bytes, expected) in [
            (true, None, None, 150),
            (false, Some(7), None, 20 + 50),
            (false, None, Some(500), 50),
            (false, None, Some(1000), 0),
            (false, Some(7), Some(500), 50 + 50),
        ] {
            let threat = Threat { is_total, max_age_ms, max_bytes };
            assert_eq!(risk(&measures(), threat).records_at_risk, Some(expected), "{threat:?}");
        }
    }

    #[test]
    fn a_missing_measure_makes_the_number_unknown() {
        let threat = Threat { is_total: false, max_age_ms: Some(7), max_bytes: Some(1000) };
        for (measures, expected) in [
            (Measures { latest: by_partition(&[110]), ..measures() }, "the other partitions have 20 at risk"),
            (Measures { first_kept: BTreeMap::new(), ..measures() }, "2 of 2 partitions reported no offsets"),
            (Measures { bytes: BTreeMap::new(), ..measures() }, "reported no size"),
        ] {
            let risk = risk(&measures, threat);
            assert!(risk.records_at_risk.is_none() && risk.message.contains(expected), "{risk}");
            assert!(exists(&[risk]));
        }
    }
}
