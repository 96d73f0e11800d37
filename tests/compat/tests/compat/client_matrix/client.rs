//! The client releases in `matrix/clients.txt`, and how to run their drivers.
//!
//! A driver takes `BOOTSTRAP NAME TOPIC…`. It creates the topic `NAME`, produces the values 0 to 19 to it, consumes and
//! commits them in the group `NAME`, and then reads each `TOPIC` up to the value `end`. It prints
//! `TOPIC OFFSET TIMESTAMP KEY VALUE` for each record that it receives, and judges nothing.
//!
//! With `BOOTSTRAP NAME --write CODEC…`, a driver only writes to the topics `exchange-CODEC`: the keys 0 to 2, each with the
//! value `NAME/KEY/` followed by 100 times `x`.
//!
//! With `BOOTSTRAP NAME --consumer TOPIC…` or `--share TOPIC…`, a driver subscribes to the topics in the group `NAME-consumer` or
//! `NAME-share` with that protocol, prints the records up to each topic's value `end`, and commits or acknowledges them.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use aquifer_services::{QUICK_JVM, evidence};
use tokio::process::Command;

use super::exchange::CODECS;

/// A driver needs a few seconds. A client that cannot get past an offset never exits.
const LIMIT: Duration = Duration::from_secs(180);
const JAVA_OPTIONS: [&str; 2] = ["-Xmx128m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"];
/// The Java releases of the standard tier. The extended tier runs the others.
const STANDARD_JAVA: [&str; 8] =
    ["0.8.2.2", "0.9.0.1", "0.10.2.2", "0.11.0.3", "2.8.2", "3.9.1", "4.1.2", "4.4.0"];

/// What a client returns from a transactional topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Visibility {
    Committed,
    Uncommitted,
    Markers,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) library: &'static str,
    pub(crate) release: &'static str,
    pub(crate) visibility: Visibility,
    /// The message format that it writes and requests.
    pub(crate) format: u8,
    /// The codecs that it has, including `none`.
    pub(crate) codecs: Vec<&'static str>,
    /// Its group protocols besides the classic one.
    pub(crate) protocols: Vec<&'static str>,
    /// Further options of the JVM. `-Dclient.NAME=VALUE` sets a property of the client.
    pub(crate) java_options: Vec<String>,
}

pub(crate) fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("matrix").join(path)
}

impl Client {
    pub(crate) fn all() -> Vec<Self> {
        let lines = include_str!("../../../matrix/clients.txt").lines();
        lines.filter(|line| !line.starts_with('#')).map(Self::parse).collect()
    }

    fn parse(line: &'static str) -> Self {
        let [library, release, visibility, format, codecs, protocols] =
            line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            panic!("clients.txt has an invalid line: {line}")
        };
        let visibility = match visibility {
            "committed" => Visibility::Committed,
            "uncommitted" => Visibility::Uncommitted,
            "markers" => Visibility::Markers,
            _ => panic!("clients.txt has an invalid line: {line}"),
        };
        let codecs = ["none"].into_iter().chain(codecs.split(',')).collect();
        let format = format.parse().expect("a message format");
        let protocols = protocols.split(',').filter(|protocol| *protocol != "-").collect();
        Self { library, release, visibility, format, codecs, protocols, java_options: Vec::new() }
    }

    /// Whether it runs in the standard tier.
    pub(crate) fn is_standard(&self) -> bool {
        self.library != "java" || STANDARD_JAVA.contains(&self.release)
    }

    /// Whether it needs versions that Kafka 4 has removed.
    pub(crate) fn is_legacy(&self) -> bool {
        self.format < 2
    }

    /// Whether it has an admin call that creates its topic.
    pub(crate) fn creates_topics(&self) -> bool {
        !self.is_legacy() || self.library == "kafka-node"
    }

    /// The broker decompresses the records that it converts to an old format, so a legacy client reads every codec.
    pub(crate) fn readable_codecs(&self) -> &[&'static str] {
        if self.is_legacy() { &CODECS } else { &self.codecs }
    }

    /// Also the name of the client's own topic and group.
    pub(crate) fn name(&self) -> String {
        format!("{}-{}", self.library, self.release)
    }

    /// The group in which it uses one of its further protocols.
    pub(crate) fn group(&self, protocol: &str) -> String {
        format!("{}-{protocol}", self.name())
    }

    fn command(&self, installed: &Path, arguments: &[&str]) -> Command {
        let home = installed.join(self.name());
        let python = |driver: &str| {
            let mut command = Command::new(installed.join("venv/bin/python"));
            command.arg("-B").arg(source("python").join(driver)).env("PYTHONPATH", &home);
            command
        };
        let node = |driver: &str| {
            let mut command = Command::new("node");
            command.arg(source(driver)).env("NODE_PATH", home.join("node_modules"));
            command
        };
        let has_new_protocol = matches!(arguments.first(), Some(&("--consumer" | "--share")));
        match self.library {
            "java" => {
                let client = format!("kafka-clients-{}.jar", self.release);
                let libraries = include_str!("../../../matrix/java/libraries.txt").lines();
                let libraries =
                    libraries.filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(':'));
                let jars = libraries.map(|(_, artifact)| format!("{}.jar", artifact.replace(':', "-")));
                let jars = jars.filter(|jar| self.format == 0 || !jar.starts_with("lz4-1."));
                let entries: Vec<_> = [".".to_owned(), client].into_iter().chain(jars).collect();
                let mut command = Command::new("java");
                command
                    .current_dir(installed.join("java"))
                    .args(QUICK_JVM)
                    .args(JAVA_OPTIONS)
                    .args(&self.java_options);
                command.args([
                    "-cp",
                    &entries.join(":"),
                    if has_new_protocol { "GroupReader" } else { "Driver" },
                ]);
                command
            }
            "librdkafka" if has_new_protocol => python("librdkafka_groups.py"),
            "librdkafka" => python("librdkafka_driver.py"),
            "kafka-python" => python("kafka_python_driver.py"),
            "aiokafka" => python("aiokafka_driver.py"),
            "kafkajs" => node("node/driver.js"),
            "kafka-node" => node("kafka-node/driver.js"),
            "sarama-default" => Command::new(installed.join(format!("sarama-{}/driver", self.release))),
            _ => Command::new(home.join("driver")),
        }
    }

    /// Returns the driver's output, or a description of its failure.
    pub(crate) async fn run(
        &self,
        installed: &Path,
        bootstrap: &str,
        arguments: &[&str],
    ) -> Result<String, String> {
        // Files keep the output of a driver that has to be killed.
        let dir = tempfile::tempdir().expect("a temporary directory");
        let paths = [dir.path().join("out"), evidence::new_path(&format!("{}.stderr", self.name()))];
        let [out, err] = paths.each_ref().map(|path| File::create(path).expect("a file for the output"));
        let mut command = self.command(installed, arguments);
        command.arg(bootstrap).arg(self.name()).args(arguments).stdout(out).stderr(err).kill_on_drop(true);
        let status = tokio::time::timeout(LIMIT, command.status()).await;
        let [out, err] =
            paths.map(|path| String::from_utf8_lossy(&fs::read(path).expect("readable")).into_owned());
        let problem = match status.map(|status| status.expect("the driver starts")) {
            Ok(status) if status.success() => return Ok(out),
            Ok(status) => status.to_string(),
            Err(_) => format!("still running after {LIMIT:?}"),
        };
        let errors: Vec<_> = err.lines().take(20).collect();
        Err(format!("{problem}; last record: {:?}\n{}", out.lines().last(), errors.join("\n")))
    }
}
