//! `aquifer partition …`

mod plan;
mod reassign;

use aquifer_kafka_client::{Client, ClientError, PartitionResults, Reassigned, TopicPartition};
use aquifer_runtime::boxed;
use clap::{Args, Subcommand};
use kafka_protocol::error::ResponseError;
use serde::Serialize;

use crate::Outcome;
use crate::confirmation::confirm;
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::selection::{self, Selection};
use crate::suggestion::with_hints;
use crate::table::{NONE, Table};

/// Failures of single partitions that are printed.
const MAX_REPORTED_FAILURES: usize = 20;

/// The arguments of `aquifer partition`.
#[derive(Debug, Args)]
pub struct PartitionArguments {
    #[command(subcommand)]
    command: PartitionCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum PartitionCommand {
    /// Assign partitions to brokers, and wait until they have moved. Without --execute, only previews the new replicas.
    ///
    /// In Aquifer, this pins the partitions, so that automatic balancing no longer moves them. `aquifer balance unpin` reverts that.
    Move(reassign::Move),
    /// List the reassignments that are in progress.
    Moves,
    /// Cancel reassignments that are in progress, and restore the previous replicas.
    Cancel {
        #[command(flatten)]
        scope: Scope,
        /// Show the changes without making them.
        #[arg(long)]
        dry_run: bool,
    },
    /// Make the first replica of each partition its leader.
    Elect {
        #[command(flatten)]
        scope: Scope,
        /// For partitions without a leader, elect a replica that is not in sync. In Apache Kafka, this can lose records. In Aquifer,
        /// use `aquifer recover` instead.
        #[arg(long)]
        unclean: bool,
        /// Do not ask for confirmation.
        #[arg(long, requires = "unclean")]
        yes: bool,
        /// Show the changes without making them.
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct Scope {
    /// Topics, or partitions of topics.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    /// Select all partitions of the cluster.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Serialize)]
struct ListedMove {
    topic: String,
    partition: i32,
    target: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
}

/// Runs a subcommand of `aquifer partition`.
#[boxed(?Send)]
pub async fn run(arguments: &PartitionArguments) -> Outcome {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &PartitionArguments) -> Outcome {
    let connect = &arguments.connect;
    match &arguments.command {
        PartitionCommand::Move(arguments) => reassign::run(client, arguments, connect).await,
        PartitionCommand::Moves => {
            let mut moves = client.reassignments().await?;
            moves.sort_by(|one, other| one.partition.cmp(&other.partition));
            let moves: Vec<_> = moves.into_iter().map(ListedMove::from).collect();
            connect.print_result(&moves, listed(&moves));
            Ok(())
        }
        PartitionCommand::Cancel { scope, dry_run } => cancel(client, connect, scope, *dry_run).await,
        PartitionCommand::Elect { scope, unclean, yes, dry_run } => {
            let mut selected = selection::resolve_or_all(client, &scope.topics, true).await?;
            selected.retain(|_, it| {
                it.leader.is_none() || (!unclean && it.leader != it.replicas.first().copied())
            });
            let (partitions, unneeded) =
                (selection::partitions(selected), "no selected partition needs an election");
            if *dry_run {
                return preview(connect, &partitions, "request an election for", unneeded);
            }
            if *unclean && !partitions.is_empty() {
                confirm(*yes, "an unclean election loses the records that the new leader does not have")?;
            }
            let results = client.elect_leaders(&partitions, *unclean).await?;
            let done = |partition: &TopicPartition| format!("elected a new leader for {partition}");
            report(connect, results, done, (ResponseError::ElectionNotNeeded, unneeded))
        }
    }
}

async fn cancel(client: &Client, connect: &ConnectionArgs, scope: &Scope, dry_run: bool) -> Outcome {
    let selected = selection::resolve(client, &scope.topics).await?;
    let moving = client.reassignments().await?.into_iter().map(|it| it.partition);
    let moving: Vec<_> = moving.filter(|it| scope.all || selected.contains_key(it)).collect();
    let unneeded = "no selected partition is being reassigned";
    if dry_run {
        return preview(connect, &moving, "cancel the reassignment of", unneeded);
    }
    let targets: Vec<_> = moving.into_iter().map(|it| (it, None)).collect();
    let results = client.reassign(&targets).await?;
    let done = |partition: &TopicPartition| format!("cancelled the reassignment of {partition}");
    report(connect, results, done, (ResponseError::NoReassignmentInProgress, unneeded))
}

/// Prints the outcome of a dry run, which is `unneeded` if there are no partitions.
fn preview(connect: &ConnectionArgs, partitions: &[TopicPartition], action: &str, unneeded: &str) -> Outcome {
    let planned = partitions.iter().map(|it| Change::planned(&it.to_string(), &format!("{action} {it}")));
    let nothing = partitions.is_empty().then(|| Change::new("partitions", false, unneeded.to_owned()));
    Ok(connect.print_changes(planned.chain(nothing).map(Ok))?)
}

/// Prints the changed partitions. `unneeded` has the error that means "nothing to do", and the message if that applies to all.
fn report(
    connect: &ConnectionArgs,
    results: PartitionResults<()>,
    done: impl Fn(&TopicPartition) -> String,
    unneeded: (ResponseError, &str),
) -> Outcome {
    let (mut changes, mut failures) = (Vec::new(), Vec::new());
    for (partition, result) in results {
        match result {
            Ok(()) => changes.push(Change::new(&partition.to_string(), true, done(&partition))),
            Err(error) if error.code() == Some(unneeded.0) => {}
            Err(error) => failures.push(error),
        }
    }
    if changes.is_empty() && failures.is_empty() {
        changes.push(Change::new("partitions", false, unneeded.1.to_owned()));
    }
    connect.print_changes(changes.into_iter().map(Ok))?;
    failed(&failures)
}

/// An error if the request failed for any partition.
fn failed(failures: &[ClientError]) -> Outcome {
    match failures {
        [] => Ok(()),
        [only] => Err(only.to_string().into()),
        _ => {
            failures.iter().take(MAX_REPORTED_FAILURES).for_each(|failure| warn(&failure.to_string()));
            Err(format!("the request failed for {} partitions", failures.len()).into())
        }
    }
}

/// Broker ids as `1,2,3`.
fn brokers(ids: &[i32]) -> String {
    let ids: Vec<_> = ids.iter().map(ToString::to_string).collect();
    if ids.is_empty() { NONE.to_owned() } else { ids.join(",") }
}

impl From<Reassigned> for ListedMove {
    fn from(Reassigned { partition, target, adding, removing }: Reassigned) -> Self {
        Self { topic: partition.topic, partition: partition.partition, target, adding, removing }
    }
}

fn listed(moves: &[ListedMove]) -> String {
    let mut table = Table::new(["TOPIC", "PARTITION", "TARGET", "ADDING", "REMOVING"]);
    for it in moves {
        table.row([
            it.topic.clone(),
            it.partition.to_string(),
            brokers(&it.target),
            brokers(&it.adding),
            brokers(&it.removing),
        ]);
    }
    if table.is_empty() { "no reassignments are in progress".to_owned() } else { table.to_string() }
}
