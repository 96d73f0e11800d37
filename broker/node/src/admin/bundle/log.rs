//! Finds a node's log, in a file or in the journal of its systemd unit.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;

use crate::options_file;

/// The unit name that is assumed if the node is not running.
const UNIT: &str = "aquifer.service";
/// The number of journal lines to include.
const MOST_LINES: &str = "200000";
/// The number of bytes to include from the end of a log file.
const MOST_LOG_BYTES: u64 = 64 << 20;
/// How long the journal may take.
const JOURNAL_LIMIT: Duration = Duration::from_secs(60);

/// Reads the log of the node with the configuration file `config` and, if it is running, the process id `process`. The error names
/// the location that was tried.
pub(super) async fn find(config: Option<&Path>, process: Option<i32>) -> Result<String, String> {
    let mut places: Vec<PathBuf> = Vec::new();
    // A quickstart's log is beside its options.
    places.extend(config.map(|config| config.with_file_name(options_file::LOG)));
    // The node's standard error may be redirected to a file.
    places.extend(process.and_then(|process| fs::read_link(format!("/proc/{process}/fd/2")).ok()));
    if let Some(path) = places.into_iter().find(|path| path.is_file()) {
        return end_of(&path).map_err(|error| format!("{}: {error}", path.display()));
    }
    let cgroup = process.and_then(|process| fs::read_to_string(format!("/proc/{process}/cgroup")).ok());
    let unit = cgroup.as_deref().and_then(unit).unwrap_or(UNIT);
    journal(unit).await
}

/// The newest part of a file.
pub(super) fn end_of(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let length = file.metadata()?.len();
    file.seek(SeekFrom::Start(length.saturating_sub(MOST_LOG_BYTES)))?;
    let mut bytes = Vec::new();
    file.take(MOST_LOG_BYTES).read_to_end(&mut bytes)?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// The unit that a process belongs to, by its control group.
fn unit(cgroup: &str) -> Option<&str> {
    cgroup.trim_end().rsplit('/').find(|part| part.ends_with(".service"))
}

async fn journal(unit: &str) -> Result<String, String> {
    let mut ask = Command::new("journalctl");
    ask.args(["--unit", unit, "--lines", MOST_LINES, "--no-pager", "--output", "short-iso-precise"]);
    let said = timeout(JOURNAL_LIMIT, ask.kill_on_drop(true).output())
        .await
        .map_err(|_| format!("journalctl did not finish within {JOURNAL_LIMIT:?}"))?
        .map_err(|error| format!("journalctl: {error}"))?;
    let lines = String::from_utf8_lossy(&said.stdout);
    // Ignores journalctl's own messages, such as `-- No entries --`.
    if lines.lines().any(|line| !line.starts_with("-- ")) {
        return Ok(lines.into_owned());
    }
    let reason = String::from_utf8_lossy(&said.stderr);
    let reason =
        reason.lines().find(|line| !line.is_empty()).map_or(String::new(), |line| format!(" ({line})"));
    Err(format!("the journal has no entries for {unit}{reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_belongs_to_the_innermost_unit() {
        assert_eq!(unit("0::/system.slice/aquifer.service\n"), Some("aquifer.service"));
        assert_eq!(unit("0::/user.slice/user@0.service/app.slice/a@1.service/x\n"), Some("a@1.service"));
        assert_eq!(unit("0::/\n"), None);
    }

    #[tokio::test]
    async fn the_log_of_a_quickstart_is_beside_its_options() {
        let dir = tempfile::tempdir().expect("a directory");
        fs::write(dir.path().join("log"), "began\n").expect("written");
        let found = find(Some(&dir.path().join("server.properties")), None).await;
        assert_eq!(found.as_deref(), Ok("began\n"));
    }
}
