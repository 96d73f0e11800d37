//! Where log lines go: standard error, as text, filtered by `RUST_LOG`. Every line passes through [`mod@format`].

mod format;
mod recent;
mod repeats;

use std::fs::File;
use std::sync::Arc;

use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer as _, fmt, registry};

use self::format::{EscapedFields, FoldedLines};
pub(crate) use self::recent::RecentLines;
use crate::log_levels::LogLevels;

/// Raft and sled tell of every step, and raft warns of each heartbeat that has no answer: of a dead controller the quorum tells once.
/// A change of its members that another one was ahead of is its caller's to repeat, and to tell.
const QUIETER: &str = "openraft=error,openraft::raft::api::management=off,sled=warn";

/// Starts logging at `level` unless `RUST_LOG` says otherwise. What libraries tell the `log` crate is taken too: only there does hdfs-native name the DataNode that fails
/// a read. Under systemd the journal adds the time.
pub fn start(level: &str) -> LogLevels {
    let (filter, levels) = LogLevels::of(filter(level));
    let layer = fmt::layer()
        .with_writer(std::io::stderr)
        // A line that cannot be written, as on a full disk, is lost. Telling of that would panic in whoever logs.
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(
            FoldedLines::new(std::env::var_os("JOURNAL_STREAM").is_none()).keeping(levels.recent.clone()),
        );
    registry().with(filter).with(layer).init();
    levels
}

/// The same, and from `info` on everything goes to a file too. The returned levels are the file's.
pub fn start_with_file(level: &str, file: File) -> LogLevels {
    let (adjustable, levels) = LogLevels::of(filter("info"));
    let terminal = fmt::layer()
        .with_writer(std::io::stderr)
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(FoldedLines::new(true))
        .with_filter(filter(level));
    let kept = fmt::layer()
        .with_writer(Arc::new(file))
        .log_internal_errors(false)
        .fmt_fields(EscapedFields)
        .event_format(FoldedLines::new(true).keeping(levels.recent.clone()))
        .with_filter(adjustable);
    registry().with(kept).with(terminal).init();
    levels
}

fn filter(level: &str) -> EnvFilter {
    EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new(format!("{level},{QUIETER}")))
}
