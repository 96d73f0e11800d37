//! Measures in time how far one offset is behind another one. It ignores the timestamps of records, which producers choose. Pure.

use std::collections::VecDeque;

/// The time between two marks is at least this fraction of the delay, so that a delay of days needs few marks.
const RESOLUTION: i64 = 8;

/// The offsets that are not reached yet, each with the time at which it was first seen.
#[derive(Debug, Default)]
pub(crate) struct Delay(VecDeque<(i64, i64)>);

impl Delay {
    /// For how many milliseconds an offset beyond `reached` has existed, as far as the earlier calls have seen.
    pub(crate) fn measure(&mut self, reached: i64, target: i64, now_ms: i64) -> i64 {
        while self.0.pop_front_if(|(offset, _)| *offset <= reached).is_some() {}
        let delay_ms = self.0.front().map_or(0, |(_, at_ms)| now_ms - at_ms).max(0);
        let is_due =
            |&(offset, at_ms): &(i64, i64)| target > offset && now_ms - at_ms > delay_ms / RESOLUTION;
        if target > reached && self.0.back().is_none_or(is_due) {
            self.0.push_back((target, now_ms));
        }
        delay_ms
    }
}

/// The last time at which a copy had all records of its source. It stands still while the source is silent.
#[derive(Debug, Default)]
pub(crate) struct Completeness {
    ends: Delay,
    pub(crate) at_ms: Option<i64>,
}

impl Completeness {
    /// Records that the copy has `reached` an offset, and that the source ended at or before `source_end` at `asked_ms`.
    pub(crate) fn note(&mut self, reached: i64, source_end: i64, asked_ms: i64) {
        let ends = self.ends.0.iter().copied().chain([(source_end, asked_ms)]);
        self.at_ms = self.at_ms.max(ends.filter(|(end, _)| *end <= reached).map(|(_, at_ms)| at_ms).max());
        self.ends.measure(reached, source_end, asked_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_never_reported_as_more_complete_than_it_is() {
        let mut copy = Completeness::default();
        for second in 0..10_000 {
            copy.note(second / 2, second, 1000 * second);
            assert!(
                (Some(400 * second - 2000)..=Some(500 * second)).contains(&copy.at_ms),
                "{copy:?} at {second}"
            );
        }
        copy.note(10_000, 10_000, 20_000_000);
        assert_eq!(copy.at_ms, Some(20_000_000));
    }

    #[test]
    fn the_delay_follows_a_slow_reader_and_ends_when_it_arrives() {
        let mut delay = Delay::default();
        for second in 0..200_000 {
            let (measured, exact) = (delay.measure(second / 2, second, 1000 * second), 500 * second);
            assert!((exact * 3 / 4 - 2000..=exact).contains(&measured), "{measured} instead of {exact}");
            assert!(delay.0.len() < 20);
        }
        assert_eq!(delay.measure(200_000, 200_000, 200_000_000), 0);
        assert_eq!(delay.measure(200_000, 200_001, 900_000_000), 0);
    }
}
