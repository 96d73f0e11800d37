//! The container image and the Helm chart.
//!
//! The image runs under crun, and the chart is installed on a real API server. There is no kubelet: `pods` runs the
//! pod template that the API server has stored, and `network` stands in for DNS and node ports.

#![expect(clippy::disallowed_methods, reason = "these tests block on real processes and sockets")]

mod api;
mod chart;
mod cluster;
mod image;
mod network;
mod pods;
mod quickstart;

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread::sleep;
use std::time::{Duration, Instant};

use aquifer_services::Artifact;

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../deploy");
const WAIT_LIMIT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The directory of the installed tools, and the directory of the test.
#[derive(Clone, Debug)]
struct Directories {
    tools: PathBuf,
    test: PathBuf,
}

/// Runs the current test again in its own namespaces. Returns `None` outside of them.
fn isolated() -> Option<Directories> {
    let tools = Artifact::Containers.path();
    let directory = aquifer_harness::in_own_namespaces(&tools)?;
    network::prepare();
    // A short path without colons, at which skopeo and kubectl split paths.
    let test = PathBuf::from("/run/test");
    run(Command::new("mount").args(["--bind", "--mkdir"]).args([&directory, &test]));
    Some(Directories { tools, test })
}

fn helm_path(path: &str) -> PathBuf {
    Path::new(DEPLOY).join("helm").join(path)
}

fn output(command: &mut Command) -> Output {
    command.output().unwrap_or_else(|error| panic!("cannot start {command:?}: {error}"))
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Returns the standard output of a command that must succeed.
fn run(command: &mut Command) -> String {
    let output = output(command);
    assert!(output.status.success(), "{command:?} failed: {}", text(&output));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn assert_fails_with(command: &mut Command, message: &str) {
    let output = output(command);
    let text = text(&output);
    assert!(!output.status.success() && text.contains(message), "{command:?}: expected '{message}': {text}");
}

fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + WAIT_LIMIT;
    while !condition() {
        assert!(Instant::now() < deadline, "timed out after {WAIT_LIMIT:?} waiting for {what}");
        sleep(POLL_INTERVAL);
    }
}
