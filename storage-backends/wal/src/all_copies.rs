//! Records that wait for every copy, in a segment that commits other records with fewer acknowledgements.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::Lsn;

/// The part of the log that every copy must acknowledge.
#[derive(Debug, Default)]
pub(crate) struct AllCopies {
    /// The appends in progress. The writer can receive a record before its LSN is known here.
    appending: AtomicU64,
    end: AtomicU64,
}

impl AllCopies {
    /// Extends the part to the record that `append` adds.
    pub(crate) fn include<E>(&self, append: impl FnOnce() -> Result<Lsn, E>) -> Result<Lsn, E> {
        self.appending.fetch_add(1, Ordering::SeqCst);
        let appended = append().inspect(|lsn| _ = self.end.fetch_max(lsn.0 + 1, Ordering::SeqCst));
        self.appending.fetch_sub(1, Ordering::SeqCst);
        appended
    }

    /// Whether a record from `lsn` on may belong to the part.
    pub(crate) fn reaches(&self, lsn: u64) -> bool {
        self.appending.load(Ordering::SeqCst) > 0 || self.end.load(Ordering::SeqCst) > lsn
    }
}
