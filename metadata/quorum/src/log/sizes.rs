//! The sizes of the entries in the log.

use std::collections::VecDeque;

/// Maps entries to byte positions, as if the log were one file. Only differences between positions have a meaning.
#[derive(Debug, Default)]
pub(crate) struct EntrySizes {
    /// The index of the first entry, if the log has entries.
    first: u64,
    /// The position at which the first entry starts.
    start: u64,
    /// The position at which each entry ends.
    ends: VecDeque<u64>,
    appended: u64,
}

impl EntrySizes {
    pub(crate) fn push(&mut self, index: u64, size: usize) {
        if self.ends.is_empty() {
            self.first = index;
        }
        self.ends.push_back(self.end() + size as u64);
        self.appended += size as u64;
    }

    /// Removes the entries from `index` on.
    pub(crate) fn truncate(&mut self, index: u64) {
        self.ends.truncate(self.count_before(index));
    }

    /// Removes the entries up to and including `index`.
    pub(crate) fn purge(&mut self, index: u64) {
        let count = self.count_before(index + 1);
        self.start = self.end_of(index);
        self.ends.drain(..count);
        self.first += count as u64;
    }

    pub(crate) fn first(&self) -> Option<u64> {
        (!self.ends.is_empty()).then_some(self.first)
    }

    pub(crate) fn start(&self) -> u64 {
        self.start
    }

    pub(crate) fn end(&self) -> u64 {
        self.ends.back().copied().unwrap_or(self.start)
    }

    /// The size of all entries that were ever pushed.
    pub(crate) fn appended(&self) -> u64 {
        self.appended
    }

    /// The position at which entry `index` ends, limited to the start and the end of the log.
    pub(crate) fn end_of(&self, index: u64) -> u64 {
        self.count_before(index + 1).checked_sub(1).map_or(self.start, |last| self.ends[last])
    }

    /// The last entry that ends at or before `position`.
    pub(crate) fn last_within(&self, position: u64) -> Option<u64> {
        let last = self.ends.partition_point(|end| *end <= position).checked_sub(1)?;
        Some(self.first + last as u64)
    }

    fn count_before(&self, index: u64) -> usize {
        usize::try_from(index.saturating_sub(self.first)).unwrap_or(usize::MAX).min(self.ends.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn positions_survive_truncation_and_purging() {
        let mut sizes = EntrySizes::default();
        (5..10).for_each(|index| sizes.push(index, 10));
        assert_eq!([4, 5, 9, 99].map(|index| sizes.end_of(index)), [0, 10, 50, 50]);
        assert_eq!(
            [9, 10, 29, 99].map(|position| sizes.last_within(position)),
            [None, Some(5), Some(6), Some(9)]
        );
        sizes.truncate(8);
        sizes.purge(5);
        assert_eq!((sizes.first(), sizes.start(), sizes.end(), sizes.appended()), (Some(6), 10, 30, 50));
        sizes.purge(20);
        assert_eq!((sizes.first(), sizes.start(), sizes.end()), (None, 30, 30));
        sizes.push(21, 7);
        assert_eq!((sizes.first(), sizes.end_of(20), sizes.end_of(21)), (Some(21), 30, 37));
    }
}
