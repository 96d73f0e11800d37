//! The newest batches of a stream in memory: all that are not offloaded, and some that were offloaded recently.
//!
//! ```text
//!      evicted │ recently offloaded │ being uploaded │ appended since
//!   …──────────┼────────────────────┼────────────────┼───────────────┐
//!            first()            offloaded           cut             end
//!              └────────────── entries ──────────────────────────────┘
//! ```
//!
//! Pure: [`crate::Stream`] guards it with one short lock. A read copies references, never bytes.

use std::collections::VecDeque;

use crate::{Batch, ReadRequest};

/// Memory of an entry beside its payload, rounded up.
const ENTRY_BYTES: u64 = std::mem::size_of::<Entry>() as u64 + 16;

#[derive(Debug)]
struct Entry {
    batch: Batch,
    /// The batch's position in the WAL, which must be retained until the batch is offloaded.
    lsn: u64,
}

impl Entry {
    fn charge(&self) -> u64 {
        charge(&self.batch)
    }
}

/// The memory that a cached batch takes.
pub(crate) fn charge(batch: &Batch) -> u64 {
    batch.payload.len() as u64 + ENTRY_BYTES
}

/// The first batch, and as many of the following ones as fit into `max_bytes` together with it.
pub(crate) fn take_bytes<'a>(batches: impl Iterator<Item = &'a Batch>, max_bytes: usize) -> Vec<Batch> {
    let mut fitting = Vec::new();
    let mut bytes = 0;
    for batch in batches {
        bytes += batch.payload.len();
        if bytes > max_bytes && !fitting.is_empty() {
            break;
        }
        fitting.push(batch.clone());
    }
    fitting
}

/// The cached batches of one stream.
#[derive(Debug)]
pub(crate) struct LogCache {
    entries: VecDeque<Entry>,
    end: u64,
    offloaded: u64,
    cut: u64,
    /// Memory of all entries.
    cached_bytes: u64,
    /// Payload bytes at or after `offloaded`.
    unoffloaded_bytes: u64,
}

/// The result of a read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Lookup {
    /// The batches. Empty if the offset is at the end, or if the first batch is too large.
    Here(Vec<Batch>),
    /// The offset precedes the first cached batch.
    Before,
}

impl LogCache {
    /// Creates an empty cache for a stream that is offloaded up to `end`.
    pub(crate) fn new(end: u64) -> Self {
        LogCache {
            entries: VecDeque::new(),
            end,
            offloaded: end,
            cut: end,
            cached_bytes: 0,
            unoffloaded_bytes: 0,
        }
    }

    /// The first cached offset, or the end if nothing is cached.
    pub(crate) fn first(&self) -> u64 {
        self.entries.front().map_or(self.end, |entry| entry.batch.first)
    }

    /// Offset after the last batch.
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Everything before this offset is in committed objects.
    pub(crate) fn offloaded(&self) -> u64 {
        self.offloaded
    }

    /// Everything before this offset is in objects or belongs to an upload in flight.
    pub(crate) fn cut_end(&self) -> u64 {
        self.cut
    }

    /// Payload bytes that only the WAL and this cache hold.
    pub(crate) fn unoffloaded_bytes(&self) -> u64 {
        self.unoffloaded_bytes
    }

    /// Appends a batch, which must continue the stream. Returns the memory it takes.
    pub(crate) fn push(&mut self, batch: Batch, lsn: u64) -> u64 {
        assert!(batch.first == self.end && batch.first < batch.end, "appends are contiguous");
        self.end = batch.end;
        self.unoffloaded_bytes += batch.payload.len() as u64;
        let entry = Entry { batch, lsn };
        let charge = entry.charge();
        self.cached_bytes += charge;
        self.entries.push_back(entry);
        charge
    }

    fn position(&self, offset: u64) -> usize {
        self.entries.partition_point(|entry| entry.batch.end <= offset)
    }

    /// The batches from the one that contains `request.offset` on. They end at or before `limit`.
    pub(crate) fn read(&self, request: &ReadRequest, limit: u64) -> Lookup {
        if request.offset < self.first() {
            return Lookup::Before;
        }
        let mut found = Vec::new();
        let mut room = request.max_bytes;
        for entry in self.entries.range(self.position(request.offset)..) {
            let size = entry.batch.payload.len();
            let forced = found.is_empty() && request.min_one_batch;
            if entry.batch.end > limit || (size > room && !forced) {
                break;
            }
            room = room.saturating_sub(size);
            found.push(entry.batch.clone());
            if room == 0 {
                break;
            }
        }
        Lookup::Here(found)
    }

