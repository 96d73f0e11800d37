//! What the subcommands do.

use std::error::Error;
use std::io::Write as _;
use std::path::Path;
use std::pin::Pin;
use std::process::ExitCode;

use aquifer_runtime::{Clock, Random};
use clap::CommandFactory as _;
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Duration, sleep};
use tracing::{info, warn};

use crate::access_commands;
use crate::bundle;
use crate::certs::{self, HostKeystore};
use crate::cli::{Certs, Check, Cli, Command, Serve, Sets, StoreCommand};
use crate::cli::{acl, cluster, config, consume, group, produce, quota, topic, user};
use crate::doctor;
use crate::escape::printable;
use crate::file_modes;
use crate::huge_pages::SmallPages;
use crate::keys;
use crate::log_levels::LogLevels;
use crate::logging;
use crate::manual;
use crate::node::Node;
use crate::node_commands;
use crate::notify::{READY, STOPPING, notify};
use crate::options::{Given, OptionError, Problems, Settings, fit_memory, store_options};
use crate::process_use;
use crate::quickstart;
use crate::stop::Stop;

pub(crate) type Outcome = Result<(), Box<dyn Error>>;

/// A node waits longer for its store; who probes one wants to know.
const PROBE_RETRIES: Duration = Duration::from_secs(20);

/// How long calls to the operating system that are under way may take when the process ends.
const LAST_CALLS: Duration = Duration::from_secs(2);

/// How long a node that was decommissioned still answers: who asked for that through itself shall hear of it.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// The probe found what Aquifer cannot do without; scripts look at the exit code.
#[derive(Debug, thiserror::Error)]
#[error("{url} is not a store for Aquifer: the lines that begin with FAILS say why")]
struct Unusable {
    url: String,
}

/// Runs a subcommand to its end; what the process exits with.
pub(crate) fn run(command: Command) -> Result<ExitCode, Box<dyn Error>> {
    let done: Outcome = match command {
        Command::Serve(arguments) => serve(&arguments),
        Command::Quickstart(arguments) => quickstart::run(&arguments),
        Command::Check(arguments) => check(&arguments),
        Command::Bundle(arguments) => bundle::run(&arguments),
        Command::Doctor(arguments) => return doctor::run(&arguments),
        Command::Certs(Certs { dir, nodes, host, if_needed }) => {
            if !nodes.is_empty() {
                certs::make(&dir, &nodes)?;
                show(&certs::advice(&dir, &nodes));
            }
            if !host.is_empty() {
                match certs::make_for_host(&dir, &host, if_needed)? {
                    HostKeystore::Made(place) => show(&certs::advice_for_host(&place)),
                    HostKeystore::Kept(place) => {
                        show(&format!("{} has these names already", place.display()));
                    }
                }
            }
            Ok(())
        }
        Command::Access(command) => return access_commands::run(&command),
        Command::Node(command) => return node_commands::run(&command),
        Command::Recover(recover) => return node_commands::recover(&recover),
        Command::Cluster(arguments) => return ask(cluster::run(&arguments)),
        Command::Topic(arguments) => ask(topic::run(&arguments)),
        Command::Group(arguments) => ask(group::run(&arguments)),
        Command::Config(arguments) => ask(config::run(&arguments)),
        Command::Acl(arguments) => ask(acl::run(&arguments)),
        Command::User(arguments) => ask(user::run(&arguments)),
        Command::Quota(arguments) => ask(quota::run(&arguments)),
        Command::Produce(arguments) => ask(produce::run(&arguments)),
        Command::Consume(arguments) => ask(consume::run(&arguments)),
        Command::Store(StoreCommand::Probe { url, config, sets }) => probe(&url, config.as_deref(), &sets),
        Command::Completion { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "aquifer", &mut script);
            show(&String::from_utf8_lossy(&script));
            Ok(())
        }
        Command::Man { dir } => manual::write(&dir).map_err(Into::into),
        Command::Options { format } => {
            show(&format.render());
            Ok(())
        }
    };
    done.map(|()| ExitCode::SUCCESS)
}

/// Carries out a command that speaks to a cluster.
fn ask<T>(work: impl Future<Output = Result<T, Box<dyn Error>>>) -> Result<T, Box<dyn Error>> {
    let runtime = runtime()?;
    // Of one type: otherwise the program has several copies of each command.
    let work: Pin<Box<dyn Future<Output = _>>> = Box::pin(work);
    let outcome = runtime.block_on(work);
    // A read of standard input that nobody ends must not keep the process.
    runtime.shutdown_background();
    outcome
}

/// Tells the operator why the command failed, with all causes.
#[expect(clippy::print_stderr, reason = "the command line's own voice")]
pub(crate) fn report(error: &dyn Error) {
    eprintln!("aquifer: {}", printable(&error.to_string()));
    let mut shown = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !shown.contains(&text) {
            eprintln!("  because: {}", printable(&text));
        }
        shown = text;
        cause = error.source();
    }
}

/// The command line's own voice.
pub(crate) fn show(text: &str) {
    // A reader that has gone, as `head` does, wants no more.
    let _ = writeln!(std::io::stdout(), "{}", printable(text.trim_end()));
}

fn serve(arguments: &Serve) -> Outcome {
    let pages = SmallPages::begin();
    file_modes::create_private();
    let log_levels = logging::start("info");
    if arguments.end_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::QUIT))?;
    }
    let mut given = given(arguments.config.as_deref(), &arguments.sets)?;
    let pages = pages.stay_if(fit_memory(&mut given, process_use::memory_limit()));
    for notice in given.notices() {
        info!("{notice}");
    }
    let settings = Settings::from_given(&given)?;
    let runtime = runtime()?;
    let outcome = runtime.block_on(async {
        let (node, mut signals) = started(settings, pages, log_levels).await?;
        notify(READY);
        let how = match until_stopped(&node, &mut signals).await {
            Ok(how) => how,
            Err(failure) => {
                node.abandon().await;
                return Err(failure);
            }
        };
        notify(STOPPING);
        stop(node, how, signals).await
    });
    // A disk that does not answer must not keep the process from ending.
    runtime.shutdown_timeout(LAST_CALLS);
    outcome
}

