//! `aquifer topic …`

mod describe;
mod offsets;
pub(crate) mod replication;
mod sizes;

use std::error::Error;
use std::time::Duration;

use aquifer_kafka_client::{Client, ClientError, NewTopic, Topic};
use aquifer_runtime::boxed;
use aquifer_types::Counted;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;
use tokio::time::sleep;

use crate::assignment::Assignment;
use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::suggestion::with_hints;
use crate::table::{Table, cell};
use crate::topic_pattern::{self, is_pattern};
use crate::{Outcome, config, risk, units};

/// The number of polls, and the pause between them, while a change propagates to all brokers.
const LOOKS: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `aquifer topic`.
#[derive(Debug, Args)]
pub struct TopicArguments {
    #[command(subcommand)]
    command: TopicCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// List topics.
    #[command(alias = "ls")]
    List {
        /// List only the topics that match these patterns, such as `'orders-*'`.
        #[arg(value_name = "PATTERN")]
        patterns: Vec<String>,
        /// Include internal topics.
        #[arg(long)]
        internal: bool,
    },
    /// Show the leader, replicas, offsets and size of each partition of a topic, and the options that are set for the topic.
    Describe {
        /// Topic names, or patterns such as `'orders-*'`.
        #[arg(required = true, value_name = "TOPIC")]
        names: Vec<String>,
    },
    /// Create topics.
    Create {
        /// Topic names.
        #[arg(required = true, value_name = "TOPIC")]
        names: Vec<String>,
        /// Number of partitions. Default: the cluster's `num.partitions`.
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Replication factor. Default: the cluster's `default.replication.factor`.
        #[arg(long, short, value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// Topic configuration override. Times and sizes can have a unit, as in retention.ms=7d. May be repeated.
        #[arg(long = "config", short, value_name = "NAME=VALUE")]
        configs: Vec<Assignment>,
        /// Do not fail if a topic already exists; leave it unchanged.
        #[arg(long)]
        if_not_exists: bool,
        /// Validate the request without changing anything.
        #[arg(long)]
        dry_run: bool,
    },
    /// Increase the partition count of a topic, or change its replication factor.
    Alter {
        /// Topic name, or a pattern such as `'orders-*'`.
        #[arg(value_name = "TOPIC")]
        name: String,
        /// New total number of partitions. The count cannot be reduced.
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(1..), required_unless_present = "replication_factor")]
        partitions: Option<i32>,
        /// New replication factor. It sets the number of replicas that clients see, and limits `min.insync.replicas`.
        #[arg(long, short, value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        #[command(flatten)]
        safeguards: Safeguards,
    },
    /// Delete topics and all their records.
    ///
    /// Until its grace period ends (`delete.topic.grace.ms`), a topic can be brought back with `aquifer topic undelete`. Internal
    /// topics have no grace period, and neither has any topic on Apache Kafka or below `aquifer.version` 10.
    Delete {
        /// Topic names, or patterns such as `'orders-*'`.
        #[arg(required = true, value_name = "TOPIC")]
        names: Vec<String>,
        /// Do not fail if a topic does not exist.
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        safeguards: Safeguards,
    },
    /// Show the earliest and the latest offset of each partition, and optionally the offset at a time.
    Offsets(offsets::Offsets),
    /// Show the bytes that topics, partitions or brokers hold.
    Sizes(sizes::Sizes),
    /// Delete the oldest records of partitions. Without --execute, only previews the new earliest offsets.
    DeleteRecords(offsets::DeleteRecords),
}

#[derive(Debug, Serialize)]
struct DescribedTopic {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<String>,
    internal: bool,
    partitions: Vec<DescribedPartition>,
    #[serde(flatten)]
    details: Option<describe::TopicDetails>,
}

#[derive(Debug, Serialize)]
struct DescribedPartition {
    partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    in_sync: Vec<i32>,
    #[serde(flatten)]
    details: Option<describe::PartitionDetails>,
}

