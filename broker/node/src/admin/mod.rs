//! The commands that use the admin API. This module selects the node that receives a request, and prints results.

pub(crate) mod access;
pub(crate) mod acl_explain;
pub(crate) mod balance;
pub(crate) mod bundle;
pub(crate) mod deleted_topics;
pub(crate) mod erase;
mod extended;
pub(crate) mod link;
pub(crate) mod node;
pub(crate) mod restores;
pub(crate) mod store;
pub(crate) mod table;

use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use aquifer_admin::{AdminClient, SOCKET};
pub(crate) use aquifer_cli::note;
use aquifer_cli::{ConnectionArgs, OutputFormat, show};
use aquifer_settings::metadata_dir;
use clap::Args;
use serde::Serialize;

use crate::arguments::{AdminArgs, AdminSocketArgs, ConfigOverrides};
use crate::configuration::known;
use crate::installed;

/// The exit code of `safe-to-stop` if stopping is unsafe, of `recover` while a takeover is blocked, and of `status` without a
/// quorum. Errors exit with 1.
const NOT_NOW: u8 = 3;

impl AdminArgs {
    /// A client of the cluster that the flags select. Without flags, a running node on this host takes precedence over the
    /// environment and the current profile.
    pub(crate) fn client(&self) -> Result<AdminClient, Box<dyn Error>> {
        let Self { local, connect } = self;
        if connect.names_cluster() && local.names_node() {
            let reason = "--config, --set and --socket select a node on this host, and cannot be combined with \
                          --bootstrap-server, --command-config or --profile";
            return Err(reason.into());
        }
        if connect.names_cluster() || (!local.names_node() && uses_default_cluster(connect)) {
            return Ok(AdminClient::remote(connect.client()?));
        }
        let advice =
            if local.names_node() { "" } else { ", or a cluster with --bootstrap-server or --profile" };
        Ok(AdminClient::new(socket(local).map_err(|error| match installed::default_config_path() {
            None => format!("{error}{advice}").into(),
            Some(_) => error,
        })?))
    }

    /// Prints the result in the requested format.
    pub(crate) fn print(&self, result: &impl Serialize, text: &str) {
        print_result(self.connect.format, result, text);
    }
}

impl AdminSocketArgs {
    fn names_node(&self) -> bool {
        self.config.is_some() || self.socket.is_some() || !self.overrides.assignments.is_empty()
    }
}

/// The path of the admin socket, from the arguments or the configuration.
fn socket(admin: &AdminSocketArgs) -> Result<PathBuf, Box<dyn Error>> {
    if let Some(socket) = &admin.socket {
        return Ok(socket.clone());
    }
    let mut given = known(admin.config.as_deref(), &admin.overrides)?;
    if admin.config.is_none() && given.get("metadata.dir").is_none() {
        let usual = installed::default_config_path().ok_or_else(|| {
            format!(
                "{}; specify the configuration file of a node on this host with --config",
                installed::no_config_message()
            )
        })?;
        given = known(Some(&usual), &admin.overrides)?;
    }
    Ok(metadata_dir(&given)?.join(SOCKET))
}

/// Whether a command without flags uses the cluster of the environment or of the current profile, because this host has no admin
/// socket. If a node is configured on this host, a note says so: the operator may have meant that node's cluster.
pub(crate) fn uses_default_cluster(connect: &ConnectionArgs) -> bool {
    let usual = AdminSocketArgs {
        config: None,
        overrides: ConfigOverrides { assignments: Vec::new() },
        socket: None,
    };
    let socket = socket(&usual);
    if socket.as_ref().is_ok_and(|socket| socket.exists()) {
        if let Ok(Some(profile)) = connect.implicit_profile() {
            note(&format!(
                "aquifer: warning: using the node on this host, and not the profile '{profile}'; add --profile to use the profile"
            ));
        }
        return false;
    }
    if !has_default_cluster(connect) {
        return false;
    }
    if socket.is_ok() || installed::default_config_path().is_some() {
        note(
            "aquifer: warning: found no admin socket of the node on this host; using the cluster of the environment or of \
             the current profile",
        );
    }
    true
}

/// An invalid selection counts too, so that the command reports it.
fn has_default_cluster(connect: &ConnectionArgs) -> bool {
    let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
    ["AQUIFER_BOOTSTRAP_SERVER", "AQUIFER_COMMAND_CONFIG"].into_iter().any(is_set)
        || !matches!(connect.implicit_profile(), Ok(None))
}

/// The flags of a command that needs a running broker.
#[derive(Debug, Args)]
pub(crate) struct BrokerArgs {
    /// The same as `--format json`.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    admin: AdminArgs,
}

impl BrokerArgs {
    pub(crate) fn client(&self) -> Result<AdminClient, Box<dyn Error>> {
        self.admin.client()
    }

    /// Prints the result in the requested format.
    pub(crate) fn print(&self, result: &impl Serialize, text: &str) {
        print_result(self.format(), result, text);
    }

    /// Prints a text that precedes the result, unless JSON is requested.
    pub(crate) fn print_text(&self, text: &str) {
        if self.format() == OutputFormat::Text {
            show(text);
        }
    }

    /// Prints a result whose text has been printed already, if JSON is requested.
    pub(crate) fn print_json(&self, result: &impl Serialize) {
        if self.format() == OutputFormat::Json {
            self.print(result, "");
        }
    }

    fn format(&self) -> OutputFormat {
        if self.json { OutputFormat::Json } else { self.admin.connect.format }
    }
}

/// Prints the result in the requested format.
pub(crate) fn print_result(format: OutputFormat, answer: &impl Serialize, text: &str) {
    match format {
        OutputFormat::Text => show(text),
        OutputFormat::Json => show(&serde_json::to_string(answer).expect("texts and numbers always encode")),
    }
}

/// A Unix time in milliseconds, in UTC.
pub(crate) fn timestamp(time_ms: i64) -> String {
    // A grace period may end after the year 9999, which RFC 3339 cannot express.
    const LATEST_MS: i64 = 253_402_300_799_000;
    let since_epoch = Duration::from_millis(time_ms.clamp(0, LATEST_MS).unsigned_abs());
    humantime::format_rfc3339_seconds(UNIX_EPOCH + since_epoch).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_time_can_be_printed() {
        assert_eq!(timestamp(86_400_500), "1970-01-02T00:00:00Z");
        assert_eq!(timestamp(-1), "1970-01-01T00:00:00Z");
        assert_eq!(timestamp(i64::MAX), "9999-12-31T23:59:59Z");
    }
}
