//! `aquifer transaction …`

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_kafka_client::{
    Client, PartitionProducer, TRANSACTION_STATES, Transaction, TransactionFilter, time_text,
};
use aquifer_runtime::{Clock, boxed};
use aquifer_types::Counted;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::confirmation::{Safeguards, confirm};
use crate::connect::{Change, ConnectionArgs};
use crate::output::warn;
use crate::selection::{self, Selection};
use crate::suggestion::with_hints;
use crate::table::{Table, cell};
use crate::units;

/// The exit code of `find-hanging` if it finds a transaction.
const FOUND_HANGING: u8 = 3;
/// The state of a transactional id whose producer has a transaction open.
const ONGOING: &str = "Ongoing";
/// Coordinators omit the transactional ids that the user may not describe, so the omission cannot be detected.
const HIDDEN_IDS: &str = "a live transaction also appears to be hanging if you lack the Describe permission on its transactional id; \
                          aborting it in one partition would leave it committed in the others";

/// The arguments of `aquifer transaction`.
#[derive(Debug, Args)]
pub struct TransactionArguments {
    #[command(subcommand)]
    command: TransactionCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    /// List the transactional ids of all brokers.
    #[command(alias = "ls")]
    List(List),
    /// Show the state, the start time and the partitions of transactions.
    Describe {
        /// Transactional ids.
        #[arg(required = true, value_name = "ID")]
        ids: Vec<String>,
    },
    /// Show the producers that partitions remember, and the start offsets of their open transactions.
    Producers {
        /// Topics, or partitions of topics.
        #[arg(required = true, value_name = "TOPIC[:PARTITION,…]")]
        topics: Vec<Selection>,
    },
    /// Find open transactions that no coordinator will end. Exits with 3 if it finds one.
    FindHanging(FindHanging),
    /// Abort a hanging transaction in one partition.
    Abort(Abort),
    /// Abort the open transaction of a transactional id in all partitions, and fence its producer.
    Terminate {
        /// Transactional id.
        id: String,
        #[command(flatten)]
        safeguards: Safeguards,
    },
}

#[derive(Debug, Args)]
struct List {
    /// List only ids in these states, such as Ongoing, PrepareCommit or PrepareAbort.
    #[arg(long = "state", value_name = "STATE,…", value_delimiter = ',', value_parser = state)]
    states: Vec<String>,
    /// List only ids with these producer ids.
    #[arg(long = "producer-id", value_name = "NUMBER,…", value_delimiter = ',')]
    producer_ids: Vec<i64>,
    /// List only ids whose most recent transaction started longer ago than this, such as 5m.
    #[arg(long, value_name = "TIME", value_parser = units::duration)]
    older_than: Option<Duration>,
    /// List only ids that match this regular expression as a whole.
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
}

#[derive(Debug, Args)]
struct FindHanging {
    /// Topics, or partitions of topics. Default: all topics, including internal topics.
    #[arg(value_name = "TOPIC[:PARTITION,…]")]
    topics: Vec<Selection>,
    /// Check only the partitions that this broker leads.
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Check only transactions whose last record is older than this. 0s checks all, whatever their timestamps are.
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = units::duration)]
    older_than: Duration,
}

#[derive(Debug, Args)]
struct Abort {
    /// The partition of the transaction.
    #[arg(value_name = "TOPIC:PARTITION")]
    partition: Selection,
    /// The first offset of the transaction, as `find-hanging` and `producers` show it.
    #[arg(long, value_name = "OFFSET", value_parser = crate::units::number)]
    start_offset: i64,
    /// Do not check that the transaction is hanging. Its coordinator may then commit it in the other partitions.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    safeguards: Safeguards,
}

#[derive(Debug, Serialize)]
struct Listed {
    transactional_id: String,
    state: String,
    producer_id: i64,
    coordinator: i32,
}

#[derive(Debug, Serialize)]
struct Described {
    transactional_id: String,
    state: String,
    producer_id: i64,
    producer_epoch: i16,
    coordinator: i32,
    timeout_ms: i32,
    started_ms: Option<i64>,
    partitions: Vec<DescribedPartition>,
}

#[derive(Debug, Serialize)]
struct DescribedPartition {
    topic: String,
    partition: i32,
}

#[derive(Debug, Serialize)]
struct ListedProducer {
    topic: String,
    partition: i32,
    producer_id: i64,
    producer_epoch: i32,
    last_sequence: i32,
    last_timestamp_ms: i64,
    coordinator_epoch: i32,
    start_offset: Option<i64>,
}

/// Runs a subcommand of `aquifer transaction`.
#[boxed(?Send)]
pub async fn run(arguments: &TransactionArguments) -> Result<ExitCode, Box<dyn Error>> {
    let client = arguments.connect.client()?;
    with_hints(&client, Box::pin(execute(&client, arguments))).await
}