/// Runs a subcommand of `aquifer topic`.
#[boxed(?Send)]
pub async fn run(arguments: &TopicArguments) -> Result<(), Box<dyn Error>> {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &TopicArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    match &arguments.command {
        TopicCommand::List { patterns, internal } => {
            let mut topics = client.metadata(None).await?.topics;
            topics.retain(|topic| *internal || !topic.is_internal);
            topics.retain(|topic| {
                patterns.is_empty() || patterns.iter().any(|it| topic_pattern::matches(it, &topic.name))
            });
            let topics: Vec<_> = topics.into_iter().map(DescribedTopic::from).collect();
            connect.print_result(&topics, listed(&topics));
        }
        TopicCommand::Describe { names } => describe::show(client, names, connect).await?,
        TopicCommand::Create { names, partitions, replication_factor, configs, if_not_exists, dry_run } => {
            let topic = NewTopic {
                name: String::new(),
                partitions: *partitions,
                replication_factor: *replication_factor,
                configs: configs.iter().map(units::converted).collect::<Result<_, _>>()?,
            };
            create(client, connect, names, topic, *if_not_exists, *dry_run).await?;
        }
        TopicCommand::Offsets(arguments) => offsets::show(client, arguments, connect).await?,
        TopicCommand::Sizes(arguments) => sizes::show(client, arguments, connect).await?,
        TopicCommand::DeleteRecords(arguments) => offsets::delete_records(client, arguments, connect).await?,
        TopicCommand::Alter { name, partitions, replication_factor, safeguards } => {
            let names = topic_pattern::expand(client, std::slice::from_ref(name), false).await?;
            if is_pattern(name) {
                let action = if partitions.is_some() {
                    "permanently add partitions to"
                } else {
                    "change the replication factor of"
                };
                safeguards.require(action, "topic", &names)?;
            }
            let mut changes = Vec::new();
            for name in &names {
                if let Some(factor) = replication_factor {
                    let change = replication::set_factor(client, name, *factor, safeguards.dry_run).await;
                    let is_refused = change.is_err();
                    changes.push(change);
                    // New partitions cannot be removed, so they are added only if the whole command can succeed.
                    if is_refused {
                        continue;
                    }
                }
                if let Some(partitions) = partitions {
                    changes.push(grow(client, name, *partitions, safeguards.dry_run).await);
                }
            }
            connect.print_changes(changes)?;
        }
        TopicCommand::Delete { names, if_exists, safeguards } => {
            delete(client, connect, names, *if_exists, *safeguards).await?;
        }
    }
    Ok(())
}

async fn delete(
    client: &Client,
    connect: &ConnectionArgs,
    patterns: &[String],
    if_exists: bool,
    safeguards: Safeguards,
) -> Outcome {
    let names = topic_pattern::expand(client, patterns, if_exists).await?;
    if names.is_empty() {
        return Ok(connect.print_changes([Ok(Change::new("", false, "no matching topics".to_owned()))])?);
    }
    for name in &names {
        if let Some(consequence) = consequence_of_deleting(name) {
            warn(&format!("'{name}' is an internal topic: after its deletion, {consequence}"));
        }
    }
    let risks = risk::of_deletion(client, &names).await?;
    if !safeguards.dry_run {
        risk::warn(&risks);
        risk::warn_of_tables(client, &names).await;
    }
    match patterns.iter().any(|pattern| is_pattern(pattern)) {
        true => safeguards.require("delete", "topic", &names)?,
        false => safeguards.ask("delete", "topic", &names)?,
    }
    let mut changes = Vec::new();
    for name in &names {
        let deleted = match safeguards.dry_run {
            true => client.metadata(Some(&[name])).await.map(drop),
            false => client.delete_topic(name).await,
        };
        changes.push(match deleted {
            Err(error) if if_exists && is(&error, ResponseError::UnknownTopicOrPartition) => {
                Ok(Change::new(name, false, format!("topic '{name}' does not exist")))
            }
            deleted => deleted.map(|()| safeguards.deleted(name, &format!("topic '{name}'"))),
        });
    }
    Ok(connect.print_changes_with_risks(changes, safeguards.dry_run.then_some(&risks))?)
}

/// Creates a topic like `topic` for each name.
async fn create(
    client: &Client,
    connect: &ConnectionArgs,
    names: &[String],
    mut topic: NewTopic,
    if_not_exists: bool,
    dry_run: bool,
) -> Result<(), Box<dyn Error>> {
    let mut changes = Vec::new();
    for name in names {
        topic.name.clone_from(name);
        changes.push(create_change(name, client.create_topic(&topic, dry_run).await, if_not_exists, dry_run));
    }
    match connect.print_changes(changes) {
        Err(error) if is(&error, ResponseError::InvalidConfig) => {
            let known = client.new_topic_options(&topic.name).await.unwrap_or_default();
            let options = topic.configs.iter().map(|(name, value)| (name.as_str(), value.as_str()));
            Err(format!("{error}{}", config::option_hints(options, &known)).into())
        }
        outcome => Ok(outcome?),
    }
}