    /// Returns the cached batches, starting with the batch that contains `offset`. Returns `None` if `offset`
    /// precedes the cache.
    pub(crate) fn batches_from(&self, offset: u64) -> Option<impl Iterator<Item = &Batch>> {
        (offset >= self.first())
            .then(|| self.entries.range(self.position(offset)..).map(|entry| &entry.batch))
    }

    /// About `max_bytes` of the offloaded batches that end after `offset`.
    pub(crate) fn offloaded_from(&self, offset: u64, max_bytes: usize) -> Vec<Batch> {
        let batches = self.entries.range(self.position(offset)..).map(|entry| &entry.batch);
        take_bytes(batches.take_while(|batch| batch.end <= self.offloaded), max_bytes)
    }

    /// All batches that are not offloaded, also those that are being uploaded.
    pub(crate) fn unoffloaded(&self) -> Vec<Batch> {
        self.entries.range(self.position(self.offloaded)..).map(|entry| entry.batch.clone()).collect()
    }

    /// Assigns the batches up to `to` to an upload. They stay cached. `to` must be the end of a batch.
    pub(crate) fn cut(&mut self, to: u64) -> Vec<Batch> {
        assert!(self.cut <= to && to <= self.end, "a cut lies between the last one and the end");
        let span = self.position(self.cut)..self.position(to);
        let taken: Vec<Batch> = self.entries.range(span).map(|entry| entry.batch.clone()).collect();
        let reached = taken.last().map_or(self.cut, |batch| batch.end);
        assert_eq!(reached, to, "a checkpoint lies between two batches");
        self.cut = to;
        taken
    }

    /// Cancels the cuts after `to`, which is the end of an earlier cut.
    pub(crate) fn cancel_cut(&mut self, to: u64) {
        assert!(self.offloaded <= to && to <= self.cut, "only a cut can be cancelled");
        self.cut = to;
    }

    /// Records that the batches before `to` are in committed objects. Returns the payload bytes that the WAL
    /// no longer has to keep.
    pub(crate) fn offload(&mut self, to: u64) -> u64 {
        assert!(self.offloaded <= to && to <= self.cut, "only batches of a cut are offloaded");
        let span = self.position(self.offloaded)..self.position(to);
        let bytes = self.entries.range(span).map(|entry| entry.batch.payload.len() as u64).sum();
        self.offloaded = to;
        self.unoffloaded_bytes -= bytes;
        self.check_invariants();
        bytes
    }

    /// Evicts the oldest offloaded batches that end at or before `to`, until `wanted` bytes are freed.
    /// Returns the freed bytes.
    pub(crate) fn evict(&mut self, to: u64, wanted: u64) -> u64 {
        let to = to.min(self.offloaded);
        let mut freed = 0;
        while freed < wanted && self.entries.front().is_some_and(|entry| entry.batch.end <= to) {
            let entry = self.entries.pop_front().expect("checked above");
            freed += entry.charge();
        }
        self.cached_bytes -= freed;
        if self.entries.capacity() > 32 && self.entries.len() * 4 < self.entries.capacity() {
            self.entries.shrink_to(self.entries.len() * 2);
        }
        self.check_invariants();
        freed
    }

    fn check_invariants(&self) {
        debug_assert!(self.first() <= self.offloaded, "a batch stays cached until it is offloaded");
        debug_assert!(self.offloaded <= self.cut && self.cut <= self.end, "offloaded <= cut <= end");
        debug_assert!(
            self.offloaded < self.end || self.unoffloaded_bytes == 0,
            "no offloaded byte is counted"
        );
        debug_assert_eq!(self.entries.is_empty(), self.cached_bytes == 0, "the size follows the entries");
    }

    /// The LSN of the oldest batch that is not offloaded.
    pub(crate) fn oldest_unoffloaded_lsn(&self) -> Option<u64> {
        self.entries.get(self.position(self.offloaded)).map(|entry| entry.lsn)
    }

