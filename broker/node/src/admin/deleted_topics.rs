//! `aquifer topic deleted`, `undelete` and `purge`, which use the admin API of a running broker.

use aquifer_admin::{AdminClient, DeletedTopicReport, PurgeRequest, UndeleteRequest, routes};
use aquifer_cli::topic::TopicArguments;
use aquifer_cli::{Outcome, Table, confirm};
use aquifer_types::Counted;
use clap::{Args, Subcommand};
use indicatif::BinaryBytes;
use serde_json::json;

use crate::admin::balance::topic_name;
use crate::admin::extended::Extended;
use crate::admin::restores::{self, RestoreCommand};
use crate::admin::{BrokerArgs, note, timestamp};

/// The subcommands of `aquifer topic`: those of `aquifer-cli`, and those of this module.
pub(crate) type TopicCommand = Extended<TopicArguments, DeletedCommand>;

#[derive(Debug, Subcommand)]
pub(crate) enum DeletedCommand {
    /// List the deleted topics that can still be undeleted.
    Deleted(BrokerArgs),
    /// Bring back a deleted topic with its records and its groups' offsets.
    ///
    /// The topic's retention applies again immediately, so records that have expired since the deletion are removed. Use
    /// --retention-ms to keep them.
    Undelete(Undelete),
    /// End the grace period of a deleted topic, so that its records are erased.
    Purge(Purge),
    #[command(flatten)]
    Restores(RestoreCommand),
}

#[derive(Debug, Args)]
struct Selection {
    /// The name that the topic had when it was deleted.
    #[arg(value_name = "TOPIC", value_parser = topic_name)]
    topic: String,
    /// The topic id, as `aquifer topic deleted` lists it. Required if several deleted topics have this name.
    #[arg(long, allow_hyphen_values = true)]
    id: Option<String>,
}

#[derive(Debug, Args)]
pub(crate) struct Undelete {
    #[command(flatten)]
    selection: Selection,
    /// Give the topic another name, for example because a new topic has its former name. The topic then gets a new id, and is a new
    /// topic for running clients.
    #[arg(long = "as", value_name = "NEW-NAME", value_parser = topic_name)]
    new_name: Option<String>,
    /// Set the topic's `retention.ms` in the same step. -1 means no time limit.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    retention_ms: Option<i64>,
    #[command(flatten)]
    broker: BrokerArgs,
}

#[derive(Debug, Args)]
pub(crate) struct Purge {
    #[command(flatten)]
    selection: Selection,
    /// Do not ask for confirmation.
    #[arg(long)]
    yes: bool,
    /// Show the topic that would be purged, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    broker: BrokerArgs,
}

/// Runs one of the subcommands.
pub(crate) async fn run(command: &DeletedCommand) -> Outcome {
    match command {
        DeletedCommand::Deleted(broker) => {
            let topics = list(&broker.client()?).await?;
            let text = match topics.is_empty() {
                true => "no deleted topic is in its grace period".to_owned(),
                false => table(&topics),
            };
            broker.print(&topics, &text);
            Ok(())
        }
        DeletedCommand::Undelete(arguments) => undelete(arguments).await,
        DeletedCommand::Purge(arguments) => purge(arguments).await,
        DeletedCommand::Restores(command) => Box::pin(restores::run(command)).await,
    }
}

async fn list(client: &AdminClient) -> Result<Vec<DeletedTopicReport>, Box<dyn std::error::Error>> {
    Ok(client.ask(routes::DELETED_TOPICS).await?)
}

async fn undelete(Undelete { selection, new_name, retention_ms, broker }: &Undelete) -> Outcome {
    let client = broker.client()?;
    let DeletedTopicReport { topic, id, .. } = selection.find(list(&client).await?)?;
    let name = new_name.as_ref().unwrap_or(&topic);
    let request = UndeleteRequest { id: id.clone(), name: name.clone(), retention_ms: *retention_ms };
    let body = serde_json::to_vec(&request)?;
    let DeletedTopicReport { partitions, bytes, new_id, .. } =
        client.send(routes::UNDELETE.of(&topic), body).await?;
    if retention_ms.is_none() {
        note(
            "aquifer: warning: the topic's retention.ms applies again immediately, and removes the records that have \
             expired since the deletion; --retention-ms sets another retention in the same step",
        );
    }
    if *name != topic && new_id.is_none() {
        note(
            "aquifer: warning: the topic keeps its id, because the cluster is below aquifer.version 13; restart the clients that \
             have used the former name before they use the new one",
        );
    }
    let id = new_id.unwrap_or(id);
    let renamed = if *name == topic { String::new() } else { format!(" as '{name}'") };
    let text = format!(
        "undeleted topic '{topic}'{renamed}: {}, {}\nnext: check it with `aquifer topic describe {name}`",
        Counted(partitions, "partition"),
        BinaryBytes(bytes)
    );
    broker.print(&json!({ "topic": name, "id": id, "partitions": partitions, "bytes": bytes }), &text);
    Ok(())
}

