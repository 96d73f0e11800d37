//! `aquifer topic describe`
//!
//! Only the metadata is required. Offsets, sizes and options need other permissions and other brokers, so each of them can be
//! unknown. A warning then states the reason.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_kafka_client::{
    At, Client, ClientError, ConfigValues, Copies, Metadata, REPLICATION_FACTOR, Resource, ResourceKind,
    Topic, TopicPartition,
};
use aquifer_types::Counted;
use futures::future::{join, join_all, try_join};
use indicatif::BinaryBytes;
use kafka_protocol::error::ResponseError;
use serde::Serialize;
use tokio::time::timeout;

use super::replication::MIN_INSYNC_REPLICAS;
use super::{DescribedPartition, DescribedTopic};
use crate::connect::ConnectionArgs;
use crate::output::{warn, warn_about};
use crate::table::{NONE, Table, cell};
use crate::{Outcome, topic_pattern, units};

/// The time for each optional query. The command is often used while a broker is unresponsive.
const QUERY_LIMIT: Duration = Duration::from_secs(5);
/// Limits the size of a response, which has all options of each topic.
const TOPICS_PER_REQUEST: usize = 200;

type Offsets = BTreeMap<TopicPartition, i64>;
/// The options that are set for a topic. The value of a secret is `None`.
type Overrides = BTreeMap<String, Option<String>>;

/// What `topic describe` adds to the metadata of a topic. `None` is unknown.
#[derive(Debug, Serialize)]
pub(super) struct TopicDetails {
    bytes: Option<u64>,
    configs: Option<Overrides>,
    /// Only Aquifer reports it. It can exceed the number of replicas, which is at most the number of brokers.
    replication_factor: Option<u32>,
    /// The topic's `min.insync.replicas`, also if it is inherited.
    #[serde(skip)]
    minimum: Option<u32>,
    /// The copies of its records in words. Only Aquifer reports them.
    #[serde(skip)]
    copies: Option<String>,
}

/// What `topic describe` adds to the metadata of a partition. `None` is unknown.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(super) struct PartitionDetails {
    earliest: Option<i64>,
    latest: Option<i64>,
    /// The size of the leader's replica.
    bytes: Option<u64>,
    /// The copies of the leader's WAL.
    wal_copies: Option<u32>,
}

/// The results of the optional queries.
#[derive(Default)]
struct Known {
    earliest: Offsets,
    latest: Offsets,
    /// By broker and partition.
    sizes: BTreeMap<(i32, TopicPartition), u64>,
    configs: BTreeMap<String, TopicConfigs>,
    copies: Copies,
}

struct TopicConfigs {
    overrides: Overrides,
    replication_factor: Option<u32>,
    minimum: Option<u32>,
}

pub(super) async fn show(client: &Client, patterns: &[String], connect: &ConnectionArgs) -> Outcome {
    let names = topic_pattern::expand(client, patterns, false).await?;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let Metadata { nodes, topics, .. } = client.metadata(Some(&names)).await?;
    let copies = client.copies(&nodes, &topics).await;
    let known = Known { copies, ..Known::query(client, &topics).await };
    let topics: Vec<_> = topics.into_iter().map(|topic| known.describe(topic)).collect();
    connect.print_result(&topics, described(&topics));
    Ok(())
}

impl Known {
    async fn query(client: &Client, topics: &[Topic]) -> Self {
        let mut by_leader = BTreeMap::<Option<i32>, Vec<TopicPartition>>::new();
        for topic in topics {
            for partition in &topic.partitions {
                let led = by_leader.entry(partition.leader).or_default();
                led.push(TopicPartition::new(&topic.name, partition.index));
            }
        }
        let leaderless = by_leader.remove(&None).unwrap_or_default();
        warn_about("these partitions have no leader, so their offsets and sizes are unknown", &leaderless);
        // The options come first, because their requests must not queue behind a slow query on the same connection.
        let configs = configs(client, topics).await;
        let offsets = join_all(by_leader.values().map(|led| offsets(client, topics, led)));
        let led: Vec<_> = by_leader.values().flatten().cloned().collect();
        let (offsets, sizes) = join(offsets, sizes(client, &led)).await;
        let mut known = Self { sizes, configs, ..Self::default() };
        for (earliest, latest) in offsets {
            known.earliest.extend(earliest);
            known.latest.extend(latest);
        }
        let lacks_offsets =
            |it: &&TopicPartition| !known.earliest.contains_key(it) || !known.latest.contains_key(it);
        let unreported: Vec<_> = led.iter().filter(lacks_offsets).collect();
        warn_about("the leaders did not report the offsets of these partitions", &unreported);
        known
    }