    /// Drops all batches of a deleted stream. Returns the freed memory, the bytes that were not offloaded,
    /// and the bytes that were not cut.
    pub(crate) fn clear(&mut self) -> (u64, u64, u64) {
        let uncut =
            self.entries.range(self.position(self.cut)..).map(|entry| entry.batch.payload.len() as u64).sum();
        let freed = (self.cached_bytes, self.unoffloaded_bytes, uncut);
        self.entries = VecDeque::new();
        (self.cached_bytes, self.unoffloaded_bytes) = (0, 0);
        (self.offloaded, self.cut) = (self.end, self.end);
        freed
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;

    fn batch(first: u64, records: u64, size: usize) -> Batch {
        let payload = Bytes::from(vec![first as u8; size]);
        Batch {
            first,
            end: first + records,
            records: records as u32,
            max_timestamp_ms: 0,
            payload: payload.into(),
        }
    }

    #[derive(Debug, Clone)]
    enum Step {
        Push(u64, usize),
        Cut,
        CancelCut,
        Offload,
        Evict(u64),
        Read { share: u64, max_bytes: usize, limit_share: u64 },
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            4 => (1_u64..20, 0_usize..500).prop_map(|(records, size)| Step::Push(records, size)),
            1 => Just(Step::Cut),
            1 => Just(Step::CancelCut),
            1 => Just(Step::Offload),
            1 => (0_u64..2_000).prop_map(Step::Evict),
            3 => (0_u64..=100, 0_usize..1_500, 0_u64..=100)
                .prop_map(|(share, max_bytes, limit_share)| Step::Read { share, max_bytes, limit_share }),
        ]
    }

    proptest! {
        #[test]
        fn a_cache_is_the_end_of_a_list(from in 0_u64..1_000, steps in prop::collection::vec(step(), 1..60)) {
            let mut cache = LogCache::new(from);
            let mut list: Vec<Batch> = Vec::new();
            let (mut cut, mut offloaded) = (from, from);
            for (lsn, step) in steps.into_iter().enumerate() {
                match step {
                    Step::Push(records, size) => {
                        let batch = batch(cache.end(), records, size);
                        list.push(batch.clone());
                        cache.push(batch, lsn as u64);
                    }
                    Step::Cut => {
                        let taken = cache.cut(cache.end());
                        let expected: Vec<_> = list.iter().filter(|b| b.first >= cut).cloned().collect();
                        prop_assert_eq!(taken, expected);
                        cut = cache.end();
                    }
                    Step::CancelCut => {
                        cache.cancel_cut(offloaded);
                        cut = offloaded;
                    }
                    Step::Offload => {
                        let bytes = cache.offload(cut);
                        let moved = list.iter().filter(|b| b.first >= offloaded && b.end <= cut);
                        prop_assert_eq!(bytes, moved.map(|b| b.payload.len() as u64).sum::<u64>());
                        offloaded = cut;
                    }
                    Step::Evict(wanted) => {
                        let before = cache.cached_bytes;
                        let freed = cache.evict(u64::MAX, wanted);
                        prop_assert_eq!(cache.cached_bytes, before - freed);
                        prop_assert!(cache.first() <= offloaded, "only what is offloaded is evicted");
                        prop_assert!(freed >= wanted || cache.first() == offloaded);
                    }
                    Step::Read { share, max_bytes, limit_share } => {
                        let at = |share: u64| from + (cache.end() - from) * share / 100;
                        let (offset, limit) = (at(share), at(limit_share));
                        let request = ReadRequest { max_bytes, ..ReadRequest::new(offset, 0) };
                        if offset < cache.first() {
                            prop_assert_eq!(cache.read(&request, limit), Lookup::Before);
                            continue;
                        }
                        let mut expected: Vec<Batch> = Vec::new();
                        let mut bytes = 0;
                        for batch in list.iter().filter(|b| b.end > offset) {
                            bytes += batch.payload.len();
                            if batch.end > limit || (bytes > max_bytes && !expected.is_empty()) {
                                break;
                            }
                            expected.push(batch.clone());
                        }
                        let Lookup::Here(found) = cache.read(&request, limit) else { panic!("cached") };
                        prop_assert!(expected.starts_with(&found), "{:?} of {:?}", found, expected);
                        prop_assert_eq!(found.is_empty(), expected.is_empty());
                    }
                }
                let tail: Vec<_> = list.iter().filter(|b| b.first >= offloaded).cloned().collect();
                let bytes: u64 = tail.iter().map(|b| b.payload.len() as u64).sum();
                prop_assert_eq!(cache.unoffloaded(), tail);
                prop_assert_eq!(cache.unoffloaded_bytes(), bytes);
            }
        }
    }
}
