//! `aquifer config …`

use std::error::Error;
use std::time::Duration;

use aquifer_kafka_client::{
    Client, ClientError, ConfigEntry, ConfigSource, REPLICATION_FACTOR, Resource, ResourceKind,
};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use futures::future::join_all;
use kafka_protocol::error::ResponseError;
use serde::Serialize;
use tokio::time::{sleep, timeout};

use crate::assignment::Assignment;
use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::output::{note, report, warn, warn_about};
use crate::risk::{self, retention};
use crate::suggestion::{hint, with_hints};
use crate::table::{Table, cell};
use crate::{Outcome, dead_letters, topic_pattern, units};

/// How long the command tries to read the state that results from a change, and how often it polls meanwhile.
const READ_BACK_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// A broker changes the topics of a request one after the other, which must not outlast the request's time limit.
const TOPICS_PER_REQUEST: usize = 200;

/// An option with its new value, or with `None` if its override is deleted.
pub(crate) type Alteration = (String, Option<String>);

/// The arguments of `aquifer config`.
#[derive(Debug, Args)]
pub struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Show the configuration overrides of a topic, broker, group or client metrics subscription, or every option with --all.
    Describe {
        #[command(flatten)]
        target: Target,
        /// Also show default values and values from the broker's configuration file.
        #[arg(long)]
        all: bool,
    },
    /// Set or delete configuration overrides without a restart.
    Alter {
        #[command(flatten)]
        target: Target,
        /// Set an option. Times and sizes can have a unit, as in retention.ms=7d or retention.bytes=10GiB. May be repeated.
        #[arg(long = "set", value_name = "NAME=VALUE", required_unless_present = "deletions")]
        values: Vec<Assignment>,
        /// Delete an override, so that the option returns to its default. May be repeated.
        #[arg(long = "delete", value_name = "NAME")]
        deletions: Vec<String>,
        #[command(flatten)]
        safeguards: Safeguards,
    },
}

#[derive(Debug, Args)]
struct Target {
    /// Resource type: `topic`, `broker`, `broker-logger` (a broker's log levels), `group` or `client-metrics`.
    kind: ResourceKind,
    /// Resource name, or broker id. `config alter` also accepts a topic pattern such as `'orders-*'`.
    #[arg(required_unless_present_any = ["all_brokers"])]
    name: Option<String>,
    /// Select the cluster-wide default for brokers instead of one broker.
    #[arg(long, conflicts_with = "name")]
    all_brokers: bool,
}

#[derive(Debug, Serialize)]
struct Entry {
    name: String,
    value: Option<String>,
    source: Option<String>,
    read_only: bool,
}

/// Runs a subcommand of `aquifer config`.
#[boxed(?Send)]
pub async fn run(arguments: &ConfigArguments) -> Result<(), Box<dyn Error>> {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &ConfigArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    match &arguments.command {
        ConfigCommand::Describe { target, all } => {
            let resource = target.resource()?;
            let entries = client.configs(&resource).await?.into_iter();
            let is_inherited = |entry: &ConfigEntry| {
                resource.kind == ResourceKind::Broker && entry.source == Some(ConfigSource::AllBrokers)
            };
            let entries =
                entries.filter(|entry| *all || resource.sets(entry) || is_inherited(entry)).map(Entry::from);
            let entries: Vec<_> = entries.collect();
            connect.print_result(&entries, described(&entries));
        }
        ConfigCommand::Alter { target, values, deletions, safeguards } => {
            let values: Vec<_> = values.iter().map(units::converted).collect::<Result<_, _>>()?;
            let values = values.into_iter().map(|(name, value)| (name, Some(value)));
            let deletions = deletions.iter().map(|name| (name.clone(), None));
            let wanted: Vec<_> = values.chain(deletions).collect();
            let resource = target.resource()?;
            if resource.kind == ResourceKind::Topic && topic_pattern::is_pattern(&resource.name) {
                return alter_topics(client, connect, resource.name, &wanted, *safeguards).await;
            }
            alter_one(client, connect, &resource, &wanted, *safeguards).await?;
            if target.all_brokers {
                warn_about("these brokers keep their own override", &broker_overrides(client, &wanted).await);
            }
            if let Some((_, Some(topic))) = wanted.iter().find(|(name, _)| name == dead_letters::TOPIC_NAME)
                && !topic.trim().is_empty()
                && let Some(warning) = dead_letters::warning(client, topic.trim()).await
            {
                warn(&warning);
            }
        }
    }
    Ok(())
}

