//! How far a partition can be read: up to the high watermark, and up to the last stable offset.
//!
//! ```text
//!   stable ───────────────┐ undecided: a transaction without a marker, or whose marker is not durable yet
//!   …─────────────────────┴───────────┬──────────────┐
//!                        last stable  high watermark  end
//! ```
//!
//! Pure. Positions are counted in bytes as well, so that a marker credits waiting fetches with all that it made readable.

use std::collections::{BTreeMap, VecDeque};

/// The initial byte position of an opened partition. The size of earlier transactions is unknown, so the end
/// of such a transaction credits this many bytes, which is more than any fetch waits for.
const OPENING_POSITION: u64 = 1 << 48;

/// The effect of an append on its producer's transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransactionStep {
    /// The batch neither begins nor ends a transaction.
    None,
    /// The batch begins a transaction.
    Begin,
    /// The batch is the marker of the transaction that began at this offset.
    End(i64),
}

/// Bytes that became readable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Readable {
    /// Below the high watermark.
    pub(crate) durable: u64,
    /// Below the last stable offset.
    pub(crate) stable: u64,
}

/// Tracks the appends that are not yet durable, and the undecided transactions.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The end offset and size of each batch in flight. The WAL's in-flight limit bounds the queue.
    in_flight: VecDeque<(i64, u64)>,
    /// The position after the last append.
    appended: u64,
    /// Position of the high watermark.
    durable: u64,
    /// Position of the last stable offset.
    stable: u64,
    /// First offset of each undecided transaction, and the position before it.
    undecided: BTreeMap<i64, u64>,
    /// End offsets of markers in flight, and where their transactions began.
    markers: VecDeque<(i64, i64)>,
}

impl Default for Progress {
    fn default() -> Self {
        Self {
            in_flight: VecDeque::new(),
            appended: OPENING_POSITION,
            durable: OPENING_POSITION,
            stable: OPENING_POSITION,
            undecided: BTreeMap::new(),
            markers: VecDeque::new(),
        }
    }
}

impl Progress {
    /// A transaction that was open when the partition was opened.
    pub(crate) fn restore(&mut self, first: i64) {
        self.undecided.insert(first, 0);
        self.stable = 0;
    }

    /// A batch is about to be appended.
    pub(crate) fn appending(&mut self, (first, end): (i64, i64), bytes: usize, turn: TransactionStep) {
        match turn {
            TransactionStep::None => {}
            TransactionStep::Begin => drop(self.undecided.insert(first, self.appended)),
            TransactionStep::End(began) => self.markers.push_back((end, began)),
        }
        self.in_flight.push_back((end, bytes as u64));
        self.appended += bytes as u64;
    }

    /// Undoes the last append, which had this `turn`, because the stream rejected it.
    pub(crate) fn refused(&mut self, first: i64, turn: TransactionStep) {
        match turn {
            TransactionStep::None => {}
            TransactionStep::Begin => drop(self.undecided.remove(&first)),
            TransactionStep::End(_) => drop(self.markers.pop_back()),
        }
        let (_, bytes) = self.in_flight.pop_back().expect("it was just added");
        self.appended -= bytes;
    }

    /// Everything before `end` is durable now.
    pub(crate) fn committed(&mut self, end: i64) -> Readable {
        let before = (self.durable, self.stable);
        while let Some((_, bytes)) = self.in_flight.pop_front_if(|(batch_end, _)| *batch_end <= end) {
            self.durable += bytes;
        }
        if self.in_flight.is_empty() && self.in_flight.capacity() > 64 {
            self.in_flight = VecDeque::new();
        }
        while let Some((_, began)) = self.markers.pop_front_if(|(marker_end, _)| *marker_end <= end) {
            self.undecided.remove(&began);
        }
        let undecided = self.undecided.first_key_value().map_or(u64::MAX, |(_, position)| *position);
        self.stable = self.durable.min(undecided);
        Readable { durable: self.durable - before.0, stable: self.stable.saturating_sub(before.1) }
    }

    /// First offset of the oldest undecided transaction.
    pub(crate) fn first_undecided(&self) -> Option<i64> {
        self.undecided.first_key_value().map(|(first, _)| *first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readable(durable: u64, stable: u64) -> Readable {
        Readable { durable, stable }
    }

    #[test]
    fn a_marker_makes_everything_since_the_first_record_stable_once_it_is_durable() {
        let mut progress = Progress::default();
        progress.appending((0, 1), 100, TransactionStep::None);
        progress.appending((1, 3), 1_000, TransactionStep::Begin);
        progress.appending((3, 4), 10, TransactionStep::None);
        assert_eq!(progress.first_undecided(), Some(1));
        assert_eq!(progress.committed(4), readable(1_110, 100));
        progress.appending((4, 5), 78, TransactionStep::End(1));
        assert_eq!(progress.first_undecided(), Some(1), "the marker may be lost");
        assert_eq!(progress.committed(5), readable(78, 1_088));
        assert_eq!(progress.first_undecided(), None);
    }

    #[test]
    fn the_oldest_open_transaction_keeps_later_ones_unstable() {
        let mut progress = Progress::default();
        progress.appending((0, 1), 100, TransactionStep::Begin);
        progress.appending((1, 2), 100, TransactionStep::Begin);
        progress.appending((2, 3), 78, TransactionStep::End(1));
        assert_eq!(progress.committed(3), readable(278, 0));
        assert_eq!(progress.first_undecided(), Some(0));
        progress.appending((3, 4), 78, TransactionStep::End(0));
        assert_eq!(progress.committed(4), readable(78, 356));
    }

    #[test]
    fn a_rejected_append_leaves_the_transaction_state_unchanged() {
        let mut progress = Progress::default();
        progress.appending((0, 1), 100, TransactionStep::Begin);
        progress.refused(0, TransactionStep::Begin);
        assert_eq!(progress.first_undecided(), None);
        progress.appending((0, 1), 100, TransactionStep::Begin);
        progress.appending((1, 2), 78, TransactionStep::End(0));
        progress.refused(1, TransactionStep::End(0));
        assert_eq!(progress.committed(1), readable(100, 0));
        assert_eq!(progress.first_undecided(), Some(0));
    }

    #[test]
    fn the_end_of_a_transaction_from_before_the_opening_wakes_every_fetch() {
        let mut progress = Progress::default();
        progress.restore(7);
        progress.appending((9, 10), 78, TransactionStep::End(7));
        let Readable { durable, stable } = progress.committed(10);
        assert!(durable == 78 && stable > u64::from(u32::MAX));
    }
}
