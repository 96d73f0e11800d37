//! `aquifer store …`: inspects, verifies and changes the cluster's store through the admin API of a running broker.

mod points;
mod text;
mod verify;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_admin::routes::{self, Route};
use aquifer_admin::{
    AdminClient, ChangeStep, JobState, StoreReport, VerifyOptions, VerifyProgress, VerifyReport,
};
use aquifer_cli::{Progress, confirm};
use aquifer_options::{Kind, Value};
use clap::{Args, Subcommand};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use self::verify::{Refill, Verify};
use crate::admin::{BrokerArgs, note};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The cost of a status grows with the number of objects, so the pause after it is this many times its duration.
const STATUS_PAUSE_FACTOR: u32 = 10;
const MAX_STATUS_PAUSE: Duration = Duration::from_secs(10);
/// How long `copy` waits for a broker that does not respond.
const RESTART_LIMIT: Duration = Duration::from_secs(600);
const DEFAULT_COPY_RATE: u64 = 100 << 20;

#[derive(Debug, Subcommand)]
pub(crate) enum StoreAdminCommand {
    /// Show the cluster's stores, the newest restore point, and the next step of a change of the store.
    Status(BrokerArgs),
    /// List the restore points from which topics can be restored, and the space that they hold in the store.
    Points(points::Points),
    /// Stop keeping restore points, so that the store frees their space. See docs/operate/undo.md.
    DropPoints(points::DropPoints),
    /// Check that the store has every object that the cluster needs, while the cluster is serving.
    ///
    /// Exits with 1 if an object or the newest restore point is missing or damaged. The brokers upload such an object again if a
    /// disk cache has it. Interrupting the command cancels the verification.
    Verify(Verify),
    /// Use an emptied or outdated store again, refill it from the brokers' disk caches, and list the records that are still missing.
    ///
    /// No record is discarded, and the command can be repeated. Exits with 1 if objects are still missing. See
    /// docs/operate/recovery.md#refilling-an-emptied-store.
    Refill(Refill),
    /// Change the store, step 1: add the store of `store.secondary.url` to the cluster.
    Add(BrokerArgs),
    /// Change the store, step 2: write all new objects to the added store.
    Switch {
        /// Return to the store of `store.url`. This is possible until that store is detached.
        #[arg(long)]
        back: bool,
        #[command(flatten)]
        broker: BrokerArgs,
    },
    /// Change the store, step 3: copy the older objects to the current store.
    ///
    /// The brokers perform the copy. It continues if this command is interrupted, and resumes after a restart of any broker.
    Copy(CopyArgs),
    /// Change the store, last step: stop using the store that is not the current one. No object in it is deleted.
    Detach {
        /// Detach the store even if it has the only copy of some objects. Their records are lost.
        #[arg(long)]
        accept_loss: bool,
        /// Do not ask for confirmation of --accept-loss.
        #[arg(long)]
        yes: bool,
        #[command(flatten)]
        broker: BrokerArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// Limit the copy to this many bytes per second in the whole cluster. Default: the rate of the running copy, otherwise 100MiB.
    #[arg(long, value_name = "BYTES", value_parser = rate)]
    rate: Option<u64>,
    /// Start from the first object again, for example after `aquifer store verify` has found missing objects.
    #[arg(long)]
    again: bool,
    /// Pause the copy until this command is run without --pause.
    #[arg(long, conflicts_with_all = ["rate", "again"])]
    pause: bool,
    /// Return when the copy has started.
    #[arg(long)]
    no_wait: bool,
    #[command(flatten)]
    broker: BrokerArgs,
}

pub(crate) fn rate(text: &str) -> std::result::Result<u64, String> {
    let kind = Kind::Bytes { min: 1, max: i64::MAX };
    match kind.parse(text.strip_suffix("/s").unwrap_or(text)) {
        Ok(Value::Int(bytes)) => Ok(bytes.unsigned_abs()),
        _ => Err("expected a positive number of bytes per second, such as 1048576 or 100MiB".to_owned()),
    }
}

/// Runs one of the subcommands.
pub(crate) async fn run(command: &StoreAdminCommand) -> Result<ExitCode> {
    let (broker, report) = match command {
        StoreAdminCommand::Verify(arguments) => return verify::verify(arguments).await,
        StoreAdminCommand::Refill(arguments) => return verify::refill(arguments).await,
        StoreAdminCommand::Points(arguments) => {
            return points::list(arguments).await.map(|()| ExitCode::SUCCESS);
        }
        StoreAdminCommand::DropPoints(arguments) => {
            return points::drop(arguments).await.map(|()| ExitCode::SUCCESS);
        }
        StoreAdminCommand::Status(broker) => (broker, broker.client()?.ask(routes::STORE).await?),
        StoreAdminCommand::Add(broker) => (broker, step(&broker.client()?, ChangeStep::Add).await?),
        StoreAdminCommand::Switch { back, broker } => {
            (broker, step(&broker.client()?, ChangeStep::Switch { back: *back }).await?)
        }
        StoreAdminCommand::Copy(arguments) => (&arguments.broker, copy(arguments).await?),
        StoreAdminCommand::Detach { accept_loss, yes, broker } => {
            let client = broker.client()?;
            if *accept_loss && !yes {
                confirm(*yes, &text::loss(&status(&client).await?.status))?;
            }
            let report = step(&client, ChangeStep::Detach { accept_loss: *accept_loss }).await?;
            broker.print(&report, &text::detached(&report));
            return Ok(ExitCode::SUCCESS);
        }
    };
    broker.print(&report, &text::status(&report));
    Ok(ExitCode::SUCCESS)
}

async fn status(client: &AdminClient) -> Result<StoreReport> {
    Ok(client.ask(routes::STORE_PROGRESS).await?)
}

async fn step(client: &AdminClient, step: ChangeStep) -> Result<StoreReport> {
    job(client, routes::CHANGE_STORE, &step, |_| {}).await
}

/// Starts a job in the broker, and polls it until it has a result.
pub(super) async fn job<T: DeserializeOwned>(
    client: &AdminClient,
    route: Route,
    request: &impl Serialize,
    on_progress: impl Fn(VerifyProgress),
) -> Result<T> {
    let id: String = client.send(route, serde_json::to_vec(request)?).await?;
    loop {
        match client.ask(routes::JOB_PROGRESS.of(&id)).await? {
            JobState::Running(progress) => progress.into_iter().for_each(&on_progress),
            JobState::Done(result) => return Ok(serde_json::from_value(result)?),
            JobState::Failed(reason) => return Err(reason.into()),
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn copy(arguments: &CopyArgs) -> Result<StoreReport> {
    let client = arguments.broker.client()?;
    let running =
        status(&client).await?.status.copy.map(|copy| copy.bytes_per_second).filter(|rate| *rate > 0);
    let rate = arguments.rate.or(running).unwrap_or(DEFAULT_COPY_RATE);
    let bytes_per_second = if arguments.pause { 0 } else { rate };
    let started = step(&client, ChangeStep::Copy { bytes_per_second, again: arguments.again }).await?;
    if arguments.pause || arguments.no_wait {
        return Ok(started);
    }
    note("the brokers are copying; if you interrupt this command, the copy continues");
    let bar = Progress::bytes("copying", Some(0));
    let finished = follow_copy(&client, started, &bar).await;
    bar.end();
    let finished = finished?;
    // Each broker skips the objects that the previous store has lost, so only the new store shows their total.
    let verified: VerifyReport =
        job(&client, routes::VERIFY_STORE, &VerifyOptions::default(), |_| {}).await.map_err(|error| {
            format!(
                "the copy has ended, but its result could not be checked: {error}; run `aquifer store verify`"
            )
        })?;
    match verified.totals.bad_objects {
        0 => Ok(finished),
        skipped => Err(text::skipped(skipped, &verified.store).into()),
    }
}

/// Waits until the copy is complete, also across a restart of the broker.
async fn follow_copy(client: &AdminClient, mut report: StoreReport, bar: &Progress) -> Result<StoreReport> {
    let target = report.status.current.clone();
    let (mut responded_at, mut pause, mut shown) = (Instant::now(), POLL_INTERVAL, None);
    loop {
        let copy = report.status.copy.filter(|_| report.status.current == target);
        let copy =
            copy.ok_or("another command has switched or detached a store; see `aquifer store status`")?;
        if copy.is_complete {
            return Ok(report);
        }
        if copy.bytes_per_second == 0 {
            return Err("another command has paused the copy; `aquifer store copy` resumes it".into());
        }
        bar.set(copy.copied_bytes, copy.bytes);
        sleep(pause).await;
        let asked_at = Instant::now();
        let problem = match status(client).await {
            Ok(newer) => {
                (report, responded_at) = (newer, Instant::now());
                pause = (asked_at.elapsed() * STATUS_PAUSE_FACTOR).clamp(POLL_INTERVAL, MAX_STATUS_PAUSE);
                report
                    .status
                    .error
                    .as_ref()
                    .map(|error| format!("this broker retries after an error: {error}"))
            }
            Err(error) if responded_at.elapsed() < RESTART_LIMIT => {
                Some(format!("waiting for the broker: {error}"))
            }
            Err(error) => return Err(format!("{error}. The other brokers continue the copy").into()),
        };
        if let Some(problem) = problem.as_ref().filter(|_| problem != shown) {
            bar.suspend(|| note(problem));
        }
        shown = problem;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_positive_and_may_have_a_unit() {
        assert_eq!(rate("4096"), Ok(4096));
        assert_eq!(rate("100MiB"), Ok(100 << 20));
        assert_eq!(rate("1GiB/s"), Ok(1 << 30));
        assert!(["0", "-1", "fast", ""].into_iter().all(|text| rate(text).is_err()));
    }
}