async fn alter_one(
    client: &Client,
    connect: &ConnectionArgs,
    resource: &Resource,
    wanted: &[Alteration],
    safeguards: Safeguards,
) -> Outcome {
    let risks =
        retention::of_change(client, resource.kind, std::slice::from_ref(&resource.name), wanted).await?;
    if safeguards.prompts() && risk::exists(&risks) {
        // A change that the broker rejects needs no confirmation.
        send(client, resource, wanted, &Before::read(client, resource, wanted).await?, true).await?;
    }
    if !safeguards.dry_run {
        risk::accept(&risks, safeguards.prompts())?;
    }
    let changes = alter(client, resource, wanted, safeguards.dry_run).await?;
    let shows_risks = safeguards.dry_run && retention::is_affected(resource.kind, wanted);
    connect.print_changes_with_risks(changes.into_iter().map(Ok), shows_risks.then_some(&risks))?;
    if shows_risks && resource.kind == ResourceKind::Broker {
        note("aquifer: only the topics that inherit a changed value, and that you may describe, are listed");
    }
    Ok(())
}

/// Alters all topics that match a pattern. Each change is named after its topic.
async fn alter_topics(
    client: &Client,
    connect: &ConnectionArgs,
    pattern: String,
    wanted: &[Alteration],
    safeguards: Safeguards,
) -> Outcome {
    let names = topic_pattern::expand(client, &[pattern], false).await?;
    let risks = retention::of_change(client, ResourceKind::Topic, &names, wanted).await?;
    if !safeguards.dry_run {
        risk::warn(&risks);
    }
    safeguards.require("change the configuration of", "topic", &names)?;
    let (mut changes, mut failures) = (Vec::new(), 0);
    for names in names.chunks(TOPICS_PER_REQUEST) {
        for (name, result) in
            names.iter().zip(alter_together(client, names, wanted, safeguards.dry_run).await)
        {
            match result {
                Ok(made) => changes.extend(
                    made.iter()
                        .map(|it| Change::new(name, it.changed, format!("topic '{name}': {}", it.message))),
                ),
                Err(error) => {
                    report(&*error);
                    failures += 1;
                }
            }
        }
    }
    let shows_risks = safeguards.dry_run && retention::is_affected(ResourceKind::Topic, wanted);
    connect.print_changes_with_risks(changes.into_iter().map(Ok), shows_risks.then_some(&risks))?;
    match failures {
        0 => Ok(()),
        _ => Err(format!("the change failed for {failures} of {} topics", names.len()).into()),
    }
}

/// Changes topics in one request, so that the broker keeps one restore point for all of them. Returns a result for each topic.
async fn alter_together(
    client: &Client,
    names: &[String],
    wanted: &[Alteration],
    dry_run: bool,
) -> Vec<Result<Vec<Change>, Box<dyn Error>>> {
    let (mut topics, mut readable) = (Vec::new(), Vec::new());
    for name in names {
        let topic = Resource { kind: ResourceKind::Topic, name: name.clone() };
        let before = Before::read(client, &topic, wanted).await;
        readable.extend(before.is_ok().then(|| topic.clone()));
        topics.push((topic, before));
    }
    // A request for a single topic is retried, and explains its failure.
    let changed = match dry_run {
        true => Vec::new(),
        false => client.alter_topic_configs(&readable, wanted).await.unwrap_or_default(),
    };
    let mut results = Vec::new();
    for (topic, before) in topics {
        let result = async {
            let before = before?;
            if !changed.contains(&topic.name) {
                send(client, &topic, wanted, &before, dry_run).await?;
            }
            changes_made(client, &topic, wanted, before, dry_run).await
        };
        results.push(result.await);
    }
    results
}

