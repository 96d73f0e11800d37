//! The stores and the spool of a broker, and whether the current store may be used.

use std::sync::Arc;
use std::time::Duration;

use aquifer_objects::{ErrorKind, Store};
use aquifer_spool::Spool;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::{error, info};

use crate::marker::CheckReason;
use crate::outage::{self, Outage};
use crate::{Context, StoreSet};

/// A deletion starts only within this time after a successful check.
const DELETE_LEASE: Duration = Duration::from_secs(30);

/// The handle of tasks that write or delete objects.
#[derive(Debug)]
pub struct StoreAccess {
    /// The broker's identity and services.
    pub context: Arc<Context>,
    /// The configured object stores.
    pub stores: StoreSet,
    /// The spool, if the broker has one.
    pub spool: Option<Spool>,
    /// Whether the store is available.
    pub outage: Outage,
    /// Whether the store is known to be this cluster's current one.
    pub fence: Fence,
}

impl StoreAccess {
    /// The store that new objects are written to.
    pub fn store(&self) -> &Store {
        self.stores.current(&self.context.metadata.image())
    }

    /// Whether the store has rejected the last write because it has no space.
    pub fn is_store_full(&self) -> bool {
        self.store().refusal().is_some_and(|refusal| refusal.kind == ErrorKind::Full)
    }

    /// Whether objects are spooled while the store is unavailable.
    pub fn can_park(&self) -> bool {
        self.spool.as_ref().is_some_and(Spool::is_on)
    }

    /// Whether objects can be read. A full store is unavailable for uploads, and only deletions can end that outage.
    pub async fn is_store_readable(&self) -> bool {
        !self.outage.is_on() || outage::answers(self.store()).await.is_ok()
    }
}

/// The result of this broker's checks of the store.
#[derive(Debug)]
pub struct Fence(Mutex<State>);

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
    pub fn allows_deletion(&self) -> bool {
        let state = self.0.lock();
        state.next == CheckReason::Routine && state.verified_at.elapsed() < DELETE_LEASE
    }

    /// For how long the store has been the wrong one, and why.
    pub fn mismatch(&self) -> Option<(Duration, String)> {
        self.0.lock().mismatch.as_ref().map(|(since, reason)| (since.elapsed(), reason.clone()))
    }

    /// Demands a check before the next write or deletion.
    pub(crate) fn distrust(&self, occasion: CheckReason) {
        let mut state = self.0.lock();
        if state.next != CheckReason::Start {
            state.next = occasion;
        }
    }

    /// The reason for the next check.
    pub(crate) fn next_check(&self) -> CheckReason {
        self.0.lock().next
    }

    pub(crate) fn verified(&self, at: Instant) {
        let mut state = self.0.lock();
        (state.next, state.verified_at) = (CheckReason::Routine, at);
        if state.mismatch.take().is_some() {
            info!("the object store matches the cluster's metadata again");
        }
    }

    pub(crate) fn mismatched(&self, reason: String) {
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
