//! `aquifer quota …`

use std::collections::BTreeMap;
use std::error::Error;

use aquifer_kafka_client::{Client, ClientError, Quota, QuotaEntity};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::assignment::Assignment;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::suggestion::hint;
use crate::table::Table;
use crate::units;

/// The quotas of Kafka 4.4. They serve only for suggestions; the broker decides which names are valid.
const QUOTAS: [&str; 5] = [
    "producer_byte_rate",
    "consumer_byte_rate",
    "request_percentage",
    "controller_mutation_rate",
    "connection_creation_rate",
];

/// The arguments of `aquifer quota`.
#[derive(Debug, Args)]
pub struct QuotaArguments {
    #[command(subcommand)]
    command: QuotaCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum QuotaCommand {
    /// List client quotas.
    #[command(alias = "ls")]
    List,
    /// Set or delete the quotas of a user, client id or IP address.
    Alter {
        #[command(flatten)]
        who: EntityArgs,
        /// Set a quota, such as producer_byte_rate=10MiB, consumer_byte_rate or request_percentage. May be repeated.
        #[arg(long = "set", value_name = "NAME=NUMBER", required_unless_present = "deletions")]
        values: Vec<Assignment>,
        /// Delete a quota. May be repeated.
        #[arg(long = "delete", value_name = "NAME")]
        deletions: Vec<String>,
    },
}

/// The entity that a quota applies to. `*` selects the default quota.
#[derive(Debug, Args)]
#[group(required = true, multiple = true)]
struct EntityArgs {
    /// User name, or `*` for the default quota of users.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Client id, or `*` for the default quota of client ids. With --user, applies only to that user's clients.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Client IP address, or `*` for the default quota of addresses.
    #[arg(long, value_name = "ADDRESS", conflicts_with_all = ["user", "client_id"])]
    ip: Option<String>,
}

#[derive(Debug, Serialize)]
struct Listed<'a> {
    entity: &'a QuotaEntity,
    quotas: &'a BTreeMap<String, f64>,
}

/// Runs a subcommand of `aquifer quota`.
#[boxed(?Send)]
pub async fn run(arguments: &QuotaArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    let client = connect.client()?;
    match &arguments.command {
        QuotaCommand::List => {
            let quotas = client.quotas().await?;
            let answer: Vec<_> =
                quotas.iter().map(|quota| Listed { entity: &quota.entity, quotas: &quota.values }).collect();
            connect.print_result(&answer, listed(&quotas));
        }
        QuotaCommand::Alter { who, values, deletions } => {
            let mut changes = BTreeMap::new();
            for assignment in values {
                changes.insert(assignment.name.clone(), Some(number(assignment)?));
            }
            changes.extend(deletions.iter().map(|name| (name.clone(), None)));
            if changes.len() < values.len() + deletions.len() {
                warn("a quota is named more than once; --delete, or else the last --set, takes effect");
            }
            let hints: String = changes.keys().map(|name| hint(name, QUOTAS)).collect();
            let changes =
                alter(&client, &who.entity(), &changes).await.map_err(|error| format!("{error}{hints}"))?;
            connect.print_changes(changes.into_iter().map(Ok))?;
            if !hints.is_empty() {
                warn(&format!("the name of a quota is unknown{hints}"));
            }
        }
    }
    Ok(())
}

fn number(assignment: &Assignment) -> Result<f64, String> {
    let (name, value) = units::converted(assignment)?;
    value.parse().map_err(|_| {
        let reason = Some(hint(&name, QUOTAS)).filter(|similar| !similar.is_empty());
        let reason = reason.or_else(|| units::misplaced_unit(&name, &value)).unwrap_or_default();
        format!("{name}: '{value}' is not a number{reason}")
    })
}

async fn alter(
    client: &Client,
    entity: &QuotaEntity,
    wanted: &BTreeMap<String, Option<f64>>,
) -> Result<Vec<Change>, ClientError> {
    let present = client.quotas().await?.into_iter().find(|quota| quota.entity == *entity);
    let present = present.map(|quota| quota.values).unwrap_or_default();
    client.alter_quotas(entity, wanted).await?;
    let changes = wanted.iter().map(|(name, value)| {
        let same = present.get(name) == value.as_ref();
        let message = match (value, same) {
            (Some(value), true) => format!("{name} for {} is already {value}", shown(entity)),
            (Some(value), false) => format!("set {name} for {} to {value}", shown(entity)),
            (None, true) => format!("{name} is not set for {}", shown(entity)),
            (None, false) => format!("deleted {name} for {}", shown(entity)),
        };
        Change::new(name, !same, message)
    });
    Ok(changes.collect())
}

impl EntityArgs {
    fn entity(&self) -> QuotaEntity {
        let parts = [("user", &self.user), ("client-id", &self.client_id), ("ip", &self.ip)];
        let given = parts.into_iter().filter_map(|(kind, name)| Some((kind.to_owned(), name.clone()?)));
        given.map(|(kind, name)| (kind, Some(name).filter(|name| name != "*"))).collect()
    }
}

fn shown(entity: &QuotaEntity) -> String {
    let parts = entity.iter().map(|(kind, name)| format!("{kind} {}", name.as_deref().unwrap_or("*")));
    parts.collect::<Vec<_>>().join(", ")
}

fn listed(quotas: &[Quota]) -> String {
    let mut table = Table::new(["WHO", "QUOTA", "VALUE"]);
    for quota in quotas {
        for (name, value) in &quota.values {
            table.row([shown(&quota.entity), name.clone(), units::annotated(name, &value.to_string())]);
        }
    }
    if table.is_empty() { "no quotas found".to_owned() } else { table.to_string() }
}
