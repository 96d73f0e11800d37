//! Log lines for a start that takes long.

use std::time::Duration;

use tokio::time::{Instant, interval_at};
use tracing::info;

/// A wait is logged once it has lasted this long.
const FIRST_AFTER: Duration = Duration::from_secs(5);
/// The interval between further log lines.
const INTERVAL: Duration = Duration::from_secs(10);

/// Awaits one step of a start. If the step takes long, logs `what` the node waits for and the current `details`.
pub async fn logging_waits<F: Future>(what: &str, details: impl Fn() -> String, step: F) -> F::Output {
    let began = Instant::now();
    let mut ticks = interval_at(began + FIRST_AFTER, INTERVAL);
    tokio::pin!(step);
    loop {
        tokio::select! {
            biased;
            done = &mut step => return done,
            _ = ticks.tick() => {
                info!(waited_s = began.elapsed().as_secs(), more = details(), "startup is waiting for {what}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_step_runs_to_completion() {
        let step = async {
            tokio::time::sleep(Duration::from_secs(100)).await;
            7
        };
        assert_eq!(logging_waits("a test", String::new, step).await, 7);
    }
}
