//! The mirrors that failed in consecutive segments.
//!
//! Placement ranks mirrors by the metadata, which does not show that a mirror refuses this broker or is unreachable from it. A roll that
//! avoided only the last failure would alternate between two such mirrors and never reach a working one.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_types::{BrokerEpoch, NodeId};

/// A segment with commits ends a series of failures if it has lasted this long. Commits alone do not: with `wal.mode=mirror-fast` the
/// log commits although one mirror fails.
const STABLE_WITH_COMMITS: Duration = Duration::from_secs(10);
/// The same for an idle segment. It exceeds the longest roll backoff, for which a failed segment is kept.
const STABLE_WHEN_IDLE: Duration = Duration::from_secs(60);

/// The failed mirrors, each with the registration that failed.
#[derive(Debug, Default)]
pub(crate) struct FailedMirrors(BTreeMap<NodeId, BrokerEpoch>);

impl FailedMirrors {
    /// Forgets earlier failures if the segment that has just ended was stable.
    pub(crate) fn segment_ended(&mut self, lasted: Duration, has_commits: bool) {
        if !self.is_recovering(lasted, has_commits) {
            self.0.clear();
        }
    }

    /// Whether mirrors have failed, and the segment that followed is not stable yet.
    pub(crate) fn is_recovering(&self, lasted: Duration, has_commits: bool) -> bool {
        !self.0.is_empty() && lasted < if has_commits { STABLE_WITH_COMMITS } else { STABLE_WHEN_IDLE }
    }

    /// Adds failures, and returns all mirrors to avoid. A broker that has restarted since its failure is not among them.
    pub(crate) fn add(
        &mut self,
        failed: &[NodeId],
        epoch_of: impl Fn(NodeId) -> Option<BrokerEpoch>,
    ) -> Vec<NodeId> {
        self.0.retain(|node, epoch| epoch_of(*node) == Some(*epoch));
        self.0.extend(failed.iter().filter_map(|node| Some((*node, epoch_of(*node)?))));
        self.0.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_accumulate_until_a_restart_or_a_stable_segment() {
        let (mut failed, first) = (FailedMirrors::default(), |_| Some(BrokerEpoch(1)));
        failed.add(&[NodeId(2)], first);
        failed.segment_ended(Duration::from_secs(1), true);
        failed.segment_ended(Duration::from_secs(30), false);
        assert_eq!(failed.add(&[NodeId(3)], first), [NodeId(2), NodeId(3)]);
        let restarted = |node| Some(BrokerEpoch(if node == NodeId(2) { 9 } else { 1 }));
        assert_eq!(failed.add(&[], restarted), [NodeId(3)]);
        failed.segment_ended(STABLE_WITH_COMMITS, true);
        assert_eq!(failed.add(&[], restarted), []);
    }
}
