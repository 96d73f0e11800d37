//! Times in messages and reports.

use std::time::{Duration, UNIX_EPOCH};

/// The end of the year 9999. Later dates have no standard format.
const LATEST_MS: u64 = 253_402_300_800_000;

/// Formats a Unix time as a date in UTC with its milliseconds, or as a number if it has no such date.
pub fn time_text(ms: i64) -> String {
    match u64::try_from(ms) {
        Ok(ms) if ms < LATEST_MS => {
            humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(ms)).to_string()
        }
        _ => ms.to_string(),
    }
}
