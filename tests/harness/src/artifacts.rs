use std::env;
use std::path::{Path, PathBuf};

use aquifer_services::{Artifact, or_skip};

/// A script of the crate whose test is running, as cargo tells every test where its crate lies; else one that all share.
///
/// # Panics
/// Outside of cargo's tests.
#[must_use]
pub fn script(name: &str) -> PathBuf {
    let krate = env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the tests");
    let own = Path::new(&krate).join("scripts").join(name);
    if own.exists() { own } else { shared_scripts().join(name) }
}

/// What all scripts may import, and what tests of several crates run.
pub(crate) fn shared_scripts() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts")
}

/// The logging of Kafka's programs, as an argument of a JVM.
#[must_use]
pub fn log_configuration() -> String {
    format!("-Dlog4j2.configurationFile={}", shared_scripts().join("log4j2.properties").display())
}

/// The `aquifer` binary: `AQUIFER_BIN`, or `target/debug/aquifer`.
///
/// # Panics
/// If there is none, saying how to get it.
#[must_use]
pub fn aquifer() -> PathBuf {
    if let Some(path) = env::var_os("AQUIFER_BIN") {
        let path = PathBuf::from(path);
        assert!(path.is_file(), "AQUIFER_BIN names {}, which is not a file", path.display());
        return path;
    }
    let target = env::var_os("CARGO_TARGET_DIR")
        .map_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target"), PathBuf::from);
    let path = target.join("debug/aquifer");
    assert!(
        path.is_file(),
        "no binary to test: run `cargo build -p aquifer-node` or set AQUIFER_BIN ({} does not exist)",
        path.display()
    );
    path
}

/// The class path of Kafka's broker and tools; `None` if the test is to be skipped for want of them.
#[must_use]
pub fn kafka_classes() -> Option<String> {
    or_skip(Artifact::Kafka.find()).map(|lib| format!("{}/*", lib.display()))
}

/// The words of a command that runs a [`script`] in Java with Kafka's jars; `None` if the test is to be skipped for want of them.
#[must_use]
pub fn java_program(name: &str) -> Option<Vec<String>> {
    Some(java(&kafka_classes()?, &script(name).display().to_string()))
}

/// The same for Kafka's own applications: a script that uses Kafka Streams, or a main class of Connect or MirrorMaker.
#[must_use]
pub fn java_application(program: &str) -> Option<Vec<String>> {
    let (jars, program) = match program.ends_with(".java") {
        true => (Artifact::Streams, script(program).display().to_string()),
        false => (Artifact::Applications, program.to_owned()),
    };
    let classes = or_skip(jars.find()).map(|lib| format!("{}/*", lib.display()))?;
    Some(java(&classes, &program))
}

fn java(classes: &str, program: &str) -> Vec<String> {
    let options = ["java", "-Xmx384m", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xshare:auto", "-cp"];
    let words = options.into_iter().chain([classes]).map(str::to_owned);
    words.chain([log_configuration(), program.to_owned()]).collect()
}

/// The `aquifer` binary of the newest release. Returns `None` and reports a skip if it is not installed.
#[must_use]
pub fn released() -> Option<PathBuf> {
    or_skip(Artifact::Released.find())
}
