//! Remembers that a store rejects writes, and decides whether the store is full.
//!
//! Many stores and proxies do not report a lack of space: they respond with 403 or 502, or close the connection. A store therefore also
//! counts as full if it keeps rejecting writes while it serves reads and deletions.
//!
//! The evidence is a *series* of rejections. It changes as follows:
//!
//! | Event | Effect on the series |
//! |---|---|
//! | A write fails in a way that a lack of space would explain. | It begins or continues. |
//! | A write fails in another way, or the test of reads and deletions fails. | It ends at the second such sign of an outage within a minute. |
//! | The test has first passed `patience` before the latest rejection. | The store counts as full. |
//! | An object is written, and no larger one was rejected within a minute. | It ends. |
//! | The caller [rules out](Store::rule_out_full) a full store. | It ends. |
//! | No write is rejected for a minute. | It ends. |

use std::time::Duration;

use futures::future::BoxFuture;
use tokio::time::Instant;
use tracing::warn;

use crate::error::{AttemptError, ErrorKind, StoreError};
use crate::metrics::Operation;
use crate::probe::SCRATCH_KEY;
use crate::retry::{Call, RetryPolicy};
use crate::store::Store;

/// A failed writer retries within seconds, so this long without a retry means that nothing is left to write.
const REFUSAL_LASTS: Duration = Duration::from_secs(60);
/// A full store may still accept tiny objects.
const TEST_BYTES: usize = 1 << 20;

/// The failed writes of a store.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The number of attempts that have failed.
    attempts: u64,
    /// The time and the error of the last write, if it failed.
    last: Option<(Instant, StoreError)>,
    /// The time and the error of the last failed attempt of any request since the last successful write.
    last_attempt: Option<(Instant, StoreError)>,
    series: Option<Series>,
}

/// Consecutive rejections that a lack of space would explain.
#[derive(Debug)]
struct Series {
    latest: Instant,
    /// The time and the size of the last rejected object. A full store may still accept smaller objects.
    rejected: Option<(Instant, u64)>,
    /// The time of the last failure that indicates an outage instead.
    doubted: Option<Instant>,
    /// The time of the first successful test of reads and deletions.
    responsive_since: Option<Instant>,
    is_full: bool,
}

impl Refusals {
    pub(crate) fn attempt_failed(&mut self, failure: &AttemptError) {
        self.attempts += 1;
        if !failure.may_be_full() {
            self.doubt();
        } else if let Some(series) = self.series() {
            series.latest = Instant::now();
        } else {
            self.series = Some(Series {
                latest: Instant::now(),
                rejected: None,
                doubted: None,
                responsive_since: None,
                is_full: false,
            });
        }
    }

    pub(crate) fn note_failure(&mut self, error: StoreError) {
        let is_answer = matches!(error.kind, ErrorKind::NotFound | ErrorKind::AlreadyExists);
        // While too few DataNodes are left for writes, some reads fail too.
        let concerns_one_object = error.operation == Operation::Get && !error.is_rejection();
        if !is_answer && !concerns_one_object {
            self.last_attempt = Some((Instant::now(), error));
        }
    }

    /// Ends the series unless this sign of an outage is an isolated one, which a full store can show too.
    fn doubt(&mut self) {
        let Some(series) = &mut self.series else { return };
        let is_repeated = series.doubted.is_some_and(is_recent);
        series.doubted = Some(Instant::now());
        if is_repeated {
            self.series = None;
        }
    }

    /// Ends the series, unless the object is smaller than one that was rejected recently.
    fn write_succeeded(&mut self, bytes: u64) {
        self.last = None;
        self.last_attempt = None;
        let rejected = self.series.as_ref().and_then(|series| series.rejected);
        let is_inconclusive = rejected.is_some_and(|(at, size)| is_recent(at) && bytes < size);
        if !is_inconclusive {
            self.series = None;
        }
    }

    fn is_presumed_full(&mut self) -> bool {
        self.series().is_some_and(|series| series.is_full)
    }

    fn series(&mut self) -> Option<&mut Series> {
        self.series.as_mut().filter(|series| is_recent(series.latest))
    }
}

fn is_recent(at: Instant) -> bool {
    at.elapsed() < REFUSAL_LASTS
}

