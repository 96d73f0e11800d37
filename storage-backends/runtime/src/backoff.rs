use std::time::Duration;

use backon::{BackoffBuilder, ExponentialBackoff, ExponentialBuilder};

/// Retry delays that double from an initial delay up to a maximum, in whole milliseconds.
///
/// The sequence never ends and has no jitter. A caller that needs jitter draws it from [`Random`](crate::Random), so that a simulated run
/// depends only on its seed.
#[derive(Debug)]
pub struct Backoff {
    builder: ExponentialBuilder,
    delays: ExponentialBackoff,
}

impl Backoff {
    /// Starts at `initial`, or at `max` if that is shorter.
    pub fn new(initial: Duration, max: Duration) -> Self {
        let builder =
            ExponentialBuilder::new().with_min_delay(initial).with_max_delay(max).without_max_times();
        Self { builder, delays: builder.build() }
    }

    /// Returns the delay before the next retry, and doubles the one after it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delays.next().expect("the number of retries is not limited");
        // `backon` multiplies in `f32`, and tokio's timer would round 200.000003 ms up to 201 ms.
        let millis = delay.saturating_add(Duration::from_micros(500)).as_millis();
        Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
    }

    /// Returns the delay that follows `retries` earlier ones, for callers that keep their own count.
    pub fn nth_delay(mut self, retries: u32) -> Duration {
        // Any maximum is reached after this many doublings.
        for _ in 0..retries.min(u64::BITS) {
            self.next_delay();
        }
        self.next_delay()
    }

    /// Starts again from the initial delay.
    pub fn reset(&mut self) {
        self.delays = self.builder.build();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff(initial_ms: u64, max_ms: u64) -> Backoff {
        Backoff::new(Duration::from_millis(initial_ms), Duration::from_millis(max_ms))
    }

    #[test]
    fn delays_double_exactly_up_to_the_maximum() {
        const MAX_MS: u64 = 60_000;
        for initial_ms in 0..=1_000 {
            let mut delays = backoff(initial_ms, MAX_MS);
            for retries in 0..30 {
                let expected = Duration::from_millis((initial_ms << retries).min(MAX_MS));
                assert_eq!(delays.next_delay(), expected, "retry {retries} from {initial_ms} ms");
            }
        }
    }

    #[test]
    fn the_maximum_also_limits_the_initial_delay() {
        assert_eq!(backoff(500, 100).next_delay(), Duration::from_millis(100));
    }

    #[test]
    fn a_reset_returns_to_the_initial_delay() {
        let mut delays = backoff(100, 5_000);
        delays.next_delay();
        delays.next_delay();
        delays.reset();
        assert_eq!([delays.next_delay(), delays.next_delay()], [100, 200].map(Duration::from_millis));
    }

    #[test]
    fn the_nth_delay_is_defined_for_any_count() {
        let delays = [0, 3, u32::MAX].map(|retries| backoff(100, 5_000).nth_delay(retries));
        assert_eq!(delays, [100, 800, 5_000].map(Duration::from_millis));
        let unbounded = Backoff::new(Duration::from_secs(1), Duration::MAX);
        assert_eq!(unbounded.nth_delay(u32::MAX), Duration::from_millis(u64::MAX));
    }
}
