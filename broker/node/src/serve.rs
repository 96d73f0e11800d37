//! `aquifer serve`

use std::time::Duration;

use aquifer_cli::Outcome;
use aquifer_daemon::huge_pages::SmallPages;
use aquifer_daemon::notify::{READY, STOPPING, notify};
use aquifer_daemon::process::{started, stop, until_stopped};
use aquifer_daemon::{file_modes, fit_defaults, logging, runtime};
use aquifer_settings::Settings;
use tracing::info;

use crate::arguments::Serve;
use crate::commands::block_on;
use crate::configuration::given;
use crate::version::BUILD;

/// How long the exiting process waits for blocking system calls in progress.
const LAST_CALLS: Duration = Duration::from_secs(2);

pub(crate) fn serve(arguments: &Serve) -> Outcome {
    let pages = SmallPages::begin();
    file_modes::create_private();
    let log_levels = logging::start("info");
    if arguments.end_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::QUIT))?;
    }
    let mut given = given(arguments.config.as_deref(), &arguments.overrides)?;
    let pages = pages.stay_if(fit_defaults(&mut given));
    for notice in given.notices() {
        info!("{notice}");
    }
    let settings = Settings::from_raw(&given)?;
    let runtime = runtime()?;
    let outcome = block_on(&runtime, async {
        let (node, mut signals) = started(BUILD, settings, pages, log_levels).await?;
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
    // An unresponsive disk must not keep the process from exiting.
    runtime.shutdown_timeout(LAST_CALLS);
    outcome
}
