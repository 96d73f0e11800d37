//! `aquifer group …`

mod describe;
mod offsets;

use std::error::Error;

use aquifer_kafka_client::{Client, GroupKind, ListedGroup};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::connect::{Change, ConnectionArgs};
use crate::suggestion::with_hints;
use crate::table::{NONE, Table, cell};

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
    },
}

#[derive(Debug, Serialize)]
struct Listed {
    group: String,
    protocol: String,
    state: Option<String>,
    kind: Option<&'static str>,
}

impl From<ListedGroup> for Listed {
    fn from(group: ListedGroup) -> Self {
        let ListedGroup { id, kind, protocol_type, state } = group;
        Self { group: id, protocol: protocol_type, state, kind: kind.map(GroupKind::name) }
    }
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
        GroupCommand::List { kinds } => {
            let mut groups = client.groups().await?;
            groups.retain(|group| kinds.is_empty() || group.kind.is_some_and(|kind| kinds.contains(&kind)));
            let groups: Vec<_> = groups.into_iter().map(Listed::from).collect();
            connect.say(&groups, listed(&groups));
        }
        GroupCommand::Describe { names, members } => {
            let mut groups = Vec::new();
            for name in names {
                let group = client.group(name).await?;
                groups.push(describe::Described::new(&group, client.group_lag(&group).await?));
            }
            let text: Vec<_> = groups.iter().map(|group| group.text(*members)).collect();
            connect.say(&groups, text.join("\n"));
        }
        GroupCommand::Reset(reset) => {
            let result = offsets::reset(client, reset).await?;
            connect.say(&result, offsets::reset_text(&result));
        }
        GroupCommand::DeleteOffsets(delete) => {
            connect.say_changes(offsets::delete(client, delete).await?)?;
        }
        GroupCommand::Delete { names, if_exists } => {
            let mut changes = Vec::new();
            for name in names {
                let change = match client.delete_group(name).await {
                    Err(error) if *if_exists && error.code() == Some(ResponseError::GroupIdNotFound) => {
                        Ok(Change::new(name, false, format!("group '{name}' does not exist")))
                    }
                    deleted => deleted.map(|()| Change::new(name, true, format!("deleted group '{name}'"))),
                };
                changes.push(change);
            }
            connect.say_changes(changes)?;
        }
    }
    Ok(())
}

fn listed(groups: &[Listed]) -> String {
    let mut table = Table::new(["GROUP", "PROTOCOL", "STATE", "KIND"]);
    for group in groups {
        let protocol = if group.protocol.is_empty() { NONE.to_owned() } else { group.protocol.clone() };
        table.row([group.group.clone(), protocol, cell(group.state.as_ref()), cell(group.kind)]);
    }
    if table.is_empty() { "no groups found".to_owned() } else { table.to_string() }
}
