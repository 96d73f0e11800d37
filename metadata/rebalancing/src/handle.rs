//! The balancer of this node, as its tasks and the admin API share it.

use std::collections::BTreeMap;
use std::sync::Arc;

use aquifer_controller::Balancer;
use aquifer_image::Image;
use aquifer_quorum::{Quorum, Role};
use aquifer_types::{BalancePlan, BalanceStatus, MoveReason};
use parking_lot::Mutex;
use tokio::time::Instant;

/// With more partitions, a sample or a plan could delay the heartbeats and the quorum, whose tasks share the thread.
const INLINE_PARTITIONS: usize = 10_000;

/// Access to the balancer of a controller. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BalancerHandle(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    quorum: Quorum,
    enabled: bool,
    started: Instant,
    /// The balancer while this node leads the quorum, with the term in which it was created.
    active: Mutex<Option<(u64, Balancer)>>,
    moves: Mutex<BTreeMap<MoveReason, u64>>,
}

impl BalancerHandle {
    pub(crate) fn new(quorum: Quorum, enabled: bool) -> Self {
        let moves = Mutex::new(MoveReason::ALL.into_iter().map(|reason| (reason, 0)).collect());
        Self(Arc::new(Shared { quorum, enabled, started: Instant::now(), active: Mutex::new(None), moves }))
    }

    /// The state of the balancer, if this node is the active controller.
    pub fn status(&self) -> Option<BalanceStatus> {
        self.with(Balancer::status)
    }

    /// What would move now if the balancer did not wait, if this node is the active controller.
    pub fn plan(&self) -> Option<BalancePlan> {
        self.with(Balancer::plan)
    }

    /// The number of moves that this process has requested.
    pub fn moves_total(&self) -> BTreeMap<MoveReason, u64> {
        self.0.moves.lock().clone()
    }

    pub(crate) fn count(&self, reasons: impl IntoIterator<Item = MoveReason>) {
        let mut moves = self.0.moves.lock();
        reasons.into_iter().for_each(|reason| *moves.entry(reason).or_default() += 1);
    }

    /// Calls the balancer with the newest image and the time, if this node is the active controller. The image is read under the
    /// lock, so that the balancer never sees an older image after a newer one.
    pub(crate) fn with<T>(&self, call: impl FnOnce(&mut Balancer, &Image, u64) -> T) -> Option<T> {
        let is_large = self.0.quorum.image().partition_count() > INLINE_PARTITIONS;
        if is_large { aquifer_runtime::in_place(|| self.locked(call)) } else { self.locked(call) }
    }

    fn locked<T>(&self, call: impl FnOnce(&mut Balancer, &Image, u64) -> T) -> Option<T> {
        let Shared { quorum, enabled, started, active, .. } = &*self.0;
        let (mut active, status) = (active.lock(), quorum.status());
        active.take_if(|(term, _)| status.role != Role::Leader || *term != status.term);
        if status.role != Role::Leader {
            return None;
        }
        let (_, balancer) = active.get_or_insert_with(|| (status.term, Balancer::new(*enabled)));
        let now_ms = u64::try_from(started.elapsed().as_millis()).expect("no process runs for so long");
        Some(call(balancer, &quorum.image(), now_ms))
    }
}
