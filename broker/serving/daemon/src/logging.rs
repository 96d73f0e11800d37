//! Writes log lines to standard error, filtered by `RUST_LOG`. Every line passes through [`mod@format`].

mod format;
mod journal;
mod recent;
mod repeats;

use std::fs::File;
use std::sync::Arc;

use tracing::Subscriber;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, fmt, registry};

use self::format::{EscapedFields, FoldedLines};
pub use self::journal::with_error_priority;
pub(crate) use self::recent::RecentLines;
use crate::log_levels::LogLevels;

/// Silences verbose libraries. openraft and sled log every step, and openraft warns of each unanswered heartbeat, whereas the
/// quorum reports a dead controller once. A membership change that loses a race is retried and logged by its caller.
/// ldap3 warns of each response that arrives after its timeout.
const QUIETER: &str = "openraft=error,openraft::raft::api::management=off,sled=warn,ldap3=error";

/// Starts logging at `level`, unless `RUST_LOG` overrides it. Output of the `log` crate is included, because only there does
/// hdfs-native name the DataNode of a failed read. Under systemd, the journal adds the timestamps.
pub fn start(level: &str) -> LogLevels {
    let (filter, levels) = LogLevels::of(filter(level));
    let layer = fmt::layer()
        .with_writer(std::io::stderr)
        // Drops a line that cannot be written, for example on a full disk. Reporting the failure would panic in the task that logs.
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(FoldedLines::new(journal::is_stderr()).keeping(levels.recent.clone()));
    install(registry().with(filter).with(layer));
    levels
}

/// Like [`start`], but also logs to a file at level `info`. The returned levels apply to the file.
pub fn start_with_file(level: &str, file: File) -> LogLevels {
    let (adjustable, levels) = LogLevels::of(filter("info"));
    let terminal = fmt::layer()
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(FoldedLines::new(journal::is_stderr()))
        .with_filter(filter(level));
    let kept = fmt::layer()
        .with_writer(Arc::new(file))
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(FoldedLines::new(false).keeping(levels.recent.clone()))
        .with_filter(adjustable);
    install(registry().with(kept).with(terminal));
    levels
}

fn install(subscriber: impl Subscriber + Send + Sync) {
    tracing::subscriber::set_global_default(subscriber).expect("logging starts only once");
    aquifer_objects::forward_library_logs();
    log_panics();
}

/// sled panics on some damaged files. The quorum handles that as damage, so the log must not present it as a crash.
fn log_panics() {
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        match panic.location().filter(|at| at.file().contains("/sled-")) {
            Some(at) => {
                tracing::error!(%at, reason = panic.payload_as_str(), "sled has failed on the metadata log");
            }
            None if journal::is_stderr() => journal::report_panic(panic),
            None => default(panic),
        }
    }));
}

fn filter(level: &str) -> EnvFilter {
    EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(format!("{level},{QUIETER}")))
}