    fn describe(&self, topic: Topic) -> DescribedTopic {
        let copies = self.copies.of(&topic);
        let mut topic = DescribedTopic::from(topic);
        for partition in &mut topic.partitions {
            let place = TopicPartition::new(&topic.name, partition.partition);
            partition.details = Some(PartitionDetails {
                earliest: self.earliest.get(&place).copied(),
                latest: self.latest.get(&place).copied(),
                bytes: partition.leader.and_then(|leader| self.sizes.get(&(leader, place)).copied()),
                wal_copies: self.copies.in_wal(partition.leader),
            });
        }
        let bytes = topic.partitions.iter().map(|partition| partition.details?.bytes).sum();
        let configs = self.configs.get(&topic.name);
        topic.details = Some(TopicDetails {
            bytes,
            configs: configs.map(|it| it.overrides.clone()),
            replication_factor: configs.and_then(|it| it.replication_factor),
            minimum: configs.and_then(|it| it.minimum),
            copies,
        });
        topic
    }
}

async fn in_time<T>(query: impl Future<Output = Result<T, ClientError>>) -> Result<T, String> {
    match timeout(QUERY_LIMIT, query).await {
        Ok(Err(error)) if error.code() == Some(ResponseError::ClusterAuthorizationFailed) => {
            Err("the user lacks the permission Describe on the cluster".to_owned())
        }
        Ok(result) => result.map_err(|error| error.to_string()),
        Err(_) => Err(format!("a broker did not respond within {QUERY_LIMIT:?}")),
    }
}

/// The earliest and the latest offsets of one leader's partitions.
async fn offsets(client: &Client, topics: &[Topic], led: &[TopicPartition]) -> (Offsets, Offsets) {
    // In this order, the earliest offset is at most the latest one.
    let both = async {
        let earliest = client.known_offsets(topics, led, At::Begin).await;
        (earliest, client.known_offsets(topics, led, At::End).await)
    };
    timeout(QUERY_LIMIT, both).await.unwrap_or_default()
}

async fn sizes(client: &Client, partitions: &[TopicPartition]) -> BTreeMap<(i32, TopicPartition), u64> {
    if partitions.is_empty() {
        return BTreeMap::new();
    }
    let by_broker = in_time(client.replica_sizes(Some(partitions))).await.unwrap_or_else(|reason| {
        warn(&format!("cannot read the sizes: {reason}"));
        BTreeMap::new()
    });
    let mut sizes = BTreeMap::new();
    for (broker, replicas) in by_broker {
        for (partition, bytes) in replicas {
            if let Ok(bytes) = u64::try_from(bytes) {
                sizes.insert((broker, partition), bytes);
            }
        }
    }
    sizes
}

async fn configs(client: &Client, topics: &[Topic]) -> BTreeMap<String, TopicConfigs> {
    let resource = |topic: &Topic| Resource { kind: ResourceKind::Topic, name: topic.name.clone() };
    let resources: Vec<_> = topics.iter().map(resource).collect();
    let mut known = BTreeMap::new();
    for resources in resources.chunks(TOPICS_PER_REQUEST) {
        // Brokers list the replication factor only if a request names it.
        let both = try_join(
            client.known_configs(resources, &[]),
            client.known_configs(resources, &[REPLICATION_FACTOR]),
        );
        let (listed, factors) = match in_time(both).await {
            Ok(both) => both,
            Err(reason) => {
                warn(&format!("cannot read the options: {reason}"));
                return known;
            }
        };
        for resource in resources {
            let Some(options) = listed.get(&resource.name) else { continue };
            let set = options.iter().map(|option| &option.entry).filter(|entry| resource.sets(entry));
            let configs = TopicConfigs {
                overrides: set.map(|entry| (entry.name.clone(), entry.value.clone())).collect(),
                replication_factor: factors.get(&resource.name).and_then(|it| number(it, REPLICATION_FACTOR)),
                minimum: number(options, MIN_INSYNC_REPLICAS),
            };
            known.insert(resource.name.clone(), configs);
        }
    }
    let names = topics.iter().map(|topic| &topic.name);
    let refused: Vec<_> = names.filter(|name| !known.contains_key(*name)).collect();
    warn_about(
        "cannot read the options of these topics (they require DescribeConfigs on the topic)",
        &refused,
    );
    known
}

