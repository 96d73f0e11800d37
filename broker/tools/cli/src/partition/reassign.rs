//! `aquifer partition move`

use std::collections::BTreeSet;
use std::error::Error;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_kafka_client::Client;
use aquifer_types::Counted;
use clap::Args;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::plan::{self, Plan, Targets};
use super::{brokers, failed};
use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::output::warn;
use crate::progress::Progress;
use crate::selection::{self, Selected, Selection};
use crate::table::{Table, cell};
use crate::units;

/// The first and the longest pause between two queries of the progress.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// How long the brokers may take to report the new replicas after the reassignments have ended.
const SETTLE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, Args)]
pub(super) struct Move {
    /// Topics, or partitions of topics.
    #[arg(value_name = "TOPIC[:PARTITION,…]", required_unless_present = "file", requires = "to")]
    topics: Vec<Selection>,
    /// The new replicas, as broker ids. The first is the preferred leader.
    #[arg(long, value_name = "BROKER,…", value_delimiter = ',')]
    to: Vec<i32>,
    /// Reassignment file in the JSON format of Apache Kafka's tool, or `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topics", "to"])]
    file: Option<PathBuf>,
    /// Move the partitions instead of previewing the new replicas.
    #[arg(long)]
    execute: bool,
    /// Exit as soon as the moves have started.
    #[arg(long, requires = "execute")]
    no_wait: bool,
    /// Fail if the moves are not complete after this time. They continue nevertheless.
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = units::duration, conflicts_with = "no_wait")]
    timeout: Duration,
}

#[derive(Debug, Serialize)]
struct MoveResult {
    changed: bool,
    executed: bool,
    /// Whether the command has seen all partitions on their new replicas.
    complete: bool,
    moves: Vec<PartitionMove>,
    /// A reassignment file with the previous replicas.
    rollback: Plan,
}

#[derive(Debug, Serialize)]
struct PartitionMove {
    topic: String,
    partition: i32,
    before: Vec<i32>,
    after: Vec<i32>,
    leader: Option<i32>,
}

pub(super) async fn run(client: &Client, arguments: &Move, connect: &ConnectionArgs) -> Outcome {
    let (before, mut targets) = arguments.targets(client).await?;
    check_brokers(client, &targets).await?;
    warn_of_fewer_replicas(&before, &targets);
    let (mut failures, mut waited) = (Vec::new(), Ok(None));
    if arguments.execute {
        let request: Vec<_> =
            targets.iter().map(|(it, replicas)| (it.clone(), Some(replicas.clone()))).collect();
        for (partition, result) in client.reassign(&request).await? {
            if let Err(error) = result {
                targets.remove(&partition);
                failures.push(error);
            }
        }
        if targets.is_empty() {
            return failed(&failures);
        }
        if !arguments.no_wait {
            waited = wait(client, &targets, arguments.timeout).await.map(Some);
        }
    }
    let after = waited.as_ref().ok().and_then(Option::as_ref);
    let result = MoveResult::new(&before, after, &targets, arguments.execute);
    connect.print_result(&result, result.text());
    failed(&failures)?;
    waited.map(drop)
}

impl Move {
    /// The selected partitions as they are, and their new replicas.
    async fn targets(&self, client: &Client) -> Result<(Selected, Targets), Box<dyn Error>> {
        let Some(path) = &self.file else {
            let selected = selection::resolve(client, &self.topics).await?;
            let targets = selected.keys().map(|partition| (partition.clone(), self.to.clone())).collect();
            return Ok((selected, targets));
        };
        let targets = plan::read(path)?;
        if let Some(partition) = targets.keys().find(|it| crate::topic_pattern::is_pattern(&it.topic)) {
            return Err(format!(
                "{}: '{}' is a pattern; the file must name each topic",
                path.display(),
                partition.topic
            )
            .into());
        }
        Ok((current(client, &targets).await?, targets))
    }
}

async fn current(client: &Client, targets: &Targets) -> Result<Selected, Box<dyn Error>> {
    selection::resolve(client, &targets.keys().map(Selection::from).collect::<Vec<_>>()).await
}

