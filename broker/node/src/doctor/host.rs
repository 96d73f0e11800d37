//! Checks the kernel, the memory, the resource limits and the clock.

use std::fs;
use std::time::Duration;

use aquifer_daemon::process_use;
use indicatif::BinaryBytes;
use tokio::process::Command;
use tokio::time::timeout;

use super::finding::Findings;

/// The open file limit that the unit requests. Each connection needs a file descriptor.
const OPEN_FILES: u64 = 1 << 20;
/// With less memory, a node reduces its budgets.
const FULL_MEMORY: u64 = 1 << 30;
/// With less memory, a node does not start.
const LEAST_MEMORY: u64 = 256 << 20;
/// How long another program may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);

/// Checks the host, and the node's process if it is running.
pub(super) async fn diagnose(node: Option<u32>, findings: &mut Findings) {
    let read = |name: &str| fs::read_to_string(name).unwrap_or_default().trim().to_owned();
    findings.fine("kernel", format!("Linux {}", read("/proc/sys/kernel/osrelease")));
    memory(process_use::memory_limit(), findings);
    match node {
        Some(process) => {
            files(process_use::max_fds(&process.to_string()), "the node's limit is", findings);
        }
        None => files(read("/proc/sys/fs/nr_open").parse().ok(), "the per-process limit is", findings),
    }
    clock(synchronised().await, findings);
}

fn memory(limit: Option<u64>, findings: &mut Findings) {
    const SUBJECT: &str = "memory";
    let Some(limit) = limit else { return };
    let found = format!("{} available to the process", BinaryBytes(limit));
    if limit < LEAST_MEMORY {
        findings.problem(SUBJECT, found, "give the host or the container at least 1 GiB");
    } else if limit < FULL_MEMORY {
        findings.warn(SUBJECT, found, "with less than 1 GiB, a node reduces its caches and limits");
    } else {
        findings.fine(SUBJECT, found);
    }
}

fn files(most: Option<u64>, who: &str, findings: &mut Findings) {
    const SUBJECT: &str = "open files";
    let Some(most) = most else { return };
    let found = format!("{who} {most}");
    match most {
        ..OPEN_FILES => findings.warn(
            SUBJECT,
            found,
            format!(
                "each connection uses a file descriptor. Raise the unit's LimitNOFILE=, fs.nr_open or the \
                 container's limit to {OPEN_FILES}"
            ),
        ),
        _ => findings.fine(SUBJECT, found),
    }
}

fn clock(is_synchronised: Option<bool>, findings: &mut Findings) {
    const SUBJECT: &str = "clock";
    match is_synchronised {
        Some(true) => findings.fine(SUBJECT, "synchronised"),
        Some(false) => findings.warn(
            SUBJECT,
            "not synchronised",
            "set up NTP, such as chrony or systemd-timesyncd: record timestamps depend on the clock, and \
             S3 rejects requests if it is 15 minutes off",
        ),
        // In a container, the host is responsible for the clock.
        None => {}
    }
}

/// Whether the clock is synchronised; `None` if that cannot be determined.
async fn synchronised() -> Option<bool> {
    let mut ask = Command::new("timedatectl");
    ask.args(["show", "--property=NTPSynchronized", "--value"]).kill_on_drop(true);
    let answer = timeout(ANSWER_LIMIT, ask.output()).await.ok()?.ok()?;
    match String::from_utf8_lossy(&answer.stdout).trim() {
        "yes" => Some(true),
        "no" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::finding::State;
    use super::*;

    #[test]
    fn limits_are_judged_by_what_a_node_needs() {
        let state = |judge: &dyn Fn(&mut Findings)| {
            let mut findings = Findings::default();
            judge(&mut findings);
            findings.0.first().map(|finding| finding.state)
        };
        assert_eq!(state(&|found| memory(Some(128 << 20), found)), Some(State::Problem));
        assert_eq!(state(&|found| memory(Some(512 << 20), found)), Some(State::Warning));
        assert_eq!(state(&|found| memory(Some(4 << 30), found)), Some(State::Ok));
        assert_eq!(state(&|found| files(Some(1024), "", found)), Some(State::Warning));
        assert_eq!(state(&|found| files(Some(1 << 20), "", found)), Some(State::Ok));
        assert_eq!(state(&|found| clock(Some(false), found)), Some(State::Warning));
        assert_eq!(state(&|found| clock(None, found)), None);
    }
}
