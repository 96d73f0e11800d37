//! A cluster with spare brokers, in which one broker stutters.

use std::time::Duration;

use super::{PLAIN, STUTTERS};
use crate::figures::Metric::{LatencyP50, LatencyP99, QuietP50, QuietP99};
use crate::layout::Layout;
use crate::scenario::Goal::AgainstMetric;
use crate::scenario::{Scenario, Work};

const fn stutter(pause_ms: u64, gap_ms: u64, is_random: bool) -> Work {
    Work::Stutter { pause: Duration::from_millis(pause_ms), gap: Duration::from_millis(gap_ms), is_random }
}

pub(super) const SHORT: Scenario = Scenario {
    name: "stutter-20",
    group: STUTTERS,
    what: "latency at 200 records/s, from 30 s after one of five brokers has begun to pause for 20 ms in every 40 ms",
    layout: Layout::Five,
    work: stutter(20, 20, false),
    goals: &[AgainstMetric(LatencyP50, 2.0, QuietP50), AgainstMetric(LatencyP99, 2.0, QuietP99)],
    ..PLAIN
};

pub(super) const QUOTA: Scenario = Scenario {
    name: "stutter-90",
    what: "the same with pauses of 90 ms in every 100 ms, as under a CPU quota",
    work: stutter(90, 10, false),
    ..SHORT
};

pub(super) const RANDOM: Scenario = Scenario {
    name: "stutter-random",
    what: "the same with random pauses of up to 1 s, for half of the time",
    work: stutter(500, 500, true),
    ..SHORT
};
