//! Keeps a running broker from relying on a store that is not the cluster's current one.
//!
//! | when | check |
//! |---|---|
//! | every sweep interval, and before deletions | marker and generations; below their feature level, the newest objects instead |
//! | before the first write after a failure or an outage | marker, generations and the newest objects |
//! | after every write, before its commit or the deletion of its spool copies | one request for the generation, or for the marker |
//!
//! The check after a write is the one that protects records: a store can be replaced between two requests without any of them failing.
//! A store that fails a check counts as unavailable, so uploads go to the spool.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::Level;
use aquifer_objects::Store;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{debug, error, info, warn};

use crate::Streams;
use crate::marker::{self, CheckError, CheckReason, StoreCheck};
use crate::shared::Shared;
use crate::{OpenError, outage};

/// Time limit of one check with its retries.
const CHECK_LIMIT: Duration = Duration::from_secs(30);
/// A deletion starts only within this time after a successful check.
const DELETE_LEASE: Duration = Duration::from_secs(30);
/// During a longer write the store may have been replaced and have come back, so the object itself is looked up too.
const SHORT_WRITE: Duration = Duration::from_secs(2);

/// The result of this broker's checks of the store.
#[derive(Debug)]
pub(crate) struct Fence(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The occasion of the next check. [`CheckReason::Routine`] means that the store is verified.
    next: CheckReason,
    verified_at: Instant,
    /// Since when the store is known to be the wrong one, and why.
    mismatch: Option<(Instant, String)>,
}

impl Fence {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(State { next: CheckReason::Start, verified_at: Instant::now(), mismatch: None }))
    }

    /// Whether the last check succeeded, and nothing has failed since.
    pub(crate) fn is_verified(&self) -> bool {
        self.0.lock().next == CheckReason::Routine
    }

    /// Whether a deletion may start now.
    pub(crate) fn allows_deletion(&self) -> bool {
        let state = self.0.lock();
        state.next == CheckReason::Routine && state.verified_at.elapsed() < DELETE_LEASE
    }

    /// For how long the store has been the wrong one, and why.
    pub(crate) fn mismatch(&self) -> Option<(Duration, String)> {
        self.0.lock().mismatch.as_ref().map(|(since, reason)| (since.elapsed(), reason.clone()))
    }

    /// Demands a check before the next write or deletion.
    pub(crate) fn distrust(&self, occasion: CheckReason) {
        let mut state = self.0.lock();
        if state.next != CheckReason::Start {
            state.next = occasion;
        }
    }

    fn verified(&self, at: Instant) {
        let mut state = self.0.lock();
        (state.next, state.verified_at) = (CheckReason::Routine, at);
        if state.mismatch.take().is_some() {
            info!("the object store matches the cluster's metadata again");
        }
    }

    fn mismatched(&self, reason: String) {
        let mut state = self.0.lock();
        if state.mismatch.is_none() {
            error!(
                reason,
                "the object store is not the cluster's current store; uploads and deletions are suspended"
            );
        }
        let since = state.mismatch.take().map_or_else(Instant::now, |(since, _)| since);
        state.mismatch = Some((since, reason));
    }
}

/// Records the result of a check that began at `began`. A failure of the store starts an outage.
pub(crate) fn record(shared: &Shared, began: Instant, result: &Result<(), CheckError>) {
    let fence = &shared.fence;
    let error = match result {
        Ok(()) => return fence.verified(began),
        // This says nothing about the store.
        Err(CheckError::Metadata(_) | CheckError::NotOurs(OpenError::Adopt(_))) => return,
        Err(error) => error,
    };
    let is_stale = matches!(error, CheckError::NotOurs(OpenError::StaleStore { .. }));
    fence.distrust(if is_stale { CheckReason::Suspicion } else { CheckReason::Outage });
    if let CheckError::NotOurs(mismatch) = error {
        fence.mismatched(mismatch.to_string());
    }
    if shared.can_park() {
        shared.outage.begin(&error.to_string());
    }
}

fn store_check(shared: &Shared) -> StoreCheck<'_> {
    StoreCheck::new(&shared.stores, &shared.metadata, shared.node, shared.broker_epoch)
}

/// Checks the store now.
pub(crate) async fn check(shared: &Shared) -> Result<(), CheckError> {
    let next = shared.fence.0.lock().next;
    let occasion =
        if next == CheckReason::Routine && shared.outage.is_on() { CheckReason::Outage } else { next };
    let began = Instant::now();
    let result = loop {
        let check = store_check(shared);
        let result = marker::within(CHECK_LIMIT, check.store, check.verify(occasion)).await;
        if !check.is_outdated() {
            break result;
        }
    };
    record(shared, began, &result);
    result
}