async fn execute(client: &Client, arguments: &TransactionArguments) -> Result<ExitCode, Box<dyn Error>> {
    let connect = &arguments.connect;
    match &arguments.command {
        TransactionCommand::List(list) => {
            let transactions = client.transactions(&list.filter()).await?.into_iter().map(|it| Listed {
                transactional_id: it.id,
                state: it.state,
                producer_id: it.producer_id,
                coordinator: it.coordinator,
            });
            let transactions: Vec<_> = transactions.collect();
            connect.print_result(&transactions, listed(&transactions));
        }
        TransactionCommand::Describe { ids } => {
            let mut transactions = Vec::new();
            for id in ids {
                transactions.push(Described::from(client.describe_transaction(id).await?));
            }
            let texts: Vec<_> = transactions.iter().map(Described::text).collect();
            connect.print_result(&transactions, texts.join("\n"));
        }
        TransactionCommand::Producers { topics } => {
            let partitions = selection::partitions(selection::resolve(client, topics).await?);
            let producers: Vec<_> =
                client.producers(&partitions).await?.into_iter().map(Into::into).collect();
            connect.print_result(
                &producers,
                producer_table(&producers).unwrap_or("no producers found".to_owned()),
            );
        }
        TransactionCommand::FindHanging(find) => return find_hanging(client, find, connect).await,
        TransactionCommand::Abort(arguments) => {
            connect.print_changes([Ok(abort(client, arguments).await?)])?;
        }
        TransactionCommand::Terminate { id, safeguards } => {
            connect.print_changes([Ok(terminate(client, id, *safeguards).await?)])?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn find_hanging(
    client: &Client,
    find: &FindHanging,
    connect: &ConnectionArgs,
) -> Result<ExitCode, Box<dyn Error>> {
    if let Some(id) = find.broker
        && !client.metadata(Some(&[])).await?.nodes.iter().any(|node| node.id == id)
    {
        return Err(format!("broker {id} does not exist or is down; see `aquifer cluster status`").into());
    }
    let mut selected = selection::resolve_or_all(client, &find.topics, true).await?;
    let leaderless = selected.values().filter(|partition| partition.leader.is_none()).count();
    if leaderless > 0 {
        warn(&format!("{} without a leader cannot be checked", Counted(leaderless, "partition")));
    }
    selected.retain(|_, it| it.leader.is_some() && (find.broker.is_none() || it.leader == find.broker));
    let partitions = selection::partitions(selected);
    // Producers choose their timestamps, which can be in the future.
    let idle_since_ms = match i64::try_from(find.older_than.as_millis())? {
        0 => i64::MAX,
        age_ms => Clock::system().wall_ms().saturating_sub(age_ms),
    };
    let hanging = client.hanging_transactions(&partitions, idle_since_ms).await?;
    let hanging: Vec<ListedProducer> = hanging.into_iter().map(Into::into).collect();
    let text = match producer_table(&hanging) {
        Some(table) => format!(
            "{table}abort each with `aquifer transaction abort TOPIC:PARTITION --start-offset OFFSET`"
        ),
        None => format!("no hanging transactions found in {}", Counted(partitions.len(), "partition")),
    };
    if !hanging.is_empty() {
        warn(HIDDEN_IDS);
    }
    connect.print_result(&hanging, text);
    Ok(if hanging.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(FOUND_HANGING) })
}

async fn abort(client: &Client, arguments: &Abort) -> Result<Change, Box<dyn Error>> {
    let Abort { partition: selection, start_offset, force, safeguards } = arguments;
    let partitions =
        selection::partitions(selection::resolve(client, std::slice::from_ref(selection)).await?);
    let [partition] = &partitions[..] else {
        return Err(format!("specify exactly one partition, as in {}:0", selection.topic).into());
    };
    let open = async || {
        let producers = client.producers(&partitions).await?;
        producers.into_iter().find(|it| it.transaction_start == Some(*start_offset)).ok_or_else(|| {
            Box::<dyn Error>::from(format!(
                "{partition}: no open transaction starts at offset {start_offset}; see `aquifer transaction producers {}:{}`",
                partition.topic, partition.partition
            ))
        })
    };
    let producer = open().await?;
    if !force
        && let Some(known) = client.transactions_of(std::slice::from_ref(&producer)).await?.values().next()
        && known.partitions.contains(partition)
    {
        return Err(format!(
            "{partition}: the transaction is not hanging, because the coordinator of '{0}' will end it; to abort it in all \
             its partitions, run `aquifer transaction terminate {0}`",
            known.id
        )
        .into());
    }
    if !force {
        warn(HIDDEN_IDS);
    }
    let what = format!("the transaction of producer {} in {partition}", producer.producer_id);
    if safeguards.dry_run {
        return Ok(Change::planned(&partition.to_string(), &format!("abort {what}")));
    }
    confirm(safeguards.yes, &format!("read_committed consumers will skip the records of {what}"))?;
    // The transaction may have ended during the checks or the prompt, and a marker would then abort the producer's next one.
    client.abort_transaction(&open().await?).await?;
    Ok(Change::new(&partition.to_string(), true, format!("aborted {what}")))
}

async fn terminate(client: &Client, id: &str, safeguards: Safeguards) -> Result<Change, Box<dyn Error>> {
    let transaction = client.describe_transaction(id).await?;
    if transaction.state != ONGOING {
        let message = format!("'{id}' has no transaction to terminate; its state is {}", transaction.state);
        return Ok(Change::new(id, false, message));
    }
    if safeguards.dry_run {
        return Ok(Change::planned(id, &format!("abort the transaction of '{id}' and fence its producer")));
    }
    confirm(
        safeguards.yes,
        &format!("the open transaction of '{id}' will be aborted, and its producer will fail as fenced"),
    )?;
    client.terminate_transaction(&transaction).await?;
    Ok(Change::new(id, true, format!("aborted the transaction of '{id}' and fenced its producer")))
}

fn state(text: &str) -> Result<String, String> {
    let letters = text.replace(['-', '_'], "");
    let known = TRANSACTION_STATES.into_iter().find(|state| state.eq_ignore_ascii_case(&letters));
    known.map(str::to_owned).ok_or_else(|| format!("expected one of {}", TRANSACTION_STATES.join(", ")))
}

impl List {
    fn filter(&self) -> TransactionFilter {
        TransactionFilter {
            states: self.states.clone(),
            producer_ids: self.producer_ids.clone(),
            older_than: self.older_than,
            id_pattern: self.pattern.clone(),
        }
    }
}

impl From<Transaction> for Described {
    fn from(transaction: Transaction) -> Self {
        let Transaction {
            id,
            coordinator,
            producer_id,
            producer_epoch,
            state,
            timeout_ms,
            started_ms,
            partitions,
        } = transaction;
        let partitions =
            partitions.into_iter().map(|it| DescribedPartition { topic: it.topic, partition: it.partition });
        Self {
            transactional_id: id,
            state,
            producer_id,
            producer_epoch,
            coordinator,
            timeout_ms,
            started_ms,
            partitions: partitions.collect(),
        }
    }
}

impl Described {
    fn text(&self) -> String {
        let Self { transactional_id: id, state, producer_id, producer_epoch, coordinator, .. } = self;
        let started = self
            .started_ms
            .map(|ms| format!("{} ({} ago)", time_text(ms), units::age(ms, Clock::system().wall_ms())));
        let partitions: Vec<_> =
            self.partitions.iter().map(|it| format!("{}:{}", it.topic, it.partition)).collect();
        format!(
            "transactional id '{id}': {state}\n  producer:    {producer_id}, epoch {producer_epoch}\n  \
             coordinator: broker {coordinator}\n  timeout:     {}\n  started:     {}\n  partitions:  {}\n",
            units::time(self.timeout_ms.unsigned_abs().into()),
            cell(started),
            cell((!partitions.is_empty()).then(|| partitions.join(" "))),
        )
    }
}

impl From<PartitionProducer> for ListedProducer {
    fn from(producer: PartitionProducer) -> Self {
        Self {
            topic: producer.partition.topic,
            partition: producer.partition.partition,
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            last_sequence: producer.last_sequence,
            last_timestamp_ms: producer.last_timestamp_ms,
            coordinator_epoch: producer.coordinator_epoch,
            start_offset: producer.transaction_start,
        }
    }
}

fn listed(transactions: &[Listed]) -> String {
    let mut table = Table::new(["TRANSACTIONAL ID", "STATE", "PRODUCER", "COORDINATOR"]);
    for it in transactions {
        table.row([
            it.transactional_id.clone(),
            it.state.clone(),
            it.producer_id.to_string(),
            it.coordinator.to_string(),
        ]);
    }
    if table.is_empty() { "no transactional ids found".to_owned() } else { table.to_string() }
}

fn producer_table(producers: &[ListedProducer]) -> Option<String> {
    let mut table = Table::new([
        "TOPIC",
        "PARTITION",
        "PRODUCER",
        "EPOCH",
        "LAST SEQUENCE",
        "LAST WRITE",
        "START OFFSET",
    ]);
    for producer in producers {
        table.row([
            producer.topic.clone(),
            producer.partition.to_string(),
            producer.producer_id.to_string(),
            producer.producer_epoch.to_string(),
            producer.last_sequence.to_string(),
            time_text(producer.last_timestamp_ms),
            cell(producer.start_offset),
        ]);
    }
    (!table.is_empty()).then(|| table.to_string())
}