/// Names, values and what they need of each other, keys and certificates; neither addresses nor the store are looked at.
fn check(arguments: &Check) -> Outcome {
    let mut given = given(arguments.config.as_deref(), &arguments.sets)?;
    fit_memory(&mut given, process_use::memory_limit());
    given.notices().iter().for_each(|notice| show(notice));
    let settings = Settings::from_given(&given)?;
    let found = keys::look(&settings);
    found.notices.iter().for_each(|notice| show(notice));
    if !found.problems.is_empty() {
        return Err(keys::Unusable(found.problems).into());
    }
    settings.warnings.iter().for_each(|warning| show(&format!("warning: {warning}")));
    let verdict =
        if settings.warnings.is_empty() { "is sound" } else { "is valid, but see the warnings above" };
    show(&format!("the configuration of node {} {verdict}", settings.node));
    Ok(())
}

fn probe(url: &str, config: Option<&Path>, sets: &Sets) -> Outcome {
    // What a request needed in attempts stands in the report.
    logging::start("error");
    let mut options = store_options(&given(config, sets)?)?;
    options.retry.within = options.retry.within.min(PROBE_RETRIES);
    runtime()?.block_on(async {
        let store = aquifer_objects::open(url, &options, Clock::system(), Random::from_os()).await?;
        let report = aquifer_objects::probe(&store).await;
        show(&report.to_string());
        if report.usable() { Ok(()) } else { Err(Unusable { url: aquifer_options::redact_url(url) }.into()) }
    })
}

/// What the operator gave; what is wrong with names is in it.
pub(crate) fn given(config: Option<&Path>, sets: &Sets) -> Result<Given, OptionError> {
    let mut given = Given::default();
    if let Some(path) = config {
        given.file(path)?;
    }
    given.environment(std::env::vars());
    sets.assignments.iter().for_each(|assignment| given.set(assignment));
    Ok(given)
}

/// What the operator gave, for who looks at a few options only: all names are known.
pub(crate) fn known(config: Option<&Path>, sets: &Sets) -> Result<Given, Problems> {
    let given = given(config, sets)?;
    if given.problems().is_empty() { Ok(given) } else { Err(given.problems().clone()) }
}

/// Threads for blocking work take turns, also at running tasks, and the allocator keeps freed memory for each. Those that a burst has
/// left, as the opening of a log is one, must end before their next turn, or they stay for good.
const IDLE_THREADS_END_AFTER: Duration = Duration::from_millis(100);

pub(crate) fn runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_name("aquifer")
        .thread_keep_alive(IDLE_THREADS_END_AFTER)
        .build()
}

/// Starts a node. Who asks it to stop before it serves need not wait: the process ends at once, which loses nothing.
pub(crate) async fn started(
    settings: Settings,
    pages: SmallPages,
    log_levels: LogLevels,
) -> Result<(Node, StopSignals), Box<dyn Error>> {
    for warning in settings.warnings.iter().chain(&file_modes::warnings(&settings)) {
        warn!("{warning}");
    }
    let mut stop = StopSignals::listen()?;
    tokio::select! {
        node = Node::start(settings, log_levels) => {
            let node = node?;
            pages.until_busy(node.broker.as_ref().map(|broker| broker.streams.clone()), &node.serving);
            Ok((node, stop))
        }
        (name, _) = stop.received() => {
            info!("{name}: ended while it was starting");
            std::process::exit(0)
        }
    }
}

/// SIGTERM, SIGINT and SIGQUIT as requests to stop. Before it listens, each ends the process at once.
pub(crate) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
}

impl StopSignals {
    /// To be called before anybody is told that the node is ready.
    pub(crate) fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// Waits for one of them; its name, and what it asks for.
    pub(crate) async fn received(&mut self) -> (&'static str, Stop) {
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", Stop::Leaving),
            _ = self.interrupt.recv() => ("SIGINT", Stop::Leaving),
            _ = self.quit.recv() => ("SIGQUIT", Stop::AtOnce),
        }
    }

    /// Waits for one that does not leave a stop its time: SIGQUIT, or Ctrl-C once more. SIGTERM may come from several sides.
    async fn insists(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.quit.recv() => "SIGQUIT",
        }
    }
}

/// Stops the node. Who insists ends the process at once: what is not in the store then is in the WAL, for the next start.
pub(crate) async fn stop(node: Node, how: Stop, mut signals: StopSignals) -> Outcome {
    tokio::select! {
        stopped = node.stop(how) => stopped,
        name = signals.insists() => {
            info!("{name}: ended while it was stopping; what is not in the store is in the WAL");
            std::process::exit(0)
        }
    }
}

/// Waits for a signal, or for an essential part of the node to fail.
pub(crate) async fn until_stopped(node: &Node, signals: &mut StopSignals) -> Result<Stop, Box<dyn Error>> {
    tokio::select! {
        (name, how) = signals.received() => {
            info!("{name}: stopping");
            Ok(how)
        }
        () = node.forgotten() => {
            info!("nothing of this node is left in the cluster: stopping for good");
            sleep(LAST_WORDS).await;
            Ok(Stop::Leaving)
        }
        failure = node.failed() => Err(failure.into()),
    }
}
