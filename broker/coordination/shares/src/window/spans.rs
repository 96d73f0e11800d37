//! A map from consecutive offsets to their states, which stores equal neighbors as one range.

use std::collections::BTreeMap;
use std::ops::Range;

/// A value for each offset from `start` to `end`.
#[derive(Debug)]
pub(super) struct Spans<T> {
    /// By the end of each range, exclusive. A range begins where the previous range ends.
    by_end: BTreeMap<i64, T>,
    start: i64,
}

impl<T: Clone + PartialEq> Spans<T> {
    pub(super) fn new(start: i64) -> Self {
        Self { by_end: BTreeMap::new(), start }
    }

    pub(super) fn start(&self) -> i64 {
        self.start
    }

    pub(super) fn end(&self) -> i64 {
        self.by_end.last_key_value().map_or(self.start, |(end, _)| *end)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Range<i64>, &T)> {
        self.within(self.start..i64::MAX)
    }

    /// The ranges that overlap `offsets`, cut to `offsets`.
    pub(super) fn within(&self, offsets: Range<i64>) -> impl Iterator<Item = (Range<i64>, &T)> {
        let mut first = offsets.start.max(self.start);
        self.by_end.range(first.saturating_add(1)..).map_while(move |(end, value)| {
            let range = first..offsets.end.min(*end);
            first = *end;
            (!range.is_empty()).then_some((range, value))
        })
    }

    /// Gives `value` to the offsets from the present end to `end`.
    pub(super) fn extend_to(&mut self, end: i64, value: T) {
        let previous = self.end();
        if end > previous {
            self.by_end.insert(end, value);
            self.merge_at(previous);
        }
    }

    /// Applies `change` to the offsets in `offsets` that have a value.
    pub(super) fn update(&mut self, offsets: Range<i64>, mut change: impl FnMut(Range<i64>, &mut T)) {
        let (first, end) = (offsets.start.max(self.start), offsets.end.min(self.end()));
        if first >= end {
            return;
        }
        self.split_at(first);
        self.split_at(end);
        let mut boundaries = vec![first];
        let mut from = first;
        for (to, value) in self.by_end.range_mut(first + 1..=end) {
            change(from..*to, value);
            boundaries.push(*to);
            from = *to;
        }
        boundaries.into_iter().for_each(|boundary| self.merge_at(boundary));
    }

    /// Moves the start past the leading ranges whose value satisfies `is_done`.
    pub(super) fn drop_leading(&mut self, is_done: impl Fn(&T) -> bool) {
        while let Some(first) = self.by_end.first_entry().filter(|first| is_done(first.get())) {
            self.start = first.remove_entry().0;
        }
    }

    fn split_at(&mut self, offset: i64) {
        if offset > self.start
            && let Some((end, value)) = self.by_end.range(offset..).next()
            && *end > offset
        {
            self.by_end.insert(offset, value.clone());
        }
    }

    fn merge_at(&mut self, offset: i64) {
        let mut around = self.by_end.range(offset..);
        if let (Some((end, before)), Some((_, after))) = (around.next(), around.next())
            && *end == offset
            && before == after
        {
            self.by_end.remove(&offset);
        }
    }
}
