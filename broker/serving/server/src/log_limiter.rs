//! Limits the log lines about rejected requests. A client that repeats a request gets one line, and then a periodic line with the count.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum time between two lines with the same key.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Maximum number of keys. Rejections with further keys appear only in the metrics.
const MAX_REMEMBERED: usize = 10_000;

/// Client address, API key and API version; -1 where the request has none.
pub(crate) type LogKey = (IpAddr, i16, i16);

/// When each kind of rejection was last logged.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter(Mutex<HashMap<LogKey, LastLogged>>);

#[derive(Debug)]
struct LastLogged {
    at: Instant,
    /// The number of rejections since the last line.
    unlogged: u64,
}

impl LogLimiter {
    /// Counts a rejection. If a line is due, returns the number of rejections since the previous line.
    pub(crate) fn note(&self, key: LogKey, now: Instant) -> Option<u64> {
        let mut all = self.0.lock();
        if let Some(last) = all.get_mut(&key) {
            last.unlogged += 1;
            if now - last.at < LOG_INTERVAL {
                return None;
            }
            last.at = now;
            return Some(std::mem::take(&mut last.unlogged));
        }
        if all.len() >= MAX_REMEMBERED {
            all.retain(|_, last| now - last.at < LOG_INTERVAL);
        }
        if all.len() >= MAX_REMEMBERED {
            return None;
        }
        all.insert(key, LastLogged { at: now, unlogged: 0 });
        Some(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_client_that_repeats_itself_gets_one_line_and_then_a_count() {
        let (limiter, began) = (LogLimiter::default(), Instant::now());
        let client = |last| (IpAddr::from([10, 0, 0, last]), 8, 1);
        assert_eq!(limiter.note(client(1), began), Some(1));
        assert_eq!(limiter.note(client(1), began + LOG_INTERVAL / 2), None);
        assert_eq!(limiter.note(client(2), began + LOG_INTERVAL / 2), Some(1), "another one");
        assert_eq!(limiter.note(client(1), began + LOG_INTERVAL), Some(2));
        assert_eq!(limiter.note(client(1), began + LOG_INTERVAL * 3 / 2), None);
    }

    #[tokio::test]
    async fn the_number_of_tracked_kinds_is_limited_until_old_ones_expire() {
        let (limiter, began) = (LogLimiter::default(), Instant::now());
        let kind = |number: usize| (IpAddr::from([10, 0, 0, 1]), 0, i16::try_from(number).expect("few"));
        assert!((0..MAX_REMEMBERED).all(|number| limiter.note(kind(number), began).is_some()));
        assert_eq!(limiter.note(kind(MAX_REMEMBERED), began), None);
        assert_eq!(limiter.note(kind(MAX_REMEMBERED), began + LOG_INTERVAL), Some(1));
    }
}
