//! Measures the load of a running cluster from two snapshots of its offsets and sizes. It reads no records and changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::time::Duration;

use aquifer_kafka_client::{
    At, Client, ClientError, GroupKind, Resource, ResourceKind, Topic, TopicPartition,
};
use aquifer_planner::units::{duration, size};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Serialize;
use tokio::time::{Instant, sleep_until};

/// The number of topics or groups that are described at the same time.
const REQUESTS_IN_FLIGHT: usize = 16;

/// The measured load of a cluster.
#[derive(Debug, Serialize)]
pub(super) struct Measurement {
    pub(super) seconds: f64,
    pub(super) brokers: usize,
    pub(super) topics: usize,
    pub(super) partitions: u32,
    /// The size of one replica of all partitions.
    pub(super) stored_bytes: f64,
    /// The size of all replicas as a multiple of that, if records are replicated.
    pub(super) replicas: Option<f64>,
    /// Absent if nothing was written.
    pub(super) traffic: Option<Traffic>,
    /// What the measurement could not see, a sentence each.
    pub(super) caveats: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Traffic {
    pub(super) write_bytes_per_second: f64,
    /// The time in which this rate writes as many bytes as all topics retain.
    pub(super) retention_seconds: f64,
    pub(super) readers: f64,
}

/// A partition at one moment.
#[derive(Clone, Copy, Debug)]
struct Extent {
    begin: i64,
    end: i64,
    /// The size of its largest replica.
    bytes: i64,
}

/// The cluster at one moment.
struct Snapshot {
    at: Instant,
    extents: BTreeMap<TopicPartition, Extent>,
    replica_bytes: i64,
    /// The positions of each group; `None` if it could not be described.
    groups: BTreeMap<String, Option<BTreeMap<TopicPartition, i64>>>,
}

/// The limits of a topic's retention. A compacted topic has none unless its policy also includes `delete`.
#[derive(Clone, Copy, Debug, Default)]
struct Retention {
    seconds: Option<f64>,
    partition_bytes: Option<f64>,
}

pub(super) async fn measure(client: &Client, sample: Duration) -> Result<Measurement, ClientError> {
    let mut metadata = client.metadata(None).await?;
    metadata.topics.retain(|topic| !topic.is_internal);
    let partitions: Vec<_> = (metadata.topics.iter())
        .flat_map(|topic| topic.partitions.iter().map(|it| TopicPartition::new(&topic.name, it.index)))
        .collect();
    let before = Snapshot::take(client, &metadata.topics, &partitions).await?;
    let _ = writeln!(std::io::stderr(), "aquifer: measuring for {}", duration(sample.as_secs_f64()));
    sleep_until(before.at + sample).await;
    let after = Snapshot::take(client, &client.metadata(None).await?.topics, &partitions).await?;

    let seconds = (after.at - before.at).as_secs_f64();
    let rate_of = |(key, later): (&TopicPartition, &Extent)| {
        let rate = written_bytes(*before.extents.get(key)?, *later) / seconds;
        (rate > 0.0).then(|| (key.clone(), rate))
    };
    let rates: BTreeMap<_, _> = after.extents.iter().filter_map(rate_of).collect();
    let retentions = retentions(client, rates.keys().map(|key| key.topic.as_str()).collect()).await?;
    let stored_bytes = after.extents.values().map(|extent| extent.bytes as f64).sum::<f64>();
    let unmeasured =
        partitions.iter().filter(|it| [&before, &after].iter().any(|at| !at.extents.contains_key(it)));
    Ok(Measurement {
        seconds,
        brokers: metadata.nodes.len(),
        topics: metadata.topics.len(),
        partitions: u32::try_from(partitions.len()).unwrap_or(u32::MAX),
        stored_bytes,
        replicas: Some((after.replica_bytes as f64 / stored_bytes * 10.0).round() / 10.0)
            .filter(|it| *it > 1.0),
        traffic: traffic(&before, &after, &rates, &retentions),
        caveats: caveats(unmeasured.count(), &after, &rates, &retentions),
    })
}

impl Snapshot {
    async fn take(
        client: &Client,
        topics: &[Topic],
        partitions: &[TopicPartition],
    ) -> Result<Self, ClientError> {
        let at = Instant::now();
        let (sizes, begins, ends) = tokio::join!(
            client.replica_sizes(None),
            client.known_offsets(topics, partitions, At::Begin),
            client.known_offsets(topics, partitions, At::End),
        );
        let extent = |(key, end): (TopicPartition, i64)| {
            let begin = *begins.get(&key)?;
            Some((key, Extent { begin, end, bytes: 0 }))
        };
        let mut extents: BTreeMap<_, _> = ends.into_iter().filter_map(extent).collect();
        let mut replica_bytes = 0;
        for (key, bytes) in sizes?.into_values().flatten() {
            if let Some(extent) = extents.get_mut(&key) {
                extent.bytes = extent.bytes.max(bytes);
                replica_bytes += bytes;
            }
        }
        let groups = stream::iter(client.groups().await?).map(|group| async move {
            let offsets = client.group_offsets(&group.id, group.kind == Some(GroupKind::Share)).await;
            (group.id, offsets.ok().map(|it| it.offsets))
        });
        Ok(Self {
            at,
            extents,
            replica_bytes,
            groups: groups.buffer_unordered(REQUESTS_IN_FLIGHT).collect().await,
        })
    }
}

/// The bytes that were appended to a partition between two moments.
fn written_bytes(before: Extent, after: Extent) -> f64 {
    let (records, grown) = ((after.end - before.end).max(0), after.bytes - before.bytes);
    if records == 0 {
        return 0.0;
    }
    if after.begin == before.begin && grown > 0 {
        return grown as f64;
    }
    // Retention, compaction or tiering has removed bytes meanwhile, so the average size of a record has to do.
    let fuller = if after.bytes >= before.bytes { after } else { before };
    records as f64 * fuller.bytes as f64 / (fuller.end - fuller.begin).max(1) as f64
}

async fn retentions(
    client: &Client,
    topics: BTreeSet<&str>,
) -> Result<BTreeMap<String, Retention>, ClientError> {
    let described = stream::iter(topics).map(|name| async move {
        let entries = client.configs(&Resource { kind: ResourceKind::Topic, name: name.to_owned() }).await?;
        let text = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
        let deletes = text("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        let limit = |name| text(name)?.parse().ok().filter(|limit: &f64| deletes && *limit >= 0.0);
        let seconds = limit("retention.ms").map(|ms| ms / 1000.0);
        Ok((name.to_owned(), Retention { seconds, partition_bytes: limit("retention.bytes") }))
    });
    described.buffer_unordered(REQUESTS_IN_FLIGHT).try_collect().await
}

impl Retention {
    /// The size that a partition reaches at this rate; `None` if nothing limits it.
    fn bytes_at(self, rate: f64) -> Option<f64> {
        self.seconds.map(|seconds| seconds * rate).into_iter().chain(self.partition_bytes).reduce(f64::min)
    }
}

fn traffic(
    before: &Snapshot,
    after: &Snapshot,
    rates: &BTreeMap<TopicPartition, f64>,
    retentions: &BTreeMap<String, Retention>,
) -> Option<Traffic> {
    let total = Some(rates.values().sum::<f64>()).filter(|total| *total > 0.0)?;
    // The present size also covers the partitions that were quiet during the sample.
    let retained = after.extents.iter().map(|(key, extent)| {
        let limited = rates.get(key).and_then(|rate| retentions.get(&key.topic)?.bytes_at(*rate));
        limited.unwrap_or_default().max(extent.bytes as f64)
    });
    let mut read = 0.0;
    for (group, positions) in &after.groups {
        let earlier = before.groups.get(group).and_then(Option::as_ref);
        let advanced =
            positions.iter().flatten().filter(|(key, at)| earlier.and_then(|it| it.get(key)) != Some(at));
        read += advanced.filter_map(|(key, _)| rates.get(key)).sum::<f64>();
    }
    let retention_seconds = (retained.sum::<f64>() / total).max(1.0);
    Some(Traffic { write_bytes_per_second: total, retention_seconds, readers: read / total })
}

fn caveats(
    unmeasured: usize,
    after: &Snapshot,
    rates: &BTreeMap<TopicPartition, f64>,
    retentions: &BTreeMap<String, Retention>,
) -> Vec<String> {
    let mut caveats = vec![
        "The rate of the sample is taken as the average. Measure at a typical hour, or correct it with --write-rate.".to_owned(),
        "Only topics and groups that this user may describe, and only readers that committed during the sample, are counted.".to_owned(),
    ];
    let is_unlimited = |topic: &String| retentions.get(topic).is_some_and(|it| it.bytes_at(1.0).is_none());
    let unlimited: f64 = rates.iter().filter(|(key, _)| is_unlimited(&key.topic)).map(|(_, rate)| rate).sum();
    if unlimited > 0.0 {
        caveats.push(format!(
            "Compacted topics and topics without a retention limit count with their present size. They receive {} a day.",
            size(unlimited * aquifer_planner::units::DAY)
        ));
    }
    if unmeasured > 0 {
        caveats.push(format!(
            "{unmeasured} partitions had no leader that responded, and their traffic is missing."
        ));
    }
    let undescribed = after.groups.values().filter(|positions| positions.is_none()).count();
    if undescribed > 0 {
        caveats.push(format!(
            "The offsets of {undescribed} groups could not be read, and these readers are missing."
        ));
    }
    caveats
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_survives_a_deletion_during_the_sample() {
        let before = Extent { begin: 0, end: 1000, bytes: 100_000 };
        assert_eq!(written_bytes(before, Extent { begin: 0, end: 1100, bytes: 130_000 }), 30_000.0);
        assert_eq!(written_bytes(before, Extent { begin: 900, end: 1100, bytes: 20_000 }), 10_000.0);
        assert_eq!(written_bytes(before, Extent { begin: 1100, end: 1100, bytes: 0 }), 10_000.0);
        // The topic was deleted and created again.
        assert_eq!(written_bytes(before, Extent { begin: 0, end: 5, bytes: 500 }), 0.0);
    }

    #[test]
    fn the_tighter_retention_limit_applies() {
        let both = Retention { seconds: Some(100.0), partition_bytes: Some(5000.0) };
        assert_eq!([both.bytes_at(10.0), both.bytes_at(1000.0)], [Some(1000.0), Some(5000.0)]);
        assert_eq!(Retention::default().bytes_at(10.0), None);
    }
}
