use std::time::Duration;

use aquifer_harness::{LIMIT, Script};

/// The slowest record may take this multiple of the control's time, plus [`MARGIN`].
const FACTOR: u32 = 10;
/// Longer than librdkafka's longest reconnect back-off, and shorter than the 30 s after which a request times out.
const MARGIN: Duration = Duration::from_secs(20);

/// The highest produce latency of `scripts/moves.py` while nothing happens to the cluster.
#[derive(Clone, Copy, Debug)]
pub struct LatencyControl(Duration);

impl LatencyControl {
    /// Measures the control. The script must have reported `going`.
    pub async fn measure(script: &mut Script) -> Self {
        // The first records waited for the connections.
        highest_latency(script).await;
        script.tell("more").await;
        script.expect("more", LIMIT).await;
        Self(highest_latency(script).await)
    }

    /// Checks the records that were acknowledged since the control was measured.
    ///
    /// # Panics
    /// If one of them took much longer than the control.
    pub async fn assert_unnoticed(self, script: &mut Script) {
        let (highest, Self(control)) = (highest_latency(script).await, self);
        assert!(highest <= control * FACTOR + MARGIN, "a record took {highest:?}; control: {control:?}");
    }
}

/// The highest latency since the previous call.
async fn highest_latency(script: &mut Script) -> Duration {
    script.tell("latency").await;
    Duration::from_secs_f64(script.expect("latency", LIMIT).await.parse().expect("a number of seconds"))
}
