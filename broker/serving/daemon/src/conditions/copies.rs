//! Finds WALs and spooled objects with too few copies. The metadata shows those of all brokers, so any node can decide
//! whether a stop is safe.

use std::collections::BTreeSet;
use std::time::Duration;

use aquifer_image::{Image, Leaving, SegmentState};
use aquifer_kafka_client::{Condition, Finding};
use aquifer_types::{Counted, NodeId};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::id;

/// The copies of a mirrored WAL and of a spooled object, in a cluster that is large enough.
const COPIES: usize = 3;
/// The repair of spool replicas counts as stuck after this time without progress.
pub(super) const STUCK_AFTER: Duration = Duration::from_secs(60);

/// The number of copies that the cluster can hold. A broker that is down counts, and a drained one does not.
fn possible(image: &Image) -> usize {
    let staying = image.brokers().filter(|broker| broker.leaving.is_none_or(|how| how == Leaving::Stop));
    // A broker offers its disk during its start.
    staying.filter(|broker| broker.mirror_disk.is_some() || !broker.serves()).take(COPIES).count()
}

/// A segment without mirrors may belong to a broker with `wal.mode=local`, so only that of `mirrored` is reported.
///
/// Only the remaining mirrors must not stop. The owner uploads its WAL when it stops, and the restart of the owner or of
/// the missing mirror may be the remedy.
pub(super) fn of_wals(image: &Image, mirrored: Option<NodeId>) -> impl Iterator<Item = Finding> {
    let possible = possible(image);
    image.segments().filter(|segment| segment.state == SegmentState::Open).filter_map(move |segment| {
        let owner = image.broker(segment.owner).filter(|it| it.serves() && it.epoch == segment.broker_epoch)?;
        let is_written = owner.leaving.is_none() || image.led_count(owner.node) > 0;
        let is_mirrored = !segment.members.is_empty() || mirrored == Some(owner.node);
        let mirrors = segment.members.iter().map(|member| member.node).filter(|node| image.is_live(*node));
        let copies = mirrors.clone().count() + 1;
        (is_written && is_mirrored && copies < possible).then(|| {
            let message = format!(
                "the WAL has only {copies} of {possible} copies; if this lasts while all brokers are running, find the \
                 failing mirror in the node's log"
            );
            let blocks_stop_of = mirrors.map(id).collect();
            Finding { blocks_stop_of, ..Condition::WAL_COPIES_REDUCED.found_on(id(owner.node), message) }
        })
    })
}

/// The remaining replicas must not stop while the repair makes progress. A stuck repair may need a rolling restart, for a
/// larger spool or for the store's new password.
pub(super) fn of_spools(image: &Image, repair: &Mutex<SpoolRepair>) -> Option<Finding> {
    let (possible, mut objects, mut holders) = (possible(image), 0, BTreeSet::new());
    for (_, parked) in image.backlog() {
        let live = parked.holders.iter().copied().filter(|holder| image.is_live(*holder));
        if (1..possible).contains(&live.clone().count()) {
            objects += 1;
            holders.extend(live.map(id));
        }
    }
    if repair.lock().is_stuck(objects, image.brokers().filter(|it| it.serves()).count()) {
        holders.clear();
    }
    (objects > 0).then(|| {
        let message = format!(
            "{} with fewer than {possible} copies on live brokers; if this lasts while all brokers are running, \
             restore the object store or enlarge the spools",
            Counted(objects, "spooled object")
        );
        Finding { blocks_stop_of: holders.into_iter().collect(), ..Condition::SPOOL_COPIES_REDUCED.found(message) }
    })
}

/// The progress of the brokers in replacing missing spool replicas.
#[derive(Default)]
pub(super) struct SpoolRepair {
    brokers: usize,
    /// The lowest number of affected objects with that number of serving brokers, and when it was reached.
    lowest: Option<(usize, Instant)>,
}

impl SpoolRepair {
    fn is_stuck(&mut self, objects: usize, brokers: usize) -> bool {
        if brokers != self.brokers || self.lowest.is_none_or(|(lowest, _)| objects < lowest) {
            *self = Self { brokers, lowest: (objects > 0).then(|| (objects, Instant::now())) };
        }
        self.lowest.is_some_and(|(_, since)| since.elapsed() >= STUCK_AFTER)
    }
}
