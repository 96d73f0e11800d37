//! `aquifer doctor`: checks this host for problems that would impair a node, and suggests remedies.
//!
//! ```text
//!   options, keys ──> as `aquifer check` sees them ─┐
//!   kernel, memory, limits, clock ──────────────────┤
//!   disks: written to for some milliseconds ────────┼──> Findings ──> text or JSON, exit code
//!   ports, names, controllers ──────────────────────┤
//!   directory, identity provider, links ────────────┤
//!   store: an object, written and deleted ──────────┘
//! ```
//!
//! The checks of keys, ports, names and the store depend on the user who runs them. Under root, a second process runs them with
//! the permissions of the unit's user.

mod disk;
mod encryption;
mod finding;
mod host;
mod network;
mod services;
mod store;
mod unit;

use std::error::Error;
use std::path::Path;
use std::process::ExitCode;

use aquifer_admin::{AdminClient, ConditionsReport, NodeReport, SOCKET, routes};
use serde::Serialize;

use crate::arguments::{Doctor, Installed, Service};
use crate::executor::ask;
use crate::installed;
use aquifer_cli::OutputFormat;
use aquifer_cli::show;
use aquifer_daemon::fit_defaults;
use aquifer_daemon::keys;
use aquifer_daemon::logging;
use aquifer_disk::{Engine, is_same_file_system};
use aquifer_kafka_client::Condition;
use aquifer_settings::{Problems, RawConfig, Settings};

use disk::DataDir;
pub(crate) use finding::{Finding, Findings, State};
pub(crate) use store::missing_for_stores;
use unit::{Unit, current_user};

/// The exit code if a problem is found.
const NOT_FIT: u8 = 3;
/// The subject of the finding that names the user who ran the checks.
const USER: &str = "user";
/// The subject of findings about the object store.
const STORE: &str = Service::Store.name();

#[derive(Serialize)]
struct DoctorReport<'a> {
    fit: bool,
    findings: &'a [Finding],
}

/// Runs `aquifer doctor`.
pub(crate) fn run(doctor: &Doctor) -> Result<ExitCode, Box<dyn Error>> {
    // Log lines would repeat the findings, and disturb their order.
    logging::start("off");
    let (of, skip_store) = (&doctor.installed, doctor.skip_store);
    let findings = match doctor.as_unit {
        true => ask(async { Ok(run_checks_as_unit(of, skip_store).await) })?,
        false => ask(async { Ok(diagnose(of, skip_store).await) })?,
    };
    let fit = findings.count(State::Problem) == 0;
    match doctor.format {
        OutputFormat::Text => show(&findings.to_string()),
        OutputFormat::Json => {
            let report = DoctorReport { fit, findings: &findings.0 };
            show(&serde_json::to_string(&report).expect("texts always encode"));
        }
    }
    Ok(if fit { ExitCode::SUCCESS } else { ExitCode::from(NOT_FIT) })
}

/// Runs all applicable checks.
pub(crate) async fn diagnose(installed: &Installed, skip_store: bool) -> Findings {
    let mut findings = Findings::default();
    let config = installed::file(installed);
    let settings = match installed::options(installed) {
        Ok(given) if given.is_blank() => {
            let found = format!(
                "{}; pass --config FILE to also check ports, host names and the object store",
                installed::no_config_message()
            );
            findings.fine("configuration", found);
            DataDir::packaged().diagnose(None, &mut findings).await;
            None
        }
        Ok(given) => check(given).map_err(|problems| findings.refusal("configuration", problems)).ok(),
        Err(error) => {
            findings.refusal("configuration", error);
            None
        }
    };
    if let Some(settings) = &settings {
        let from = config.as_ref().map(|config| format!(", from {}", config.display()));
        findings
            .fine("configuration", format!("valid for node {}{}", settings.node, from.unwrap_or_default()));
        for warning in settings.warnings.iter().chain(&aquifer_daemon::file_modes::warnings(settings)) {
            findings.notice("configuration", warning);
        }
    }
    let running = match &settings {
        Some(settings) => running(settings, &mut findings).await,
        None => None,
    };
    host::diagnose(running, &mut findings).await;
    let Some(settings) = settings else { return findings };
    let unit = match &config {
        Some(config) => Unit::of(config).await,
        None => None,
    };
    disks(&settings, running.is_some(), unit.as_ref(), &mut findings).await;
    match check_as_unit_user(installed, skip_store, unit.as_ref(), &mut findings).await {
        Some(found) => findings.0.extend(found.0),
        None => user_dependent_checks(&settings, running.is_some(), skip_store, &mut findings).await,
    }
    findings
}

