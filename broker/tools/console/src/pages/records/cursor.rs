//! The state of a search between two requests. It is part of the URL, and its size does not depend on the number of partitions.

use std::fmt;
use std::str::FromStr;

use super::scan::Ranges;

/// The partitions that a search reads concurrently.
pub(super) const WINDOW: usize = 128;
/// Keeps sums of numbers from a URL far from overflowing.
const MAX_NUMBER: i64 = 1 << 55;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cursor {
    /// How many of the selected partitions are finished or in the window.
    pub(super) opened: i64,
    /// The number of partitions in the window, and of offsets that it had when it was opened.
    pub(super) window_partitions: i64,
    pub(super) window_offsets: i64,
    pub(super) scanned: i64,
    pub(super) matched: i64,
    /// Records that did not match, but could not be decoded.
    pub(super) undecoded: i64,
    /// How often records of a partition could not be read.
    pub(super) failures: i64,
    pub(super) ranges: Ranges,
}

impl Cursor {
    pub(super) fn unread_offsets(&self) -> i64 {
        self.ranges.values().map(|range| (range.end - range.start).max(0)).sum()
    }

    /// The searched share of `partitions` partitions, from 0 to 100.
    pub(super) fn percent(&self, partitions: usize) -> u8 {
        let unread = self.unread_offsets() as f64 / self.window_offsets.max(1) as f64;
        let done = self.opened as f64 - unread * self.window_partitions as f64;
        (100.0 * done / partitions.max(1) as f64).clamp(0.0, 100.0) as u8
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { opened, window_partitions, window_offsets, scanned, matched, undecoded, failures, ranges } =
            self;
        write!(
            formatter,
            "{opened}.{window_partitions}.{window_offsets}.{scanned}.{matched}.{undecoded}.{failures}"
        )?;
        let mut unread = ranges.iter().filter(|(_, range)| !range.is_empty());
        unread.try_for_each(|(index, range)| write!(formatter, "_{index}.{}.{}", range.start, range.end))
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let mut parts = text.split('_');
            let [opened, window_partitions, window_offsets, scanned, matched, undecoded, failures] =
                numbers(parts.next()?)?;
            let range = |part| {
                numbers(part).and_then(|[index, start, end]| Some((index.try_into().ok()?, start..end)))
            };
            let ranges: Ranges = parts.map(range).collect::<Option<_>>()?;
            (ranges.len() <= WINDOW).then_some(Self {
                opened,
                window_partitions,
                window_offsets,
                scanned,
                matched,
                undecoded,
                failures,
                ranges,
            })
        };
        parse().ok_or_else(|| "the position in the link is invalid; start the search again".to_owned())
    }
}

/// Exactly `N` natural numbers, separated by dots.
pub(super) fn numbers<const N: usize>(text: &str) -> Option<[i64; N]> {
    let number = |text: &str| text.parse().ok().filter(|number| (0..MAX_NUMBER).contains(number));
    text.split('.').map(number).collect::<Option<Vec<i64>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_link_and_reports_progress() {
        let cursor: Cursor = "256.128.1000.7.2.1.0_130.5.255_131.0.250".parse().unwrap();
        assert_eq!(cursor.to_string().parse(), Ok(cursor.clone()));
        assert_eq!((cursor.unread_offsets(), cursor.percent(384)), (500, 50));
        let too_many =
            (0..=WINDOW).fold("0.0.0.0.0.0.0".to_owned(), |text, index| format!("{text}_{index}.0.1"));
        for invalid in ["", "1.2", "0.0.0.0.0.0.0_1.-5.7", "0.0.0.9223372036854775807.0.0.0", &too_many] {
            assert!(invalid.parse::<Cursor>().is_err(), "{invalid}");
        }
    }
}
