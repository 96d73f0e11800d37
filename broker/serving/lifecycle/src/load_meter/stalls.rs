//! Detects pauses of the process from the lateness of a timer.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The period of the timer. A pause is measured too short by up to one period.
const TICK: Duration = Duration::from_millis(200);
/// Less lateness than this is ordinary scheduling delay.
const MIN_STALL: Duration = Duration::from_millis(100);

/// The time for which the process was paused.
#[derive(Debug, Default)]
pub(super) struct StallMeter(Mutex<Duration>);

impl StallMeter {
    /// Measures until the future is dropped.
    ///
    /// A stall is published one tick after its end. A poll that arrived during the stall is answered first, and the controller may
    /// have stopped waiting for that response.
    pub(super) async fn run(&self) {
        let mut unpublished = Duration::ZERO;
        loop {
            let due = Instant::now() + TICK;
            sleep_until(due).await;
            *self.0.lock() += unpublished;
            let late = due.elapsed();
            unpublished = if late >= MIN_STALL { late } else { Duration::ZERO };
        }
    }

    /// The paused time since the previous call.
    pub(super) fn take(&self) -> Duration {
        std::mem::take(&mut *self.0.lock())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_is_reported_once_and_not_to_the_poll_that_it_delayed() {
        let meter = StallMeter::default();
        let checks = async {
            sleep(TICK * 50).await;
            advance(TICK + MIN_STALL / 2).await;
            sleep(TICK * 5).await;
            assert_eq!(meter.take(), Duration::ZERO);
            advance(Duration::from_secs(1)).await;
            sleep(TICK / 4).await;
            assert_eq!(meter.take(), Duration::ZERO);
            sleep(TICK).await;
            assert!((800..=1_000).contains(&meter.take().as_millis()));
            sleep(TICK * 5).await;
            assert_eq!(meter.take(), Duration::ZERO);
        };
        tokio::select! {
            biased;
            () = meter.run() => unreachable!("the meter runs until it is dropped"),
            () = checks => {}
        }
    }
}
