//! `aquifer link …`: moves from another cluster at the same offsets, and back.

mod arguments;
mod failover;
mod switch;
mod text;
mod users;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_admin::{AdminClient, routes};
use aquifer_cli::{ConnectionArgs, Progress, confirm, note, warn};
use aquifer_image::{LinkSettings, LinkState};
use aquifer_kafka_client::{Client, ClientFile};
use aquifer_link::{LinkStatus, Operation, Reply, TopicStatus, tools};
use aquifer_types::matches_pattern;
use tokio::time::{Instant, sleep};

pub(crate) use self::arguments::LinkCommand;
use self::arguments::{ChangeArgs, EndingArgs, LinkArgs};
use crate::admin::print_result;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The exit code of a command that has found a problem.
const PROBLEM: u8 = 3;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The cost of a status grows with the number of partitions, so the pause after it is this many times its duration.
const PAUSE_FACTOR: u32 = 4;
const MAX_PAUSE: Duration = Duration::from_secs(2);
/// How long `create` waits for the first topics, and how long `status --wait` tolerates a problem.
const PATIENCE: Duration = Duration::from_secs(15);

pub(crate) async fn run(command: &LinkCommand) -> Result<ExitCode> {
    match command {
        LinkCommand::Check { source_config, settings, format } => {
            let report = tools::check(source(source_config)?, &settings.settings()).await?;
            print_result(*format, &report, &text::check(&report));
            Ok(code(report.missing_permissions.is_empty()))
        }
        LinkCommand::Create { link, settings } => create(link, &settings.settings()).await,
        LinkCommand::Alter { link, settings, no_standby } => {
            let session = Session::of(link)?;
            let mut settings = settings.change(session.status().await?.settings);
            settings.standby &= !no_standby;
            session.configure(Operation::Alter, &settings).await?;
            if *no_standby {
                note(
                    "the link's user now needs to write to the source; `aquifer link check` lists any missing permissions",
                );
            }
            link.admin.print(&settings, &text::settings(&settings));
            Ok(ExitCode::SUCCESS)
        }
        LinkCommand::ImportUsers { path, replace, admin } => users::import(path, *replace, admin).await,
        LinkCommand::Status { name: Some(name), wait, admin } => {
            let session = Session { client: admin.client()?, name };
            let status = if *wait { session.until_current().await? } else { session.status().await? };
            admin.print(&status, &text::status(&status));
            Ok(code(status.problems.is_empty()))
        }
        LinkCommand::Status { name: None, admin, .. } => {
            let all = statuses(&admin.client()?).await?;
            let texts: Vec<_> = all.iter().map(text::status).collect();
            admin.print(
                &all,
                &if all.is_empty() { "this cluster has no link".to_owned() } else { texts.join("\n\n") },
            );
            Ok(code(all.iter().all(|status| status.problems.is_empty())))
        }
        LinkCommand::Verify { name, source_config, topics, connect } => {
            verify(name, source_config, &topics.topics, connect).await
        }
        LinkCommand::Promote { change, keep_source_current, quiet_for, yes } => {
            let (topics, quiet_ms) = (change.topics.topics.clone(), i64::try_from(quiet_for.as_millis())?);
            match change.cancel {
                true => {
                    transition(
                        change,
                        Operation::CancelPromotion(topics),
                        "following the source again",
                        follows,
                    )
                    .await
                }
                false => {
                    if !yes && !keep_source_current {
                        confirm_final(&Session::of(&change.link)?.status().await?)?;
                    }
                    await_transactions(change, quiet_ms).await?;
                    let operation =
                        Operation::Promote { topics, keeps_current: *keep_source_current, quiet_ms };
                    transition(change, operation, "promoted", LinkState::is_writable).await
                }
            }
        }
        LinkCommand::Revert(change) => match (change.cancel, change.topics.topics.clone()) {
            (true, topics) => {
                transition(change, Operation::CancelRevert(topics), "promoted again", LinkState::is_writable)
                    .await
            }
            (false, topics) => transition(change, Operation::Revert(topics), "reverted", follows).await,
        },
        LinkCommand::Switch(arguments) => switch::run(arguments).await,
        LinkCommand::Failover(arguments) => failover::run(arguments).await,
        LinkCommand::Resume { link, topics } => {
            let reply = Session::of(link)?.operate(&Operation::Resume(topics.topics.clone())).await?;
            link.admin.print(&reply, &text::changed(&reply.topics, "resumed"));
            Ok(ExitCode::SUCCESS)
        }
        LinkCommand::Detach { link, topics, ending } => {
            end(link, topics, ending, Operation::Detach { topics: topics.clone(), force: ending.force }).await
        }
        LinkCommand::Delete { link, ending } => {
            end(link, &["*".to_owned()], ending, Operation::Delete { force: ending.force }).await
        }
    }
}

