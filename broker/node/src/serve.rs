//! `aquifer serve`

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use aquifer_cli::{Outcome, describe};
use aquifer_daemon::memory::MemoryPolicy;
use aquifer_daemon::notify::{READY, STOPPING, is_managed, notify};
use aquifer_daemon::process::{StopSignals, started, stop, until_stopped};
use aquifer_daemon::{DuplicateNode, file_modes, fit_defaults, logging, node_runtime};
use aquifer_quorum::StartError;
use aquifer_settings::{OptionError, Problems, Settings};
use aquifer_types::single_line;
use tokio::time::timeout;
use tracing::info;

use crate::arguments::Serve;
use crate::configuration::given;
use crate::executor::{ask, block_on};
use crate::version::BUILD;

/// How long the exiting process waits for blocking system calls in progress.
const LAST_CALLS: Duration = Duration::from_secs(2);
/// `EX_CONFIG` of sysexits.h, which the unit lists in `RestartPreventExitStatus=`.
const PERMANENT_FAILURE: u8 = 78;
/// The pause after a failed start. The unit's own delay is short, because a fenced broker must return quickly.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// A controller receives this rejection from the leader as text.
const DECOMMISSIONED: &str = "was decommissioned and cannot rejoin";
/// systemd ignores a notification of more than 4 KiB.
const MAX_STATUS_BYTES: usize = 1024;

pub(crate) fn run(arguments: &Serve) -> Result<ExitCode, Box<dyn Error>> {
    let mut was_ready = false;
    match serve(arguments, &mut was_ready) {
        Err(error) if !was_ready && is_managed() => ask(after_failed_start(&*error)),
        // Any supervisor must be able to recognise a clone. The other errors keep their released exit code.
        Err(error) if error.is::<DuplicateNode>() => {
            crate::report(&*error);
            Ok(ExitCode::from(PERMANENT_FAILURE))
        }
        outcome => outcome.map(|()| ExitCode::SUCCESS),
    }
}

/// Reports the error to systemd, and decides whether and when it starts the node again.
async fn after_failed_start(error: &(dyn Error + 'static)) -> Result<ExitCode, Box<dyn Error>> {
    let signals = StopSignals::listen();
    crate::report(error);
    let reason = describe(error).replace("\n ", "");
    notify(&format!("STATUS=cannot start: {}\n", single_line(format_args!("{reason}"), MAX_STATUS_BYTES)));
    if is_permanent(error) {
        return Ok(ExitCode::from(PERMANENT_FAILURE));
    }
    let is_stopped = timeout(RETRY_PAUSE, signals?.received()).await.is_ok();
    Ok(if is_stopped { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Whether every start will fail until an operator intervenes.
fn is_permanent(error: &(dyn Error + 'static)) -> bool {
    // A mount or an agent may still provide a file, and other problems can follow from its absence.
    let is_invalid =
        |problem: &OptionError| !matches!(problem, OptionError::File { .. } | OptionError::Unresolved { .. });
    error.downcast_ref().is_some_and(is_invalid)
        || error.downcast_ref::<Problems>().is_some_and(|problems| problems.iter().all(is_invalid))
        || error.to_string().contains(DECOMMISSIONED)
        // A clone that kept trying would take the place of the original at its next restart.
        || error.is::<DuplicateNode>()
        || matches!(error.downcast_ref(), Some(StartError::LaterFormat { .. }))
}

fn serve(arguments: &Serve, was_ready: &mut bool) -> Outcome {
    let memory = MemoryPolicy::begin();
    file_modes::create_private();
    let log_levels = logging::start("info");
    if arguments.end_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::QUIT))?;
    }
    let mut given = given(arguments.config.as_deref(), &arguments.overrides)?;
    let memory = memory.unless_scarce(fit_defaults(&mut given));
    for notice in given.notices() {
        info!("{notice}");
    }
    let settings = Settings::from_raw(&given)?;
    let runtime = node_runtime(&given)?;
    let outcome = block_on(&runtime, async {
        let (node, mut signals) = started(BUILD, settings, memory, log_levels).await?;
        notify(READY);
        *was_ready = true;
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
    // An unresponsive disk must not keep the process from exiting.
    runtime.shutdown_timeout(LAST_CALLS);
    outcome
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_of_a_running_node_is_not_started_again() {
        assert!(is_permanent(&DuplicateNode {
            node: aquifer_types::NodeId(3),
            address: "host:9093".to_owned()
        }));
    }

    #[test]
    fn a_decommissioned_controller_is_not_started_again() {
        let rejection = aquifer_image::Rejection::Decommissioned { node: aquifer_types::NodeId(3) };
        let error: Box<dyn Error> = format!("the task 'metadata-join' failed: {rejection}").into();
        assert!(is_permanent(&*error));
    }
}
