//! WAL segments in the metadata.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::time::Duration;

use aquifer_client::{MetadataClient, ProposeError};
use aquifer_image::{CloseSegment, OpenSegment, Outcome, ReleaseSegment, SegmentMember, SegmentState};
use aquifer_runtime::OnEnd;
use aquifer_tier::Context;
use aquifer_types::{BrokerEpoch, DiskId, NodeId, SegmentId};
use aquifer_wal::Lsn;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use crate::{Mirroring, OpenError};

/// Pause between two attempts of the background release.
const PAUSE: Duration = Duration::from_secs(1);

/// The segments that this process has written, and the number of copies of the present one.
#[derive(Debug)]
pub(crate) struct Segments {
    listed: Mutex<RegisteredSegments>,
    copies: AtomicI32,
    rolls: AtomicU64,
    pub(crate) limits: CopyLimits,
    /// Signals a roll, and the upload of a closed segment.
    pub(crate) changed: Notify,
}

/// The numbers of copies that the WAL's configuration allows.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CopyLimits {
    /// No record is committed with fewer copies.
    pub(crate) least: i32,
    /// A commit normally waits for no more copies.
    pub(crate) awaited: i32,
    pub(crate) most: i32,
    /// With fewer copies, nothing is written (`wal.min.copies`).
    pub(crate) required: i32,
}

impl CopyLimits {
    pub(crate) fn of(mirroring: Option<&Mirroring>) -> Self {
        let Some(mirroring) = mirroring else { return Self { least: 1, awaited: 1, most: 1, required: 1 } };
        let awaited = count(mirroring.needed(mirroring.copies - 1));
        let required = count(mirroring.min_copies);
        Self { least: required.min(awaited), awaited, most: count(mirroring.copies), required }
    }
}

fn count(copies: usize) -> i32 {
    i32::try_from(copies).unwrap_or(i32::MAX)
}

#[derive(Debug)]
struct RegisteredSegments {
    present: SegmentId,
    present_copies: i32,
    /// Oldest first. Each stays listed until it is fully offloaded.
    closed: Vec<ClosedSegment>,
    /// Since when the WAL has had fewer copies than its mode provides, and the sum of the earlier such periods.
    reduced_since: Option<Instant>,
    reduced_before: Duration,
}

#[derive(Debug)]
struct ClosedSegment {
    id: SegmentId,
    end_lsn: u64,
    copies: i32,
}

impl Segments {
    /// Begins with the first segment, which has this many copies.
    pub(crate) fn new(present: SegmentId, copies: usize, limits: CopyLimits) -> Self {
        let segments = Self {
            listed: Mutex::new(RegisteredSegments {
                present,
                present_copies: count(copies),
                closed: Vec::new(),
                reduced_since: None,
                reduced_before: Duration::ZERO,
            }),
            copies: AtomicI32::new(0),
            rolls: AtomicU64::new(0),
            limits,
            changed: Notify::new(),
        };
        segments.set_copies(copies);
        segments
    }

    /// Notes a roll: the present segment ended at `end_lsn`, and `next` has this many copies.
    pub(crate) fn rolled(&self, end_lsn: u64, next: SegmentId, copies: usize) {
        let mut listed = self.listed.lock();
        debug_assert!(listed.present < next, "the ids of segments grow");
        debug_assert!(
            listed.closed.last().is_none_or(|previous| previous.end_lsn <= end_lsn),
            "a segment begins at the end of the previous one"
        );
        let closed = ClosedSegment { id: listed.present, end_lsn, copies: listed.present_copies };
        listed.closed.push(closed);
        (listed.present, listed.present_copies) = (next, count(copies));
        drop(listed);
        self.rolls.fetch_add(1, Ordering::Relaxed);
        self.set_copies(copies);
    }

    pub(crate) fn set_copies(&self, copies: usize) {
        self.copies.store(count(copies), Ordering::Release);
        let mut listed = self.listed.lock();
        if let Some(since) = listed.reduced_since {
            listed.reduced_before += since.elapsed();
        }
        listed.reduced_since = (count(copies) < self.limits.most).then(Instant::now);
        drop(listed);
        self.changed.notify_waiters();
    }

    /// For how long in all the WAL has had fewer copies than its mode provides.
    pub(crate) fn reduced_time(&self) -> Duration {
        let listed = self.listed.lock();
        listed.reduced_before + listed.reduced_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The fewest copies among the segments of these committed records. Those of an offloaded segment count for the next segment.
    pub(crate) fn copies_of(&self, records: &RangeInclusive<Lsn>) -> i32 {
        let (listed, mut fewest) = (self.listed.lock(), i32::MAX);
        for closed in listed.closed.iter().filter(|closed| closed.end_lsn > records.start().0) {
            fewest = fewest.min(closed.copies);
            if closed.end_lsn > records.end().0 {
                return fewest;
            }
        }
        fewest.min(listed.present_copies)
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
        let done: Vec<_> = listed.closed.extract_if(.., |closed| closed.end_lsn <= floor).collect();
        drop(listed);
        self.changed.notify_waiters();
        done.into_iter().map(|closed| (closed.id, closed.end_lsn))
    }

    /// All segments with their ends. The present one ends at `end_lsn`.
    pub(crate) fn all(&self, end_lsn: u64) -> Vec<(SegmentId, u64)> {
        let listed = self.listed.lock();
        listed
            .closed
            .iter()
            .map(|closed| (closed.id, closed.end_lsn))
            .chain([(listed.present, end_lsn)])
            .collect()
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
