//! Whether this process reaches a store, judged by the requests that it sends anyway, or by a test.

use tokio::time::Instant;

use crate::error::StoreError;
use crate::metrics::Operation;
use crate::retry::{Call, RetryPolicy};
use crate::store::Store;

/// More than a jumbo frame. A smaller transfer also succeeds on a link with a wrong MTU.
pub const LARGE_BYTES: u64 = 10 << 10;

/// The recent transfers between this process and a store.
#[derive(Clone, Copy, Debug, Default)]
pub struct Contact {
    transferred_at: Option<Instant>,
    /// The start of the first read since the last successful one. It has failed, or is still in progress.
    waiting_since: Option<Instant>,
    /// Whether one of these reads is large. The success of a small read then proves nothing.
    awaits_large_read: bool,
}

impl Contact {
    /// When a large read or write last succeeded.
    pub fn transferred_at(&self) -> Option<Instant> {
        self.transferred_at
    }

    /// Since when reads have been attempted without success.
    pub fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since
    }

    pub(crate) fn began(&mut self, operation: Operation, bytes: u64) {
        if operation == Operation::Get {
            self.waiting_since.get_or_insert_with(Instant::now);
            self.awaits_large_read |= bytes >= LARGE_BYTES;
        }
    }

    pub(crate) fn succeeded(&mut self, operation: Operation, bytes: u64) {
        let is_large = bytes >= LARGE_BYTES;
        if is_large {
            self.transferred_at = Some(Instant::now());
        }
        if operation == Operation::Get && (is_large || !self.awaits_large_read) {
            self.end_wait();
        }
    }

    fn end_wait(&mut self) {
        self.waiting_since = None;
        self.awaits_large_read = false;
    }
}

impl Store {
    /// The recent transfers, which show without a request whether the store can be reached.
    pub fn contact(&self) -> Contact {
        *self.inner.attempts.metrics.contact.lock()
    }

    /// Reads the first `bytes` of an object, or all of it, in one request. A success ends the [wait](Contact::waiting_since).
    ///
    /// # Errors
    /// As [`get_once`](Self::get_once).
    #[aquifer_runtime::boxed]
    pub async fn test_read(&self, key: &str, bytes: Option<u64>) -> Result<(), StoreError> {
        let inner = &self.inner;
        let call =
            Call { operation: Operation::Get, key, bytes: bytes.unwrap_or(0), repeat: RetryPolicy::Never };
        inner.attempts.run(call, |_| inner.backend.read(key, bytes.map(|bytes| 0..bytes))).await?;
        inner.attempts.metrics.contact.lock().end_wait();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_read_ends_the_wait_for_a_large_read() {
        let mut contact = Contact::default();
        contact.began(Operation::Get, 100);
        contact.succeeded(Operation::Get, 100);
        assert_eq!((contact.waiting_since(), contact.transferred_at()), (None, None));

        contact.began(Operation::Get, LARGE_BYTES);
        contact.succeeded(Operation::Get, 100);
        contact.succeeded(Operation::PutNew, LARGE_BYTES);
        assert!(contact.waiting_since().is_some() && contact.transferred_at().is_some());
        contact.succeeded(Operation::Get, LARGE_BYTES);
        assert_eq!(contact.waiting_since(), None);
    }
}