/// What the cluster has lost with an internal topic. `None` for other topics.
fn consequence_of_deleting(name: &str) -> Option<&'static str> {
    match name {
        "__consumer_offsets" => Some("all groups have lost their members and committed offsets"),
        "__transaction_state" => Some(
            "all transactional ids have lost their state; find transactions that remain open with \
             `aquifer transaction find-hanging`",
        ),
        "__share_group_state" => Some(
            "existing share groups receive no records until you stop their members and set new start offsets \
             with `aquifer group reset GROUP --topic TOPIC`",
        ),
        _ => None,
    }
}

fn create_change(
    name: &str,
    created: Result<(), ClientError>,
    if_not_exists: bool,
    dry_run: bool,
) -> Result<Change, ClientError> {
    match created {
        Err(error) if if_not_exists && is(&error, ResponseError::TopicAlreadyExists) => {
            Ok(Change::new(name, false, format!("topic '{name}' already exists")))
        }
        Err(error) => Err(error),
        Ok(()) if dry_run => {
            Ok(Change::new(name, false, format!("topic '{name}' would be created (dry run)")))
        }
        Ok(()) => Ok(Change::new(name, true, format!("created topic '{name}'"))),
    }
}

async fn grow(client: &Client, name: &str, partitions: i32, dry_run: bool) -> Result<Change, ClientError> {
    let topics = client.metadata(Some(&[name])).await?.topics;
    let present = topics.first().map_or(0, |topic| topic.partitions.len());
    if i32::try_from(present) == Ok(partitions) {
        return Ok(Change::new(
            name,
            false,
            format!("topic '{name}' already has {}", Counted(present, "partition")),
        ));
    }
    if dry_run {
        let what = format!("topic '{name}'");
        if present > partitions.unsigned_abs() as usize {
            let message = Some(format!("the partition count cannot be reduced from {present}"));
            return Err(ClientError::Refused { what, code: ResponseError::InvalidPartitions, message });
        }
        return Ok(Change::planned(
            name,
            &format!("increase the partition count of {what} from {present} to {partitions}"),
        ));
    }
    match client.grow_topic(name, partitions).await {
        // The partition count may have come from a broker with stale metadata.
        Err(error)
            if is(&error, ResponseError::InvalidPartitions) && has(client, name, partitions).await? =>
        {
            return Ok(Change::new(
                name,
                false,
                format!("topic '{name}' already has {partitions} partitions"),
            ));
        }
        grown => grown?,
    }
    Ok(Change::new(
        name,
        true,
        format!("increased the partition count of topic '{name}' from {present} to {partitions}"),
    ))
}

/// Polls whether the topic has this number of partitions.
async fn has(client: &Client, name: &str, partitions: i32) -> Result<bool, ClientError> {
    for _ in 0..LOOKS {
        let topics = client.metadata(Some(&[name])).await?.topics;
        if topics.first().is_some_and(|topic| i32::try_from(topic.partitions.len()) == Ok(partitions)) {
            return Ok(true);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(false)
}

fn is(error: &ClientError, code: ResponseError) -> bool {
    error.code() == Some(code)
}

impl From<Topic> for DescribedTopic {
    fn from(topic: Topic) -> Self {
        let partitions = topic.partitions.into_iter().map(|partition| DescribedPartition {
            partition: partition.index,
            leader: partition.leader,
            replicas: partition.replicas,
            in_sync: partition.in_sync,
            details: None,
        });
        Self {
            name: topic.name,
            id: topic.id.map(|id| id.to_string()),
            internal: topic.is_internal,
            partitions: partitions.collect(),
            details: None,
        }
    }
}

fn listed(topics: &[DescribedTopic]) -> String {
    let mut table = Table::new(["TOPIC", "PARTITIONS", "REPLICAS", "WITHOUT LEADER"]);
    for topic in topics {
        let copies = topic.partitions.iter().map(|partition| partition.replicas.len()).max();
        let leaderless = topic.partitions.iter().filter(|partition| partition.leader.is_none()).count();
        table.row([
            topic.name.clone(),
            topic.partitions.len().to_string(),
            cell(copies),
            leaderless.to_string(),
        ]);
    }
    if table.is_empty() { "no topics found".to_owned() } else { table.to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_deletion_of_an_internal_topic_causes_a_warning() {
        let warning = consequence_of_deleting("__share_group_state").expect("it is internal");
        assert!(warning.contains("aquifer group reset"), "{warning}");
        assert_eq!(["orders", "__orders"].map(consequence_of_deleting), [None, None]);
    }
}