/// Runs the user-dependent checks as the unit's user, if this process is root and that user is not. Reports which user
/// ran them.
async fn check_as_unit_user(
    installed: &Installed,
    skip_store: bool,
    unit: Option<&Unit>,
    findings: &mut Findings,
) -> Option<Findings> {
    let me = current_user().await;
    match unit {
        Some(unit) if unit.user == me => findings.fine(USER, format!("checks ran as {me}, the user of the systemd unit")),
        Some(unit) if rustix::process::geteuid().is_root() => match unit.diagnose(installed, skip_store).await {
            Ok(found) => {
                let user = &unit.user;
                findings.fine(
                    USER,
                    format!("keys, ports, host names and the object store were checked as {user}, the user of the systemd unit"),
                );
                return Some(found);
            }
            Err(reason) => findings.warn(
                USER,
                format!("checks ran as {me}, because switching to {}, the user of the systemd unit, failed: {reason}", unit.user),
                "the node may have different access to the keys and the object store; for another way to check, \
                 see docs/operate/operations.md#running-a-command-as-the-service",
            ),
        },
        Some(unit) => findings.warn(
            USER,
            format!("checks ran as {me}, but the systemd unit runs as {}", unit.user),
            format!("run this command as root, so that it can check with the permissions of {}", unit.user),
        ),
        None => findings.fine(USER, format!("checks ran as {me}")),
    }
    None
}

/// Runs [`user_dependent_checks`] in the process that has the unit's permissions.
async fn run_checks_as_unit(installed: &Installed, skip_store: bool) -> Findings {
    let mut findings = Findings::default();
    let given = installed::options_as_unit(installed).map_err(|error| error.to_string());
    match given.and_then(|given| check(given).map_err(|problems| problems.to_string())) {
        Ok(settings) => {
            let runs = process_of(&settings.metadata_dir.join(SOCKET)).await.is_some();
            user_dependent_checks(&settings, runs, skip_store, &mut findings).await;
        }
        Err(error) => findings.refusal("configuration", error),
    }
    findings
}

/// Validates the options as a starting node does.
fn check(mut given: RawConfig) -> Result<Settings, Problems> {
    fit_defaults(&mut given);
    Settings::from_raw(&given)
}

async fn disks(settings: &Settings, runs: bool, unit: Option<&Unit>, findings: &mut Findings) {
    if let Some(storage) = &settings.storage {
        let has_own_drive = |name| !is_same_file_system(&storage.wal_dir.join(name), &storage.wal_dir);
        let needed = if runs || storage.wal_dir.join("disk.id").exists() {
            // The WAL has already reserved its space.
            0
        } else {
            let is_mirror_here = !settings.cluster.alone && !has_own_drive("mirror");
            let mirror = if is_mirror_here { storage.mirror.capacity_bytes } else { 0 };
            storage.wal.capacity_bytes + mirror
        };
        DataDir { option: "wal.dir", path: &storage.wal_dir, engine: storage.engine, needed }
            .diagnose(unit, findings)
            .await;
        for (name, option) in disk::MOUNTABLE.into_iter().filter(|(name, _)| has_own_drive(name)) {
            let path = &storage.wal_dir.join(name);
            DataDir { option, path, engine: Engine::Threads, needed: 0 }.diagnose(unit, findings).await;
        }
    }
    DataDir::metadata(&settings.metadata_dir).diagnose(unit, findings).await;
}

/// The checks whose results depend on the user who runs them.
async fn user_dependent_checks(settings: &Settings, runs: bool, skip_store: bool, findings: &mut Findings) {
    findings.0.extend(files(settings, Findings::notice).0);
    network::diagnose(settings, runs, findings).await;
    let skip = skip_store.then_some(Service::Store);
    findings.0.extend(services::diagnose(settings, skip.as_slice()).await.0);
}

/// The checks of `aquifer check --connect`. The node may be running with other settings, so its health and its ports are ignored.
pub(crate) async fn before_start(settings: &Settings, skip: &[Service]) -> Findings {
    let files = files(settings, Findings::refusal);
    let (addresses, services) =
        tokio::join!(network::before_start(settings), services::diagnose(settings, skip));
    Findings::from_iter([files, addresses, services])
}

