use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::shared::{REFUSE_PERCENT, Shared};

/// Space in the WAL that is reserved for the appends of one request. Drop it when they are done.
///
/// A producer's retry of a rejected batch arrives after its later batches. A request therefore waits until
/// the WAL has space for all of its batches, instead of being partly rejected.
#[derive(Debug)]
pub struct Reservation {
    shared: Arc<Shared>,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn new(shared: &Arc<Shared>, bytes: u64) -> Option<Self> {
        let gauges = &shared.gauges;
        let others = gauges.reserved_bytes.fetch_add(bytes, Ordering::AcqRel);
        let reserved = others + bytes;
        // While nothing else waits for the store, a request may exceed the limit. Otherwise a large one would wait for ever.
        let alone = others + gauges.unoffloaded_bytes.load(Ordering::Relaxed) == 0;
        let percent = shared.pressure_percent(if alone { 0 } else { reserved });
        if percent < REFUSE_PERCENT && !shared.is_blocked_by_merging() && shared.wal.reserve(bytes) {
            return Some(Self { shared: Arc::clone(shared), bytes });
        }
        gauges.reserved_bytes.fetch_sub(bytes, Ordering::AcqRel);
        None
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // The appends were counted before, so that their bytes are never missing from the sum.
        self.shared.gauges.reserved_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
        self.shared.wal.release(self.bytes);
    }
}
