use std::time::Duration;

use aquifer_runtime::RateLimiter;
use aquifer_stream::Streams;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

/// The longest wait for a budget that is very small.
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);
/// The longest wait for uploads that are behind. After it, compaction continues concurrently.
const LONGEST_WAIT_FOR_UPLOADS: Duration = Duration::from_secs(600);
/// The interval between two checks of the uploads.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Limits the I/O of all compactions of a node, and gives uploads priority over them.
#[derive(Debug)]
pub(super) struct Throttle {
    limiter: RateLimiter,
    /// Since when uploads have been behind.
    late_since: Mutex<Option<Instant>>,
}

impl Default for Throttle {
    fn default() -> Self {
        Self { limiter: RateLimiter::new(f64::MAX).with_max_cost(LONGEST_WAIT), late_since: Mutex::default() }
    }
}

impl Throttle {
    /// Waits until this many more bytes are within the rate. A rate that is not positive means no limit.
    pub(super) async fn take(&self, bytes: u64, bytes_per_second: f64) {
        if bytes_per_second <= 0.0 {
            return;
        }
        self.limiter.set_rate(bytes_per_second);
        self.limiter.acquire(bytes).await;
    }

    /// Waits while uploads are behind.
    pub(super) async fn yield_to_uploads(&self, streams: &Streams) {
        while self.must_wait(streams.is_store_busy()) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    fn must_wait(&self, is_late: bool) -> bool {
        let mut late_since = self.late_since.lock();
        if !is_late {
            *late_since = None;
            return false;
        }
        late_since.get_or_insert_with(Instant::now).elapsed() < LONGEST_WAIT_FOR_UPLOADS
    }

    /// Pauses for as long as the preceding CPU-bound work took.
    pub(super) async fn rest(&self, worked: Duration) {
        sleep(worked).await;
    }
}
