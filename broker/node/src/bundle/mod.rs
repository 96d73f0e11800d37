//! `aquifer bundle`: what a report about a node needs, in one archive, without secrets.
//!
//! ```text
//!   options ── secrets out ──> configuration.txt ─┐
//!   doctor ──────────────────> doctor.txt         │
//!   admin socket ────────────> node/*.json, txt   ├── every secret that is known is taken out of each text ──> .tar.gz
//!   log files or journal ────> log/*.txt          │
//!   /proc ───────────────────> host/*.txt ────────┘
//! ```

mod archive;
mod log;
mod redact;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use aquifer_runtime::Clock;
use hyper::Method;
use serde_json::Value;

use crate::arguments::Bundle;
use crate::doctor;
use crate::installed;
use aquifer_cli::{Outcome, show};
use aquifer_daemon::admin::{AdminClient, SOCKET};
use aquifer_daemon::logging;
use aquifer_daemon::runtime;
use aquifer_settings::{RawConfig, metadata_dir, redacted};

use archive::Archive;
use redact::Secrets;

/// What the kernel tells of the machine.
const OF_HOST: [&str; 6] = ["meminfo", "loadavg", "cpuinfo", "diskstats", "pressure/io", "pressure/memory"];

/// The archive cannot be written.
#[derive(Debug, thiserror::Error)]
#[error("cannot write {path}: {source}; choose another path with --output")]
struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// Runs `aquifer bundle`.
pub(crate) fn run(bundle: &Bundle) -> Outcome {
    // What goes wrong stands in the archive.
    logging::start("off");
    let (given, beside) = installed::with_secrets(&bundle.installed)?;
    let secret = given.secrets();
    let secrets = Secrets::of(secret.iter().chain(beside.iter().map(|(_, value)| value)).map(String::as_str));
    let node = given.get("node.id").map(|(id, _)| id.to_owned());
    let now = UNIX_EPOCH + Duration::from_millis(Clock::system().wall_ms().unsigned_abs());
    let time = humantime::format_rfc3339_seconds(now).to_string().replace([':', '-'], "");
    let name = format!("aquifer-node-{}-{time}", node.as_deref().unwrap_or("unknown"));
    let path = bundle.output.clone().unwrap_or_else(|| PathBuf::from(format!("{name}.tar.gz")));
    let write_error = |source| WriteError { path: path.clone(), source };
    let archive = Archive::create(&path, name, secrets).map_err(write_error)?;
    let missing =
        runtime()?.block_on(collect(archive, &given, node.as_deref(), bundle)).map_err(write_error)?;
    show(&summary(&path, node.as_deref(), &missing));
    Ok(())
}

/// The summary of an archive, with the parts that could not be collected.
fn summary(path: &Path, node: Option<&str>, missing: &[String]) -> String {
    let of =
        node.map_or_else(|| "this host (no node is configured)".to_owned(), |node| format!("node {node}"));
    let mut text = format!("Wrote a support bundle for {of} to {}\n", path.display());
    if !missing.is_empty() {
        text.push_str("Could not collect:\n");
        missing.iter().for_each(|what| text.push_str(&format!("  - {what}\n")));
    }
    text + "Passwords and keys are redacted, but the names of topics, users and hosts are not. Review the bundle before you share it."
}

/// Fills the archive; says what was not found.
async fn collect(
    mut archive: Archive,
    given: &RawConfig,
    node: Option<&str>,
    bundle: &Bundle,
) -> io::Result<Vec<String>> {
    let config = installed::file(&bundle.installed);
    let mut missing = Vec::new();
    if given.is_blank() {
        missing.push(format!(
            "the configuration: {}. Specify the node's properties file with --config",
            installed::nowhere()
        ));
    }
    archive.add("version.txt", crate::version::VERSION)?;
    archive.add("configuration.txt", &configuration(given))?;
    archive.add("doctor.txt", &doctor::look(&bundle.installed, true).await.to_string())?;
    let client = metadata_dir(given).ok().map(|dir| AdminClient::new(dir.join(SOCKET)));
    let mut process = None;
    if let (Some(client), Some(node)) = (&client, node) {
        process = client.process().await;
        missing.extend(of_node(&mut archive, client, node).await?);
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
    if !missing.is_empty() {
        archive.add("missing.txt", &missing.join("\n"))?;
    }
    archive.finish()?;
    Ok(missing)
}

/// All options that were given, and where; of secrets only that they were.
fn configuration(given: &RawConfig) -> String {
    let mut text = String::new();
    for (name, value, origin) in given.all() {
        let value = redacted(name, value);
        text.push_str(&format!("{name}={value}    # {origin}\n"));
    }
    if !given.problems().is_empty() {
        text.push_str(&format!("\n{}\n", given.problems()));
    }
    text
}

/// What the running node says of itself; what is missing if it does not.
async fn of_node(archive: &mut Archive, client: &AdminClient, node: &str) -> io::Result<Option<String>> {
    let state: Result<Value, _> = client.ask(Method::GET, "/v1/state").await;
    let state = match state {
        Ok(state) => state,
        Err(error) => return Ok(Some(format!("the node's state and metrics: {error}"))),
    };
    archive.add("node/metrics.txt", state["metrics"].as_str().unwrap_or_default())?;
    archive.add("node/ready.txt", state["not_ready"].as_str().unwrap_or("ready"))?;
    for (name, path) in [
        ("status", format!("/v1/nodes/{node}")),
        ("safe-to-stop", format!("/v1/nodes/{node}/safe-to-stop")),
        ("recovery", format!("/v1/nodes/{node}/recovery")),
        ("balance", "/v1/balance".to_owned()),
    ] {
        let response: Result<Value, _> = client.ask(Method::GET, &path).await;
        let text = response.map_or_else(|error| error.to_string(), |response| format!("{response:#}"));
        archive.add(&format!("node/{name}.json"), &text)?;
    }
    Ok(None)
}
