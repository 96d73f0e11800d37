use std::path::{Path, PathBuf};
use std::process::Command;

use aquifer_harness::java_application;
use aquifer_services::Process;

/// An application on Kafka in a JVM of its own, which can be killed and started again.
#[derive(Debug)]
pub struct Application {
    command: Command,
    log: PathBuf,
    process: Process,
}

impl Application {
    /// Starts a script of Kafka Streams, or a main class of Connect or MirrorMaker. Its output goes to
    /// `application.log` in `dir`.
    ///
    /// # Panics
    /// If Java cannot be started.
    #[must_use]
    pub fn start(dir: &Path, program: &str, arguments: &[&str]) -> Self {
        let words = java_application(program);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(arguments).current_dir(dir);
        let log = dir.join("application.log");
        let process = started(&command, &log);
        Self { command, log, process }
    }

    /// Kills the application with SIGKILL, and starts it again immediately.
    ///
    /// # Panics
    /// If it had ended by itself; the text has the end of its log.
    pub fn replace(&mut self) {
        assert!(self.process.ended().is_none(), "{}", self.process.ended_error());
        self.process.kill();
        self.process = started(&self.command, &self.log);
    }
}

fn started(command: &Command, log: &Path) -> Process {
    Process::start("application", command, log).unwrap_or_else(|error| panic!("{error}"))
}
