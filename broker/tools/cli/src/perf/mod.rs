//! `aquifer perf …`: a load test.

mod consume;
mod measurement;
mod produce;
mod schedule;

use aquifer_runtime::boxed;
use clap::{Args, Subcommand};

use crate::Outcome;
use crate::connect::ConnectionArgs;
use crate::suggestion::with_hints;

/// The arguments of `aquifer perf`.
#[derive(Debug, Args)]
pub struct PerfArguments {
    #[command(subcommand)]
    command: PerfCommand,
    #[command(flatten)]
    connect: ConnectionArgs,
}

#[derive(Debug, Subcommand)]
enum PerfCommand {
    /// Write random records to a topic, and report the throughput and the latency until the acknowledgement.
    ///
    /// The records remain in the topic, so use a topic that no application reads.
    Produce(produce::Load),
    /// Read a topic, and report the throughput. For new records, also report the end-to-end latency.
    Consume(consume::Read),
}

/// Runs a subcommand of `aquifer perf`.
#[boxed(?Send)]
pub async fn run(arguments: &PerfArguments) -> Outcome {
    let connect = &arguments.connect;
    let client = connect.client()?;
    let report = match &arguments.command {
        PerfCommand::Produce(load) => with_hints(&client, Box::pin(produce::run(&client, load))).await?,
        PerfCommand::Consume(read) => with_hints(&client, Box::pin(consume::run(&client, read))).await?,
    };
    connect.print_result(&report, report.text());
    Ok(())
}