async fn purge(Purge { selection, yes, dry_run, broker }: &Purge) -> Outcome {
    let client = broker.client()?;
    let found = selection.find(list(&client).await?)?;
    if *dry_run {
        broker.print(&found, &format!("would purge topic '{}' with id {} (dry run)", found.topic, found.id));
        return Ok(());
    }
    let DeletedTopicReport { topic, id, bytes, deleted_ms, .. } = found;
    let size = BinaryBytes(bytes);
    let deleted = timestamp(deleted_ms);
    confirm(*yes, &format!("purging erases topic '{topic}' ({size}, deleted at {deleted}) permanently"))?;
    let body = serde_json::to_vec(&PurgeRequest { id, deleted_ms })?;
    let purged: DeletedTopicReport = client.send(routes::PURGE.of(&topic), body).await?;
    let rest = match purged.erase_deadline_ms {
        Some(deadline_ms) => format!(
            "the brokers are erasing its records, with the deadline {}\nnext: follow the erasure with `aquifer erase status {topic}`",
            timestamp(deadline_ms)
        ),
        None => "its records may stay in objects that other topics share\nnext: to erase them, run `aquifer feature upgrade --all` and \
                 `aquifer erase purged`"
            .to_owned(),
    };
    let text = format!("purged topic '{topic}' ({size}); {rest}");
    broker.print(&purged, &text);
    Ok(())
}

impl Selection {
    fn find(&self, mut topics: Vec<DeletedTopicReport>) -> Result<DeletedTopicReport, String> {
        let name = &self.topic;
        topics.retain(|deleted| deleted.topic == *name);
        match (&self.id, &topics[..]) {
            (_, []) => Err(format!(
                "no deleted topic '{name}' is in its grace period (delete.topic.grace.ms, from aquifer.version 10); `aquifer topic deleted` lists those that are"
            )),
            (None, [only]) => Ok(only.clone()),
            (None, _) => Err(format!(
                "several deleted topics are named '{name}'; select one with --id:\n{}",
                table(&topics)
            )),
            (Some(id), _) => topics.iter().find(|deleted| deleted.id == *id).cloned().ok_or_else(|| {
                format!("no deleted topic '{name}' has the id {id}; select one of these:\n{}", table(&topics))
            }),
        }
    }
}

fn table(topics: &[DeletedTopicReport]) -> String {
    let mut table =
        Table::new(["TOPIC", "ID", "PARTITIONS", "SIZE", "DELETED", "GRACE PERIOD ENDS"]).with_units();
    for deleted in topics {
        table.row([
            deleted.topic.clone(),
            deleted.id.clone(),
            deleted.partitions.to_string(),
            BinaryBytes(deleted.bytes).to_string(),
            timestamp(deleted.deleted_ms),
            timestamp(deleted.purge_ms),
        ]);
    }
    table.to_string().trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory as _, Parser as _};

    use super::*;
    use crate::commands::{Cli, Command};

    fn parse(line: &str) -> TopicCommand {
        match Cli::try_parse_from(line.split(' ')).expect(line).command {
            Command::Topic(command) => command,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn both_kinds_of_subcommands_are_parsed() {
        Cli::command().debug_assert();
        assert!(matches!(parse("aquifer topic ls -b host:1 --format json"), TopicCommand::Kafka(_)));
        let line = "aquifer topic undelete a --id -AB --as b --retention-ms -1 --json";
        let TopicCommand::Admin(DeletedCommand::Undelete(undelete)) = parse(line) else { panic!("{line}") };
        assert_eq!((undelete.selection.id.as_deref(), undelete.retention_ms), (Some("-AB"), Some(-1)));
    }

    #[test]
    fn a_bootstrap_server_in_any_position_is_not_combined_with_a_local_node() {
        for line in
            ["aquifer topic -b host:1 purge a --socket s", "aquifer topic purge a -b host:1 --socket s"]
        {
            let TopicCommand::Admin(DeletedCommand::Purge(purge)) = parse(line) else { panic!("{line}") };
            assert!(
                purge.broker.client().is_err_and(|error| error.to_string().contains("--bootstrap-server"))
            );
        }
    }

    #[test]
    fn a_shared_name_requires_the_id() {
        let deleted = |topic: &str, id: &str| DeletedTopicReport {
            erase_deadline_ms: None,
            new_id: None,
            topic: topic.to_owned(),
            id: id.to_owned(),
            partitions: 1,
            bytes: 0,
            deleted_ms: 0,
            purge_ms: 0,
        };
        let find = |topic: &str, id: Option<&str>| {
            let all = vec![deleted("a", "first"), deleted("a", "second"), deleted("b", "third")];
            Selection { topic: topic.to_owned(), id: id.map(str::to_owned) }.find(all).map(|found| found.id)
        };
        assert_eq!(find("b", None), Ok("third".to_owned()));
        assert_eq!(find("a", Some("second")), Ok("second".to_owned()));
        let error = find("a", None).expect_err("ambiguous");
        assert!(["--id", "first", "second"].iter().all(|word| error.contains(word)), "{error}");
        assert!(find("a", Some("third")).is_err() && find("c", None).is_err());
    }
}
