//! `aquifer topic sizes`

use std::collections::BTreeMap;

use aquifer_kafka_client::{Client, TopicPartition};
use clap::{Args, ValueEnum};
use indicatif::BinaryBytes;
use serde::Serialize;

use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::output::warn;
use crate::selection::{self, Selection};
use crate::table::Table;

#[derive(Debug, Args)]
pub(super) struct Sizes {
    /// Topics, or partitions of topics. Default: all topics, including internal topics.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    /// Show one row for each topic, partition or broker.
    #[arg(long, value_enum, default_value = "topic")]
    by: Grouping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Grouping {
    Topic,
    Partition,
    Broker,
}

/// The fields that the grouping does not use are absent.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Key<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    broker: Option<i32>,
}

#[derive(Debug, Serialize)]
struct Row<'a> {
    #[serde(flatten)]
    key: Key<'a>,
    replicas: usize,
    bytes: u64,
}

pub(super) async fn show(client: &Client, arguments: &Sizes, connect: &ConnectionArgs) -> Outcome {
    let partitions = selection::partitions(selection::resolve(client, &arguments.topics).await?);
    let by_broker = client.replica_sizes((!partitions.is_empty()).then_some(&partitions[..])).await?;
    for broker in client.brokers().await?.iter().filter(|broker| !by_broker.contains_key(&broker.id)) {
        warn(&format!("broker {} is down, so the sizes do not include its replicas", broker.id));
    }
    let rows = grouped(&by_broker, arguments.by);
    connect.print_result(&rows, text(&rows, arguments.by));
    Ok(())
}

fn grouped(by_broker: &BTreeMap<i32, Vec<(TopicPartition, i64)>>, by: Grouping) -> Vec<Row<'_>> {
    let mut sums = BTreeMap::<Key<'_>, (usize, u64)>::new();
    for (broker, replicas) in by_broker {
        let broker = (by == Grouping::Broker).then_some(*broker);
        if broker.is_some() {
            sums.insert(Key { broker, ..Key::default() }, (0, 0));
        }
        for (partition, bytes) in replicas {
            let topic = (by != Grouping::Broker).then_some(partition.topic.as_str());
            let partition = (by == Grouping::Partition).then_some(partition.partition);
            let (replicas, sum) = sums.entry(Key { topic, partition, broker }).or_default();
            *replicas += 1;
            *sum += u64::try_from(*bytes).unwrap_or(0);
        }
    }
    sums.into_iter().map(|(key, (replicas, bytes))| Row { key, replicas, bytes }).collect()
}

fn text(rows: &[Row<'_>], by: Grouping) -> String {
    let heading = match by {
        Grouping::Topic => "TOPIC",
        Grouping::Partition => "PARTITION",
        Grouping::Broker => "BROKER",
    };
    let mut table = Table::new([heading, "REPLICAS", "SIZE"]).with_units();
    for Row { key, replicas, bytes } in rows {
        let name = match (key.topic, key.partition) {
            (Some(topic), Some(partition)) => format!("{topic}:{partition}"),
            (Some(topic), None) => topic.to_owned(),
            (None, _) => key.broker.unwrap_or_default().to_string(),
        };
        table.row([name, replicas.to_string(), BinaryBytes(*bytes).to_string()]);
    }
    let total = BinaryBytes(rows.iter().map(|row| row.bytes).sum());
    if table.is_empty() { "no topics found".to_owned() } else { format!("{table}total: {total}") }
}