impl Store {
    /// The error of the most recent write, if it failed. A store can reject writes while other requests succeed. The kind is
    /// [`ErrorKind::Full`] if the store has reported that, or if [`examine_refusal`](Self::examine_refusal) has concluded it.
    pub fn refusal(&self) -> Option<StoreError> {
        let mut refusals = self.inner.attempts.refusals.lock();
        let (at, mut error) = refusals.last.clone()?;
        if !is_recent(at) {
            return None;
        }
        let is_reported_full = error.kind == ErrorKind::Full;
        if !is_reported_full && refusals.is_presumed_full() {
            error.kind = ErrorKind::Full;
            error.detail.insert_str(0, "presumably, because only writes fail: ");
        }
        Some(error)
    }

    /// Whether [`examine_refusal`](Self::examine_refusal) has concluded that the store is full, although the store does not report that.
    pub fn is_presumed_full(&self) -> bool {
        self.inner.attempts.refusals.lock().is_presumed_full()
    }

    /// The error of the most recent failed attempt, if that was a [rejection](StoreError::is_rejection) and no write has succeeded since.
    /// Unlike a [`refusal`](Self::refusal), it is known while the request is still being retried.
    pub fn rejection(&self) -> Option<StoreError> {
        let (at, error) = self.inner.attempts.refusals.lock().last_attempt.clone()?;
        (is_recent(at) && error.is_rejection()).then_some(error)
    }

    /// The number of attempts to write that have failed since the store was opened. Background uploads do not count.
    pub fn failed_writes(&self) -> u64 {
        self.inner.attempts.refusals.lock().attempts
    }

    /// While writes are rejected, tests a deletion and a read of the small object `existing`. Call it periodically: the store counts
    /// as full once it has passed these tests and rejected writes for `patience`.
    pub fn examine_refusal<'a>(&'a self, existing: &'a str, patience: Duration) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let attempts = &self.inner.attempts;
            if attempts.refusals.lock().series().is_none() {
                return;
            }
            let is_responsive = self.get_once(existing).await.is_ok() && self.accepts_deletions().await;
            let refusal = self.refusal();
            let mut refusals = attempts.refusals.lock();
            if !is_responsive {
                return refusals.doubt();
            }
            let Some(series) = refusals.series() else { return };
            let responsive_since = *series.responsive_since.get_or_insert_with(Instant::now);
            let Some(error) = refusal else { return };
            // A store that has just recovered from an outage passes the tests before a write is retried.
            let has_kept_rejecting = series.latest >= responsive_since + patience;
            let is_known_full = error.kind == ErrorKind::Full;
            if has_kept_rejecting && !is_known_full {
                series.is_full = true;
                warn!(
                    %error,
                    "the object store keeps rejecting writes although reads and deletions work, so it is treated as full"
                );
            }
        })
    }

    /// Tests one deletion, of a key that holds no data.
    pub async fn accepts_deletions(&self) -> bool {
        let key = SCRATCH_KEY;
        let call = Call { operation: Operation::Delete, key, bytes: 0, repeat: RetryPolicy::Never };
        self.inner.attempts.run(call, |_| self.inner.backend.delete(key)).await.is_ok()
    }

    /// Writes and deletes an object, so that a process with nothing else to write learns of a [`refusal`](Self::refusal).
    pub async fn test_write(&self) {
        let written = self.put_new(SCRATCH_KEY, vec![vec![0; TEST_BYTES].into()]).await;
        let exists = written.err().is_none_or(|error| error.kind == ErrorKind::AlreadyExists);
        if exists {
            // The next test deletes an object that remains.
            let _ = self.delete(SCRATCH_KEY).await;
        }
    }

    /// Discards the evidence for a full store, because the rejections may affect only this process.
    pub fn rule_out_full(&self) {
        self.inner.attempts.refusals.lock().series = None;
    }

    /// Records the result of writing an object of `bytes` bytes.
    pub(crate) fn noted(&self, written: Result<(), StoreError>, bytes: u64) -> Result<(), StoreError> {
        let mut refusals = self.inner.attempts.refusals.lock();
        match &written {
            Ok(()) => refusals.write_succeeded(bytes),
            // An existing key does not show whether the store accepts writes.
            Err(error) if error.kind == ErrorKind::AlreadyExists => {}
            Err(error) => {
                refusals.last = Some((Instant::now(), error.clone()));
                if let Some(series) = refusals.series() {
                    series.rejected = Some((Instant::now(), bytes));
                }
            }
        }
        written
    }
}

#[cfg(test)]
mod tests {
    use aquifer_runtime::{Clock, Random};

    use super::*;
    use crate::{SimulatedStore, StoreFaults, StoreOptions};