/// The overrides of individual brokers that take precedence over a cluster-wide change.
async fn broker_overrides(client: &Client, wanted: &[Alteration]) -> Vec<String> {
    let nodes = client.metadata(Some(&[])).await.map(|metadata| metadata.nodes).unwrap_or_default();
    let queries = nodes.iter().map(async |node| {
        let broker = Resource { kind: ResourceKind::Broker, name: node.id.to_string() };
        let Ok(Ok(mut entries)) = timeout(READ_BACK_LIMIT, client.configs(&broker)).await else {
            warn(&format!("could not check whether broker {} has its own override", node.id));
            return Vec::new();
        };
        entries.retain(|entry| broker.sets(entry) && wanted.iter().any(|(name, _)| *name == entry.name));
        entries.into_iter().map(|it| format!("broker {}: {}={}", node.id, it.name, cell(it.value))).collect()
    });
    join_all(queries).await.concat()
}

/// Describes the value that applies after the deletion of an override. It need not be the built-in default.
async fn inherited_value(client: &Client, resource: &Resource, name: &str) -> Option<String> {
    loop {
        let entry = client.configs(resource).await.ok()?.into_iter().find(|entry| entry.name == name)?;
        // A broker may apply the deletion after acknowledging it. All log levels have the same source.
        if !resource.sets(&entry) || resource.kind == ResourceKind::BrokerLogger {
            return value_in_force(&entry);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn value_in_force(entry: &ConfigEntry) -> Option<String> {
    Some(format!("; its value is {} (source: {})", entry.value.as_ref()?, entry.source?))
}

/// A resource before its change.
struct Before {
    present: Vec<ConfigEntry>,
    /// The names of its options.
    known: Vec<String>,
}

impl Before {
    async fn read(client: &Client, resource: &Resource, wanted: &[Alteration]) -> Result<Self, ClientError> {
        let mut present = client.configs(resource).await?;
        if resource.kind == ResourceKind::Topic
            && let Some((_, Some(after))) = wanted.iter().find(|(name, _)| name == REPLICATION_FACTOR)
            && let Some(factor) = client.replication_factor(resource).await?
        {
            let before = factor.value.as_deref().unwrap_or_default();
            crate::topic::replication::warn_about_minimum(client, resource, before, after).await;
            present.push(factor);
        }
        let known = option_names(client, resource, &present).await;
        Ok(Self { present, known })
    }
}

async fn send(
    client: &Client,
    resource: &Resource,
    wanted: &[Alteration],
    before: &Before,
    dry_run: bool,
) -> Outcome {
    match client.alter_configs(resource, wanted, dry_run).await {
        Err(error)
            if matches!(error.code(), Some(ResponseError::InvalidConfig | ResponseError::InvalidRequest)) =>
        {
            let options =
                wanted.iter().map(|(name, value)| (name.as_str(), value.as_deref().unwrap_or_default()));
            Err(format!("{error}{}", option_hints(options, &before.known)).into())
        }
        outcome => Ok(outcome?),
    }
}

async fn alter(
    client: &Client,
    resource: &Resource,
    wanted: &[Alteration],
    dry_run: bool,
) -> Result<Vec<Change>, Box<dyn Error>> {
    let before = Before::read(client, resource, wanted).await?;
    send(client, resource, wanted, &before, dry_run).await?;
    changes_made(client, resource, wanted, before, dry_run).await
}

/// Describes a change that the broker has accepted.
async fn changes_made(
    client: &Client,
    resource: &Resource,
    wanted: &[Alteration],
    Before { present, known }: Before,
    dry_run: bool,
) -> Result<Vec<Change>, Box<dyn Error>> {
    // Brokers accept the deletion of an unknown option, and Apache Kafka also stores unknown broker options.
    for (name, _) in wanted {
        let similar = hint(name, &known);
        if !similar.is_empty() {
            warn(&format!("the broker does not list the option {name}{similar}"));
        }
    }
    let mut changes = Vec::new();
    for (name, value) in wanted {
        let entry = present.iter().find(|entry| entry.name == *name);
        let own = entry.filter(|entry| resource.sets(entry));
        let same = match (own, value) {
            (None, None) => true,
            // A secret has no value to compare.
            (Some(entry), Some(value)) => entry.value.as_ref() == Some(value),
            _ => false,
        };
        let message = match (value, same) {
            (Some(value), true) => format!("{name} is already set to {value}"),
            (None, true) => {
                format!("{name} has no override{}", entry.and_then(value_in_force).unwrap_or_default())
            }
            (_, false) if dry_run => format!(
                "{name} would be changed{} (dry run)",
                transition(resource.kind, name, entry, value.as_deref())
            ),
            (Some(_), false) => format!("set {name}"),
            (None, false) => {
                let inherited = timeout(READ_BACK_LIMIT, inherited_value(client, resource, name)).await;
                format!("deleted the override of {name}{}", inherited.ok().flatten().unwrap_or_default())
            }
        };
        changes.push(Change::new(name, !same && !dry_run, message));
    }
    Ok(changes)
}

/// The present and the new value for a dry run. Empty if the option may be a secret.
fn transition(kind: ResourceKind, name: &str, present: Option<&ConfigEntry>, wanted: Option<&str>) -> String {
    let before = present.and_then(|entry| entry.value.as_deref());
    if before.is_none() && !retention::is_relevant(kind, name) {
        return String::new();
    }
    let [before, after] = [before, wanted].map(|value| {
        value.map_or_else(|| "the inherited value".to_owned(), |value| risk::shown(name, value))
    });
    format!(" from {before} to {after}")
}

/// The options that the resource has. The default for all brokers lists only those that are set, so any broker stands in for it.
async fn option_names(client: &Client, resource: &Resource, present: &[ConfigEntry]) -> Vec<String> {
    let mut names: Vec<_> = present.iter().map(|entry| entry.name.clone()).collect();
    if resource.kind == ResourceKind::Broker
        && resource.name.is_empty()
        && let Ok(metadata) = client.metadata(Some(&[])).await
        && let Some(node) = metadata.nodes.first()
    {
        let broker = Resource { kind: ResourceKind::Broker, name: node.id.to_string() };
        names.extend(client.configs(&broker).await.into_iter().flatten().map(|entry| entry.name));
    }
    names
}

/// Additions to a broker's rejection of these options: names that are probably misspelt, and units that an option does not have.
pub(crate) fn option_hints<'a>(
    options: impl Iterator<Item = (&'a str, &'a str)>,
    known: &[String],
) -> String {
    let hints = options.map(|(name, value)| match hint(name, known) {
        similar if similar.is_empty() => units::misplaced_unit(name, value).unwrap_or_default(),
        similar => similar,
    });
    hints.collect()
}

impl Target {
    fn resource(&self) -> Result<Resource, String> {
        if self.kind == ResourceKind::BrokerLogger
            && self.name.as_ref().is_none_or(|id| id.parse::<i32>().is_err())
        {
            return Err("log levels belong to one broker; specify its id".to_owned());
        }
        if self.all_brokers && self.kind != ResourceKind::Broker {
            return Err("--all-brokers requires the resource type `broker`".to_owned());
        }
        Ok(Resource { kind: self.kind, name: self.name.clone().unwrap_or_default() })
    }
}

impl From<ConfigEntry> for Entry {
    fn from(entry: ConfigEntry) -> Self {
        let ConfigEntry { name, value, source, read_only } = entry;
        Self { name, value, source: source.map(|source| source.to_string()), read_only }
    }
}

fn described(entries: &[Entry]) -> String {
    let mut table = Table::new(["OPTION", "VALUE", "SET FOR"]);
    for entry in entries {
        let value = entry.value.as_ref().map(|value| units::annotated(&entry.name, value));
        table.row([entry.name.clone(), cell(value), cell(entry.source.as_ref())]);
    }
    if table.is_empty() {
        "no overrides are set; use --all to show all effective values".to_owned()
    } else {
        table.to_string()
    }
}
