//! How fast groups advance on each partition, from successive measurements of their lag.
//!
//! The rates of a group's partitions are added, so they must cover the same period. A consumer with a backlog often reads one
//! partition after another, and the sum of each partition's rate since its own first commit is far above the consumer's rate.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_console::Progress;
use tokio::time::Instant;

use super::{CHECK_INTERVAL, GroupLag};

/// Rates cover between one and two of these windows, which includes several commits of a client with default settings.
const WINDOW: Duration = Duration::from_secs(60);
/// Older measurements are not reported or continued. There are no new ones while the coordinator loads groups.
const MAX_AGE: Duration = CHECK_INTERVAL.saturating_mul(4);

/// The trends of all partitions in one measurement of the lags.
#[derive(Debug, Default)]
pub(crate) struct Trends(HashMap<String, GroupTrends>);

/// The trends of one group, by topic and partition.
type GroupTrends = HashMap<(Arc<str>, i32), Trend>;

#[derive(Clone, Copy, Debug)]
struct Sample {
    at: Instant,
    end: i64,
    lag: i64,
}

#[derive(Clone, Copy, Debug)]
struct Trend {
    /// The sample from which the rates are computed.
    first: Sample,
    /// Replaces `first` when it is one window old.
    next_first: Sample,
    last: Sample,
    committed: i64,
    /// Since when records have been waiting at `committed`.
    waiting_since: Instant,
}

impl Trend {
    fn new(sample: Sample, committed: i64) -> Self {
        Self { first: sample, next_first: sample, last: sample, committed, waiting_since: sample.at }
    }

    /// Begins a new period at the last sample. A stall continues to count.
    fn restarted(self) -> Self {
        Self { first: self.last, next_first: self.last, ..self }
    }

    fn continued(mut self, sample: Sample, committed: i64) -> Self {
        // The offsets were reset, or the topic was created again.
        if committed < self.committed || sample.end < self.last.end || sample.at - self.last.at > MAX_AGE {
            return Self::new(sample, committed);
        }
        if sample.at - self.next_first.at >= WINDOW {
            (self.first, self.next_first) = (self.next_first, sample);
        }
        if committed != self.committed || sample.lag == 0 || self.last.lag == 0 {
            self.waiting_since = sample.at;
        }
        Self { last: sample, committed, ..self }
    }

    fn progress(&self) -> Option<Progress> {
        let (first, last) = (self.first, self.last);
        let window = Some(last.at - first.at).filter(|window| !window.is_zero())?;
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX);
        let produced = (last.end - first.end) as f64;
        // Unlike the difference of the offsets, this also holds for share groups, which finish records in any order.
        let consumed = (produced - (last.lag as f64 - first.lag as f64)).max(0.0);
        Some(Progress {
            window_ms: ms(window),
            produced: produced / window.as_secs_f64(),
            consumed: consumed / window.as_secs_f64(),
            stalled_ms: ms(last.at - self.waiting_since),
        })
    }
}

/// Whether the partitions of the latest measurement share one period. They do not after a partition's first commit, a reset of its
/// offset, or a missed measurement that began a new period.
fn has_one_period(trends: &GroupTrends) -> bool {
    let latest = trends.values().map(|trend| trend.last.at).max();
    let measured = trends.values().filter(|trend| Some(trend.last.at) == latest);
    let mut periods = measured.map(|trend| (trend.first.at, trend.next_first.at));
    let first = periods.next();
    periods.all(|period| Some(period) == first)
}

impl Trends {
    /// The trends after the next measurement. `end_of` returns the end offset of a partition.
    pub(super) fn next(
        &self,
        groups: &[GroupLag],
        end_of: impl Fn(&str, i32) -> Option<i64>,
        at: Instant,
    ) -> Self {
        let of_group = |group: &GroupLag| {
            let before = self.0.get(&group.group);
            let keeps_period = before.is_none_or(has_one_period);
            let trends = group.partitions.iter().filter_map(|partition| {
                let key = (partition.topic.clone(), partition.index);
                let before = before.and_then(|before| before.get(&key)).copied();
                let before = if keeps_period { before } else { before.map(Trend::restarted) };
                // A leader does not report a partition while the partition moves.
                let (Some(end), Some(lag), Some(committed)) =
                    (end_of(&key.0, key.1), partition.lag, partition.committed)
                else {
                    return before.map(|before| (key, before));
                };
                let sample = Sample { at, end, lag };
                Some((
                    key,
                    before.map_or(Trend::new(sample, committed), |it| it.continued(sample, committed)),
                ))
            });
            (group.group.clone(), trends.collect())
        };
        Self(groups.iter().map(of_group).collect())
    }

