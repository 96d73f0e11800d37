//! `aquifer topic restore`, `restores` and `cancel-restore`, which use the admin API of a running broker.

mod text;

use std::error::Error;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use aquifer_admin::{AdminClient, routes};
use aquifer_cli::{Outcome, Progress};
use aquifer_kafka_client::When;
use aquifer_types::restores::{PointChoice, RestorePhase, RestorePlanReport, RestoreRequest, RestoreStatus};
use clap::{ArgGroup, Args, Subcommand};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::admin::balance::topic_name;
use crate::admin::store::job;
use crate::admin::{BrokerArgs, note};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Without a terminal, the progress is printed at this interval.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the command waits for a broker that does not respond.
const RESTART_LIMIT: Duration = Duration::from_secs(120);

#[derive(Debug, Subcommand)]
pub(crate) enum RestoreCommand {
    /// Copy topics, as they were at a restore point, into new topics.
    ///
    /// The new topics have the offsets, timestamps and configs of the point, and no partial transaction. They appear together when
    /// the copy is complete. The brokers perform the copy, which continues if this command is interrupted. `aquifer store points`
    /// lists the points. See docs/operate/undo.md.
    Restore(Restore),
    /// List the running restores of topics, and the last ones that have ended.
    Restores(BrokerArgs),
    /// Cancel a running restore with all its topics, and release what it has copied.
    CancelRestore {
        /// The name of one of the new topics.
        #[arg(value_name = "NEW-NAME", value_parser = topic_name)]
        new_name: String,
        #[command(flatten)]
        broker: BrokerArgs,
    },
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("when").required(true).args(["at", "point"]))]
pub(crate) struct Restore {
    /// The names that the topics had at the point. Restore topics that share transactions in one command.
    #[arg(value_name = "TOPIC", value_parser = topic_name, required = true, value_delimiter = ',')]
    topics: Vec<String>,
    /// Use the newest point that is not later than this time: a date such as 2027-01-31T18:30:00Z, or an age such as 2h.
    #[arg(long, value_name = "TIME")]
    at: Option<When>,
    /// Use this restore point.
    #[arg(long, value_name = "ID")]
    point: Option<u64>,
    /// Comma-separated names of the new topics, one for each TOPIC. No topic may have such a name.
    #[arg(long = "as", value_name = "NEW-NAME", value_parser = topic_name, required = true, value_delimiter = ',')]
    new_names: Vec<String>,
    /// Set `retention.ms` of the new topics. -1 means no time limit. Default: the original's, or -1 if that would delete restored
    /// records within a day.
    #[arg(long, value_name = "MS", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..))]
    retention_ms: Option<i64>,
    /// Restore although objects are missing or damaged. Their offsets become permanent gaps, which can tear transactions.
    #[arg(long)]
    accept_missing: bool,
    /// Show the point, the offsets, the size and the missing objects, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Return when the copy has started.
    #[arg(long, conflicts_with = "dry_run")]
    no_wait: bool,
    #[command(flatten)]
    broker: BrokerArgs,
}

/// The JSON output of a restore.
#[derive(Serialize)]
struct Output<'a> {
    #[serde(flatten)]
    plan: &'a RestorePlanReport,
    /// Absent unless the restore has begun.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<RestorePhase>,
}

/// Runs one of the subcommands.
pub(crate) async fn run(command: &RestoreCommand) -> Outcome {
    match command {
        RestoreCommand::Restore(arguments) => return restore(arguments).await,
        RestoreCommand::Restores(broker) => {
            let restores: Vec<RestoreStatus> = broker.client()?.ask(routes::RESTORES).await?;
            broker.print(&restores, &text::list(&restores));
        }
        RestoreCommand::CancelRestore { new_name, broker } => {
            let status: RestoreStatus = broker.client()?.ask(routes::CANCEL_RESTORE.of(new_name)).await?;
            broker.print(&status, &format!("cancelled the restore of {}", text::new_names(&status.topics)));
        }
    }
    Ok(())
}

impl Restore {
    fn request(&self) -> Result<RestoreRequest, String> {
        if self.topics.len() != self.new_names.len() {
            return Err("--as needs one new name for each topic, in the same order, as in `a b --as a2,b2`"
                .to_owned());
        }
        let point = self.point.map(PointChoice::Id).or(self.at.map(|When(at_ms)| PointChoice::At(at_ms)));
        Ok(RestoreRequest {
            topics: self.topics.iter().cloned().zip(self.new_names.iter().cloned()).collect(),
            point: point.expect("the parser requires one of the two flags"),
            retention_ms: self.retention_ms,
            accepts_missing: self.accept_missing,
        })
    }
}

