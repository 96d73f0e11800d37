//! WAL segments in the metadata.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{CloseSegment, OpenSegment, Outcome, ReleaseSegment, SegmentMember, SegmentState};
use aquifer_runtime::OnEnd;
use aquifer_tier::Context;
use aquifer_types::{BrokerEpoch, DiskId, NodeId, SegmentId};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::OpenError;

/// Pause between two attempts of the background release.
const PAUSE: Duration = Duration::from_secs(1);

/// The segments that this process has written, and the number of copies of the present one.
#[derive(Debug)]
pub(crate) struct Segments {
    listed: Mutex<RegisteredSegments>,
    copies: AtomicI32,
    rolls: AtomicU64,
}

#[derive(Debug)]
struct RegisteredSegments {
    present: SegmentId,
    /// The closed segments and their ends, oldest first. Each stays listed until it is fully offloaded.
    closed: Vec<(SegmentId, u64)>,
}

impl Segments {
    /// Begins with the first segment, which has this many copies.
    pub(crate) fn new(present: SegmentId, copies: usize) -> Self {
        let segments = Self {
            listed: Mutex::new(RegisteredSegments { present, closed: Vec::new() }),
            copies: AtomicI32::new(0),
            rolls: AtomicU64::new(0),
        };
        segments.set_copies(copies);
        segments
    }

    /// Notes a roll: the present segment ended at `end_lsn`, and `next` has this many copies.
    pub(crate) fn rolled(&self, end_lsn: u64, next: SegmentId, copies: usize) {
        let mut listed = self.listed.lock();
        let before = std::mem::replace(&mut listed.present, next);
        listed.closed.push((before, end_lsn));
        drop(listed);
        self.rolls.fetch_add(1, Ordering::Relaxed);
        self.set_copies(copies);
    }

    pub(crate) fn set_copies(&self, copies: usize) {
        self.copies.store(i32::try_from(copies).unwrap_or(i32::MAX), Ordering::Release);
    }

    pub(crate) fn copies(&self) -> i32 {
        self.copies.load(Ordering::Acquire)
    }

    pub(crate) fn rolls(&self) -> u64 {
        self.rolls.load(Ordering::Relaxed)
    }

    /// Whether a closed segment still has records that are not offloaded.
    pub(crate) fn has_closed(&self) -> bool {
        !self.listed.lock().closed.is_empty()
    }

    /// Removes and returns the closed segments that end at or before `floor`, the oldest LSN that is still
    /// needed.
    pub(crate) fn take_closed(&self, floor: u64) -> impl Iterator<Item = (SegmentId, u64)> + use<> {
        let mut listed = self.listed.lock();
        let done: Vec<_> = listed.closed.extract_if(.., |(_, end_lsn)| *end_lsn <= floor).collect();
        done.into_iter()
    }

    /// All segments with their ends. The present one ends at `end_lsn`.
    pub(crate) fn all(&self, end_lsn: u64) -> Vec<(SegmentId, u64)> {
        let listed = self.listed.lock();
        listed.closed.iter().copied().chain([(listed.present, end_lsn)]).collect()
    }
}

/// Opens the first segment of this process in the metadata.
pub(crate) async fn open(
    metadata: &MetadataClient,
    (node, broker_epoch): (NodeId, BrokerEpoch),
    disk: DiskId,
    members: Vec<SegmentMember>,
    needed: u32,
) -> Result<SegmentId, OpenError> {
    let command = OpenSegment { node, broker_epoch, disk, members, needed };
    match metadata.propose(command).await {
        Ok(Outcome::SegmentOpened { segment }) => Ok(segment),
        Ok(other) => unreachable!("OpenSegment is answered by SegmentOpened, not {other:?}"),
        Err(error) => Err(OpenError::Segment(error.to_string())),
    }
}

/// Closes segments that are fully offloaded, and removes them from the metadata. Safe to repeat.
pub(crate) async fn release(context: &Context, segments: &[(SegmentId, u64)]) -> Result<(), ProposeError> {
    let (node, broker_epoch) = (context.node, context.broker_epoch);
    for &(segment, end_lsn) in segments {
        let image = context.metadata.image();
        let Some(found) = image.segment(segment) else { continue };
        if !matches!(found.state, SegmentState::Closed { .. }) {
            context.metadata.propose(CloseSegment { segment, node, broker_epoch, end_lsn }).await?;
        }
        context.metadata.propose(ReleaseSegment { segment, node, broker_epoch }).await?;
    }
    Ok(())
}

/// Closes and removes fully offloaded segments in the background, and retries until that succeeds.
pub(crate) fn release_in_background(context: &Arc<Context>, segments: Vec<(SegmentId, u64)>) {
    let task = Arc::clone(context);
    context.tasks.spawn("segment-release", OnEnd::Continue, async move {
        let stop = task.stop.clone();
        let done = stop.run_until_cancelled(async {
            loop {
                match release(&task, &segments).await {
                    Ok(()) => {
                        return info!(count = segments.len(), "all previous WAL segments have been uploaded and released");
                    }
                    Err(ProposeError::Rejected(rejection)) => {
                        return warn!(%rejection, "could not release previous WAL segments; they remain in the metadata");
                    }
                    Err(_) => sleep(PAUSE).await,
                }
            }
        });
        done.await;
        Ok::<_, String>(())
    });
}
