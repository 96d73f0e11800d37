//! Detects pauses of the process from the lateness of a timer.
//!
//! Each tick is a sample: if it is late, the process is taken to have been paused for one interval. The schedule of the ticks does not
//! depend on the pauses, so the sum also measures pauses that are much shorter than an interval.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// Each interval of this length has one tick, at a varying position. A fixed position would fall into step with periodic pauses, such
/// as those of a CPU quota, and would miss all of them.
const TICK: Duration = Duration::from_millis(100);
/// The multiples of this number, the inverse of the golden ratio, have evenly spread fractions.
const SPREAD: f64 = 0.618_033_988_749_895;
/// Less lateness than this is ordinary scheduling delay.
const MIN_STALL: Duration = Duration::from_millis(10);
/// Earlier releases ignore less lateness than this.
const MIN_LONG_STALL: Duration = Duration::from_millis(100);

/// The time for which the process was paused.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stalls {
    pub(super) all: Duration,
    /// The lateness that earlier releases would have measured.
    pub(super) long: Duration,
}

#[derive(Debug, Default)]
pub(super) struct StallMeter(Mutex<Stalls>);

impl StallMeter {
    /// Measures until the future is dropped.
    ///
    /// A stall is published at least half an interval after its end. A poll that arrived during the stall is answered first, and the
    /// controller may have stopped waiting for that response.
    pub(super) async fn run(&self) {
        let (mut interval, mut position) = (Instant::now(), SPREAD);
        let (mut unpublished, mut stall_ended) = (Stalls::default(), interval);
        loop {
            let first_due = interval + TICK.mul_f64(position);
            sleep_until(first_due).await;
            let now = Instant::now();
            if now - stall_ended >= TICK / 2 {
                let (mut stalls, new) = (self.0.lock(), std::mem::take(&mut unpublished));
                *stalls = Stalls { all: stalls.all + new.all, long: stalls.long + new.long };
            }
            if now - first_due >= MIN_LONG_STALL {
                unpublished.long += now - first_due;
            }
            while let Some(late) = now.checked_duration_since(interval + TICK.mul_f64(position)) {
                if late >= MIN_STALL {
                    unpublished.all += TICK;
                    stall_ended = now;
                }
                (interval, position) = (interval + TICK, f64::fract(position + SPREAD));
            }
        }
    }

    /// The paused time since the previous call.
    pub(super) fn take(&self) -> Stalls {
        std::mem::take(&mut *self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    async fn measuring<T>(meter: &StallMeter, checks: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            () = meter.run() => unreachable!("the meter runs until it is dropped"),
            result = checks => result,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_reported_once_and_not_to_the_poll_that_it_delayed() {
        let meter = StallMeter::default();
        let checks = async {
            sleep(TICK * 50).await;
            advance(Duration::from_secs(1)).await;
            sleep(TICK / 4).await;
            assert_eq!(meter.take().all, Duration::ZERO);
            sleep(TICK * 2).await;
            let Stalls { all, long } = meter.take();
            assert!((1_000..=1_150).contains(&all.as_millis()) && (850..=1_000).contains(&long.as_millis()));
            sleep(TICK * 5).await;
            assert_eq!(meter.take().all, Duration::ZERO);
        };
        measuring(&meter, checks).await;
    }

    #[tokio::test(start_paused = true)]
    async fn short_periodic_pauses_are_measured() {
        // The controller reacts quickly from 15 % on. The last two patterns are CPU quotas.
        for (pause_ms, run_ms, expected) in [
            (5, 5, 0.0..=0.0),
            (20, 2, 0.35..=0.95),
            (20, 20, 0.2..=0.5),
            (50, 50, 0.3..=0.6),
            (90, 10, 0.75..=0.95),
        ] {
            let (meter, began) = (StallMeter::default(), Instant::now());
            let stutter = async {
                while began.elapsed() < Duration::from_secs(20) {
                    advance(Duration::from_millis(pause_ms)).await;
                    sleep(Duration::from_millis(run_ms)).await;
                }
            };
            measuring(&meter, stutter).await;
            let Stalls { all, long } = meter.take();
            assert_eq!(long, Duration::ZERO);
            let fraction = all.div_duration_f64(began.elapsed());
            assert!(expected.contains(&fraction), "{pause_ms} and {run_ms} ms: {fraction}");
        }
    }
}