fn follows(state: LinkState) -> bool {
    state == LinkState::Following
}

fn code(is_fine: bool) -> ExitCode {
    if is_fine { ExitCode::SUCCESS } else { ExitCode::from(PROBLEM) }
}

/// A client of the source.
fn source(path: &Path) -> Result<Client> {
    let environment =
        std::env::vars_os().filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
    let ClientFile { config, warnings, .. } = ClientFile::read(path, &environment.collect())?;
    warnings.iter().for_each(|warning| warn(warning));
    if config.options.bootstrap_servers.is_empty() {
        return Err(format!("{}: bootstrap.servers is missing", path.display()).into());
    }
    Ok(Client::new(&config)?)
}

fn selected<'a>(status: &'a LinkStatus, patterns: &'a [String]) -> impl Iterator<Item = &'a TopicStatus> {
    status.topics.iter().filter(|topic| patterns.iter().any(|pattern| matches_pattern(pattern, &topic.topic)))
}

async fn statuses(client: &AdminClient) -> Result<Vec<LinkStatus>> {
    Ok(client.ask(routes::LINKS).await?)
}

/// The requests about one link.
struct Session<'a> {
    client: AdminClient,
    name: &'a str,
}

impl<'a> Session<'a> {
    fn of(link: &'a LinkArgs) -> Result<Self> {
        Ok(Self { client: link.admin.client()?, name: &link.name })
    }

    async fn find(&self) -> Result<Option<LinkStatus>> {
        Ok(statuses(&self.client).await?.into_iter().find(|status| status.name == self.name))
    }

    async fn status(&self) -> Result<LinkStatus> {
        Ok(self.find().await?.ok_or_else(|| {
            format!("link '{}' does not exist; `aquifer link status` lists the links", self.name)
        })?)
    }

    async fn send(&self, operation: &Operation) -> Result<Reply> {
        Ok(self.client.send(routes::CHANGE_LINK.of(self.name), serde_json::to_vec(operation)?).await?)
    }

    /// The same, and prints the warnings of the reply.
    async fn operate(&self, operation: &Operation) -> Result<Reply> {
        let reply = self.send(operation).await?;
        reply.warnings.iter().for_each(|warning| warn(warning));
        Ok(reply)
    }

    async fn configure(
        &self,
        operation: fn(LinkSettings) -> Operation,
        settings: &LinkSettings,
    ) -> Result<()> {
        self.operate(&operation(settings.clone())).await?;
        if settings.standby && !self.status().await?.settings.standby {
            return Err("the link is an ordinary one, because the broker's release has no standby links; upgrade the cluster, and \
                run `aquifer link alter --standby`".into());
        }
        Ok(())
    }

