//! Standard output and standard error of a command. Control characters are escaped in both.

use std::error::Error;
use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};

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
pub fn report(error: &dyn Error) {
    note(&format!("aquifer: {}", describe(error)));
}

/// An error, and a line for each cause that it does not quote.
pub fn describe(error: &dyn Error) -> String {
    let mut lines = vec![error.to_string()];
    let mut shown = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let text = error.to_string();
        if !shown.contains(&text) {
            lines.push(format!("  caused by: {text}"));
        }
        shown = text;
        cause = error.source();
    }
    lines.join("\n")
}

/// Prints a line to standard error, so that it does not disturb a script that reads standard output.
pub fn note(text: &str) {
    // A failure of standard error cannot be reported anywhere.
    let _ = writeln!(io::stderr(), "{}", printable(text));
}

/// Prints a warning to standard error.
pub fn warn(text: &str) {
    note(&format!("aquifer: warning: {text}"));
}

/// One indented line for each of the first items, for a warning or a prompt.
pub(crate) fn itemized<T: Display>(items: &[T], limit: usize) -> String {
    let mut lines: Vec<_> = items.iter().take(limit).map(|item| format!("\n  {item}")).collect();
    if items.len() > limit {
        lines.push(format!("\n  and {} more", items.len() - limit));
    }
    lines.concat()
}

/// Prints a warning that lists `items`, unless there are none.
pub(crate) fn warn_about<T: Display>(heading: &str, items: &[T]) {
    const MAX_ITEMS: usize = 10;
    if !items.is_empty() {
        warn(&format!("{heading}:{}", itemized(items, MAX_ITEMS)));
    }
}

/// Prints a line to standard output. If the output is lost, reports the error and exits with 1.
pub fn show(text: &str) {
    if let Err(error) = write_output((printable(text.trim_end()) + "\n").as_bytes()) {
        report(&*error);
        // The destructor of the Kerberos library must not run while another thread uses the library.
        signal_hook::low_level::exit(1);
    }
}

/// Whether output was written. It is false if the reader has closed the pipe, as `head` does, which is not an error.
pub(crate) type Printed = Result<bool, Box<dyn Error>>;

/// Writes bytes to standard output unchanged.
pub(crate) fn write_output(bytes: &[u8]) -> Printed {
    let mut stdout = io::stdout().lock();
    match stdout.write_all(bytes).and_then(|()| stdout.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
        Err(error) => Err(format!(
            "cannot write to standard output: {error}; the output is incomplete, but any changes that the command made remain"
        )
        .into()),
    }
}

/// Quotes a word for the shell if necessary.
pub fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=,@%+…".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_quoted_for_a_shell_where_they_must_be() {
        assert_eq!(quoted("/a/b-c_d.properties"), "/a/b-c_d.properties");
        assert_eq!(quoted("it's here"), r"'it'\''s here'");
        assert_eq!(quoted(""), "''");
    }
}
