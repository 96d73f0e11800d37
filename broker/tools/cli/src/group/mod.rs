//! `aquifer group …`

mod describe;
mod list;
mod offsets;
mod offsets_file;

use std::error::Error;

use aquifer_kafka_client::{Client, ClientError, GroupKind};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;

use crate::confirmation::Safeguards;
use crate::connect::{Change, ConnectionArgs};
use crate::suggestion::with_hints;

/// The arguments of `aquifer group`.
#[derive(Debug, Args)]
pub struct GroupArguments {
    #[command(subcommand)]
    command: GroupCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List classic, consumer, share and streams groups.
    #[command(alias = "ls")]
    List {
        /// List only groups of this kind: `classic`, `consumer`, `share` or `streams`. May be repeated.
        #[arg(long = "kind", value_name = "KIND", value_delimiter = ',')]
        kinds: Vec<GroupKind>,
        /// Also show the total lag of each group.
        #[arg(long)]
        lag: bool,
    },
    /// Show the state of a group, and the offset, lag and consumer of each of its partitions.
    Describe {
        /// Group ids.
        #[arg(required = true, value_name = "GROUP")]
        names: Vec<String>,
        /// Show the members with their epochs and assignments instead of the partitions. JSON always has both.
        #[arg(long)]
        members: bool,
    },
    /// Reset the offsets of a group that has no active members. Without --execute, only previews the new offsets.
    Reset(offsets::Reset),
    /// Delete a group's offsets for topics that it no longer reads. A share group must have no active members.
    DeleteOffsets(offsets::DeleteOffsets),
    /// Delete groups and their offsets. The groups must have no active members.
    Delete {
        /// Group ids.
        #[arg(required = true, value_name = "GROUP")]
        names: Vec<String>,
        /// Do not fail if a group does not exist.
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        safeguards: Safeguards,
    },
}

/// Runs a subcommand of `aquifer group`.
#[boxed(?Send)]
pub async fn run(arguments: &GroupArguments) -> Result<(), Box<dyn Error>> {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &GroupArguments) -> Result<(), Box<dyn Error>> {
    let connect = &arguments.connect;
    match &arguments.command {
        GroupCommand::List { kinds, lag } => list::show(client, connect, kinds, *lag).await?,
        GroupCommand::Describe { names, members } => {
            let mut groups = Vec::new();
            for name in names {
                let group = client.group(name).await?;
                groups.push(describe::Described::new(&group, client.group_lag(&group).await?));
            }
            let text: Vec<_> = groups.iter().map(|group| group.text(*members)).collect();
            connect.print_result(&groups, text.join("\n"));
        }
        GroupCommand::Reset(reset) => {
            let result = offsets::reset(client, reset).await?;
            connect.print_result(&result, offsets::reset_text(&result));
        }
        GroupCommand::DeleteOffsets(delete) => {
            connect.print_changes(offsets::delete(client, delete).await?)?;
        }
        GroupCommand::Delete { names, if_exists, safeguards } => {
            safeguards.ask("delete", "group", names)?;
            let mut changes = Vec::new();
            for name in names {
                let change = match delete(client, name, safeguards.dry_run).await {
                    Err(error) if *if_exists && error.code() == Some(ResponseError::GroupIdNotFound) => {
                        Ok(Change::new(name, false, format!("group '{name}' does not exist")))
                    }
                    deleted => deleted.map(|()| safeguards.deleted(name, &format!("group '{name}'"))),
                };
                changes.push(change);
            }
            connect.print_changes(changes)?;
        }
    }
    Ok(())
}

async fn delete(client: &Client, name: &str, dry_run: bool) -> Result<(), ClientError> {
    if !dry_run {
        return client.delete_group(name).await;
    }
    if client.group(name).await?.members.is_empty() {
        return Ok(());
    }
    Err(ClientError::Refused {
        what: format!("group '{name}'"),
        code: ResponseError::NonEmptyGroup,
        message: None,
    })
}
