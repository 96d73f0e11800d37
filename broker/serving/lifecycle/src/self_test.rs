//! A broker's tests of the object store and of its WAL. Heartbeats carry the results to the active controller, which compares them.

use std::convert::Infallible;
use std::time::Duration;

use aquifer_client::MetadataClient;
use aquifer_controller::TestResult;
use aquifer_heartbeat::Pulse;
use aquifer_image::{Image, ObjectState};
use aquifer_objects::{ErrorKind, LARGE_BYTES, Store, StoreError};
use aquifer_runtime::{OnEnd, TaskGroup};
use aquifer_stream::Streams;
use aquifer_tier::marker::MARKER;
use aquifer_tier::object_key;
use aquifer_types::{ObjectId, Symptom};
use futures::future::join;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// The pause between two tests.
const INTERVAL: Duration = Duration::from_secs(1);
/// The time limit of a read from the store.
const READ_LIMIT: Duration = Duration::from_secs(2);
/// The number of the newest objects among which a test looks for a large one.
const SEARCHED_OBJECTS: usize = 1_000;
/// A WAL fails if a commit has been due for this long, and passes if it has committed records within this time.
const COMMIT_LIMIT: Duration = Duration::from_secs(3);

pub(crate) struct SelfTest {
    pub(crate) streams: Streams,
    pub(crate) metadata: MetadataClient,
    pub(crate) pulse: Pulse,
}

impl SelfTest {
    /// Runs the tests until `tasks` stops.
    pub(crate) fn start(self, tasks: &TaskGroup) {
        let stopping = tasks.stopping().clone();
        tasks.spawn("self-test", OnEnd::Continue, async move {
            stopping.run_until_cancelled(join(self.watch_store(), self.watch_commits())).await;
            // The results would become outdated during a long shutdown.
            self.pulse.report.send_modify(|report| {
                report.store = TestResult::Unknown;
                report.commits = TestResult::Unknown;
            });
            Ok::<_, Infallible>(())
        });
    }

    async fn watch_store(&self) {
        let mut uploading_since = None;
        loop {
            sleep(INTERVAL).await;
            let store = self.streams.stores().current(&self.metadata.image());
            let is_uploading = store.metrics().upload_bytes_in_flight > 0;
            uploading_since = is_uploading.then(|| uploading_since.unwrap_or_else(Instant::now));
            let result = self.test_store(store, uploading_since).await;
            self.pulse.report.send_modify(|report| report.store = result);
        }
    }

    /// | The broker | Result |
    /// |---|---|
    /// | has a reason to doubt the store | That of a read |
    /// | has just transferred data | Passed |
    /// | is asked for a test, because another broker has failed it | That of a read |
    /// | Otherwise | Unknown |
    async fn test_store(&self, store: &Store, uploading_since: Option<Instant>) -> TestResult {
        let image = self.metadata.image();
        let (node, _) = self.streams.registration();
        let contact = store.contact();
        let is_read_late = contact.waiting_since().is_some_and(|since| since.elapsed() >= INTERVAL / 2);
        let has_transferred = contact.transferred_at().is_some_and(|at| at.elapsed() <= INTERVAL);
        let is_upload_late =
            uploading_since.is_some_and(|since| since.elapsed() >= INTERVAL) && !has_transferred;
        let has_doubt = is_read_late
            || is_upload_late
            || self.streams.outage().is_some()
            || image.degraded(node) == Some(Symptom::NoStore);
        if !has_doubt && has_transferred {
            return TestResult::Passed;
        }
        if !has_doubt && !*self.pulse.needs_store_tests.borrow() {
            return TestResult::Unknown;
        }
        let object = large_object(&image);
        drop(image);
        match timeout(READ_LIMIT, read(store, object)).await {
            Ok(Ok(())) => TestResult::Passed,
            Ok(Err(error)) => {
                debug!(%error, "the test of the object store failed");
                TestResult::Failed
            }
            Err(_) => TestResult::Failed,
        }
    }

    async fn watch_commits(&self) {
        let mut committed = self.streams.commit_progress().committed;
        let mut advanced_at = None;
        loop {
            sleep(INTERVAL / 2).await;
            let progress = self.streams.commit_progress();
            if std::mem::replace(&mut committed, progress.committed) != committed {
                advanced_at = Some(Instant::now());
            }
            // A hanging disk has its own time limit, which also reports the disk.
            let waits_for_own_disk = self.streams.wal_disk_writes().pending_since.is_some();
            let result = if advanced_at.is_some_and(|at| at.elapsed() < COMMIT_LIMIT) {
                TestResult::Passed
            } else if progress.overdue >= COMMIT_LIMIT && !waits_for_own_disk {
                TestResult::Failed
            } else {
                TestResult::Unknown
            };
            self.pulse.report.send_modify(|report| report.commits = result);
        }
    }
}

/// A recent object of at least [`LARGE_BYTES`].
fn large_object(image: &Image) -> Option<ObjectId> {
    image.newest_stored().take(SEARCHED_OBJECTS).find(|object| {
        matches!(image.object(*object), Some(ObjectState::Committed { live_bytes, .. }) if *live_bytes >= LARGE_BYTES)
    })
}

/// Reads the beginning of `object`. If there is none, or if the store has lost it, the small marker must do.
async fn read(store: &Store, object: Option<ObjectId>) -> Result<(), StoreError> {
    if let Some(object) = object {
        match store.test_read(&object_key(object), Some(LARGE_BYTES)).await {
            Err(error) if matches!(error.kind, ErrorKind::NotFound | ErrorKind::Truncated) => {}
            result => return result,
        }
    }
    store.test_read(MARKER, None).await
}