    /// The progress of a group by topic and partition.
    pub(crate) fn of(&self, group: &str, now: Instant) -> Vec<(String, i32, Progress)> {
        let current =
            self.0.get(group).into_iter().flatten().filter(|(_, trend)| now - trend.last.at <= MAX_AGE);
        current
            .filter_map(|((topic, index), trend)| Some((topic.to_string(), *index, trend.progress()?)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::PartitionLag;
    use super::*;

    /// The committed offset and the end offset of a partition.
    type Offsets = (i64, Option<i64>);

    /// The progress of each partition after measurements that are ten seconds apart.
    fn progress_by_partition(measurements: impl IntoIterator<Item = Vec<Offsets>>) -> Vec<Progress> {
        let (mut trends, mut now) = (Trends::default(), Instant::now());
        for offsets in measurements {
            now += CHECK_INTERVAL;
            let partitions = (0..).zip(&offsets).map(|(index, &(committed, end))| PartitionLag {
                topic: "t".into(),
                index,
                committed: Some(committed),
                lag: end.map(|end| end - committed),
                topic_partitions: 2,
            });
            let group = GroupLag { group: "g".to_owned(), members: 1, partitions: partitions.collect() };
            trends = trends.next(&[group], |_, index| offsets[index.unsigned_abs() as usize].1, now);
        }
        let mut found = trends.of("g", now);
        found.sort_by_key(|(_, index, _)| *index);
        found.into_iter().map(|(.., progress)| progress).collect()
    }

    fn progress(offsets: &[Offsets]) -> Option<Progress> {
        progress_by_partition(offsets.iter().map(|offsets| vec![*offsets])).pop()
    }

    #[test]
    fn the_first_commit_of_a_partition_begins_a_new_period_for_the_group() {
        // The consumer reads 20 records per second: partition 0 for 30 s, and then partition 1.
        let end = Some(1000);
        let offsets = |round: i64| match round {
            0..=3 => vec![(round * 200, end)],
            _ => vec![(600, end), ((round - 3) * 200, end)],
        };
        let found = progress_by_partition((0..=6).map(offsets));
        let found: Vec<_> = found.iter().map(|it| (it.window_ms, it.consumed, it.stalled_ms)).collect();
        assert_eq!(found, [(20_000, 0.0, 30_000), (20_000, 20.0, 0)]);
    }

    #[test]
    fn the_periods_are_equal_again_after_any_missed_measurement() {
        for missed in 0..15 {
            let offsets = |round: i64| vec![(round, Some(99)), (round, (round != missed).then_some(99))];
            let found = progress_by_partition((0..=missed + 2).map(offsets));
            assert_eq!(found[0].window_ms, found[1].window_ms, "measurement {missed} was missed");
        }
    }

    #[test]
    fn rates_cover_a_bounded_window_and_survive_a_missing_end_offset() {
        let mut offsets: Vec<_> = (0..100).map(|round| (round * 50, Some(round * 200))).collect();
        offsets[98].1 = None;
        let found = progress(&offsets).expect("measured");
        assert_eq!((found.produced, found.consumed, found.stalled_ms), (20.0, 5.0, 0));
        assert!((60_000..=120_000).contains(&found.window_ms), "{found:?}");
    }

    #[test]
    fn a_partition_is_stalled_only_while_records_wait() {
        let found = progress(&[(5, Some(5)), (5, Some(5)), (5, Some(6)), (5, Some(6)), (5, Some(9))]);
        assert_eq!(found.map(|it| it.stalled_ms), Some(20_000));
    }

    #[test]
    fn a_single_measurement_a_reset_and_an_old_measurement_have_no_rates() {
        assert_eq!(progress(&[(5, Some(9))]), None);
        assert_eq!(progress(&[(5, Some(9)), (6, Some(9)), (0, Some(9))]), None);
        assert_eq!(progress(&[&[(5, Some(9)), (6, Some(9))][..], &[(6, None); 5][..]].concat()), None);
    }
}
