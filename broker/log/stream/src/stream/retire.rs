//! The end of a stream whose topic was deleted with a grace period.

use std::sync::atomic::Ordering;

use super::StreamInner;

impl StreamInner {
    /// Rejects further appends. Returns whether the stream was not retired before.
    pub(crate) fn retire(&self) -> bool {
        let log = self.log.lock();
        let was_retired = self.retired.swap(true, Ordering::AcqRel);
        drop(log);
        self.moved.notify_waiters();
        !was_retired
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.load(Ordering::Acquire)
    }
}
