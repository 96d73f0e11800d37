//! `aquifer quickstart --demo` and `aquifer demo balance` with real processes.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::fixture::{aquifer, free_address, output};

#[test]
fn the_demo_verifies_its_records_and_says_so_twice_in_one_directory() {
    let (tmp, listen) = (tempfile::tempdir().expect("a directory"), format!("--listen {}", free_address()));
    let http = free_address();
    let resume = concat!(env!("CARGO_BIN_EXE_aquifer"), " quickstart --dir");
    for _ in 0..2 {
        let text = output(
            aquifer(&format!("quickstart --demo {listen} --set http.listen={http} --dir"))
                .arg(tmp.path().join("data")),
        );
        // The suggested command quotes a path that has spaces.
        let text = text.replace('\'', "");
        for expected in ["written", "read", "Verified: all 100,000 records", "MB/s", &listen, resume] {
            assert!(text.contains(expected), "{expected}: {text}");
        }
        assert_eq!(text.contains("cargo run --release"), cfg!(debug_assertions), "{text}");
    }
}

/// `aquifer demo balance`, with its temporary directory under `tmp`.
fn demo(tmp: &Path) -> Command {
    let mut command = aquifer("demo balance");
    command.env("TMPDIR", tmp);
    command
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("a directory").next().is_none()
}

#[test]
fn an_interrupt_stops_the_nodes_and_removes_their_files() {
    let tmp = tempfile::tempdir().expect("a directory");
    let mut command = demo(tmp.path());
    // A node that used this variable would not start.
    command.env("AQUIFER_STORE_URL", "unsupported://store").arg("--svg").arg(tmp.path().join("run.svg"));
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    let mut lines = BufReader::new(child.stdout.take().expect("a pipe")).lines().map_while(Result::ok);
    let kafka = lines.find_map(|line| Some(line.trim().strip_prefix("Kafka")?.trim().to_owned()));
    let measured = lines.any(|line| line.contains("MB/s by broker"));

    kill_process(Pid::from_child(&child), Signal::INT).expect("the process exists");
    let output = child.wait_with_output().expect("it exits");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(measured && errors.contains("interrupted by SIGINT"), "{errors}");
    assert_eq!(output.status.code(), Some(1));
    assert!(TcpStream::connect(kafka.expect("an address")).is_err(), "the first node still runs");
    assert!(is_empty(tmp.path()));
}

#[test]
fn the_load_becomes_balanced_twice_and_no_record_is_lost() {
    let tmp = tempfile::tempdir().expect("a directory");
    let chart = tmp.path().join("run.svg");
    let text = output(demo(tmp.path()).arg("--svg").arg(&chart));
    for expected in ["for load (broker ", "after the skew", "after the new node", "none lost"] {
        assert!(text.contains(expected), "{expected}: {text}");
    }
    assert_eq!(fs::read_to_string(&chart).expect("a chart").matches("<polyline").count(), 4);
    fs::remove_file(chart).expect("removed");
    assert!(is_empty(tmp.path()));
}
