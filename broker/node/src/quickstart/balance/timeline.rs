//! The measurements and events of a run, and the definition of "balanced". Times are seconds since the load started.

use std::collections::{BTreeMap, VecDeque};

/// In a balanced cluster, no broker's load exceeds this multiple of the mean.
pub(super) const MAX_RATIO: f64 = 1.15;
/// In a balanced cluster, every broker has at least this multiple of the mean. An idle new broker would pass otherwise.
pub(super) const MIN_RATIO: f64 = 0.8;
/// The number of consecutive samples whose average must be balanced.
const STABLE_SAMPLES: usize = 8;
/// A rate is the mean over this many intervals between readings.
const RATE_INTERVALS: usize = 3;

/// Converts the readings of a counter to a rate.
#[derive(Default)]
pub(super) struct RateMeter {
    readings: VecDeque<(f64, f64)>,
}

impl RateMeter {
    pub(super) fn record(&mut self, at: f64, total: f64) {
        if self.readings.len() > RATE_INTERVALS {
            self.readings.pop_front();
        }
        self.readings.push_back((at, total));
    }

    /// The increase per second, or zero before the second reading.
    pub(super) fn rate(&self) -> f64 {
        match (self.readings.front(), self.readings.back()) {
            (Some(first), Some(last)) if last.0 > first.0 => (last.1 - first.1) / (last.0 - first.0),
            _ => 0.0,
        }
    }
}

/// The load of the brokers at one time.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) at: f64,
    /// Appended bytes per second, by node id.
    pub(super) rates: BTreeMap<u32, f64>,
}

impl Sample {
    /// Adds up the rates of each broker. The result has the time of the first sample.
    fn sum(samples: &[Self]) -> Self {
        let mut rates = BTreeMap::new();
        for (node, rate) in samples.iter().flat_map(|sample| &sample.rates) {
            *rates.entry(*node).or_default() += rate;
        }
        Self { at: samples[0].at, rates }
    }

    /// A rate as a multiple of the mean, or zero if there is no traffic.
    pub(super) fn ratio(&self, rate: f64) -> f64 {
        let total: f64 = self.rates.values().sum();
        if total > 0.0 { rate * self.rates.len() as f64 / total } else { 0.0 }
    }

    pub(super) fn highest_ratio(&self) -> f64 {
        self.ratio(self.rates.values().copied().fold(0.0, f64::max))
    }

    fn is_balanced(&self) -> bool {
        self.rates.values().all(|&rate| (MIN_RATIO..=MAX_RATIO).contains(&self.ratio(rate)))
    }
}

/// An event that the chart marks.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) at: f64,
    pub(super) label: String,
}

/// How the cluster returned to balance after a change.
#[derive(Debug, PartialEq)]
pub(super) struct Convergence {
    /// The time from the change to the start of the balanced period.
    pub(super) seconds: f64,
    /// The number of partition moves since the change.
    pub(super) moves: usize,
    /// The highest ratio of any broker before the first move.
    pub(super) peak_ratio: f64,
    /// The ratio of the busiest broker, averaged over the balanced period.
    pub(super) final_ratio: f64,
}

/// Everything that was observed, oldest first.
#[derive(Debug, Default)]
pub(super) struct Timeline {
    pub(super) samples: Vec<Sample>,
    pub(super) events: Vec<Event>,
    /// The time of each partition move.
    pub(super) moves: Vec<f64>,
}

impl Timeline {
    /// Returns a result once the load has been uneven after `changed_at`, and has then been balanced on average.
    ///
    /// The average tolerates the noise of single samples on a busy machine.
    pub(super) fn convergence(&self, changed_at: f64) -> Option<Convergence> {
        let samples = &self.samples[self.samples.partition_point(|sample| sample.at <= changed_at)..];
        let samples = &samples[samples.iter().position(|sample| !sample.is_balanced())?..];
        let periods = samples.windows(STABLE_SAMPLES).filter(|period| period[0].is_balanced());
        let stable = periods.map(Sample::sum).find(Sample::is_balanced)?;
        let moves = &self.moves[self.moves.partition_point(|&at| at <= changed_at)..];
        let first_move = moves.first().copied().unwrap_or(stable.at);
        let before_moves = samples.iter().filter(|sample| sample.at <= first_move);
        Some(Convergence {
            seconds: stable.at - changed_at,
            moves: moves.len(),
            peak_ratio: before_moves.map(Sample::highest_ratio).fold(0.0, f64::max),
            final_ratio: stable.highest_ratio(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVEN: &[f64] = &[4.0, 4.0, 4.0];
    const SKEWED: &[f64] = &[9.0, 1.5, 1.5];

    /// One sample per second, from second 1: each set of rates is repeated the given number of times.
    fn timeline(periods: &[(usize, &[f64])]) -> Timeline {
        let rates = periods.iter().flat_map(|&(count, rates)| std::iter::repeat_n(rates, count));
        let sample = |(at, rates): (u32, &[f64])| Sample {
            at: at.into(),
            rates: (1..).zip(rates.iter().copied()).collect(),
        };
        Timeline { samples: (1..).zip(rates).map(sample).collect(), ..Timeline::default() }
    }

    #[test]
    fn a_rate_covers_only_the_latest_readings() {
        let mut meter = RateMeter::default();
        meter.record(0.0, 500.0);
        assert_eq!(meter.rate(), 0.0);
        for second in 1..=4 {
            meter.record(second.into(), 1_000.0 + 10.0 * f64::from(second));
        }
        assert_eq!(meter.rate(), 10.0);
    }

    #[test]
    fn the_time_to_balance_ends_at_the_first_sample_of_a_stable_period() {
        let mut run = timeline(&[(5, EVEN), (10, SKEWED), (2, EVEN), (1, SKEWED), (STABLE_SAMPLES, EVEN)]);
        run.moves = vec![2.0, 15.0, 15.0, 18.0];
        let expected = Convergence { seconds: 14.0, moves: 3, peak_ratio: 2.25, final_ratio: 1.0 };
        assert_eq!(run.convergence(5.0), Some(expected));
        run.samples.pop();
        assert_eq!(run.convergence(5.0), None);
    }

    #[test]
    fn one_noisy_sample_does_not_restart_the_stable_period() {
        let run = timeline(&[(10, SKEWED), (3, EVEN), (1, &[5.0, 3.5, 3.5]), (4, EVEN)]);
        assert_eq!(run.convergence(0.0).map(|convergence| convergence.seconds), Some(11.0));
    }

    #[test]
    fn a_change_that_was_never_measured_does_not_count_as_balanced() {
        assert_eq!(timeline(&[(5, SKEWED), (20, EVEN)]).convergence(5.0), None);
    }

    #[test]
    fn an_underused_broker_or_an_idle_cluster_is_not_balanced() {
        assert_eq!(timeline(&[(5, SKEWED), (20, &[1.1, 1.1, 1.1, 0.7])]).convergence(0.0), None);
        assert_eq!(timeline(&[(5, SKEWED), (20, &[0.0, 0.0, 0.0])]).convergence(0.0), None);
    }
}
