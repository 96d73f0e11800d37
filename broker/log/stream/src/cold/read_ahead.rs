//! Recognises sequential readers of a stream, and decides how far ahead of them to read. Pure.

use aquifer_tier::cold::{NARROWEST_WINDOW, WIDEST_WINDOW};

/// The maximum number of sequential readers tracked per stream. Above it, the least recent readers are
/// treated as new.
const CURSORS: usize = 8;

/// The readers of a stream's objects, most recent last.
#[derive(Debug, Default)]
pub(crate) struct ReadAhead {
    cursors: Vec<Cursor>,
    /// The offset and the size of the last batch that did not fit into a read.
    pub(super) oversized: Option<(u64, usize)>,
}

#[derive(Debug, Clone, Copy)]
struct Cursor {
    /// Where the last read began.
    offset: u64,
    /// The offset at which a sequential reader continues.
    next: u64,
    window: u64,
}

impl ReadAhead {
    /// How many bytes to fetch for a read at `offset`, and whether it continues an earlier read.
    pub(crate) fn window(&self, offset: u64) -> (u64, bool) {
        match self.continued_by(offset) {
            Some(at) => (self.cursors[at].window, true),
            None => (NARROWEST_WINDOW, false),
        }
    }

    /// Records that a read at `offset` returned the batches up to `next`.
    pub(crate) fn note(&mut self, offset: u64, next: u64) {
        let window = match self.continued_by(offset) {
            Some(at) => (self.cursors.remove(at).window * 2).min(WIDEST_WINDOW),
            None => NARROWEST_WINDOW,
        };
        if self.cursors.len() == CURSORS {
            self.cursors.remove(0);
        }
        self.cursors.push(Cursor { offset, next, window });
    }

    /// The cursor that a read at `offset` continues. A share group often uses only the first part of a read, and continues inside it.
    fn continued_by(&self, offset: u64) -> Option<usize> {
        let inside = || self.cursors.iter().position(|cursor| cursor.offset < offset && offset < cursor.next);
        self.cursors.iter().position(|cursor| cursor.next == offset).or_else(inside)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_grows_with_sequential_reads() {
        let mut readers = ReadAhead::default();
        assert_eq!(readers.window(0), (NARROWEST_WINDOW, false));
        for (offset, window) in [(0, 1 << 20), (10, 2 << 20), (20, 4 << 20), (30, 4 << 20)] {
            readers.note(offset, offset + 10);
            assert_eq!(readers.window(offset + 10), (window, true));
        }
    }

    #[test]
    fn a_reader_that_continues_inside_its_last_read_is_sequential() {
        let mut readers = ReadAhead::default();
        readers.note(0, 10);
        readers.note(7, 17);
        assert_eq!(readers.window(14), (2 << 20, true));
        assert_eq!(readers.window(7), (NARROWEST_WINDOW, false));
    }

    #[test]
    fn several_readers_are_remembered_and_the_least_recent_one_is_forgotten() {
        let mut readers = ReadAhead::default();
        readers.note(0, 10);
        readers.note(10, 20);
        for reader in 1..CURSORS as u64 {
            readers.note(reader * 1000, reader * 1000 + 5);
        }
        assert_eq!(readers.window(20), (2 << 20, true));
        readers.note(90_000, 90_001);
        assert_eq!(readers.window(20), (NARROWEST_WINDOW, false));
    }
}