async fn restore(arguments: &Restore) -> Outcome {
    let (request, broker) = (arguments.request()?, &arguments.broker);
    let client = broker.client()?;
    let route = if arguments.dry_run { routes::PLAN_RESTORE } else { routes::BEGIN_RESTORE };
    let plan: RestorePlanReport = job(&client, route, &request, |_| {}).await?;
    broker.print_text(&text::plan(&plan));
    for warning in &plan.warnings {
        note(&format!("aquifer: warning: {warning}"));
    }
    let names = text::new_names(&request.topics);
    let (state, ending) = match (plan.restore, &plan.refusal) {
        (_, Some(refusal)) => {
            broker.print_json(&Output { plan: &plan, state: None });
            return Err(refusal.clone().into());
        }
        (None, _) => (None, format!("would restore {names} (dry run)")),
        (Some(_), _) if arguments.no_wait => {
            let text = format!(
                "the brokers are restoring {names}\nnext: follow the copy with `aquifer topic restores`"
            );
            (Some(RestorePhase::Copying), text)
        }
        (Some(id), _) => {
            note("the brokers are copying; if you interrupt this command, the restore continues");
            let bar = Progress::bytes("restoring", Some(0));
            let followed = follow(&client, id, &bar).await;
            bar.end();
            followed?;
            let first = &request.topics[0].1;
            (
                Some(RestorePhase::Done),
                format!("restored {names}\nnext: check it with `aquifer topic describe {first}`"),
            )
        }
    };
    broker.print(&Output { plan: &plan, state }, &ending);
    Ok(())
}

/// Waits until a restore is done, also across a restart of the broker.
async fn follow(client: &AdminClient, id: u64, bar: &Progress) -> Result<(), Box<dyn Error>> {
    let (mut responded_at, mut printed_at, mut shown) = (Instant::now(), Instant::now(), None);
    loop {
        sleep(POLL_INTERVAL).await;
        let problem = match client.ask::<Vec<RestoreStatus>>(routes::RESTORES).await {
            Ok(restores) => {
                responded_at = Instant::now();
                let status = restores.into_iter().find(|restore| restore.id == id);
                let status =
                    status.ok_or("the result of the restore is no longer known; see `aquifer topic list`")?;
                let reason = status.reason.as_deref().unwrap_or_default();
                match status.state {
                    RestorePhase::Done => return Ok(()),
                    RestorePhase::Cancelled => return Err("the restore was cancelled".into()),
                    RestorePhase::Failed => return Err(format!("the restore has failed: {reason}").into()),
                    RestorePhase::Copying | RestorePhase::Stalled => {
                        bar.set(status.copied_bytes, status.bytes);
                    }
                }
                if !stderr().is_terminal() && printed_at.elapsed() >= LINE_INTERVAL {
                    printed_at = Instant::now();
                    note(&format!("copied {}", text::copied(&status)));
                }
                status.reason.map(|reason| format!("the brokers retry after an error: {reason}"))
            }
            Err(error) if responded_at.elapsed() < RESTART_LIMIT => {
                Some(format!("waiting for the broker; other brokers continue the restore: {error}"))
            }
            Err(error) => return Err(format!("{error}. The other brokers continue the restore").into()),
        };
        if let Some(problem) = problem.as_ref().filter(|_| problem != shown) {
            bar.suspend(|| note(problem));
        }
        shown = problem;
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::admin::deleted_topics::{DeletedCommand, TopicCommand};
    use crate::commands::{Cli, Command};

    fn request(arguments: &str) -> Result<RestoreRequest, String> {
        let line = format!("aquifer topic restore {arguments}");
        match Cli::try_parse_from(line.split(' ')).map_err(|error| error.to_string())?.command {
            Command::Topic(TopicCommand::Admin(DeletedCommand::Restores(RestoreCommand::Restore(it)))) => {
                it.request()
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn each_topic_needs_a_new_name_and_all_need_one_point() {
        let pairs = vec![("a".to_owned(), "x".to_owned()), ("b".to_owned(), "y".to_owned())];
        for names in ["a b --as x,y", "a,b --as x --as y"] {
            let request = request(&format!("{names} --at 1970-01-01T00:00:01.5Z")).expect(names);
            assert_eq!((request.topics, request.point), (pairs.clone(), PointChoice::At(1_500)));
        }
        assert!(request("a b --as x --point 7").is_err_and(|error| error.contains("one new name for each")));
        assert!(request("a --as x").is_err() && request("a --as x --point 7 --at 2h").is_err());
    }
}
