//! Fences that are due but not committed yet.
//!
//! Without a majority no fence commits, and it stays due at every poll. Each fence has at most one proposal in flight, so that neither
//! the raft log nor the node's log fills up meanwhile.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use aquifer_image::FenceBroker;
use aquifer_types::{BrokerEpoch, NodeId};

/// Minimum time between two warnings that the same fence failed.
const WARN_INTERVAL_MS: u64 = 60_000;

/// The fences that were due at the last poll.
#[derive(Debug, Default)]
pub(crate) struct PendingFences(BTreeMap<(NodeId, BrokerEpoch), Pending>);

#[derive(Debug, Default)]
struct Pending {
    in_flight: Weak<()>,
    warned_ms: Option<u64>,
}

/// One proposal of a fence. It counts as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct FenceAttempt {
    pub(crate) fence: FenceBroker,
    /// Whether the fence has just become due.
    pub(crate) is_first: bool,
    /// Whether a failure of this proposal is logged as a warning.
    pub(crate) warns: bool,
    _in_flight: Arc<()>,
}

impl PendingFences {
    /// Returns the fences of `due` that must be proposed now, and forgets those that are no longer due.
    pub(crate) fn attempts(&mut self, due: Vec<FenceBroker>, now_ms: u64) -> Vec<FenceAttempt> {
        let mut before = std::mem::take(&mut self.0);
        let mut attempts = Vec::new();
        for fence in due {
            let key = (fence.node, fence.broker_epoch);
            let pending = self.0.entry(key).or_insert(before.remove(&key).unwrap_or_default());
            if pending.in_flight.strong_count() > 0 {
                continue;
            }
            let is_first = pending.warned_ms.is_none();
            let warns = pending.warned_ms.is_none_or(|at| now_ms.saturating_sub(at) >= WARN_INTERVAL_MS);
            if warns {
                pending.warned_ms = Some(now_ms);
            }
            let in_flight = Arc::new(());
            pending.in_flight = Arc::downgrade(&in_flight);
            attempts.push(FenceAttempt { fence, is_first, warns, _in_flight: in_flight });
        }
        attempts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(nodes: &[u32]) -> Vec<FenceBroker> {
        nodes.iter().map(|node| FenceBroker { node: NodeId(*node), broker_epoch: BrokerEpoch(7) }).collect()
    }

    #[test]
    fn a_fence_is_not_proposed_again_while_its_proposal_is_in_flight() {
        let mut pending = PendingFences::default();
        let in_flight = pending.attempts(due(&[2]), 0);
        assert_eq!(in_flight.len(), 1);
        let other = pending.attempts(due(&[2, 3]), 200);
        assert_eq!(other.iter().map(|attempt| attempt.fence.node).collect::<Vec<_>>(), [NodeId(3)]);
        drop(in_flight);
        let again = pending.attempts(due(&[2, 3]), 400);
        assert_eq!((again.len(), again[0].fence.node, again[0].is_first), (1, NodeId(2), false));
    }

    #[test]
    fn a_fence_that_fails_for_an_hour_warns_once_a_minute() {
        let mut pending = PendingFences::default();
        let (mut firsts, mut warnings) = (0, 0);
        for now_ms in (0..3_600_000).step_by(200) {
            for attempt in pending.attempts(due(&[2]), now_ms) {
                firsts += usize::from(attempt.is_first);
                warnings += usize::from(attempt.warns);
            }
        }
        assert_eq!((firsts, warnings), (1, 60));
        assert!(pending.attempts(Vec::new(), 3_600_000).is_empty());
        assert!(pending.attempts(due(&[2]), 3_600_200)[0].is_first, "the broker was heard in between");
    }
}