    /// Polls the status until `is_done`, or until `limit` has passed. A broker that restarts meanwhile is no failure.
    async fn poll(
        &self,
        limit: Duration,
        mut is_done: impl FnMut(&LinkStatus) -> bool,
    ) -> Result<LinkStatus> {
        let (began, mut responded) = (Instant::now(), Instant::now());
        loop {
            let asked = Instant::now();
            match self.status().await {
                Ok(status) if is_done(&status) || began.elapsed() > limit => return Ok(status),
                Ok(_) => responded = Instant::now(),
                Err(error) if responded.elapsed() > limit.min(4 * PATIENCE) => return Err(error),
                Err(_) => {}
            }
            sleep((asked.elapsed() * PAUSE_FACTOR).clamp(POLL_INTERVAL, MAX_PAUSE)).await;
        }
    }

    async fn until_current(&self) -> Result<LinkStatus> {
        self.status().await?;
        let (bar, mut healthy) = (Progress::records("copying", Some(0)), Instant::now());
        let status = self.poll(Duration::MAX, |status| {
            let total: u64 = status.topics.iter().map(|topic| topic.offsets).sum();
            bar.set(
                total.saturating_sub(
                    status.topics.iter().map(|topic| topic.lag.unwrap_or(topic.offsets)).sum(),
                ),
                total,
            );
            if status.problems.is_empty() {
                healthy = Instant::now();
            }
            let is_current = |topic: &TopicStatus| topic.is_current || !topic.state.follows();
            (status.pending_topics == Some(0)
                && status.topics.iter().all(is_current)
                && status.problems.is_empty())
                || status.topics.iter().any(|topic| topic.stopped > 0)
                || healthy.elapsed() > PATIENCE
        });
        let status = status.await;
        bar.end();
        status
    }
}

async fn create(link: &LinkArgs, settings: &LinkSettings) -> Result<ExitCode> {
    let session = Session::of(link)?;
    session.configure(Operation::Create, settings).await?;
    note(&format!("created link '{}'", link.name));
    let is_started = |status: &LinkStatus| {
        status.pending_topics == Some(0) && status.topics.iter().all(|topic| topic.lag.is_some())
    };
    let status = match session.poll(PATIENCE, is_started).await {
        Ok(status) => status,
        // A standby link may just have replaced the password of this command's user.
        Err(error) => {
            warn(&format!("the link exists, but its status is unavailable: {error}"));
            return Ok(code(false));
        }
    };
    link.admin.print(&status, &text::status(&status));
    Ok(code(status.problems.is_empty()))
}

fn confirm_final(status: &LinkStatus) -> Result<()> {
    // The broker explains why it refuses.
    if status.settings.standby || status.failover.is_some() {
        return Ok(());
    }
    let consumers = match &*status.groups_on_source() {
        "" => String::new(),
        groups => format!(", and the source's members of group {groups} receive no new records of them"),
    };
    confirm(false, &format!("without --keep-source-current, the topics can never be reverted{consumers}"))
}

/// Gives the transactions of stopped applications the time to expire, because a promotion does not begin while they are open.
async fn await_transactions(change: &ChangeArgs, quiet_ms: i64) -> Result<()> {
    let awaited = |status: &LinkStatus| {
        let topics = || selected(status, &change.topics.topics).filter(|topic| follows(topic.state));
        let is_refused = topics().any(|topic| {
            !topic.is_current
                || topic.has_hanging_transaction()
                || topic.writers_since(status.now_ms - quiet_ms).next().is_some()
        });
        topics()
            .find(|topic| topic.has_lasting_transaction() && !is_refused)
            .map(TopicStatus::describe_transactions)
    };
    let session = Session::of(&change.link)?;
    if let Some(open) = awaited(&session.status().await?) {
        note(&format!("{open}; waiting up to {} s for their end", change.timeout));
        session.poll(Duration::from_secs(change.timeout), |status| awaited(status).is_none()).await?;
    }
    Ok(())
}

