//! Tests the services that a broker depends on, concurrently and with a time limit.

use std::fs;
use std::path::Path;
use std::time::Duration;

use aquifer_daemon::keys;
use aquifer_kafka_client::{Client, ClientError};
use aquifer_link::{ConfigDirectory, SourceConfigs as _};
use aquifer_runtime::blocking;
use aquifer_settings::Settings;
use clap::ValueEnum as _;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::timeout;

use super::finding::Findings;
use super::store;
use crate::arguments::Service;

/// The time limit of each service. Requests have shorter limits, whose errors are more specific.
const SERVICE_LIMIT: Duration = Duration::from_secs(55);
/// The time limits of one broker of a link's source, and of all of them.
const SOURCE_REQUEST_LIMIT: Duration = Duration::from_secs(5);
const SOURCE_LIMIT: Duration = Duration::from_secs(20);
const LINKS: &str = Service::Links.name();

pub(super) async fn diagnose(settings: &Settings, skip: &[Service]) -> Findings {
    // A dedicated controller uses none of them.
    let Some(storage) = &settings.storage else { return Findings::default() };
    let services = Service::value_variants().iter().filter(|service| !skip.contains(service));
    let checks = services.map(async |service| {
        let mut findings = Findings::default();
        let check = match service {
            Service::Store => store::diagnose(settings, storage, &mut findings).boxed_local(),
            Service::Directory => directory(settings, &mut findings).boxed_local(),
            Service::IdentityProvider => identity_providers(settings, &mut findings).boxed_local(),
            Service::Links => links(&settings.link_dir, &mut findings).boxed_local(),
        };
        if timeout(SERVICE_LIMIT, check).await.is_err() {
            let found = format!("the test did not finish within {SERVICE_LIMIT:?}");
            findings.problem(service.name(), found, "check that the service responds to this host");
        }
        findings
    });
    Findings::from_iter(join_all(checks).await)
}

async fn directory(settings: &Settings, findings: &mut Findings) {
    const SUBJECT: &str = Service::Directory.name();
    if !settings.ldap.is_on() {
        return;
    }
    match keys::check_directory(settings).await {
        Ok(failures) if failures.is_empty() => findings.fine(SUBJECT, "its users and groups can be read"),
        Ok(failures) => failures.iter().for_each(|failure| findings.notice(SUBJECT, failure)),
        Err(error) => findings.refusal(SUBJECT, error),
    }
}

async fn identity_providers(settings: &Settings, findings: &mut Findings) {
    const SUBJECT: &str = Service::IdentityProvider.name();
    let results = join_all(settings.listeners.iter().map(keys::check_identity_provider)).await;
    for (name, result) in settings.listeners.iter().map(|listener| &listener.name).zip(results) {
        match result {
            Some(Ok(place)) => findings.fine(SUBJECT, format!("listener '{name}': read the JWKS at {place}")),
            Some(Err(error)) => findings.refusal(SUBJECT, format!("listener '{name}': {error}")),
            None => {}
        }
    }
}

async fn links(directory: &Path, findings: &mut Findings) {
    let unreadable = |error| {
        format!(
            "cannot read {} (link.config.dir): {error}; links need the node's user to read it",
            directory.display()
        )
    };
    let entries = match directory.try_exists().map(|exists| exists.then(|| fs::read_dir(directory))) {
        Ok(None) => return,
        Ok(Some(Ok(entries))) => entries,
        Ok(Some(Err(error))) => return findings.refusal(LINKS, unreadable(error)),
        // A quickstart may not enter /etc/aquifer, and rarely has links.
        Err(error) => return findings.notice(LINKS, unreadable(error)),
    };
    let name =
        |entry: fs::DirEntry| Some(entry.file_name().to_str()?.strip_suffix(".properties")?.to_owned());
    let mut names: Vec<_> = entries.flatten().filter_map(name).collect();
    names.sort_unstable();
    let results = join_all(names.iter().map(|name| timeout(SOURCE_LIMIT, log_in(directory, name)))).await;
    for (name, result) in names.iter().zip(results) {
        match result
            .unwrap_or_else(|_| Err(SourceError::Unreachable(format!("no response within {SOURCE_LIMIT:?}"))))
        {
            Ok(()) => findings.fine(LINKS, format!("link '{name}': connected to its source")),
            Err(SourceError::Unusable(reason)) => findings.refusal(LINKS, format!("link '{name}': {reason}")),
            Err(SourceError::Unreachable(reason)) => findings.warn(
                LINKS,
                format!("link '{name}': its source is unavailable: {reason}"),
                format!("if the link no longer exists, delete {}/{name}.properties", directory.display()),
            ),
        }
    }
}

enum SourceError {
    /// The file or its credentials are wrong.
    Unusable(String),
    /// The source may have been retired.
    Unreachable(String),
}

async fn log_in(directory: &Path, link: &str) -> Result<(), SourceError> {
    let (files, link) = (ConfigDirectory(directory.to_owned()), link.to_owned());
    let client = blocking(move || {
        let (mut config, _) = files.read(&link)?;
        config.options.request_timeout = SOURCE_REQUEST_LIMIT;
        Client::new(&config).map_err(|error| error.to_string())
    });
    let client =
        client.await.unwrap_or_else(|error| Err(error.to_string())).map_err(SourceError::Unusable)?;
    client.metadata(Some(&[])).await.map(drop).map_err(|error| {
        let is_tls_failure = matches!(error, ClientError::Connection { is_tls_failure: true, .. });
        match error.is_retriable() && !is_tls_failure {
            true => SourceError::Unreachable(error.to_string()),
            false => SourceError::Unusable(error.to_string()),
        }
    })
}
