//! Decides from the clocks of several nodes what the time may be. Pure.
//!
//! All times refer to one moment, as in [`TimeBounds`], so those of different samples can be compared.

use std::time::Duration;

use aquifer_runtime::{ClockGuard, TimeBounds};
use tokio::time::Instant;

/// The clocks of this node, and of the peers that have responded.
pub(super) struct Sample {
    pub(super) own_ms: i64,
    pub(super) others_ms: Vec<i64>,
    /// The node has peers, and none has responded, not even one of an earlier release.
    pub(super) is_isolated: bool,
}

pub(super) fn agree(a_ms: i64, b_ms: i64) -> bool {
    a_ms.abs_diff(b_ms) <= ClockGuard::TOLERANCE_MS
}

fn exactly(time_ms: i64) -> TimeBounds {
    TimeBounds { earliest_ms: time_ms, latest_ms: time_ms }
}

fn including(bounds: TimeBounds, time_ms: i64) -> TimeBounds {
    TimeBounds { earliest_ms: bounds.earliest_ms.min(time_ms), latest_ms: bounds.latest_ms.max(time_ms) }
}

/// How far `time_ms` is ahead of the farther bound.
fn skew(bounds: TimeBounds, time_ms: i64) -> i64 {
    let (ahead, behind) =
        (time_ms.saturating_sub(bounds.earliest_ms), time_ms.saturating_sub(bounds.latest_ms));
    if ahead.unsigned_abs() >= behind.unsigned_abs() { ahead } else { behind }
}

#[derive(Clone, Copy)]
struct Known {
    bounds: TimeBounds,
    at: Instant,
    /// Whether a majority of at least two clocks has shown this time.
    is_confirmed: bool,
}

pub(super) struct Judge {
    hold: Duration,
    known: Option<Known>,
}

impl Judge {
    pub(super) fn new(hold: Duration) -> Self {
        Self { hold, known: None }
    }

    pub(super) fn is_new(&self) -> bool {
        self.known.is_none()
    }

    /// The bounds of the time and the skew of this node's clock, or `None` while nothing is known.
    pub(super) fn decide(&mut self, sample: &Sample, at: Instant) -> Option<(TimeBounds, i64)> {
        let own_ms = sample.own_ms;
        if sample.others_ms.is_empty() {
            // An isolated node has no quorum, or its peers are about to be fenced, so it loses nothing by waiting.
            let bounds = if sample.is_isolated { self.known?.bounds } else { self.alone(own_ms, at) };
            return Some((bounds, skew(bounds, own_ms)));
        }
        let mut times: Vec<_> = sample.others_ms.iter().copied().chain([own_ms]).collect();
        times.sort_unstable();
        let median_ms = times[times.len() / 2];
        let has_majority = 2 * times.iter().filter(|time| agree(**time, median_ms)).count() > times.len();
        // In a tie, the clock that still shows the time of the last majority is right.
        let steady = || {
            let confirmed = self.known.filter(|known| known.is_confirmed)?;
            times.iter().copied().find(|time| agree(*time, confirmed.bounds.earliest_ms))
        };
        let agreed = has_majority.then_some(median_ms).or_else(steady);
        let bounds = agreed.map_or_else(|| times.iter().copied().fold(exactly(own_ms), including), exactly);
        self.known = Some(Known { bounds, at, is_confirmed: agreed.is_some() });
        Some((bounds, skew(bounds, own_ms)))
    }

    /// Without a second clock, a jump may be a fault or a correction, so both times count for a while.
    fn alone(&mut self, own_ms: i64, at: Instant) -> TimeBounds {
        let is_confirmed = match self.known {
            Some(known) if agree(skew(known.bounds, own_ms), 0) => known.is_confirmed,
            Some(known) if at < known.at + self.hold => return including(known.bounds, own_ms),
            _ => false,
        };
        self.known = Some(Known { bounds: exactly(own_ms), at, is_confirmed });
        exactly(own_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: i64 = 86_400_000;
    const HOLD: Duration = Duration::from_secs(3);

    /// Judges one sample a second. Each has the days of the own clock and of the others. Returns the final bounds and skew.
    fn after(samples: &[&[i64]]) -> [i64; 3] {
        let (mut judge, mut at, mut last) = (Judge::new(HOLD), Instant::now(), None);
        for days in samples {
            let others_ms = days[1..].iter().map(|day| day * DAY_MS).collect();
            last = judge.decide(&Sample { own_ms: days[0] * DAY_MS, others_ms, is_isolated: false }, at);
            at += Duration::from_secs(1);
        }
        let (bounds, skew_ms) = last.expect("it is not isolated");
        [bounds.earliest_ms, bounds.latest_ms, skew_ms].map(|ms| ms / DAY_MS)
    }

    #[test]
    fn the_majority_overrules_one_clock_from_the_start() {
        for wrong in [-30, 30] {
            assert_eq!(after(&[&[wrong, 0, 0]]), [0, 0, wrong]);
            assert_eq!(after(&[&[0, wrong, 0, 0]]), [0, 0, 0]);
            assert_eq!(after(&[&[wrong; 3], &[0; 3]]), [0, 0, 0], "all clocks were corrected");
        }
    }

    #[test]
    fn only_an_earlier_majority_decides_between_two_clocks() {
        assert_eq!(after(&[&[0, 0], &[30, 0]]), [0, 0, 30]);
        assert_eq!(after(&[&[0, 0], &[0], &[0, -30]]), [0, 0, 0]);
        assert_eq!(after(&[&[30], &[30, 0], &[30, 0]]), [0, 30, 30]);
        assert_eq!(after(&[&[-30, 0]]), [-30, 0, -30]);
    }

    #[test]
    fn a_node_without_peers_accepts_its_clock_only_after_the_hold() {
        assert_eq!(after(&[&[0], &[30], &[30]]), [0, 30, 30]);
        assert_eq!(after(&[&[0], &[-30]]), [-30, 0, -30]);
        assert_eq!(after(&[&[0], &[30], &[0]]), [0, 0, 0]);
        assert_eq!(after(&[&[0], &[30], &[30], &[30]]), [30, 30, 0]);
        assert_eq!(after(&[&[0, -30], &[0], &[0], &[0]]), [0, 0, 0], "the peer has left");
    }

    #[test]
    fn an_isolated_node_never_accepts_its_clock() {
        let (mut judge, at) = (Judge::new(HOLD), Instant::now());
        let isolated = Sample { own_ms: DAY_MS, others_ms: Vec::new(), is_isolated: true };
        assert_eq!(judge.decide(&isolated, at), None);
        judge.decide(&Sample { own_ms: DAY_MS, others_ms: vec![0, 0], is_isolated: false }, at);
        assert_eq!(judge.decide(&isolated, at + 9 * HOLD), Some((exactly(0), DAY_MS)));
    }
}
