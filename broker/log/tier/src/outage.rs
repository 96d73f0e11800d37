//! Detects that the object store is unavailable. Uploads go to the spool during an outage.
//!
//! ```text
//!   PUT in progress ── the store fails or does not respond ──> outage: this object and the next ones are spooled
//!         ^                                                       │
//!         └────────── the store has accepted an object ───────────┘
//! ```
//!
//! A slow store causes no outage: producers are throttled to its speed. A false alarm costs some disk writes, and loses no records.

use std::time::Duration;

use aquifer_objects::{ErrorKind, Store};
use futures::TryFutureExt as _;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};

use crate::marker::MARKER;

/// The interval at which the store is probed while a PUT is in flight.
const LOOK: Duration = Duration::from_millis(300);
/// The timeout of a probe. It is short, because a busy WAL fills up to the throttling threshold within
/// seconds.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// A responsive store still counts as unavailable if it has completed no upload for this long.
const UPLOAD_LIMIT: Duration = Duration::from_secs(10);
/// The store also counts as unavailable after this many failed writes since its last completed upload.
const FAILED_WRITES: u64 = 3;
/// The number of objects that are spooled concurrently. Each may need a second copy in memory.
const CONCURRENT_SPOOL_WRITES: usize = 2;

/// The availability of the store, as this broker observes it.
#[derive(Debug)]
pub struct Outage {
    /// When the current outage began.
    since: watch::Sender<Option<Instant>>,
    /// The latest reason for the outage.
    reason: Mutex<String>,
    /// When the store last accepted an object.
    last_upload: Mutex<Instant>,
    pub(crate) parking: Semaphore,
}

impl Outage {
    pub(crate) fn new() -> Self {
        let (last_upload, parking) = (Mutex::new(Instant::now()), Semaphore::new(CONCURRENT_SPOOL_WRITES));
        Self { since: watch::Sender::new(None), reason: Mutex::default(), last_upload, parking }
    }

    /// For how long the store has been unavailable; `None` if it is not.
    pub fn lasts(&self) -> Option<Duration> {
        self.since.borrow().map(|since| since.elapsed())
    }

    /// Why the store is unavailable; `None` if it is not.
    pub fn reason(&self) -> Option<String> {
        self.is_on().then(|| self.reason.lock().clone())
    }

    /// Whether the store is unavailable.
    pub fn is_on(&self) -> bool {
        self.since.borrow().is_some()
    }

    /// Notes that `store` cannot be used. If it rejects requests, its rejection is the better reason.
    pub fn begin(&self, store: &Store, reason: &str) {
        let rejection = store.rejection().map(|error| error.to_string());
        let reason = rejection.as_deref().unwrap_or(reason);
        reason.clone_into(&mut self.reason.lock());
        if !self.since.send_if_modified(|since| since.is_none() && since.replace(Instant::now()).is_none()) {
            return;
        }
        if rejection.is_some() {
            warn!(
                reason,
                "cannot use the object store; new objects are spooled on the brokers' disks until the cause is fixed"
            );
        } else {
            warn!(
                reason,
                "the object store is unavailable; new objects are spooled on the brokers' disks until it is available again"
            );
        }
    }

    /// Records that the store has accepted an object, or that uploads may be tried again.
    pub fn end(&self) {
        *self.last_upload.lock() = Instant::now();
        if let Some(since) = self.since.send_replace(None) {
            info!(away_s = since.elapsed().as_secs(), "the object store is available again");
        }
    }

    /// Resolves when the store becomes unavailable. Await it concurrently with a PUT.
    pub async fn noticed(&self, store: &Store) {
        let mut since = self.since.subscribe();
        let known = async { drop(since.wait_for(Option::is_some).await) };
        tokio::select! {
            biased;
            () = known => {}
            reason = self.until_unavailable(store) => self.begin(store, &reason),
        }
    }

    /// Resolves with the reason when the store seems to be unavailable.
    async fn until_unavailable(&self, store: &Store) -> String {
        let (mut since, mut failed) = (Instant::now(), store.failed_writes());
        loop {
            sleep(LOOK).await;
            // A single failure does not prove an outage.
            let silent = |_| Err(format!("{} did not respond within {ANSWER_LIMIT:?}", store.url()));
            let answer = timeout(ANSWER_LIMIT, answers(store).or_else(|_| answers(store)))
                .await
                .unwrap_or_else(silent);
            let last_upload = *self.last_upload.lock();
            if last_upload > since {
                (since, failed) = (last_upload, store.failed_writes());
            } else if let Err(reason) = answer {
                return reason;
            } else if store.failed_writes() >= failed + FAILED_WRITES {
                return "the object store responds, but uploads fail".to_owned();
            } else if since.elapsed() >= UPLOAD_LIMIT {
                return format!(
                    "the object store responds, but no upload has completed for {UPLOAD_LIMIT:?}"
                );
            }
        }
    }
}

/// Checks that the store responds within its own time limit.
pub async fn answers(store: &Store) -> Result<(), String> {
    match store.head_once(MARKER).await {
        Err(error) if matches!(error.kind, ErrorKind::Timeout | ErrorKind::Unavailable) => {
            Err(error.to_string())
        }
        _ => Ok(()),
    }
}
