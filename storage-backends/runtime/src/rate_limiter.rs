//! A limit for the byte rate of background work.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The default limit for the cost of one request. It only keeps an [`Instant`] from overflowing.
const MAX_COST: Duration = Duration::from_secs(u32::MAX as u64);

/// Spreads bytes over time. Concurrent callers share the rate, in the order of their calls.
#[derive(Debug)]
pub struct RateLimiter {
    burst: Duration,
    max_cost: Duration,
    bytes_per_second: Mutex<f64>,
    /// When all reserved bytes are within the rate.
    free_at: Mutex<Instant>,
}

impl RateLimiter {
    /// A limiter that saves no unused time.
    pub fn new(bytes_per_second: f64) -> Self {
        Self {
            burst: Duration::ZERO,
            max_cost: MAX_COST,
            bytes_per_second: Mutex::new(bytes_per_second),
            free_at: Mutex::new(Instant::now()),
        }
    }

    /// Saves up to this much unused time, so that work that was delayed can catch up.
    pub fn with_burst(self, burst: Duration) -> Self {
        Self { burst, ..self }
    }

    /// Limits the [cost](Self::cost) of one request, so that a very low rate cannot stop the work.
    pub fn with_max_cost(self, max_cost: Duration) -> Self {
        Self { max_cost, ..self }
    }

    /// Changes the rate for later requests.
    pub fn set_rate(&self, bytes_per_second: f64) {
        *self.bytes_per_second.lock() = bytes_per_second;
    }

    /// The time that `bytes` take at the rate. Nothing is reserved. A rate that is not positive has the maximum cost.
    pub fn cost(&self, bytes: u64) -> Duration {
        let seconds = bytes as f64 / *self.bytes_per_second.lock();
        Duration::try_from_secs_f64(seconds).map_or(self.max_cost, |cost| cost.min(self.max_cost))
    }

    /// Reserves `bytes` after all earlier requests. Returns when they are within the rate, which may be in the past.
    pub fn reserve(&self, bytes: u64) -> Instant {
        let cost = self.cost(bytes);
        let mut free_at = self.free_at.lock();
        let earliest = Instant::now().checked_sub(self.burst).unwrap_or(*free_at);
        *free_at = (*free_at).max(earliest) + cost;
        *free_at
    }

    /// [Reserves](Self::reserve) `bytes`, and waits until they are within the rate. A cancelled wait keeps its reservation.
    pub async fn acquire(&self, bytes: u64) {
        sleep_until(self.reserve(bytes)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn concurrent_transfers_share_the_rate() {
        let (limiter, began) = (RateLimiter::new(1_000.0).with_burst(SECOND), Instant::now());
        futures::future::join_all((0..10).map(|_| limiter.acquire(500))).await;
        assert_eq!(began.elapsed(), 5 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn unused_time_is_saved_only_up_to_the_burst() {
        let (steady, bursting) = (RateLimiter::new(1_000.0), RateLimiter::new(1_000.0).with_burst(SECOND));
        advance(60 * SECOND).await;
        assert_eq!(steady.reserve(3_000), Instant::now() + 3 * SECOND);
        assert_eq!(bursting.reserve(3_000), Instant::now() + 2 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_rate_leaves_earlier_reservations_unchanged() {
        let limiter = RateLimiter::new(1_000.0);
        limiter.reserve(2_000);
        limiter.set_rate(2_000.0);
        assert_eq!(limiter.cost(2_000), SECOND);
        assert_eq!(limiter.reserve(2_000), Instant::now() + 3 * SECOND);
    }

    #[tokio::test(start_paused = true)]
    async fn extreme_rates_cost_between_nothing_and_the_maximum() {
        for rate in [1.0, f64::MIN_POSITIVE, 0.0, -1.0, f64::NAN] {
            assert_eq!(RateLimiter::new(rate).with_max_cost(SECOND).cost(1_000), SECOND, "{rate}");
            assert_eq!(RateLimiter::new(rate).reserve(u64::MAX), Instant::now() + MAX_COST, "{rate}");
        }
        assert_eq!(RateLimiter::new(f64::MAX).cost(u64::MAX), Duration::ZERO);
    }
}