/// Checks the store before a write, unless it is verified and available.
pub(crate) async fn ensure_ours(shared: &Shared) -> Result<(), String> {
    if shared.fence.is_verified() && !shared.outage.is_on() {
        return Ok(());
    }
    check(shared).await.map_err(|error| error.to_string())
}

/// The start of a write. [`confirm`](Self::confirm) must succeed before anything relies on the written object.
#[derive(Debug, Clone, Copy)]
pub(crate) struct WriteGuard {
    began: Instant,
    retries: u64,
}

impl WriteGuard {
    pub(crate) fn new(store: &Store) -> Self {
        Self { began: Instant::now(), retries: store.metrics().retries }
    }

    /// Checks that the object `key` went to the cluster's current store.
    pub(crate) async fn confirm(self, shared: &Shared, key: &str) -> Result<(), String> {
        let store = shared.store();
        let is_current = marker::is_current(store, &shared.metadata.image()).await;
        let doubt = match is_current {
            Ok(true) if store.metrics().retries == self.retries => None,
            Ok(false) if store.metrics().retries == self.retries => Some(CheckReason::Suspicion),
            _ => Some(CheckReason::Outage),
        };
        if let Some(occasion) = doubt {
            shared.fence.distrust(occasion);
        }
        let is_checked = doubt.is_some() || !shared.fence.is_verified();
        if is_checked {
            check(shared).await.map_err(|error| error.to_string())?;
        }
        if is_checked || self.began.elapsed() >= SHORT_WRITE {
            store.head(key).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}

impl Streams {
    /// Checks that the store is the cluster's current one, and that no other cluster has taken it over.
    ///
    /// # Errors
    /// The reason why that is not known.
    pub async fn check_store(&self) -> Result<(), String> {
        check(&self.0).await.map_err(|error| error.to_string())
    }
}

/// Checks the store and advances its generation until the streams stop.
///
/// # Errors
/// A cluster with other metadata uses the store. This broker must exit.
pub(crate) async fn run(shared: Arc<Shared>) -> Result<(), String> {
    let watching = async {
        let mut is_verified = shared.fence.is_verified();
        // Every process starts a generation, which locks out the copies of the metadata that were made before its start.
        let mut seen = None;
        loop {
            let confirmed = || shared.metadata.image().generations().confirmed_number();
            // One broker is enough: the others see the number change between their rounds.
            if is_verified && seen.is_none_or(|seen| seen == confirmed()) {
                // Such a copy knows the generation that was pending at the start.
                if seen.is_none() && shared.metadata.image().generations().pending.is_some() {
                    advance(&shared).await;
                }
                advance(&shared).await;
            }
            seen = (is_verified || seen.is_some()).then(confirmed);
            sleep(shared.config.sweep_interval).await;
            is_verified = poll(&shared).await?;
        }
    };
    shared.stop.run_until_cancelled(watching).await.unwrap_or(Ok(()))
}

/// The periodic check. Returns whether the store is verified.
async fn poll(shared: &Shared) -> Result<bool, String> {
    if outage::answers(shared.store()).await.is_err() {
        let is_known = !shared.fence.is_verified();
        shared.fence.distrust(CheckReason::Outage);
        // The retries of a check would only fill the log.
        if is_known {
            return Ok(false);
        }
    }
    match check(shared).await {
        Ok(()) => Ok(true),
        Err(CheckError::NotOurs(error @ OpenError::Superseded { .. })) => Err(error.to_string()),
        Err(error) => {
            debug!(%error, "the periodic check of the object store failed");
            Ok(false)
        }
    }
}

async fn advance(shared: &Shared) {
    let image = shared.metadata.image();
    if image.level() < Level::GENERATIONS {
        return;
    }
    let advancing = store_check(shared).advance(image.generations().confirmed, 0);
    match marker::within(CHECK_LIMIT, shared.store(), advancing).await {
        Ok(true) => {}
        Ok(false) => shared.fence.distrust(CheckReason::Suspicion),
        // Outages and a missing quorum are reported elsewhere.
        Err(CheckError::Store(error)) if !error.kind.is_transient() && !shared.outage.is_on() => {
            warn!(%error, "could not write the next generation to the object store");
        }
        Err(error) => debug!(%error, "could not advance the generation of the object store"),
    }
}
