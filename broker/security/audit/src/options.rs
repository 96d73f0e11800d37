use std::path::{Path, PathBuf};
use std::{fs, io};

use aquifer_options::{Kind, Secret, options, ours};

use crate::target::Target;

/// Made by systemd when it starts the node (`LogsDirectory=`).
pub(crate) const UNIT_LOGS: &str = "/var/log/aquifer";
/// A shorter secret could be guessed from the log.
const MIN_SECRET_BYTES: usize = 16;

options! {
    /// Where the audit log goes, and what it records.
    #[derive(Clone, Debug)]
    pub struct AuditOptions {
        /// Path of the audit log file, or `journal` for the systemd journal. The log has one JSON line for each failed login,
        /// each denied request, and each change to topics, configs, users, ACLs, quotas and nodes, with the user, client
        /// address, action and outcome. The file is created again after logrotate has moved it. If empty, there is no audit log.
        pub log: Option<String> = ours("audit.log", Kind::Text),
        /// Whether the audit log also records successful logins.
        pub logins: bool = ours("audit.logins", Kind::Bool).default("false"),
        /// The topics whose reads and writes the audit log records, with their offsets. An entry is a topic name, or a prefix
        /// that is followed by `*`.
        pub topics: Vec<String> = ours("audit.access.topics", Kind::List).default(""),
        /// The key that chains the lines of the audit log, so that `aquifer audit verify` detects changed and removed lines. It
        /// must have at least 16 characters.
        pub secret: Option<Secret> = ours("audit.secret", Kind::Secret),
        /// With `reject`, reads and writes of the topics in `audit.access.topics` fail with a retriable error while the audit log
        /// cannot be written.
        pub on_failure: String = ours("audit.on.failure", Kind::Choice(&["continue", "reject"])).default("continue"),
    }
}

impl AuditOptions {
    pub(crate) fn rejects(&self) -> bool {
        self.on_failure == "reject"
    }

    /// The first option that is missing or invalid, and what is expected of it.
    pub fn invalid(&self) -> Option<(&'static str, &'static str)> {
        let is_pattern = |entry: &String| {
            let name = entry.strip_suffix('*').unwrap_or(entry);
            name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter))
        };
        let needs_log = self.logins || !self.topics.is_empty() || self.secret.is_some();
        let checks = [
            (
                "audit.log",
                self.log.is_some() || !needs_log,
                "a file or `journal`, which the other audit options need",
            ),
            (
                "audit.access.topics",
                self.topics.iter().all(is_pattern),
                "topic names, or prefixes that are followed by `*`",
            ),
            (
                "audit.access.topics",
                !(self.rejects() && self.topics.is_empty()),
                "at least one topic, to which audit.on.failure=reject applies",
            ),
            (
                "audit.secret",
                self.secret.as_ref().is_none_or(|secret| secret.reveal().len() >= MIN_SECRET_BYTES),
                "at least 16 characters, for example from `openssl rand -hex 32`",
            ),
        ];
        checks.into_iter().find(|(_, is_valid, _)| !is_valid).map(|(name, _, expected)| (name, expected))
    }

    /// Checks that the log can be written, as far as possible without creating it.
    ///
    /// # Errors
    /// The log is unusable, so the node would not start.
    pub fn check(&self) -> Result<(), AuditError> {
        let path = match self.log.as_deref() {
            None => return Ok(()),
            Some("journal") => return Target::journal().map(drop).map_err(AuditError::Journal),
            Some(path) => PathBuf::from(path),
        };
        if path.is_dir() {
            return Err(AuditError::File { path, source: io::ErrorKind::IsADirectory.into() });
        }
        let directory = match path.parent() {
            Some(parent) if !parent.as_os_str().is_empty() => parent,
            _ => Path::new("."),
        };
        match fs::metadata(directory) {
            Ok(found) if found.is_dir() => Ok(()),
            Ok(_) => Err(AuditError::File { path, source: io::ErrorKind::NotADirectory.into() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound && directory == Path::new(UNIT_LOGS) => {
                Ok(())
            }
            Err(source) => Err(AuditError::File { path, source }),
        }
    }
}

/// The audit log cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    /// Its file cannot be opened.
    #[error(
        "cannot write the audit log {path} (audit.log): {source}; its directory must exist and be writable by the node's user"
    )]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// There is no journal.
    #[error(
        "cannot connect to the systemd journal for the audit log (audit.log): {0}; configure a file instead"
    )]
    Journal(io::Error),
}
