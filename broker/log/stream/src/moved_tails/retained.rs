//! The former leader's side: the newest batches of the streams that it has handed over, within a memory limit. Pure.

use std::collections::{BTreeMap, VecDeque};

use aquifer_types::StreamId;
use tokio::time::Instant;

use crate::Batch;
use crate::log_cache::{charge, take_bytes};

#[derive(Debug)]
struct Tail {
    /// Contiguous, in offset order.
    batches: VecDeque<Batch>,
    bytes: u64,
    expires: Instant,
}

impl Tail {
    /// Drops the oldest batch for as long as `is_unwanted` holds for it and for the size of the tail. Returns the freed memory.
    fn drop_oldest(&mut self, is_unwanted: impl Fn(&Batch, u64) -> bool) -> u64 {
        let before = self.bytes;
        while let Some(batch) = self.batches.pop_front_if(|batch| is_unwanted(batch, self.bytes)) {
            self.bytes -= charge(&batch);
        }
        self.batches.shrink_to_fit();
        before - self.bytes
    }
}

/// The retained tails of all streams.
#[derive(Debug, Default)]
pub(super) struct RetainedTails {
    tails: BTreeMap<StreamId, Tail>,
    bytes: u64,
    /// The size limit of one tail, once the total has reached its limit.
    share: Option<u64>,
}

impl RetainedTails {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.tails.is_empty()
    }

    /// Replaces the tail of a stream. If the total exceeds `limit`, the longest tails lose their oldest batches.
    pub(super) fn insert(&mut self, stream: StreamId, batches: Vec<Batch>, expires: Instant, limit: u64) {
        let mut tail = Tail { bytes: batches.iter().map(charge).sum(), batches: batches.into(), expires };
        let mut share = self.share.unwrap_or(limit);
        tail.drop_oldest(|_, bytes| bytes > share);
        self.bytes += tail.bytes;
        self.bytes -= self.tails.insert(stream, tail).map_or(0, |old| old.bytes);
        // Halving keeps the number of passes small when thousands of partitions move.
        while self.bytes > limit {
            share /= 2;
            self.share = Some(share);
            for tail in self.tails.values_mut() {
                self.bytes -= tail.drop_oldest(|_, bytes| bytes > share);
            }
        }
    }

    /// About `max_bytes` of the batches that end after `offset`.
    pub(super) fn read(&self, stream: StreamId, offset: u64, max_bytes: usize) -> Vec<Batch> {
        let Some(Tail { batches, .. }) = self.tails.get(&stream) else { return Vec::new() };
        take_bytes(batches.range(batches.partition_point(|batch| batch.end <= offset)..), max_bytes)
    }

    /// Drops the batches that begin before `to`.
    pub(super) fn forget(&mut self, stream: StreamId, to: u64) {
        if let Some(tail) = self.tails.get_mut(&stream) {
            self.bytes -= tail.drop_oldest(|batch, _| batch.first < to);
        }
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.tails.retain(|_, tail| now < tail.expires);
        self.bytes = self.tails.values().map(|tail| tail.bytes).sum();
        self.share = None;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::Bytes;

    use super::*;

    fn batches(count: u64) -> Vec<Batch> {
        let payload = Bytes::from(vec![0; 1_000]);
        let batch = |first| Batch {
            first,
            end: first + 1,
            records: 1,
            max_timestamp_ms: 0,
            payload: payload.clone().into(),
        };
        (0..count).map(batch).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn long_tails_are_shortened_first_and_keep_their_newest_batches() {
        let (mut retained, now, limit) = (RetainedTails::default(), Instant::now(), 100_000);
        let expires = now + Duration::from_secs(1);
        retained.insert(StreamId(0), batches(3), expires, limit);
        for stream in 1..=10 {
            retained.insert(StreamId(stream), batches(200), expires, limit);
            assert!(retained.bytes() <= limit);
        }
        assert_eq!(retained.read(StreamId(0), 0, usize::MAX), batches(3));
        for stream in 1..=10 {
            let kept = retained.read(StreamId(stream), 0, usize::MAX);
            assert!(kept.len() >= 4 && batches(200).ends_with(&kept), "stream {stream}");
        }
        retained.forget(StreamId(0), 2);
        assert_eq!(retained.read(StreamId(0), 0, usize::MAX), batches(3)[2..]);
        retained.expire(expires);
        assert!(retained.is_empty() && retained.bytes() == 0);
    }
}
