//! Standard output and standard error of a command. Control characters are escaped in both.

use std::error::Error;
use std::io::Write as _;

use aquifer_types::printable;
use clap::ValueEnum;

/// The result of a command that has no exit code of its own.
pub type Outcome = Result<(), Box<dyn Error>>;

/// The output format of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text.
    Text,
    /// One line of JSON.
    Json,
}

/// Prints an error and its causes to standard error.
#[expect(clippy::print_stderr, reason = "commands report errors on standard error")]
pub fn report(error: &dyn Error) {
    eprintln!("aquifer: {}", printable(&error.to_string()));
    let mut shown = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !shown.contains(&text) {
            eprintln!("  caused by: {}", printable(&text));
        }
        shown = text;
        cause = error.source();
    }
}

/// Prints a warning to standard error, so that it does not disturb a script that reads standard output.
pub(crate) fn warn(text: &str) {
    let _ = writeln!(std::io::stderr(), "aquifer: warning: {}", printable(text));
}

/// Prints a line to standard output.
pub fn show(text: &str) {
    // The reader may close the pipe early, as `head` does.
    let _ = writeln!(std::io::stdout(), "{}", printable(text.trim_end()));
}
