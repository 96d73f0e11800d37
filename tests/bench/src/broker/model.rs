use std::env;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use aquifer_services::{Process, free_port, known_brokers};
use tokio::time::{Instant, sleep};

use crate::BenchError;

/// The startup timeout, which includes zeroing the log.
const LIMIT: Duration = Duration::from_secs(120);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The model broker, in a separate process so that its CPU time is measured apart from the load client's.
#[derive(Debug)]
pub(super) struct Model {
    process: Process,
    port: u16,
    directory: PathBuf,
    launched: Instant,
    start_took: Duration,
}

impl Model {
    /// Starts a model broker with its log under `directory`, and waits until it responds.
    pub(super) async fn start(directory: &Path) -> Result<Self, BenchError> {
        fs::create_dir_all(directory).map_err(BenchError::io(format!("create {}", directory.display())))?;
        let (port, launched) = (free_port(), Instant::now());
        let process = launch(port, directory)?;
        let mut model =
            Self { process, port, directory: directory.to_owned(), launched, start_took: Duration::ZERO };
        model.until_responsive().await?;
        Ok(model)
    }

    pub(super) fn port(&self) -> u16 {
        self.port
    }

    pub(super) fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub(super) fn start_took(&self) -> Duration {
        self.start_took
    }

    pub(super) fn kill(&mut self) {
        self.process.kill();
    }

    pub(super) fn runs(&mut self) -> bool {
        self.process.ended().is_none()
    }

    pub(super) fn launch(&mut self) -> Result<(), BenchError> {
        self.launched = Instant::now();
        self.process = launch(self.port, &self.directory)?;
        Ok(())
    }

    pub(super) async fn until_responsive(&mut self) -> Result<(), BenchError> {
        while !self.answers().await {
            if self.process.ended().is_some() {
                return Err(self.process.ended_error().into());
            }
            if self.launched.elapsed() > LIMIT {
                return Err(BenchError::Wrong(format!("the model did not answer in {LIMIT:?}")));
            }
            sleep(CHECK_INTERVAL).await;
        }
        self.start_took = self.launched.elapsed();
        Ok(())
    }

    pub(super) async fn answers(&self) -> bool {
        known_brokers(self.port).await.is_ok()
    }
}

fn launch(port: u16, directory: &Path) -> Result<Process, BenchError> {
    let mut command = Command::new(env::current_exe().map_err(BenchError::io("find this program"))?);
    command.args(["model", "--port", &port.to_string(), "--log"]).arg(directory.join("log"));
    Ok(Process::start("model", &command, &directory.join("node.log"))?)
}
