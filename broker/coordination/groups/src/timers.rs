//! The deadlines of one group.

use std::collections::{BTreeMap, BTreeSet};

/// Deadlines on the monotonic clock, in milliseconds.
#[derive(Debug, Clone)]
pub(crate) struct Timers<T> {
    deadlines: BTreeMap<T, i64>,
    queue: BTreeSet<(i64, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { deadlines: BTreeMap::new(), queue: BTreeSet::new() }
    }
}

impl<T: Ord + Clone> Timers<T> {
    /// Sets or moves a deadline.
    pub(crate) fn set(&mut self, timer: T, at_ms: i64) {
        if let Some(before) = self.deadlines.insert(timer.clone(), at_ms) {
            self.queue.remove(&(before, timer.clone()));
        }
        self.queue.insert((at_ms, timer));
    }

    pub(crate) fn has(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }

    pub(crate) fn cancel(&mut self, timer: &T) {
        if let Some(at_ms) = self.deadlines.remove(timer) {
            self.queue.remove(&(at_ms, timer.clone()));
        }
    }

    /// The earliest deadline.
    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.queue.first().map(|(at_ms, _)| *at_ms)
    }

    /// Takes the earliest timer that is due.
    pub(crate) fn pop_due(&mut self, now_ms: i64) -> Option<T> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.queue.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}
