//! `aquifer bundle`: collects a cluster's diagnostic data in one archive, without secrets.
//!
//! ```text
//!   options ── secrets out ──> configuration.txt ─┐
//!   doctor ──────────────────> doctor.txt         │
//!   admin socket ────────────> node/*.json, txt   ├── redact all known secrets ──> .tar.gz
//!   log files or journal ────> log/*.txt          │
//!   other nodes ─────────────> nodes/ID/*         │
//!   metadata ────────────────> cluster/*          │
//!   /proc ───────────────────> host/*.txt ────────┘
//! ```

mod archive;
mod cluster;
mod log;

use std::error::Error;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use aquifer_admin::{AdminClient, SOCKET, Secrets, routes};
use aquifer_runtime::Clock;
use serde::Serialize;
use serde_json::Value;

use crate::admin::{print_result, uses_default_cluster};
use crate::arguments::Bundle;
use crate::doctor;
use crate::executor::block_on;
use crate::installed;
use aquifer_cli::Outcome;
use aquifer_daemon::logging;
use aquifer_daemon::runtime;
use aquifer_settings::{RawConfig, metadata_dir};

use archive::Archive;

/// The files below `/proc` that describe the host.
const OF_HOST: [&str; 6] = ["meminfo", "loadavg", "cpuinfo", "diskstats", "pressure/io", "pressure/memory"];

/// The archive cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {path}: {source}; choose another path with --output")]
struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// The configuration of the node on this host.
struct Host {
    given: RawConfig,
    /// The variables of `secrets.env`.
    variables: Vec<(String, String)>,
}

impl Host {
    fn node(&self) -> Option<&str> {
        self.given.get("node.id").map(|(id, _)| id)
    }

    fn secrets(&self) -> Secrets {
        let options = self.given.secrets();
        Secrets::of(options.iter().chain(self.variables.iter().map(|(_, value)| value)).map(String::as_str))
    }

    fn client(&self) -> Option<AdminClient> {
        metadata_dir(&self.given).ok().map(|dir| AdminClient::new(dir.join(SOCKET)))
    }
}

/// The result of the command.
#[derive(Default, Serialize)]
struct Summary {
    path: String,
    /// The nodes that have a directory with their own files below `nodes/`.
    nodes: Vec<u32>,
    /// The parts that could not be collected, each with the reason.
    missing: Vec<String>,
}

/// Runs `aquifer bundle`.
pub(crate) fn run(bundle: &Bundle) -> Outcome {
    // Errors are recorded in the archive instead.
    logging::start("off");
    let (host, client) = sources(bundle)?;
    let runtime = runtime()?;
    let mut cluster = client.as_ref().map(|client| (client, block_on(&runtime, cluster::describe(client))));
    // Without a host, the archive would be empty.
    if let Some((_, Err(error))) = cluster.take_if(|(_, described)| host.is_none() && described.is_err()) {
        return Err(error.into());
    }
    let name = archive_name(host.as_ref());
    let path = bundle.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let mut summary = Summary { path: path.display().to_string(), ..Summary::default() };
    let written: io::Result<()> = block_on(&runtime, async {
        let mut archive = Archive::create(&path, name, host.as_ref().map(Host::secrets).unwrap_or_default())?;
        archive.add("version.txt", crate::version::VERSION)?;
        if let Some(host) = &host {
            summary.missing = collect_host(&mut archive, host, bundle).await?;
        }
        match cluster {
            Some((client, Ok(cluster))) => {
                cluster::collect(&mut archive, client, cluster, &mut summary).await?;
            }
            Some((_, Err(error))) => summary.missing.push(format!("the other nodes of the cluster: {error}")),
            None => {}
        }
        if !summary.missing.is_empty() {
            archive.add("missing.txt", &summary.missing.join("\n"))?;
        }
        archive.finish()
    });
    written.map_err(|source| WriteError { path, source })?;
    print_result(bundle.connect.format, &summary, &summary.text(host.as_ref()));
    Ok(())
}

/// The node on this host, unless only a remote cluster is selected, and the client through which the cluster is reached.
fn sources(bundle: &Bundle) -> Result<(Option<Host>, Option<AdminClient>), Box<dyn Error>> {
    let Bundle { installed, logs, node_only, connect, .. } = bundle;
    if *node_only && connect.names_cluster() {
        let reason = "--node-only selects the node on this host, and cannot be combined with --bootstrap-server, \
                      --command-config or --profile";
        return Err(reason.into());
    }
    let read = || installed::with_secrets(installed).map(|(given, variables)| Host { given, variables });
    let names_host =
        installed.config.is_some() || !installed.overrides.assignments.is_empty() || !logs.is_empty();
    let host = if connect.names_cluster() {
        names_host.then(read).transpose()?
    } else if !names_host && !node_only && uses_default_cluster(connect) {
        read().ok().filter(|host| host.node().is_some())
    } else {
        let host = read()?;
        let client = host.client().filter(|_| !node_only);
        return Ok((Some(host), client));
    };
    Ok((host, Some(AdminClient::remote(connect.client()?))))
}

