//! The memory and the threads for converting the message formats of old clients.
//!
//! They are separate from the budgets of other requests, so a current client never queues behind a conversion.

use std::collections::VecDeque;

use aquifer_record::Decompressors;
use aquifer_record::legacy::Magic;
use aquifer_types::StreamId;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::budget::Budget;

/// Uncompressed records up to this size are converted on the connection's thread, which is faster than handing them to another one.
pub(crate) const INLINE_BYTES: usize = 64 << 10;

/// The maximum number of entries in the [`RemainderCache`], which is searched linearly.
const MAX_REMAINDERS: usize = 1024;

/// The resources of all conversions on this broker.
#[derive(Debug)]
pub(crate) struct Conversions {
    /// Working memory for converting produced message sets.
    pub(crate) produced: Budget,
    /// Converted messages that are not sent yet.
    pub(crate) fetched: Budget,
    pub(crate) remainders: RemainderCache,
    pub(crate) decompressors: Decompressors,
    /// One unit for each conversion that may run at a time.
    pub(crate) threads: Budget,
}

impl Conversions {
    /// Each of the three kinds of memory is limited to a quarter of `fetch_memory_bytes`.
    pub(crate) fn new(fetch_memory_bytes: usize) -> Self {
        let share = fetch_memory_bytes / 4;
        let processors = aquifer_runtime::threads_per_pool();
        Self {
            produced: Budget::new(share),
            fetched: Budget::new(share),
            remainders: RemainderCache { max_bytes: share, entries: Mutex::default() },
            decompressors: Decompressors::default(),
            threads: Budget::new((processors / 2).max(2)),
        }
    }
}

/// The position at which an old consumer continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchPosition {
    pub(crate) stream: StreamId,
    pub(crate) leader_epoch: i32,
    pub(crate) magic: Magic,
    pub(crate) offset: i64,
}

/// Converted messages that did not fit into a response.
#[derive(Debug)]
pub(crate) struct Remainder {
    pub(crate) messages: Bytes,
    /// The size of the allocation that `messages` is a part of.
    pub(crate) allocated_bytes: usize,
}

/// Keeps remainders for the next fetch, so that a consumer with a small fetch size does not have a large batch decompressed for each
/// fetch. The oldest entries are evicted first.
#[derive(Debug)]
pub(crate) struct RemainderCache {
    max_bytes: usize,
    entries: Mutex<VecDeque<(FetchPosition, Remainder)>>,
}

impl RemainderCache {
    /// Removes and returns the messages from `position` on.
    pub(crate) fn take(&self, position: FetchPosition) -> Option<Remainder> {
        let mut entries = self.entries.lock();
        let index = entries.iter().rposition(|(known, _)| *known == position)?;
        entries.remove(index).map(|(_, remainder)| remainder)
    }

    pub(crate) fn put(&self, position: FetchPosition, remainder: Remainder) {
        if remainder.allocated_bytes > self.max_bytes {
            return;
        }
        let mut entries = self.entries.lock();
        entries.push_back((position, remainder));
        let mut bytes: usize = entries.iter().map(|(_, entry)| entry.allocated_bytes).sum();
        while (bytes > self.max_bytes || entries.len() > MAX_REMAINDERS)
            && let Some((_, evicted)) = entries.pop_front()
        {
            bytes -= evicted.allocated_bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remainders_are_taken_once_and_the_oldest_are_evicted() {
        let cache = Conversions::new(400).remainders;
        let at = |offset| FetchPosition { stream: StreamId(1), leader_epoch: 0, magic: Magic::V1, offset };
        for (offset, allocated_bytes) in [(1, 40), (2, 40), (3, 40), (4, 101)] {
            cache.put(at(offset), Remainder { messages: Bytes::new(), allocated_bytes });
        }
        assert!(cache.take(FetchPosition { magic: Magic::V0, ..at(2) }).is_none());
        let found = [1, 2, 2, 3, 4].map(|offset| cache.take(at(offset)).is_some());
        assert_eq!(found, [false, true, false, true, false]);
    }
}
