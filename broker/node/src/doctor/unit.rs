//! Finds the node's systemd unit, and runs checks with the unit's permissions.

use std::fmt::Display;
use std::path::Path;
use std::process::Output;
use std::time::Duration;

use serde::Deserialize;
use tokio::process::Command;
use tokio::time::timeout;

use super::finding::{Finding, Findings};
use crate::arguments::Installed;
use crate::installed;

const UNIT: &str = "aquifer.service";
/// How long another program may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The time limit of the child process. It exceeds the timeouts of its checks.
const CHILD_LIMIT: Duration = Duration::from_secs(90);

/// The user as whom systemd runs the node.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unit {
    pub(super) user: String,
    pub(super) uid: u32,
    gid: u32,
}

/// The output of the child process.
#[derive(Deserialize)]
struct DoctorReport {
    findings: Vec<Finding>,
}

impl Unit {
    /// The unit that starts a node with this file; `None` without one, or without systemd.
    pub(super) async fn of(config: &Path) -> Option<Self> {
        let properties = "--property=LoadState,User,Group,ExecStart";
        let shown = answer("systemctl", &["show", UNIT, properties]).await?;
        let (user, group) = user_of(&shown, config)?;
        let uid = answer("id", &["-u", &user]).await?.parse().ok()?;
        let gid = match group {
            Some(group) => group_number(&answer("getent", &["group", &group]).await?)?,
            None => answer("id", &["-g", &user]).await?.parse().ok()?,
        };
        Some(Self { user, uid, gid })
    }

    /// Runs the checks in a child process with the unit's user and environment variables.
    pub(super) async fn diagnose(&self, of: &Installed, skip_store: bool) -> Result<Findings, String> {
        let to_text = |error: &dyn Display| error.to_string();
        let program = std::env::current_exe().map_err(|error| to_text(&error))?;
        let (_, variables) = installed::with_secrets(of).map_err(|error| to_text(&error))?;
        let mut ask = Command::new("setpriv");
        ask.args(["--reuid", &self.uid.to_string(), "--regid", &self.gid.to_string(), "--init-groups"]);
        ask.arg("--no-new-privs").arg(program).args(["doctor", "--as-unit", "--format", "json"]);
        if let Some(config) = installed::file(of) {
            ask.arg("--config").arg(std::path::absolute(config).map_err(|error| to_text(&error))?);
        }
        for set in &of.overrides.assignments {
            ask.args(["--set", set]);
        }
        if skip_store {
            ask.arg("--skip-store");
        }
        let path = std::env::var_os("PATH").unwrap_or_default();
        ask.env_clear().envs(variables).env("PATH", path).env("USER", &self.user).env("LOGNAME", &self.user);
        let Output { stdout, stderr, .. } = timeout(CHILD_LIMIT, ask.kill_on_drop(true).output())
            .await
            .map_err(|_| format!("no response within {CHILD_LIMIT:?}"))?
            .map_err(|error| format!("setpriv: {error}"))?;
        match serde_json::from_slice::<DoctorReport>(&stdout) {
            Ok(report) => Ok(Findings(report.findings)),
            Err(_) => Err(String::from_utf8_lossy(&stderr).trim().to_owned()),
        }
    }
}

/// The current user.
pub(super) async fn current_user() -> String {
    answer("id", &["-un"]).await.unwrap_or_else(|| rustix::process::geteuid().to_string())
}

/// The output of a program, if it succeeds.
async fn answer(program: &str, words: &[&str]) -> Option<String> {
    let mut ask = Command::new(program);
    let answer = timeout(ANSWER_LIMIT, ask.args(words).kill_on_drop(true).output()).await.ok()?.ok()?;
    answer.status.success().then(|| String::from_utf8_lossy(&answer.stdout).trim().to_owned())
}

/// Parses the unit's user and group from `systemctl show`, if the unit starts a node with `config`.
fn user_of(shown: &str, config: &Path) -> Option<(String, Option<String>)> {
    let property = |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    let starts = property("ExecStart")?.split_whitespace().any(|word| Path::new(word) == config);
    if property("LoadState") != Some("loaded") || !starts {
        return None;
    }
    let given = |name: &str| property(name).filter(|value| !value.is_empty()).map(str::to_owned);
    Some((given("User").unwrap_or_else(|| "root".to_owned()), given("Group")))
}

/// The group id in a line of /etc/group.
fn group_number(line: &str) -> Option<u32> {
    line.split(':').nth(2)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_user_of_the_unit_applies_only_to_the_config_file_of_the_unit() {
        let shown = "ExecStart={ path=/usr/bin/aquifer ; argv[]=/usr/bin/aquifer serve --config /etc/a.properties ; \
                     ignore_errors=no }\nUser=aquifer\nGroup=\nLoadState=loaded";
        let of = |shown: &str, config: &str| user_of(shown, Path::new(config));
        assert_eq!(of(shown, "/etc/a.properties"), Some(("aquifer".to_owned(), None)));
        assert_eq!(of(shown, "/home/ann/a.properties"), None);
        assert_eq!(of(&shown.replace("loaded", "not-found"), "/etc/a.properties"), None);
        let root = of(&shown.replace("=aquifer\n", "=\n"), "/etc/a.properties");
        assert_eq!(root, Some(("root".to_owned(), None)));
        assert_eq!(group_number("ssl-cert:x:113:aquifer"), Some(113));
    }
}
