//! A rate limit that concurrent transfers share.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

#[derive(Debug)]
pub(crate) struct Pace {
    bytes_per_second: u64,
    /// When the bytes that were admitted so far have had their time.
    free_at: Mutex<Instant>,
}

impl Pace {
    pub(crate) fn new(bytes_per_second: u64) -> Self {
        Self { bytes_per_second: bytes_per_second.max(1), free_at: Mutex::new(Instant::now()) }
    }

    /// Waits for as long as `bytes` take at the rate, after the bytes of earlier callers.
    pub(crate) async fn admit(&self, bytes: u64) {
        let until = {
            let mut free_at = self.free_at.lock();
            let share = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
            // The transfers themselves take time, so up to a second of unused rate is made up for.
            let earliest = Instant::now().checked_sub(Duration::from_secs(1)).unwrap_or(*free_at);
            *free_at = (*free_at).max(earliest) + share;
            *free_at
        };
        sleep_until(until).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_share_the_rate() {
        let (pace, began) = (Pace::new(1_000), Instant::now());
        futures::future::join_all((0..10).map(|_| pace.admit(500))).await;
        assert_eq!(began.elapsed(), Duration::from_secs(5));
    }
}
