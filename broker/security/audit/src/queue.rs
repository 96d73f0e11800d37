//! Events that wait to be written. Changes and refusals share one order and have separate limits.

use std::collections::VecDeque;

use crate::event::{Event, Kind};
use crate::refusals::Refusals;
use crate::usage::Usage;

/// Memory of the changes that wait: about 200 000 of them.
pub(crate) const MAX_CHANGE_BYTES: usize = 64 << 20;

/// One line that is not written yet.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) at_ms: i64,
    pub(crate) event: Event,
    /// For a line that stands for folded refusals: their number.
    pub(crate) times: Option<u64>,
    /// Present for successful logins and accesses.
    pub(crate) usage: Option<Usage>,
    /// A change or a usage, which must not be lost.
    pub(crate) is_change: bool,
}

impl Entry {
    fn bytes(&self) -> usize {
        self.event.bytes() + self.usage.as_ref().map_or(0, |usage| usage.ranges * 4 * size_of::<i64>())
    }
}

/// The unwritten lines. [`Refusals`] limits the lines for refusals in each window, and only the writer ends a window.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    entries: VecDeque<Entry>,
    change_bytes: usize,
    refusals: Refusals,
}

impl Queue {
    /// Adds a change or a usage, or returns it if too many wait.
    pub(crate) fn push_change(&mut self, at_ms: i64, event: Event, usage: Option<Usage>) -> Option<Entry> {
        let times = usage.as_ref().map(|usage| usage.times).filter(|_| event.kind == Kind::Login);
        let entry = Entry { at_ms, event, times, usage, is_change: true };
        if self.change_bytes >= MAX_CHANGE_BYTES {
            return Some(entry);
        }
        self.change_bytes += entry.bytes();
        self.entries.push_back(entry);
        None
    }

    /// Adds or counts a refusal; true if it was added.
    pub(crate) fn push_refusal(&mut self, at_ms: i64, event: Event) -> bool {
        let is_new = self.refusals.is_new(&event, at_ms);
        if is_new {
            self.entries.push_back(Entry { at_ms, event, times: None, usage: None, is_change: false });
        }
        is_new
    }

    /// Adds the counts of folded refusals if they are due, or if this is the `last` time.
    pub(crate) fn push_counts(&mut self, at_ms: i64, last: bool) {
        for (event, times) in self.refusals.take(at_ms, last) {
            self.entries.push_back(Entry { at_ms, event, times: Some(times), usage: None, is_change: false });
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Removes up to `most` of the oldest lines.
    pub(crate) fn take(&mut self, most: usize) -> Vec<Entry> {
        let taken: Vec<Entry> = self.entries.drain(..most.min(self.entries.len())).collect();
        self.change_bytes -= change_bytes(&taken);
        taken
    }

    /// Puts back lines that could not be written, and keeps only the changes. Returns the number of refusals that were dropped.
    pub(crate) fn keep_changes(&mut self, unwritten: Vec<Entry>) -> u64 {
        self.change_bytes += change_bytes(&unwritten);
        for entry in unwritten.into_iter().rev() {
            self.entries.push_front(entry);
        }
        let refusals = self.entries.iter().filter(|entry| !entry.is_change);
        let dropped = refusals.map(|entry| entry.times.unwrap_or(1)).sum();
        self.entries.retain(|entry| entry.is_change);
        dropped
    }
}

fn change_bytes(entries: &[Entry]) -> usize {
    entries.iter().filter(|entry| entry.is_change).map(Entry::bytes).sum()
}
