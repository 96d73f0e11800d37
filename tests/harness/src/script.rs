use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use aquifer_services::{Artifact, evidence};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::artifacts;
use crate::node::tail;

/// A Python script with a line protocol: it reports its progress, and waits for commands.
#[derive(Debug)]
pub struct Script {
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
    name: String,
    said: Vec<String>,
    /// The command, and the lines in both directions.
    transcript: File,
    stderr: PathBuf,
}

impl Script {
    /// Starts `scripts/NAME`.
    ///
    /// # Panics
    /// If it cannot be started.
    pub async fn start(name: &str, arguments: &[&str]) -> Self {
        Self::start_with(Artifact::Python, name, arguments).await
    }

    /// As [`Script::start`], with the Python that has the clients the script wants.
    ///
    /// # Panics
    /// If it cannot be started.
    pub async fn start_with(python: Artifact, name: &str, arguments: &[&str]) -> Self {
        let mut command = interpreter(python);
        command.arg("-u").arg(artifacts::script(name));
        Self::spawn(command, name, arguments)
    }

    /// Starts a Java program with the same line protocol, and the jars of Kafka Streams.
    ///
    /// # Panics
    /// If it cannot be started.
    #[must_use]
    pub fn start_java(name: &str, arguments: &[&str]) -> Self {
        let words = artifacts::java_application(name);
        let mut command = owned(Path::new(&words[0]));
        command.args(&words[1..]);
        Self::spawn(command, name, arguments)
    }

    fn spawn(mut command: Command, name: &str, arguments: &[&str]) -> Self {
        let name = name.rsplit('/').next().unwrap_or(name);
        let transcript = evidence::create(&format!("{name}.log"));
        let stderr = evidence::new_path(&format!("{name}.stderr"));
        command.stderr(File::create(&stderr).expect("the evidence directory is writable"));
        let child = command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.unwrap_or_else(|error| panic!("{name} does not start: {error}"));
        let input = child.stdin.take().expect("standard input is piped");
        let output = BufReader::new(child.stdout.take().expect("standard output is piped")).lines();
        let script =
            Self { child, input, output, name: name.to_owned(), said: Vec::new(), transcript, stderr };
        script.record('$', &format!("{:?}", command.as_std()));
        script
    }

    fn record(&self, prefix: char, line: &str) {
        let written = (&self.transcript).write_all(format!("{prefix} {line}\n").as_bytes());
        written.expect("the evidence directory is writable");
    }

    /// Its process id.
    ///
    /// # Panics
    /// If it has ended.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id().expect("the script runs")
    }

    /// Waits until the script prints a line that begins with `word`, and returns the rest of that line.
    ///
    /// # Panics
    /// If the script exits, or prints no such line within `limit`.
    pub async fn expect(&mut self, word: &str, limit: Duration) -> String {
        let deadline = tokio::time::Instant::now() + limit;
        loop {
            match tokio::time::timeout_at(deadline, self.output.next_line()).await {
                Err(_) => {
                    panic!(
                        "{} has not said '{word}' after {limit:?}, but:\n{}",
                        self.name,
                        self.recent_output()
                    )
                }
                Ok(line) => match line.expect("a script's output can be read") {
                    None => panic!(
                        "{} ended before it said '{word}', it said:\n{}",
                        self.name,
                        self.recent_output()
                    ),
                    Some(line) => {
                        let rest = line.strip_prefix(word).map(|rest| rest.trim().to_owned());
                        self.record('<', &line);
                        self.said.push(line);
                        if let Some(rest) = rest {
                            return rest;
                        }
                    }
                },
            }
        }
    }

    /// Sends the script one line.
    ///
    /// # Panics
    /// If it has ended.
    pub async fn tell(&mut self, word: &str) {
        self.record('>', word);
        let sent = self.input.write_all(format!("{word}\n").as_bytes()).await;
        assert!(
            sent.is_ok(),
            "{} has ended before it was told '{word}', it said:\n{}",
            self.name,
            self.recent_output()
        );
    }

    /// Waits for the script to exit successfully, and returns its output.
    ///
    /// # Panics
    /// If it fails or takes longer than `limit`.
    pub async fn finish(mut self, limit: Duration) -> Vec<String> {
        let end = async {
            while let Some(line) = self.output.next_line().await.expect("a script's output can be read") {
                self.record('<', &line);
                self.said.push(line);
            }
            self.child.wait().await.expect("a child can be waited for")
        };
        match tokio::time::timeout(limit, end).await {
            Err(_) => {
                panic!("{} has not ended after {limit:?}, it said:\n{}", self.name, self.recent_output())
            }
            Ok(status) => {
                assert!(status.success(), "{} failed ({status}):\n{}", self.name, self.recent_output());
            }
        }
        self.said
    }

    fn recent_output(&self) -> String {
        let stdout = self.said[self.said.len().saturating_sub(40)..].join("\n");
        let stderr = fs::read(&self.stderr).unwrap_or_default();
        format!("{stdout}\nstandard error:\n{}", tail(&String::from_utf8_lossy(&stderr)))
    }
}

/// Python with confluent-kafka.
#[must_use]
pub fn python() -> Command {
    interpreter(Artifact::Python)
}

/// A Python interpreter with the shared script modules on its path.
fn interpreter(python: Artifact) -> Command {
    let mut command = owned(&python.path());
    command.env("PYTHONPATH", artifacts::shared_scripts()).env("PYTHONDONTWRITEBYTECODE", "1");
    command.env("AQUIFER_BIN", crate::aquifer());
    command
}

/// The `kcat` program.
#[must_use]
pub fn kcat() -> Command {
    owned(&aquifer_services::kcat())
}

fn owned(program: &Path) -> Command {
    let mut command = Command::new(program);
    command.kill_on_drop(true);
    command
}

/// Runs a script to successful completion, and returns the lines it printed that begin with `word`.
///
/// # Panics
/// If it fails or takes longer than `limit`.
pub async fn run_script(name: &str, arguments: &[&str], word: &str, limit: Duration) -> Vec<String> {
    let lines = Script::start(name, arguments).await.finish(limit).await;
    lines.into_iter().filter(|line| line.starts_with(word)).collect()
}
