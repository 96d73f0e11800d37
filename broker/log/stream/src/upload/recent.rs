//! Counts the recently uploaded records, to which a log cache of automatic size is limited. Pure.

use std::collections::VecDeque;

use tokio::time::Instant;

/// The uploads that have not expired.
#[derive(Default)]
pub(super) struct RecentUploads {
    /// The expiry of each upload, and the memory of its batches.
    uploads: VecDeque<(Instant, u64)>,
    bytes: u64,
}

impl RecentUploads {
    pub(super) fn push(&mut self, bytes: u64, expires: Instant) {
        self.uploads.push_back((expires, bytes));
        self.bytes += bytes;
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.uploads.front().map(|(expires, _)| *expires)
    }

    /// Forgets the expired uploads, and returns the memory of the others.
    pub(super) fn expire(&mut self, now: Instant) -> u64 {
        while let Some((_, bytes)) = self.uploads.pop_front_if(|(expires, _)| *expires <= now) {
            self.bytes -= bytes;
        }
        self.bytes
    }
}