/// Checks the files that the node reads and writes. `missing` reports a key that is not installed yet.
fn files(settings: &Settings, missing: fn(&mut Findings, &str, String)) -> Findings {
    let (keys, mut findings) = (keys::check(settings), Findings::default());
    keys.problems.iter().for_each(|problem| findings.refusal("keys", problem));
    keys.notices.iter().chain(&keys.warnings).for_each(|notice| findings.notice("keys", notice));
    keys.missing.into_iter().for_each(|file| missing(&mut findings, "keys", file));
    disk::check_writable("metadata.dir", &settings.metadata_dir, &mut findings);
    if let Some(storage) = &settings.storage {
        disk::check_writable("wal.dir", &storage.wal_dir, &mut findings);
        for (name, subject) in disk::MOUNTABLE {
            let path = storage.wal_dir.join(name);
            if !is_same_file_system(&path, &storage.wal_dir) {
                disk::check_writable(subject, &path, &mut findings);
            }
        }
        missing_for_stores(storage).iter().for_each(|problem| findings.refusal(STORE, problem));
    }
    if let Some(log) = settings.audit.log.as_ref().filter(|log| *log != "journal") {
        disk::check_writable("audit.log", Path::new(log), &mut findings);
    }
    findings
}

/// The process of this node, if it runs.
async fn running(settings: &Settings, findings: &mut Findings) -> Option<u32> {
    let socket = settings.metadata_dir.join(SOCKET);
    let process = process_of(&socket).await?;
    let admin = AdminClient::new(socket);
    let (report, ()) = tokio::join!(
        admin.ask::<NodeReport>(routes::NODE.of(settings.node)),
        refused_certificates(&admin, settings, findings)
    );
    let spool = report.as_ref().ok().and_then(|report| report.spool.as_ref());
    if let Some(cause) = spool.and_then(|spool| spool.store_rejection.as_ref()) {
        findings.refusal(STORE, format!("{cause}. The node is spooling records"));
    } else if let Some(seconds) = spool.and_then(|spool| spool.store_away_s) {
        let found = format!(
            "the object store is unavailable to the node, which is spooling records (outage: {seconds} s)"
        );
        findings.problem(
            STORE,
            found,
            "check the node's log for the cause; see docs/operate/stores.md#object-store-outages",
        );
    }
    match report {
        Ok(NodeReport { quorum_lost: Some(lost), .. }) => {
            findings.first_problem("quorum", lost);
            findings.notice(
                "node",
                "running; its state in the cluster is stale because the metadata quorum is lost",
            );
        }
        Ok(NodeReport { live: true, not_ready: Some(reason), .. }) => {
            findings.notice("node", format!("running, but not ready: {reason}"));
        }
        Ok(NodeReport { live: true, degraded: Some(symptom), .. }) => findings.problem(
            "node",
            format!("running, but degraded ({symptom})"),
            if symptom.prevents_work() {
                "check this host's MTU, routes and firewall, and its access to the object store"
            } else {
                "check this host's WAL disk, CPU and memory; `aquifer balance status` compares it with the other brokers"
            },
        ),
        Ok(report) if report.live => findings.fine("node", format!("running, {}", report.state)),
        Ok(report) => findings.warn(
            "node",
            format!("running, {}, but the cluster considers it dead", report.state),
            "check the node's log to see what it is waiting for",
        ),
        Err(error) => findings.warn(
            "node",
            format!("running, but its status is unavailable: {error}"),
            "check the node's log to see what it is waiting for",
        ),
    }
    Some(process)
}

/// Only the running node can compare its files with the certificates in use. A refusal is a problem, because a restart would load them.
async fn refused_certificates(admin: &AdminClient, settings: &Settings, findings: &mut Findings) {
    let Ok(report) = admin.ask::<ConditionsReport>(routes::CONDITIONS).await else { return };
    let node = Some(settings.node.get().cast_signed());
    for finding in report.conditions.0 {
        if finding.is(Condition::CERTIFICATE_REFUSED) && finding.node == node {
            findings.problem("keys", finding.message, format!("see {}", finding.manual));
        }
    }
}

/// The id of the process that serves an admin socket.
async fn process_of(socket: &Path) -> Option<u32> {
    let process = AdminClient::new(socket.to_owned()).process().await?;
    u32::try_from(process).ok()
}
