mod configuration;

use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use aquifer_harness::NodeSpec;
use aquifer_services::{Process, http, known_brokers, target_directory};
use tokio::time::{Instant, sleep, timeout};

use self::configuration::configure;
use crate::BenchError;

/// The variable that names a binary.
const NAMED: &str = "AQUIFER_BIN";
/// The directories under `target` that contain optimized builds.
const PROFILES: [&str; 2] = ["dist", "release"];
/// Time limit for a start or a stop on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// The polling interval for a starting node. It is short, because a start takes only tenths of a second.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The request timeout for a node that may have died.
const ANSWER: Duration = Duration::from_secs(2);

/// A node of the `aquifer` binary.
#[derive(Debug)]
pub(super) struct Aquifer {
    process: Process,
    binary: PathBuf,
    spec: NodeSpec,
    launched: Instant,
    start_took: Duration,
}

impl Aquifer {
    /// A node for each `process.roles`. They share a directory as their store, unless `set` names another one.
    pub(super) async fn start(
        binary: PathBuf,
        roles: &[&str],
        directory: &Path,
        wal_size: Option<&str>,
        set: &[String],
    ) -> Result<Vec<Self>, BenchError> {
        let specs = configure(&binary, roles, directory, wal_size, set)
            .map_err(BenchError::io(format!("configure the nodes in {}", directory.display())))?;
        let brokers = specs.iter().filter(|spec| spec.is_broker()).count();
        let mut nodes = Vec::new();
        for spec in specs {
            let (launched, process) = (Instant::now(), launch(&binary, &spec)?);
            let binary = binary.clone();
            nodes.push(Self { process, binary, spec, launched, start_took: Duration::ZERO });
        }
        for node in &mut nodes {
            node.until_brokers_known(brokers).await?;
        }
        Ok(nodes)
    }

    pub(super) fn port(&self) -> u16 {
        self.spec.port
    }

    pub(super) fn tls_port(&self) -> u16 {
        self.spec.second_port
    }

    pub(super) fn is_broker(&self) -> bool {
        self.spec.is_broker()
    }

    pub(super) fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn start_took(&self) -> Duration {
        self.start_took
    }

    pub(super) fn configuration(&self) -> Result<String, BenchError> {
        let path = self.spec.properties();
        fs::read_to_string(&path).map_err(BenchError::io(format!("read {}", path.display())))
    }

    /// Stops the node, and returns whether it exited without being killed.
    pub(super) async fn stop(&mut self) -> bool {
        self.process.stop(LIMIT).await
    }

    pub(super) fn kill(&mut self) {
        self.process.kill();
    }

    pub(super) fn runs(&mut self) -> bool {
        self.process.ended().is_none()
    }

    pub(super) fn launch(&mut self) -> Result<(), BenchError> {
        self.launched = Instant::now();
        self.process = launch(&self.binary, &self.spec)?;
        Ok(())
    }

    /// Waits until the node knows this many brokers.
    pub(super) async fn until_brokers_known(&mut self, brokers: usize) -> Result<(), BenchError> {
        while !self.knows(brokers).await {
            if self.process.ended().is_some() {
                return Err(self.process.ended_error().into());
            }
            if self.launched.elapsed() > LIMIT {
                let log = self.process.log().display();
                return Err(BenchError::Wrong(format!(
                    "aquifer did not answer in {LIMIT:?}; its log is {log}"
                )));
            }
            sleep(CHECK_INTERVAL).await;
        }
        self.start_took = self.launched.elapsed();
        Ok(())
    }

    /// Whether the node responds and knows this many brokers. For a dedicated controller, whether it is
    /// ready.
    pub(super) async fn knows(&self, brokers: usize) -> bool {
        if self.is_broker() {
            known_brokers(self.spec.port).await.is_ok_and(|known| known as usize >= brokers)
        } else {
            http::is_ok(self.spec.http_port, "/readyz").await
        }
    }

    /// Removes the mark of a degraded broker.
    pub(super) fn resume(&self) -> Result<(), BenchError> {
        self.command(&format!("node resume {}", self.spec.id)).map(drop)
    }

    /// Runs a command with the node's configuration, and returns the standard output.
    pub(super) fn command(&self, line: &str) -> Result<String, BenchError> {
        let mut command = Command::new(&self.binary);
        command.args(line.split(' ')).arg("--config").arg(self.spec.properties());
        let output = command.output().map_err(BenchError::io(format!("run aquifer {line}")))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() {
            Ok(text(&output.stdout))
        } else {
            Err(BenchError::Wrong(text(&output.stderr)))
        }
    }

    /// A metric without labels; None while the node does not answer.
    pub(super) async fn metric(&self, name: &str) -> Option<u64> {
        timeout(ANSWER, http::get(self.spec.http_port, "/metrics")).await.ok()?.ok()?.metric(name)
    }
}

/// Whether the user selected the binary, instead of using this tree's build.
pub(super) fn is_named() -> bool {
    env::var_os(NAMED).is_some()
}

/// The binary that is measured: `AQUIFER_BIN`, or cargo's latest optimized build.
pub(super) fn find_binary() -> Result<PathBuf, BenchError> {
    if let Some(path) = env::var_os(NAMED) {
        let path = PathBuf::from(path);
        return if path.is_file() { Ok(path) } else { Err(BenchError::NoBinary(path.display().to_string())) };
    }
    let built = PROFILES.map(|profile| target_directory().join(profile).join("aquifer"));
    let newest = built
        .iter()
        .filter(|path| path.is_file())
        .max_by_key(|path| path.metadata().and_then(|metadata| metadata.modified()).ok());
    newest
        .cloned()
        .ok_or_else(|| BenchError::NoBinary(built.map(|path| path.display().to_string()).join(" and ")))
}

fn launch(binary: &Path, spec: &NodeSpec) -> Result<Process, BenchError> {
    let mut command = Command::new(binary);
    command.args(["serve", "--config"]).arg(spec.properties());
    Ok(Process::start("aquifer", &command, &spec.dir.join("node.log"))?)
}
