//! `aquifer config …`

use std::error::Error;

use aquifer_kafka_client::{Client, ConfigEntry, Resource, ResourceKind};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::assignment::Assignment;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::suggestion::{hint, with_hints};
use crate::table::{Table, cell};
use crate::{dead_letters, units};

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
        /// Validate the request without changing anything.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
struct Target {
    /// Resource type: `topic`, `broker`, `broker-logger` (a broker's log levels), `group` or `client-metrics`.
    kind: ResourceKind,
    /// Resource name, or broker id.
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
            let entries = entries.filter(|entry| *all || resource.sets(entry)).map(Entry::from);
            let entries: Vec<_> = entries.collect();
            connect.say(&entries, described(&entries));
        }
        ConfigCommand::Alter { target, values, deletions, dry_run } => {
            let values: Vec<_> = values.iter().map(units::converted).collect::<Result<_, _>>()?;
            let values = values.into_iter().map(|(name, value)| (name, Some(value)));
            let deletions = deletions.iter().map(|name| (name.clone(), None));
            let wanted: Vec<_> = values.chain(deletions).collect();
            let changes = alter(client, &target.resource()?, &wanted, *dry_run).await?;
            connect.say_changes(changes.into_iter().map(Ok))?;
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

async fn alter(
    client: &Client,
    resource: &Resource,
    wanted: &[(String, Option<String>)],
    dry_run: bool,
) -> Result<Vec<Change>, Box<dyn Error>> {
    let present = client.configs(resource).await?;
    let known = option_names(client, resource, &present).await;
    match client.alter_configs(resource, wanted, dry_run).await {
        Err(error)
            if matches!(error.code(), Some(ResponseError::InvalidConfig | ResponseError::InvalidRequest)) =>
        {
            let options =
                wanted.iter().map(|(name, value)| (name.as_str(), value.as_deref().unwrap_or_default()));
            return Err(format!("{error}{}", option_hints(options, &known)).into());
        }
        outcome => outcome?,
    }
    // Brokers accept the deletion of an unknown option, and Apache Kafka also stores unknown broker options.
    for (name, _) in wanted {
        let similar = hint(name, &known);
        if !similar.is_empty() {
            warn(&format!("the broker does not list the option {name}{similar}"));
        }
    }
    let changes = wanted.iter().map(|(name, value)| {
        let own = present.iter().find(|entry| entry.name == *name && resource.sets(entry));
        let same = match (own, value) {
            (None, None) => true,
            // A secret has no value to compare.
            (Some(entry), Some(value)) => entry.value.as_ref() == Some(value),
            _ => false,
        };
        let message = match (value, same) {
            (Some(value), true) => format!("{name} is already set to {value}"),
            (None, true) => format!("{name} already has its default value"),
            (_, false) if dry_run => format!("{name} would be changed (dry run)"),
            (Some(_), false) => format!("set {name}"),
            (None, false) => format!("reset {name} to its default"),
        };
        Change::new(name, !same && !dry_run, message)
    });
    Ok(changes.collect())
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
