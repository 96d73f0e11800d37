//! The token bucket that enforces a quota.

/// The maximum throttle time. Debt beyond it is discarded.
const MAX_WAIT_MS: i64 = 600_000;

/// The rate and the burst size of a quota.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Allowance {
    /// The allowed rate.
    pub per_second: f64,
    /// Unused allowance accumulates for up to this many seconds.
    pub seconds: f64,
}

/// A client's remaining allowance, which refills over time up to the burst size. It can be overdrawn: a request is served
/// completely, and the client is throttled afterwards.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bucket {
    /// The balance and the time at which it was computed; `None` for an unused bucket, which is full.
    reckoned: Option<(f64, i64)>,
}

impl Allowance {
    /// The maximum burst that a client can accumulate.
    pub fn full(self) -> f64 {
        self.per_second * self.seconds
    }

    fn most_owed(self) -> f64 {
        self.per_second * MAX_WAIT_MS as f64 / 1000.0
    }
}

impl Bucket {
    /// Subtracts `value`, even if that overdraws the bucket.
    pub fn take(&mut self, allowance: Allowance, now_ms: i64, value: f64) {
        let left = (self.left(allowance, now_ms) - value).max(-allowance.most_owed());
        self.reckoned = Some((left, now_ms));
    }

    /// The milliseconds until the bucket is no longer overdrawn; 0 if it is not overdrawn.
    pub fn wait_ms(&self, allowance: Allowance, now_ms: i64) -> i64 {
        let left = self.left(allowance, now_ms);
        if left >= 0.0 { 0 } else { (-left / allowance.per_second * 1000.0).ceil() as i64 }
    }

    /// When the bucket is full again without further use. From then on, it equals a new bucket.
    pub fn full_at_ms(&self, allowance: Allowance) -> i64 {
        self.reckoned.map_or(i64::MIN, |(left, at_ms)| {
            let missing = allowance.full() - left;
            at_ms.saturating_add((missing / allowance.per_second * 1000.0).ceil() as i64)
        })
    }

    fn left(&self, allowance: Allowance, now_ms: i64) -> f64 {
        self.reckoned.map_or(allowance.full(), |(left, at_ms)| {
            let passed_ms = (now_ms - at_ms).max(0) as f64;
            // Caps the debt again, because debt from a larger quota would take much longer to repay under a smaller one.
            let left = left.max(-allowance.most_owed());
            (left + allowance.per_second * passed_ms / 1000.0).min(allowance.full())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TWO: Allowance = Allowance { per_second: 2.0, seconds: 10.0 };

    #[test]
    fn a_burst_is_not_throttled_but_an_overdraft_is() {
        let mut bucket = Bucket::default();
        bucket.take(TWO, 0, 20.0);
        assert_eq!(bucket.wait_ms(TWO, 0), 0, "all that was saved up");
        bucket.take(TWO, 0, 10.0);
        assert_eq!(bucket.wait_ms(TWO, 0), 5000);
        assert_eq!(bucket.wait_ms(TWO, 3000), 2000);
        assert_eq!(bucket.wait_ms(TWO, 5000), 0);
    }

    #[test]
    fn a_client_that_obeys_the_throttle_time_uses_exactly_its_quota() {
        let (mut bucket, mut now_ms, mut used) = (Bucket::default(), 0, 0.0);
        while now_ms < 1_000_000 {
            bucket.take(TWO, now_ms, 7.0);
            used += 7.0;
            now_ms += bucket.wait_ms(TWO, now_ms);
        }
        let allowed = TWO.full() + 2.0 * 1000.0;
        assert!((allowed - 7.0..=allowed + 7.0).contains(&used), "{used}");
    }

    #[test]
    fn the_credit_is_limited_to_the_allowance_and_the_debt_to_the_maximum_wait() {
        let mut bucket = Bucket::default();
        bucket.take(TWO, 0, 5.0);
        assert_eq!(bucket.full_at_ms(TWO), 2500);
        bucket.take(TWO, 1_000_000, 21.0);
        assert_eq!(bucket.wait_ms(TWO, 1_000_000), 500);
        bucket.take(TWO, 1_000_000, 1e12);
        assert_eq!(bucket.wait_ms(TWO, 1_000_000), MAX_WAIT_MS);
    }
}
