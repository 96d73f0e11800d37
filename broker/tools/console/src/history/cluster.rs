//! Combines the histories of several brokers into lines for the cluster.

use super::{STEPS_MS, step_ms};

/// A broker's value counts for an interval only if it overlaps the interval by this much. Samples are never exactly on time.
const MIN_OVERLAP_MS: i64 = 1000;
/// A broker whose last sample is younger than this is still sampling.
const CURRENT_MS: i64 = 3 * STEPS_MS[0];

/// When each value begins and ends, in milliseconds since 1970, and the value if it is known; the oldest first.
pub(crate) type Values = Vec<(i64, i64, Option<f64>)>;

/// How the values of the brokers become one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Combine {
    /// The sum of each broker's mean.
    Sum,
    /// The largest value of any broker.
    Max,
}

/// The intervals that all lines of a cluster's charts share.
pub(crate) struct Grid(Vec<(i64, i64)>);

impl Grid {
    /// Covers `from..to`. `last_samples` has the time of each broker's last sample.
    pub(crate) fn new((from, to): (i64, i64), last_samples: impl Iterator<Item = i64>) -> Self {
        // An interval that only some brokers have sampled so far would look like a drop.
        let end = last_samples.filter(|at| to - at < CURRENT_MS).fold(to, i64::min);
        let step = step_ms(to - from);
        let begins = (from.div_euclid(step)..=end.div_euclid(step)).map(|slot| slot * step);
        let intervals = begins.map(|begin| (begin, (begin + step).min(end)));
        Self(intervals.filter(|(begin, end)| end - begin >= MIN_OVERLAP_MS).collect())
    }

    /// One line for all brokers. It has a gap where no broker has a value.
    pub(crate) fn combine(&self, brokers: &[Values], how: Combine) -> Values {
        let combined = self.0.iter().map(|&interval| {
            let known = brokers.iter().filter_map(|values| value_in(values, interval, how));
            (
                interval.0,
                interval.1,
                known.reduce(|one, other| if how == Combine::Sum { one + other } else { one.max(other) }),
            )
        });
        combined.collect()
    }

    /// The times for which some of the brokers have a value, but not all.
    pub(crate) fn incomplete(&self, brokers: &[Values]) -> Vec<(i64, i64)> {
        let mut times: Vec<(i64, i64)> = Vec::new();
        for &(begin, end) in &self.0 {
            let known =
                brokers.iter().filter_map(|values| value_in(values, (begin, end), Combine::Max)).count();
            if known == 0 || known == brokers.len() {
                continue;
            }
            match times.last_mut() {
                Some(last) if last.1 == begin => last.1 = end,
                _ => times.push((begin, end)),
            }
        }
        times
    }
}

fn value_in(values: &Values, (begin, end): (i64, i64), how: Combine) -> Option<f64> {
    let first = values.partition_point(|(_, at, _)| *at <= begin);
    let overlapping =
        values[first..].iter().take_while(|(from, ..)| *from < end).filter_map(|&(from, to, value)| {
            let overlap = to.min(end) - from.max(begin);
            Some((overlap as f64, value.filter(|_| overlap >= MIN_OVERLAP_MS)?))
        });
    match how {
        Combine::Max => overlapping.map(|(_, value)| value).reduce(f64::max),
        Combine::Sum => {
            let (time, sum) =
                overlapping.fold((0.0, 0.0), |(time, sum), (ms, value)| (time + ms, sum + ms * value));
            (time > 0.0).then(|| sum / time)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Samples of ten seconds from `first_ms` on.
    fn samples(first_ms: i64, values: &[f64]) -> Values {
        let begins = (0..).map(|number| first_ms + number * 10_000);
        values.iter().zip(begins).map(|(value, begin)| (begin, begin + 10_000, Some(*value))).collect()
    }

    fn sums(grid: &Grid, brokers: &[Values]) -> Vec<Option<f64>> {
        grid.combine(brokers, Combine::Sum).into_iter().map(|(.., value)| value.map(f64::round)).collect()
    }

    #[test]
    fn a_partition_move_changes_no_sum() {
        let brokers = [samples(2, &[100.0, 30.0, 0.0]), samples(7, &[0.0, 70.0, 100.0])];
        let grid = Grid::new((0, 34_000), [30_002, 30_007].into_iter());
        assert_eq!(sums(&grid, &brokers), [Some(100.0); 3]);
        assert!(grid.incomplete(&brokers).is_empty());
    }

    #[test]
    fn the_line_ends_before_the_interval_that_a_broker_has_not_sampled_yet() {
        let brokers = [samples(0, &[1.0, 1.0, 1.0]), samples(0, &[2.0, 2.0])];
        let grid = Grid::new((0, 30_001), [30_000, 20_000].into_iter());
        assert_eq!(sums(&grid, &brokers), [Some(3.0); 2]);
    }

    #[test]
    fn times_without_some_brokers_are_marked_and_times_without_any_are_gaps() {
        let brokers = [samples(10_000, &[1.0, 1.0, 5.0]), samples(30_000, &[2.0])];
        let grid = Grid::new((0, 40_000), [40_000].into_iter());
        assert_eq!(sums(&grid, &brokers), [None, Some(1.0), Some(1.0), Some(7.0)]);
        assert_eq!(grid.incomplete(&brokers), [(10_000, 30_000)]);
        assert_eq!(grid.combine(&brokers, Combine::Max)[3].2, Some(5.0));
    }
}