fn number(options: &[ConfigValues], name: &str) -> Option<u32> {
    options.iter().find(|option| option.entry.name == name)?.entry.value.as_deref()?.parse().ok()
}

/// One table for the partitions of all topics, followed by a summary of each topic.
fn described(topics: &[DescribedTopic]) -> String {
    let heads = ["TOPIC", "PARTITION", "LEADER", "REPLICAS", "IN SYNC", "EARLIEST", "LATEST", "SIZE"];
    let mut table = Table::new(heads).with_units();
    let nodes = |nodes: &[i32]| {
        let nodes: Vec<_> = nodes.iter().map(ToString::to_string).collect();
        if nodes.is_empty() { NONE.to_owned() } else { nodes.join(",") }
    };
    for topic in topics {
        for DescribedPartition { partition, leader, replicas, in_sync, details } in &topic.partitions {
            let details = details.unwrap_or_default();
            table.row([
                topic.name.clone(),
                partition.to_string(),
                cell(*leader),
                nodes(replicas),
                nodes(in_sync),
                cell(details.earliest),
                cell(details.latest),
                cell(details.bytes.map(BinaryBytes)),
            ]);
        }
    }
    let summaries: Vec<_> = topics.iter().filter_map(summary).collect();
    format!("{table}\n{}", summaries.join("\n"))
}

fn summary(topic: &DescribedTopic) -> Option<String> {
    let TopicDetails { bytes, configs, replication_factor, minimum, copies } = topic.details.as_ref()?;
    let size = bytes.map_or_else(|| "size unknown".to_owned(), |bytes| BinaryBytes(bytes).to_string());
    let options = match configs {
        None => "options unknown".to_owned(),
        Some(configs) => format!("{} set", Counted(configs.len(), "option")),
    };
    let partitions = Counted(topic.partitions.len(), "partition");
    let mut lines = vec![format!("topic '{}': {partitions}, {size}, {options}", topic.name)];
    for (name, value) in configs.iter().flatten() {
        let value = value.as_ref().map_or_else(|| "(hidden)".to_owned(), |it| units::annotated(name, it));
        lines.push(format!("  {name}={value}"));
    }
    match (replication_factor, minimum) {
        (Some(factor), Some(minimum)) if factor < minimum => {
            lines.push(format!(
                "replication factor: {factor}, which limits min.insync.replicas={minimum} to {factor}"
            ));
        }
        (Some(factor), _) => lines.push(format!("replication factor: {factor}")),
        (None, _) => {}
    }
    lines.extend(copies.iter().map(|copies| format!("copies of each record: {copies}")));
    Some(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use aquifer_kafka_client::Partition;

    use super::*;

    #[test]
    fn only_the_leaders_size_counts_and_unknown_values_are_not_shown_as_zero() {
        let partition =
            |index, leader| Partition { index, leader, replicas: vec![1, 2], in_sync: Vec::new() };
        let partitions = vec![partition(0, Some(2)), partition(1, None)];
        let topic = Topic { name: "t".to_owned(), id: None, is_internal: false, partitions };
        let place = |index| TopicPartition::new("t", index);
        let known = Known {
            earliest: [(place(0), 3)].into(),
            latest: [(place(0), 7)].into(),
            sizes: [((1, place(0)), 50), ((2, place(0)), 90), ((1, place(1)), 0)].into(),
            ..Known::default()
        };
        let topics = [known.describe(topic)];
        let text = described(&topics);
        let lines: Vec<_> =
            text.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")).collect();
        let summary = "topic 't': 2 partitions, size unknown, options unknown";
        assert_eq!(lines[1..], ["t 0 2 1,2 - 3 7 90 B", "t 1 - 1,2 - - - -", "", summary]);
        let json = serde_json::to_string(&topics).expect("it encodes");
        let end = r#""earliest":null,"latest":null,"bytes":null,"wal_copies":null}],"bytes":null,"configs":null,"replication_factor":null}]"#;
        assert!(json.ends_with(end), "{json}");
    }
}
