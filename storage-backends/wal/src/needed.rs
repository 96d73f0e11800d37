use std::collections::HashMap;

use crate::Record;

/// Selects the records that a recovery keeps in memory. All by default. Most records of a log are offloaded, and the log may be larger
/// than the node's memory.
#[derive(Clone, Debug, Default)]
pub struct Needed {
    /// For each stream, the offset from which on its records are needed.
    pub from: HashMap<u64, u64>,
    /// Streams with smaller ids that are not in `from` were deleted.
    pub known_below: u64,
}

impl Needed {
    pub(crate) fn has(&self, record: &Record) -> bool {
        match self.from.get(&record.stream) {
            Some(from) => *from < record.end_offset,
            None => self.known_below <= record.stream,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn every_record_is_needed_unless_it_is_offloaded_or_its_stream_is_deleted() {
        let record =
            |stream, end_offset| Record { stream, first_offset: 0, end_offset, payload: Bytes::new().into() };
        assert!(Needed::default().has(&record(0, 1)));
        let needed = Needed { from: HashMap::from([(3, 10)]), known_below: 5 };
        let has = [(3, 10), (3, 11), (4, 11), (5, 1)].map(|(stream, end)| needed.has(&record(stream, end)));
        assert_eq!(has, [false, true, false, true]);
    }
}
