//! `aquifer config …`

use std::error::Error;

use aquifer_kafka_client::{Client, ClientError, ConfigEntry, Resource, ResourceKind};
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::assignment::Assignment;
use crate::connect::{Change, ConnectionArgs};
use crate::dead_letters;
use crate::output::warn;
use crate::table::{Table, cell};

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
        /// Set an option. May be repeated.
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
    /// Resource type: `topic`, `broker`, `group` or `client-metrics`.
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
pub async fn run(arguments: &ConfigArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        ConfigCommand::Describe { target, all } => {
            let resource = target.resource()?;
            let entries = client.configs(&resource).await?.into_iter();
            let entries = entries.filter(|entry| *all || resource.sets(entry)).map(Entry::from);
            let entries: Vec<_> = entries.collect();
            connect.say(&entries, described(&entries));
        }
        ConfigCommand::Alter { target, values, deletions, dry_run } => {
            let values = values.iter().map(|set| (set.name.clone(), Some(set.value.clone())));
            let deletions = deletions.iter().map(|name| (name.clone(), None));
            let wanted: Vec<_> = values.chain(deletions).collect();
            let changes = alter(&client, &target.resource()?, &wanted, *dry_run).await?;
            connect.say_changes(changes.into_iter().map(Ok))?;
            if let Some((_, Some(topic))) = wanted.iter().find(|(name, _)| name == dead_letters::TOPIC_NAME)
                && !topic.trim().is_empty()
                && let Some(warning) = dead_letters::warning(&client, topic.trim()).await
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
) -> Result<Vec<Change>, ClientError> {
    let present = client.configs(resource).await?;
    client.alter_configs(resource, wanted, dry_run).await?;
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

impl Target {
    fn resource(&self) -> Result<Resource, String> {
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
        table.row([entry.name.clone(), cell(entry.value.as_ref()), cell(entry.source.as_ref())]);
    }
    if table.is_empty() {
        "no overrides are set; use --all to show all effective values".to_owned()
    } else {
        table.to_string()
    }
}
