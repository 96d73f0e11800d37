//! The flags and the prompts that the store commands and the commands for deleted topics share.

use std::error::Error;
use std::io::{IsTerminal as _, Write as _, stderr, stdin};
use std::time::{Duration, UNIX_EPOCH};

use aquifer_cli::OutputFormat;
use aquifer_daemon::admin::AdminClient;
use aquifer_types::printable;
use clap::Args;
use serde::Serialize;

use crate::arguments::AdminSocketArgs;
use crate::node_commands::{say, socket};

/// The flags of a command that uses the admin socket of a running broker.
#[derive(Debug, Args)]
pub(crate) struct BrokerArgs {
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: OutputFormat,
    /// The same as `--format json`.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    admin: AdminSocketArgs,
}

impl BrokerArgs {
    pub(crate) fn client(&self) -> Result<AdminClient, Box<dyn Error>> {
        Ok(AdminClient::new(socket(&self.admin)?))
    }

    /// Prints the result in the requested format.
    pub(crate) fn print(&self, result: &impl Serialize, text: &str) {
        say(if self.json { OutputFormat::Json } else { self.format }, result, text);
    }
}

/// Prints a line to standard error, so that it does not disturb a script that reads standard output.
pub(crate) fn note(text: &str) {
    let _ = writeln!(stderr(), "{}", printable(text));
}

/// Asks the operator to confirm an irreversible operation with this consequence.
pub(crate) fn confirm(consequence: &str) -> Result<(), Box<dyn Error>> {
    if !stdin().is_terminal() {
        return Err(format!("{consequence}. No change was made; add --yes to confirm").into());
    }
    let _ = write!(stderr(), "{}.\nType 'yes' to continue: ", printable(consequence));
    let mut answer = String::new();
    stdin().read_line(&mut answer)?;
    match answer.trim().eq_ignore_ascii_case("yes") {
        true => Ok(()),
        false => Err("the operation was not confirmed, and no change was made".into()),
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
