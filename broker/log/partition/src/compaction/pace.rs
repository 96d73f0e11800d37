use std::time::Duration;

use aquifer_stream::Streams;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// The longest wait for a budget that is very small.
const LONGEST_WAIT: Duration = Duration::from_secs(3_600);
/// The longest wait for uploads that are behind. After it, compaction goes on beside them.
const LONGEST_WAIT_FOR_UPLOADS: Duration = Duration::from_secs(600);
/// How often they are looked at.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Spreads what all compactions of a node read and write over time.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// When the bytes that were taken so far are paid for.
    paid_at: Mutex<Option<Instant>>,
    /// Since when uploads have been behind.
    late_since: Mutex<Option<Instant>>,
}

impl Pace {
    /// Waits until this many more bytes are within the budget.
    pub(super) async fn take(&self, bytes: u64, bytes_per_second: f64) {
        // An option that is no limit, or none that makes sense.
        if bytes_per_second <= 0.0 {
            return;
        }
        let cost = Duration::try_from_secs_f64(bytes as f64 / bytes_per_second).unwrap_or(LONGEST_WAIT);
        let now = Instant::now();
        let paid_at = {
            let mut paid_at = self.paid_at.lock();
            let next = paid_at.map_or(now, |paid_at| paid_at.max(now)) + cost.min(LONGEST_WAIT);
            *paid_at = Some(next);
            next
        };
        sleep_until(paid_at).await;
    }

    /// Waits while uploads are behind.
    pub(super) async fn give_way(&self, streams: &Streams) {
        while self.must_wait(streams.is_store_busy()) {
            sleep(LOOK_INTERVAL).await;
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

    /// Rests as long as work took that kept a processor busy.
    pub(super) async fn rest(&self, worked: Duration) {
        sleep(worked).await;
    }
}