/// Finds wrong broker ids before any partition moves, and in a preview.
async fn check_brokers(client: &Client, targets: &Targets) -> Outcome {
    let known = client.brokers().await?;
    let ids: Vec<_> = known.iter().map(|broker| broker.id).collect();
    for (partition, replicas) in targets {
        if replicas.is_empty() || BTreeSet::from_iter(replicas).len() < replicas.len() {
            return Err(format!("{partition}: specify at least one broker, and each broker only once").into());
        }
        if let Some(unknown) = replicas.iter().find(|id| !ids.contains(id)) {
            return Err(format!(
                "{partition}: broker {unknown} does not exist; the brokers are {}",
                brokers(&ids)
            )
            .into());
        }
    }
    for broker in known.iter().filter(|broker| !broker.serves || broker.leaving.is_some()) {
        if targets.values().any(|replicas| replicas.contains(&broker.id)) {
            warn(&format!(
                "broker {} is not in service, so moves to it may wait until it returns",
                broker.id
            ));
        }
    }
    Ok(())
}

fn warn_of_fewer_replicas(before: &Selected, targets: &Targets) {
    let reduced =
        targets.iter().filter(|(partition, replicas)| replicas.len() < before[*partition].replicas.len());
    if let count @ 1.. = reduced.count() {
        warn(&format!(
            "this lowers the replication factor of {}, which also limits min.insync.replicas; to keep it, list as many brokers \
             as there are replicas now",
            Counted(count, "partition")
        ));
    }
}

/// Waits until the partitions have their new replicas, and returns their state.
async fn wait(client: &Client, targets: &Targets, limit: Duration) -> Result<Selected, Box<dyn Error>> {
    let progress = Progress::partitions("moving", targets.len() as u64);
    let (started, mut pause) = (Instant::now(), FIRST_PAUSE);
    let mut last_moving = started;
    loop {
        sleep(pause).await;
        pause = LONGEST_PAUSE.min(pause * 2);
        let moving =
            client.reassignments().await?.iter().filter(|it| targets.contains_key(&it.partition)).count();
        progress.set(targets.len().saturating_sub(moving) as u64, targets.len() as u64);
        if moving > 0 {
            last_moving = Instant::now();
            if started.elapsed() >= limit {
                return Err(format!(
                    "timed out with {} still moving; follow the moves with `aquifer partition moves`, or stop them with \
                     `aquifer partition cancel`",
                    Counted(moving, "partition")
                )
                .into());
            }
            continue;
        }
        let state = current(client, targets).await?;
        let Some((partition, found)) = state.iter().find(|(it, found)| found.replicas != targets[*it]) else {
            progress.end();
            return Ok(state);
        };
        if last_moving.elapsed() >= SETTLE_LIMIT {
            return Err(format!(
                "{partition} has the replicas {} instead of {}; its move was cancelled or replaced, or a broker failed",
                brokers(&found.replicas),
                brokers(&targets[partition])
            )
            .into());
        }
    }
}

impl MoveResult {
    fn new(before: &Selected, after: Option<&Selected>, targets: &Targets, executed: bool) -> Self {
        let moves = targets.iter().map(|(partition, replicas)| PartitionMove {
            topic: partition.topic.clone(),
            partition: partition.partition,
            before: before[partition].replicas.clone(),
            after: replicas.clone(),
            leader: after.unwrap_or(before)[partition].leader,
        });
        let moves: Vec<_> = moves.collect();
        Self {
            changed: executed && moves.iter().any(|it| it.before != it.after),
            executed,
            complete: after.is_some(),
            moves,
            rollback: Plan::new(targets.keys().map(|partition| (partition, &before[partition].replicas))),
        }
    }

    fn text(&self) -> String {
        let mut table = Table::new(["TOPIC", "PARTITION", "BEFORE", "AFTER", "LEADER"]);
        for it in &self.moves {
            table.row([
                it.topic.clone(),
                it.partition.to_string(),
                brokers(&it.before),
                brokers(&it.after),
                cell(it.leader),
            ]);
        }
        let end = match self {
            Self { executed: false, .. } => "dry run: add --execute to move these partitions",
            Self { complete: false, .. } => {
                "the moves have started; follow them with `aquifer partition moves`"
            }
            _ if self.moves.iter().all(|it| it.leader == it.after.first().copied()) => {
                "the partitions have moved"
            }
            _ => {
                "the partitions have their new replicas; to make the first replica the leader, run `aquifer partition elect`"
            }
        };
        format!("{table}{end}")
    }
}