fn archive_name(host: Option<&Host>) -> String {
    let now = UNIX_EPOCH + Duration::from_millis(Clock::system().wall_ms().unsigned_abs());
    let time = humantime::format_rfc3339_seconds(now).to_string().replace([':', '-'], "");
    match host {
        Some(host) => format!("aquifer-node-{}-{time}", host.node().unwrap_or("unknown")),
        None => format!("aquifer-cluster-{time}"),
    }
}

impl Summary {
    fn text(&self, host: Option<&Host>) -> String {
        let subject = match host.map(Host::node) {
            Some(Some(node)) => format!("node {node}"),
            Some(None) => "this host (no node is configured)".to_owned(),
            None => "the cluster".to_owned(),
        };
        let mut text = format!("Wrote a support bundle for {subject} to {}\n", self.path);
        if !self.nodes.is_empty() {
            let nodes: Vec<_> = self.nodes.iter().map(ToString::to_string).collect();
            text.push_str(&format!("Nodes in the bundle: {}\n", nodes.join(", ")));
        }
        if !self.missing.is_empty() {
            text.push_str("Could not collect:\n");
            self.missing.iter().for_each(|what| text.push_str(&format!("  - {what}\n")));
        }
        text + "Passwords and keys are redacted, but the names of topics, users and hosts are not. Review the bundle before you share it."
    }
}

/// Adds the node on this host, and returns the parts that were not found.
async fn collect_host(archive: &mut Archive, host: &Host, bundle: &Bundle) -> io::Result<Vec<String>> {
    let given = &host.given;
    let config = installed::file(&bundle.installed);
    let mut missing = Vec::new();
    if given.is_blank() {
        missing.push(format!(
            "the configuration: {}. Specify the node's properties file with --config",
            installed::no_config_message()
        ));
    }
    archive.add("configuration.txt", &configuration(given))?;
    archive.add("doctor.txt", &doctor::diagnose(&bundle.installed, true).await.to_string())?;
    let mut process = None;
    if let (Some(client), Some(node)) = (&host.client(), host.node()) {
        process = client.process().await;
        missing.extend(of_node(archive, client, node).await?);
    }
    for name in OF_HOST {
        if let Ok(text) = std::fs::read_to_string(Path::new("/proc").join(name)) {
            archive.add(&format!("host/{}.txt", name.replace('/', "-")), &text)?;
        }
    }
    if bundle.logs.is_empty() {
        match log::find(config.as_deref(), process).await {
            Ok(text) => archive.add("log/node.txt", &text)?,
            Err(reason) => {
                missing.push(format!("the log: {reason}. Specify the node's log file with --log"));
            }
        }
    }
    for (number, path) in bundle.logs.iter().enumerate() {
        match log::end_of(path) {
            Ok(text) => archive.add(&format!("log/{number}.txt"), &text)?,
            Err(error) => missing.push(format!("the log {}: {error}", path.display())),
        }
    }
    Ok(missing)
}

/// Lists the configured options with their origins. Secret values are hidden.
fn configuration(given: &RawConfig) -> String {
    let mut text = given.listing();
    if !given.problems().is_empty() {
        text.push_str(&format!("\n{}\n", given.problems()));
    }
    text
}

/// Adds the running node's reports. Returns the missing parts if the node does not respond.
async fn of_node(archive: &mut Archive, client: &AdminClient, node: &str) -> io::Result<Option<String>> {
    let state: Result<Value, _> = client.ask(routes::STATE).await;
    let state = match state {
        Ok(state) => state,
        Err(error) => return Ok(Some(format!("the node's state and metrics: {error}"))),
    };
    archive.add("node/metrics.txt", state["metrics"].as_str().unwrap_or_default())?;
    archive.add("node/ready.txt", state["not_ready"].as_str().unwrap_or("ready"))?;
    for (name, route) in [
        ("status", routes::NODE.of(node)),
        ("safe-to-stop", routes::SAFE_TO_STOP.of(node)),
        ("recovery", routes::RECOVERY.of(node)),
        ("balance", routes::BALANCE),
    ] {
        let response: Result<Value, _> = client.ask(route).await;
        let text = response.map_or_else(|error| error.to_string(), |response| format!("{response:#}"));
        archive.add(&format!("node/{name}.json"), &text)?;
    }
    Ok(None)
}
