//! The life of a node's process: its runtime, the start, the signals that stop it, and the shutdown.

use std::error::Error;
use std::io::Write as _;
use std::process::ExitCode;

use aquifer_admin::BuildInfo;
use aquifer_lifecycle::{Layers, Stop};
use aquifer_runtime::boxed;
use aquifer_settings::{RawConfig, Settings};
use tokio::runtime::Runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Duration, sleep};
use tracing::{info, warn};

use crate::file_modes;
use crate::log_levels::LogLevels;
use crate::memory::MemoryPolicy;
use crate::node::Node;
use crate::resources::{raise_file_limit, threads_per_pool};

/// How long a decommissioned node keeps responding, so that a command that uses this node's socket sees the result.
const DECOMMISSION_GRACE: Duration = Duration::from_secs(1);

/// Builds the runtime of a command.
pub fn runtime() -> std::io::Result<Runtime> {
    node_runtime(&RawConfig::default())
}

/// Builds the main runtime of a node with these options. The node's other pools have as many threads.
pub fn node_runtime(raw: &RawConfig) -> std::io::Result<Runtime> {
    aquifer_runtime::runtime_builder("aquifer").worker_threads(threads_per_pool(raw)).build()
}

/// Ends the process without running the destructors of C libraries.
///
/// Background threads are not joined, because one of them may wait for a dead disk or KDC. They can therefore still be inside the
/// Kerberos library, which aborts the process if it finds that its destructor has destroyed its locks.
pub fn exit(code: ExitCode) -> ! {
    // The reader may have closed the pipe.
    let _ = std::io::stdout().flush();
    // An `ExitCode` can be compared, but has no accessor for its number.
    let status = (0..=u8::MAX).find(|&status| ExitCode::from(status) == code);
    signal_hook::low_level::exit(status.map_or(1, i32::from))
}

/// Starts a node. A stop signal during startup exits the process immediately, which loses no data.
#[boxed(?Send)]
pub async fn started(
    build: BuildInfo,
    settings: Settings,
    memory: MemoryPolicy,
    log_levels: LogLevels,
) -> Result<(Node, StopSignals), Box<dyn Error>> {
    info!(node = %settings.node, version = %build.version, commit = %build.commit, "starting Aquifer");
    for warning in settings.warnings.iter().chain(&file_modes::warnings(&settings)) {
        warn!("{warning}");
    }
    raise_file_limit();
    let mut stop = StopSignals::listen()?;
    tokio::select! {
        node = Node::start(build, settings, log_levels) => {
            let node = node.map_err(|error| error as Box<dyn Error>)?;
            let Layers { broker, tasks, .. } = &node.layers;
            memory.follow_load(broker.as_ref().map(|broker| broker.streams.clone()), &tasks.serving);
            Ok((node, stop))
        }
        (name, _) = stop.received() => {
            info!("{name}: exiting before startup has completed");
            exit(ExitCode::SUCCESS)
        }
    }
}

/// Receives SIGTERM, SIGINT and SIGQUIT as requests to stop. Until the handlers are installed, these signals kill the process.
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    quit: Signal,
}

impl StopSignals {
    /// Installs the handlers. Call it before the node reports that it is ready.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    /// Waits for a stop signal. Returns its name and the kind of shutdown that it requests.
    pub async fn received(&mut self) -> (&'static str, Stop) {
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", Stop::Graceful),
            _ = self.interrupt.recv() => ("SIGINT", Stop::Graceful),
            _ = self.quit.recv() => ("SIGQUIT", Stop::Immediate),
        }
    }

    /// Waits for a signal that interrupts a shutdown: SIGQUIT, or another Ctrl-C. SIGTERM does not, because several programs may send it.
    async fn abort_signal(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "SIGINT",
            _ = self.quit.recv() => "SIGQUIT",
        }
    }
}

/// Stops the node. SIGINT or SIGQUIT during the shutdown exits immediately; the next start recovers the remaining records from the WAL.
#[boxed(?Send)]
pub async fn stop(node: Node, how: Stop, mut signals: StopSignals) -> Result<(), Box<dyn Error>> {
    tokio::select! {
        stopped = node.layers.stop(how) => stopped.map_err(|error| error as _),
        name = signals.abort_signal() => {
            info!("{name}: exiting before the shutdown has completed; records that are not in the object store remain in the WAL");
            exit(ExitCode::SUCCESS)
        }
    }
}

/// Waits for a signal, or for an essential part of the node to fail.
#[boxed(?Send)]
pub async fn until_stopped(node: &Node, signals: &mut StopSignals) -> Result<Stop, Box<dyn Error>> {
    tokio::select! {
        (name, how) = signals.received() => {
            info!("{name}: stopping");
            Ok(how)
        }
        () = node.layers.decommissioned() => {
            info!("this node has been decommissioned: shutting down permanently");
            sleep(DECOMMISSION_GRACE).await;
            Ok(Stop::Graceful)
        }
        failure = node.layers.tasks.failed() => Err(failure.into()),
    }
}