/// Starts a change of state, and waits until the topics have arrived in one that `is_target`.
async fn transition(
    change: &ChangeArgs,
    operation: Operation,
    done: &str,
    is_target: fn(LinkState) -> bool,
) -> Result<ExitCode> {
    let session = Session::of(&change.link)?;
    let reply = session.operate(&operation).await?;
    let names: BTreeSet<&str> = reply.topics.iter().map(String::as_str).collect();
    let changed = |status: &LinkStatus| {
        Vec::from_iter(status.topics.iter().filter(|it| names.contains(&*it.topic)).cloned())
    };
    let bar = Progress::partitions("waiting", 0);
    let status = session.poll(Duration::from_secs(change.timeout), |status| {
        let topics = changed(status);
        let count = |topic: &TopicStatus| u64::from(topic.partitions.unsigned_abs());
        bar.set(
            topics.iter().filter(|it| it.waits_for().is_none()).map(count).sum(),
            topics.iter().map(count).sum(),
        );
        topics.iter().all(|topic| topic.waits_for().is_none())
    });
    let status = status.await;
    bar.end();
    let status = status?;
    let mut unfinished = changed(&status);
    unfinished.retain(|topic| topic.waits_for().is_some() || !is_target(topic.state));
    if !unfinished.is_empty() {
        return Err(text::unfinished(&status, &unfinished, done).into());
    }
    change
        .link
        .admin
        .print(&reply, &format!("{}\n{}", text::changed(&reply.topics, done), text::next_step(&status)));
    Ok(ExitCode::SUCCESS)
}

/// Detaches topics or deletes the link, after the operator has confirmed what is given up.
async fn end(
    link: &LinkArgs,
    patterns: &[String],
    ending: &EndingArgs,
    operation: Operation,
) -> Result<ExitCode> {
    let session = Session::of(link)?;
    let status = session.status().await?;
    let count = |filter: fn(LinkState) -> bool| {
        selected(&status, patterns).filter(|topic| filter(topic.state)).count()
    };
    let warnings = status.leftovers();
    warnings.iter().for_each(|warning| warn(warning));
    match (count(|state| !state.is_writable()), count(LinkState::returns)) {
        _ if status.switch.is_some() && (ending.force || status.topics.is_empty()) => {
            confirm(
                ending.yes,
                "the switch has not ended, so afterwards both clusters may accept writes, or the other one may stay read-only",
            )?;
        }
        (unpromoted @ 1.., _) if ending.force => {
            confirm(
                ending.yes,
                &format!(
                    "{unpromoted} topic(s) are not promoted, and will lack the records that were not copied. Unlike `aquifer link failover`, this command does not stop the producers on the source"
                ),
            )?;
        }
        (0, kept @ 1..) => {
            confirm(ending.yes, &format!("{kept} topic(s) can no longer be reverted afterwards"))?;
        }
        _ if status.failover.is_some_and(|it| !it.is_source_fenced) => {
            confirm(ending.yes, "the source is not fenced, so it may accept writes if it starts again")?;
        }
        _ => {}
    }
    let mut reply = session.operate(&operation).await?;
    reply.warnings.extend(warnings);
    let text = match operation {
        Operation::Delete { .. } => format!(
            "deleted link '{}'; its topics remain, and so do any ACLs that deny writes to them on the source",
            link.name
        ),
        _ => text::changed(&reply.topics, "detached"),
    };
    link.admin.print(&reply, &(failover::text(&reply) + &text));
    Ok(ExitCode::SUCCESS)
}

async fn verify(
    name: &str,
    source_config: &Path,
    patterns: &[String],
    connect: &ConnectionArgs,
) -> Result<ExitCode> {
    let local = connect.client()?;
    let status = Session { client: AdminClient::remote(local.with_own_connections()?), name }.status().await;
    let status = status.map_err(|error| {
        format!("this cluster, which --bootstrap-server or --command-config selects: {error}")
    })?;
    let (source, bar) = (source(source_config)?, Progress::records("comparing", Some(0)));
    let result = tools::verify(source, local, &status, patterns, &|done, total| bar.set(done, total)).await;
    bar.end();
    let result = result?;
    print_result(connect.format, &result, &text::verification(&result));
    Ok(code(result.differences.is_empty()))
}
