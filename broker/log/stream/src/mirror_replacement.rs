//! Requests of the active controller to replace one mirror of the WAL's open segment, which is how mirrors are balanced.
//!
//! A request is advice. The owner ignores it whenever the roll could cost a copy or delay writes, and the controller may repeat it later.

use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_image::{Image, SegmentMember};
use aquifer_types::{BrokerEpoch, NodeId, SegmentId};
use tokio::time::Instant;

/// If a new mirror fails within this time after the roll, the replacement counts as failed.
const TRIAL: Duration = Duration::from_secs(60);
/// How long requests for the mirror of a failed replacement are ignored. The controller cannot see that a mirror is unreachable from
/// this broker, and would otherwise interrupt the log again and again.
const AVOID_FOR: Duration = Duration::from_secs(600);

/// One request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replacement {
    pub(crate) segment: SegmentId,
    pub(crate) leaving: NodeId,
    pub(crate) joining: NodeId,
}

impl Replacement {
    /// The mirrors of the next segment of `owner`, or the reason to ignore the request.
    pub(crate) fn members(
        self,
        image: &Image,
        owner: NodeId,
        present: impl Iterator<Item = NodeId>,
    ) -> Result<Vec<SegmentMember>, &'static str> {
        let mut wanted: Vec<_> = present.collect();
        if wanted.contains(&self.joining) {
            return Err("the joining broker is already a mirror");
        }
        let Some(leaving) = wanted.iter_mut().find(|node| **node == self.leaving) else {
            return Err("the leaving broker is not a mirror");
        };
        *leaving = self.joining;
        if image.broker(self.joining).is_none_or(|broker| broker.leaving.is_some()) {
            return Err("the joining broker is unknown or is leaving");
        }
        // The remaining mirrors need a free slot too, because the closed segment occupies one until it is uploaded.
        let others: Vec<_> =
            image.brokers().map(|broker| broker.node).filter(|node| !wanted.contains(node)).collect();
        let members = aquifer_controller::mirrors(image, owner, wanted.len(), &others);
        match members.len() == wanted.len() {
            true => Ok(members),
            false => Err("a mirror of the next segment is out of service or has no free slot"),
        }
    }
}

/// The mirrors that failed soon after they had joined, each with the registration that failed and the time of the failure.
#[derive(Debug, Default)]
pub(crate) struct FailedReplacements(BTreeMap<NodeId, (Option<BrokerEpoch>, Instant)>);

impl FailedReplacements {
    /// Records the failure of a mirror that joined at `joined_at`, unless it has worked for a while.
    pub(crate) fn add(&mut self, image: &Image, node: NodeId, joined_at: Instant) {
        if joined_at.elapsed() < TRIAL {
            self.0.insert(node, (image.broker_epoch(node), Instant::now()));
        }
    }

    /// Forgets the failures of degraded brokers. The mark explains such a failure, and the controller requests the broker as a mirror
    /// again only after it has recovered.
    pub(crate) fn forget_degraded(&mut self, image: &Image) {
        self.0.retain(|node, _| image.degraded(*node).is_none());
    }

    /// Whether requests for this mirror are ignored. A restart of its broker ends that early.
    pub(crate) fn contains(&self, image: &Image, node: NodeId) -> bool {
        let failure = self.0.get(&node);
        failure.is_some_and(|(epoch, at)| *epoch == image.broker_epoch(node) && at.elapsed() < AVOID_FOR)
    }
}
