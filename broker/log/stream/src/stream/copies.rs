//! The number of WAL copies that a stream's records have.

use std::ops::RangeInclusive;

use aquifer_runtime::boxed;

use super::{Lsn, Stream};

impl Stream {
    /// Number of copies of the WAL's present segment, the one on this broker's disk included. 0 while too few brokers can mirror.
    pub fn copies(&self) -> i32 {
        self.0.shared.segments.copies()
    }

    /// The value of [`copies`](Self::copies) after the loss of one copy that cannot be replaced.
    pub fn copies_after_loss(&self) -> i32 {
        let remaining = self.copies() - 1;
        if remaining >= self.0.shared.segments.limits.required { remaining } else { 0 }
    }

    /// Limits `wanted` to the copies that the WAL's mode provides. Returns `None` if every commit has that many.
    pub fn uncertain_copies(&self, wanted: i32) -> Option<i32> {
        let limits = self.0.shared.segments.limits;
        Some(wanted.min(limits.most)).filter(|wanted| *wanted > limits.least)
    }

    /// Runs an append whose commit must wait for `wanted` copies, as far as its segment has them.
    ///
    /// # Errors
    /// The error of `append`.
    pub fn with_copies<E>(&self, wanted: i32, append: impl FnOnce() -> Result<Lsn, E>) -> Result<Lsn, E> {
        let shared = &self.0.shared;
        if wanted > shared.segments.limits.awaited { shared.wal.with_all_copies(append) } else { append() }
    }

    /// Whether these committed records are in segments with `wanted` copies.
    pub fn has_copies(&self, records: &RangeInclusive<Lsn>, wanted: i32) -> bool {
        self.0.shared.segments.copies_of(records) >= wanted
    }

    /// Waits until those of the records that were committed with fewer than `wanted` copies are offloaded. A new mirror never
    /// receives them.
    ///
    /// # Errors
    /// The number of copies of the present segment, if it has too few as well.
    #[boxed]
    pub async fn regain_copies(&self, records: RangeInclusive<Lsn>, wanted: i32) -> Result<(), i32> {
        let shared = &self.0.shared;
        let mut is_requested = false;
        loop {
            let changed = shared.segments.changed.notified();
            if self.has_copies(&records, wanted) {
                return Ok(());
            }
            let copies = self.copies();
            if copies < wanted {
                return Err(copies);
            }
            if !std::mem::replace(&mut is_requested, true) {
                shared.signals.request_flush();
            }
            shared.context.stop.run_until_cancelled(changed).await.ok_or(0)?;
        }
    }
}
