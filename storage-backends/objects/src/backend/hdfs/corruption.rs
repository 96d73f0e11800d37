//! Detects that a read has met a corrupt replica.
//!
//! `hdfs-native` continues with another replica, and reveals the checksum error only in its log. The line names no DataNode, and the
//! client cannot read a chosen replica, so a `reportBadBlocks` call could make the NameNode delete the intact one.

use std::cell::Cell;

use tracing_log::log::{self, Level, LevelFilter, Log, Metadata, Record};
use tracing_log::{AsLog as _, LogTracer};

/// The client logs this line on the thread that polls the read.
const CHECKSUM_ERROR: &str = "Error occurred while reading from DataNode: ChecksumError";

thread_local! {
    static FOUND: Cell<bool> = const { Cell::new(false) };
}

struct Logger(LogTracer);

impl Log for Logger {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.0.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        let is_client_warning = record.level() == Level::Warn && record.target().starts_with("hdfs_native");
        if is_client_warning && record.args().to_string() == CHECKSUM_ERROR {
            FOUND.set(true);
        } else {
            self.0.log(record);
        }
    }

    fn flush(&self) {}
}

/// Forwards the output of the `log` crate to `tracing`. A process that installs another logger for that crate, as the `init` functions
/// of `tracing-subscriber` do, cannot detect corrupt HDFS replicas.
pub fn forward_library_logs() {
    // An error means that a logger is installed.
    let _ = log::set_boxed_logger(Box::new(Logger(LogTracer::new())));
    log::set_max_level(tracing::level_filters::LevelFilter::current().as_log().max(LevelFilter::Warn));
}

/// Polls a read, and also returns whether a replica has failed its checksum meanwhile.
pub(super) fn detect<T>(poll: impl FnOnce() -> T) -> (T, bool) {
    // Each change of the log level resets this limit. The subscriber still filters the lines.
    if log::max_level() < LevelFilter::Warn {
        log::set_max_level(LevelFilter::Warn);
    }
    FOUND.set(false);
    (poll(), FOUND.get())
}