    const PATIENCE: Duration = Duration::from_secs(30);

    async fn site() -> (SimulatedStore, Store) {
        let (clock, _) = Clock::simulated(0);
        let backend = SimulatedStore::new(1, StoreFaults::default(), clock.clone());
        let (store, _) = backend.attach(&StoreOptions::default(), clock, Random::seeded(1));
        store.put_new("marker", Vec::new()).await.expect("written");
        (backend, store)
    }

    /// Lets a write of 100 bytes fail, examines the store, and returns the kind of its refusal.
    async fn reject(store: &Store, failure: &AttemptError) -> Option<ErrorKind> {
        tokio::time::sleep(PATIENCE / 2).await;
        let call = Call { operation: Operation::PutNew, key: "a", bytes: 0, repeat: RetryPolicy::Never };
        let _ = store.noted(store.inner.attempts.run(call, |_| async { Err(failure.clone()) }).await, 100);
        store.examine_refusal("marker", PATIENCE).await;
        store.refusal().map(|refusal| refusal.kind)
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_remembered_until_an_object_is_written_or_the_attempts_end() {
        let (_, store) = site().await;
        let [exists, full] =
            [ErrorKind::AlreadyExists, ErrorKind::Full].map(|kind| AttemptError::none(kind, ""));
        assert_eq!(reject(&store, &exists).await, None);
        assert_eq!(reject(&store, &full).await, Some(ErrorKind::Full));
        assert_eq!(reject(&store, &exists).await, Some(ErrorKind::Full));
        store.put_new("b", Vec::new()).await.expect("written");
        assert!(store.refusal().is_none());
        assert_eq!(reject(&store, &full).await, Some(ErrorKind::Full));
        tokio::time::sleep(REFUSAL_LASTS).await;
        assert!(store.refusal().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_store_is_full_until_it_accepts_an_object_of_the_rejected_size() {
        let (_, store) = site().await;
        let denied = AttemptError::none(ErrorKind::Denied, "");
        for (accepted, expected) in [
            (99, ErrorKind::Denied),
            (99, ErrorKind::Denied),
            (99, ErrorKind::Full),
            (100, ErrorKind::Denied),
        ] {
            let _ = store.noted(Ok(()), accepted);
            assert_eq!(reject(&store, &denied).await, Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_repeated_timeouts_show_that_a_store_is_not_full() {
        let (_, store) = site().await;
        let [denied, timeout] =
            [ErrorKind::Denied, ErrorKind::Timeout].map(|kind| AttemptError::none(kind, ""));
        reject(&store, &denied).await;
        for expected in [ErrorKind::Full, ErrorKind::Denied] {
            reject(&store, &timeout).await;
            assert_eq!(reject(&store, &denied).await, Some(expected));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_rejected_start_of_an_upload_is_a_refusal() {
        let (backend, store) = site().await;
        backend.set_faults(StoreFaults { denied: true, ..StoreFaults::default() });
        assert!(store.background_upload("a", 1).await.is_err() && store.refusal().is_none());
        assert!(store.upload("a", 1).await.is_err() && store.refusal().is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn too_little_redundancy_or_protection_is_a_rejection_and_never_a_full_store() {
        for kind in [ErrorKind::UnderReplicated, ErrorKind::Unprotected] {
            let (_, store) = site().await;
            for _ in 0..10 {
                assert_eq!(reject(&store, &AttemptError::none(kind, "")).await, Some(kind));
                assert_eq!(store.rejection().map(|error| error.kind), Some(kind));
            }
            reject(&store, &AttemptError::none(ErrorKind::Unavailable, "")).await;
            assert!(store.rejection().is_none());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_not_a_full_store_even_when_it_ends() {
        let (healthy, unexplained) = (StoreFaults::default(), AttemptError::none(ErrorKind::Unavailable, ""));
        for (faults, failure) in [
            (StoreFaults { denied: true, ..healthy }, unexplained.clone()),
            (StoreFaults { rejects_deletions: true, ..healthy }, unexplained.clone()),
            (healthy.clone(), unexplained.not_full()),
            (healthy.clone(), AttemptError::unknown(ErrorKind::Timeout, "")),
        ] {
            let (backend, store) = site().await;
            for round in 0..10 {
                backend.set_faults(if round < 8 { faults.clone() } else { healthy.clone() });
                assert_eq!(reject(&store, &failure).await, Some(failure.kind), "{faults:?}");
            }
        }
    }
}
