//! `aquifer table`, which uses the admin API of a running broker.

mod text;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_admin::{AdminClient, DropTableRequest, routes};
use aquifer_cli::confirm;
use aquifer_types::tables::{TableState, TableStatus};
use clap::Subcommand;
use tokio::time::{Instant, sleep};

use crate::admin::BrokerArgs;
use crate::admin::balance::topic_name;

/// The exit code if a table has an error.
const PAUSED: u8 = 3;
/// How long `status` waits for the first attempt of a new owner.
const START_LIMIT: Duration = Duration::from_secs(3);
/// How long `resume` waits for the outcome.
const RESUME_LIMIT: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Subcommand)]
pub(crate) enum TableCommand {
    /// List the tables, or show one with its columns, its lag, its errors, and the lines that query it.
    ///
    /// Exits with 3 if a table is paused, or its owner does not respond.
    #[command(visible_alias = "list")]
    Status {
        /// Show this table, which usually has the name of its topic.
        #[arg(value_parser = topic_name)]
        table: Option<String>,
        #[command(flatten)]
        broker: BrokerArgs,
    },
    /// Continue a table after a restore of the cluster, a change by another writer, or an incompatible schema.
    ///
    /// The table continues from the last version that this cluster has committed. The records of an incompatible schema become rows
    /// with their raw value. Other pauses end by themselves when their cause is removed. Exits with 3 if the table is still paused.
    Resume {
        /// The table.
        #[arg(value_parser = topic_name)]
        table: String,
        #[command(flatten)]
        broker: BrokerArgs,
    },
    /// Remove a table from the catalog, and delete its files.
    ///
    /// If the topic still has table.enable=true, the brokers build a new table from the records that the topic has now.
    Drop {
        /// The table.
        #[arg(value_parser = topic_name)]
        table: String,
        /// Leave the table's folder in the warehouse, where it stays readable by its path.
        #[arg(long)]
        keep_files: bool,
        /// Do not ask for confirmation.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        broker: BrokerArgs,
    },
}

type Outcome<T = ExitCode> = Result<T, Box<dyn Error>>;

pub(crate) async fn run(command: &TableCommand) -> Outcome {
    match command {
        TableCommand::Status { table: None, broker } => {
            let tables: Vec<TableStatus> = broker.client()?.ask(routes::TABLES).await?;
            broker.print(&tables, &text::list(&tables));
            Ok(exit_code(&tables))
        }
        TableCommand::Status { table: Some(name), broker } => {
            let status = status_when(&broker.client()?, name, START_LIMIT, |status| {
                status.state != TableState::Starting
            })
            .await?;
            broker.print(&status, &text::details(&status));
            Ok(exit_code(&[status]))
        }
        TableCommand::Resume { table, broker } => resume(table, broker).await,
        TableCommand::Drop { table, keep_files, yes, broker } => {
            drop_table(table, *keep_files, *yes, broker).await
        }
    }
}

async fn resume(name: &str, broker: &BrokerArgs) -> Outcome {
    let client = broker.client()?;
    status(&client, name).await?;
    client.ask::<()>(routes::RESUME_TABLE.of(name)).await?;
    let has_outcome =
        |status: &TableStatus| !matches!(status.state, TableState::Resuming | TableState::Starting);
    let status = status_when(&client, name, RESUME_LIMIT, has_outcome).await?;
    let text = match &status.error {
        Some(error) => format!("table '{name}' is still paused: {error}"),
        None if has_outcome(&status) => format!("resumed table '{name}'"),
        None => format!(
            "the owner is still checking the files of table '{name}'; follow it with `aquifer table status {name}`"
        ),
    };
    broker.print(&status, &text);
    Ok(exit_code(&[status]))
}

async fn drop_table(name: &str, keep_files: bool, yes: bool, broker: &BrokerArgs) -> Outcome {
    let client = broker.client()?;
    let status = status(&client, name).await?;
    let location =
        status.location.as_deref().ok_or_else(|| format!("the table '{name}' has not been created yet"))?;
    let rebuild = if status.is_enabled {
        "; the topic has table.enable=true, so a new table is built from its retained records"
    } else if status.format.is_none() {
        "; its topic was deleted, so the table cannot be built again"
    } else {
        ""
    };
    let files = if keep_files { "leaves its files in" } else { "permanently deletes" };
    confirm(yes, &format!("This drops table '{name}', and {files} {location}{rebuild}"))?;
    client
        .send::<()>(routes::DROP_TABLE.of(name), serde_json::to_vec(&DropTableRequest { keep_files })?)
        .await?;
    let files = if keep_files { "its files remain in" } else { "its owner is deleting" };
    broker.print(&status, &format!("dropped table '{name}'; {files} {location}{rebuild}"));
    Ok(ExitCode::SUCCESS)
}

async fn status(client: &AdminClient, name: &str) -> Outcome<TableStatus> {
    let mut found: Vec<TableStatus> = client.ask(routes::TABLE.of(name)).await?;
    let unknown = || {
        format!(
            "table '{name}' does not exist, or you are not authorized to describe its topic; a topic gets a table with \
             `aquifer config alter topic {name} --set table.enable=true`"
        )
    };
    Ok(found.pop().ok_or_else(unknown)?)
}

/// The first status that `is_final`, or the last one within `limit`.
async fn status_when(
    client: &AdminClient,
    name: &str,
    limit: Duration,
    is_final: impl Fn(&TableStatus) -> bool,
) -> Outcome<TableStatus> {
    let deadline = Instant::now() + limit;
    loop {
        let status = status(client, name).await?;
        if is_final(&status) || Instant::now() >= deadline {
            return Ok(status);
        }
        sleep(POLL_PAUSE).await;
    }
}

fn exit_code(tables: &[TableStatus]) -> ExitCode {
    if tables.iter().any(|table| table.error.is_some()) { ExitCode::from(PAUSED) } else { ExitCode::SUCCESS }
}
