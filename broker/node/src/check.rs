//! `aquifer check`: validates a configuration and, with `--connect`, tests it on this host with the checks of [`doctor`].

use std::error::Error;
use std::process::ExitCode;

use aquifer_cli::{note, show};
use aquifer_daemon::{file_modes, fit_defaults, keys};
use aquifer_settings::{Problems, Settings};

use crate::arguments::{Check, Service};
use crate::configuration::given;
use crate::doctor::{self, Finding, State};
use crate::executor::ask;

pub(crate) fn run(arguments: &Check) -> Result<ExitCode, Box<dyn Error>> {
    let Check { connect, skip, .. } = arguments;
    let settings = match settings(arguments) {
        Err(problems) if *connect => {
            problems.iter().for_each(|problem| note(&format!("configuration: {problem}")));
            return Ok(ExitCode::FAILURE);
        }
        settings => settings?,
    };
    skip.iter().for_each(|service| show(&format!("skipped: {} (--skip)", service.name())));
    let (mut warnings, mut problems) = (settings.warnings.clone(), Vec::new());
    if *connect {
        file_modes::create_private();
        for finding in ask(async { Ok(doctor::before_start(&settings, skip).await) })?.0 {
            match finding.state {
                State::Ok => show(&format!("ok: {}", line(&finding))),
                State::Warning => warnings.push(line(&finding)),
                State::Problem => problems.push(line(&finding)),
            }
        }
    } else {
        warnings.extend(on_any_host(&settings, skip)?);
    }
    warnings.iter().for_each(|warning| show(&format!("warning: {warning}")));
    if !problems.is_empty() {
        problems.iter().for_each(|problem| note(problem));
        return Ok(ExitCode::FAILURE);
    }
    let verdict = if warnings.is_empty() { "is valid" } else { "is valid, but see the warnings above" };
    show(&format!("the configuration of node {} {verdict}", settings.node));
    Ok(ExitCode::SUCCESS)
}

fn settings(arguments: &Check) -> Result<Settings, Problems> {
    let mut given = given(arguments.config.as_deref(), &arguments.overrides)?;
    fit_defaults(&mut given);
    given.notices().iter().for_each(|notice| show(notice));
    Settings::from_raw(&given)
}

/// The checks that need neither the node's host nor the store's secrets. Returns the warnings.
fn on_any_host(settings: &Settings, skip: &[Service]) -> Result<Vec<String>, Box<dyn Error>> {
    let found = keys::check(settings);
    found.notices.iter().chain(&found.missing).for_each(|notice| show(notice));
    if !found.problems.is_empty() {
        return Err(keys::Unusable(found.problems).into());
    }
    let mut warnings = found.warnings;
    warnings.extend(settings.storage.iter().flat_map(doctor::missing_for_stores));
    if settings.ldap.is_on() && settings.roles.broker && !skip.contains(&Service::Directory) {
        let checked = ask(async { Ok(keys::check_directory(settings).await) })?;
        let failures = checked.map_err(|error| format!("the node cannot use the directory: {error}"))?;
        show("the directory accepts the service account, and its users and groups can be read");
        warnings.extend(failures.iter().map(|failure| format!("directory: {failure}")));
    }
    // Only a warning, because a node starts without its provider, and this host may have no access to the provider.
    for listener in settings.listeners.iter().filter(|_| !skip.contains(&Service::IdentityProvider)) {
        match ask(async { Ok(keys::check_identity_provider(listener).await) })? {
            Some(Ok(place)) => show(&format!("listener '{}': read the JWKS at {place}", listener.name)),
            Some(Err(error)) => warnings.push(format!("listener '{}': {error}", listener.name)),
            None => {}
        }
    }
    Ok(warnings)
}

fn line(Finding { subject, found, remedy, .. }: &Finding) -> String {
    let remedy = remedy.as_ref().map(|remedy| format!("; {remedy}")).unwrap_or_default();
    format!("{subject}: {found}{remedy}").replace('\n', " ")
}
