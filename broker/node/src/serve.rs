//! `aquifer serve` and `aquifer check`.

use std::time::Duration;

use aquifer_cli::{Outcome, show};
use aquifer_daemon::huge_pages::SmallPages;
use aquifer_daemon::notify::{READY, STOPPING, notify};
use aquifer_daemon::process::{started, stop, until_stopped};
use aquifer_daemon::{file_modes, fit_defaults, keys, logging, runtime};
use aquifer_settings::Settings;
use tracing::info;

use crate::arguments::{Check, Serve};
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

/// Validates the options, their combinations, and the keys and certificates. Addresses and the store are not checked.
pub(crate) fn check(arguments: &Check) -> Outcome {
    let mut given = given(arguments.config.as_deref(), &arguments.overrides)?;
    fit_defaults(&mut given);
    given.notices().iter().for_each(|notice| show(notice));
    let mut settings = Settings::from_raw(&given)?;
    let found = keys::check(&settings);
    found.notices.iter().for_each(|notice| show(notice));
    if !found.problems.is_empty() {
        return Err(keys::Unusable(found.problems).into());
    }
    if settings.ldap.is_on() && settings.roles.broker {
        let checked = crate::commands::ask(async { Ok(keys::check_directory(&settings).await) })?;
        let failures = checked.map_err(|error| format!("the node cannot use the directory: {error}"))?;
        show("the directory accepts the service account, and its users and groups can be read");
        settings
            .warnings
            .extend(failures.iter().map(|failure| format!("a server of ldap.url is unavailable: {failure}")));
    }
    settings.warnings.iter().for_each(|warning| show(&format!("warning: {warning}")));
    let verdict =
        if settings.warnings.is_empty() { "is valid" } else { "is valid, but see the warnings above" };
    show(&format!("the configuration of node {} {verdict}", settings.node));
    Ok(())
}
