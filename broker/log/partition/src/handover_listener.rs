//! Lets a layer above the partitions finish its work before a handover.

use std::sync::Weak;

use aquifer_types::TopicId;
use futures::future::BoxFuture;

use crate::Partitions;

/// Is called in each round of handovers, immediately before appends are held.
pub trait HandoverListener: Send + Sync {
    /// Prepares for the handover of these partitions, which may still be withdrawn. The handover waits for the result, so it must
    /// take a fraction of a second at most.
    fn prepare<'a>(&'a self, partitions: &'a [(TopicId, i32)]) -> BoxFuture<'a, ()>;
}

impl Partitions {
    /// Sets the listener that handovers wait for. There is only one.
    pub fn listen_to_handovers(&self, listener: Weak<dyn HandoverListener>) {
        assert!(self.0.handover_listener.set(listener).is_ok(), "handovers have one listener");
    }
}
