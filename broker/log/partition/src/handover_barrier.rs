//! Keeps a handover from holding a partition between a request's check of the image and its append.

use std::sync::Arc;

use tokio::sync::{OwnedRwLockReadGuard, RwLock};

/// A handover passes this barrier after its move is in the image, and before it holds appends. A caller that enters the barrier and
/// then reads the image therefore either sees the move, or appends before the hold.
#[derive(Debug, Default)]
pub struct HandoverBarrier(Arc<RwLock<()>>);

/// Delays all handovers of the broker until it is dropped. It must not be kept across a wait.
#[derive(Debug)]
pub struct HandoverGuard {
    _entered: OwnedRwLockReadGuard<()>,
}

impl HandoverBarrier {
    /// `None` while a handover waits for earlier guards.
    pub fn try_enter(&self) -> Option<HandoverGuard> {
        self.0.clone().try_read_owned().ok().map(|guard| HandoverGuard { _entered: guard })
    }

    /// Waits until no handover waits for earlier guards.
    pub async fn enter(&self) -> HandoverGuard {
        HandoverGuard { _entered: self.0.clone().read_owned().await }
    }

    /// Waits until all present guards are dropped.
    pub(crate) async fn pass(&self) {
        drop(self.0.write().await);
    }
}
