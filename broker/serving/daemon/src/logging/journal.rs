//! Priorities for the systemd journal, which takes them from a prefix of each line, as in sd-daemon(3).

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{Write as _, stderr};
use std::panic::PanicHookInfo;

const ERROR: &str = "<3>";

/// Whether standard error is the journal. A process whose output is redirected inherits the variable too.
pub(super) fn is_stderr() -> bool {
    let Ok(stream) = std::env::var("JOURNAL_STREAM") else { return false };
    rustix::fs::fstat(stderr()).is_ok_and(|file| stream == format!("{}:{}", file.st_dev, file.st_ino))
}

/// The prefix for a line that starts with its level. The count of a repeated line is written during an event of any level.
pub(super) fn priority(line: &str) -> &'static str {
    match line.split_whitespace().next() {
        Some("ERROR") => ERROR,
        Some("WARN") => "<4>",
        Some("INFO") => "<6>",
        _ => "<7>",
    }
}

/// Marks every line as an error, if standard error is the journal.
pub fn with_error_priority(text: String) -> String {
    if !is_stderr() {
        return text;
    }
    text.lines().map(|line| format!("{ERROR}{line}")).collect::<Vec<_>>().join("\n")
}

/// Writes a panic without the logger, which may be turned off or be the cause.
pub(super) fn report_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}", std::thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text = format!("{text}\n{backtrace}");
    }
    // A failure of standard error cannot be reported anywhere.
    let _ = writeln!(stderr(), "{}", with_error_priority(text));
}
