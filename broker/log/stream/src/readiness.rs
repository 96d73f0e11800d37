//! Whether this broker acknowledges writes, for the node's readiness and its metrics.
//!
//! A task samples the commit progress, so that the write path pays nothing for it. The check observes the result and not a list of known
//! causes, so it also reports a stall whose cause nobody has foreseen.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_tier::{Context, MERGE_BACKLOG_ADVICE};
use aquifer_wal::{Lsn, Wal};
use tokio::time::{Instant, sleep};

use crate::gauges::{Gauges, Stall};
use crate::segment::Segments;
use crate::shared::{Committed, Shared};
use crate::{Durability, Stream, Streams};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// A broker is not ready once a stall has lasted this long. Replacing a mirror takes less, even during a quorum election.
const UNREADY_AFTER: Duration = Duration::from_secs(5);
/// A WAL without space for a batch of this size counts as full.
const SMALL_BATCH_BYTES: u64 = 4 << 10;

/// Whether a WAL commits.
#[derive(Clone, Copy, Debug)]
pub struct CommitProgress {
    /// The end of the committed records.
    pub committed: Lsn,
    /// How long a commit has been due. A wait for free space does not count.
    pub overdue: Duration,
}

impl Streams {
    /// Whether the WAL commits. Cheap.
    pub fn commit_progress(&self) -> CommitProgress {
        CommitProgress {
            committed: self.0.wal.usage().committed,
            overdue: self.0.gauges.stall.lock().in_commit,
        }
    }

    /// The explanation for the operator, if the merge backlog throttles producers.
    pub fn merge_concern(&self) -> Option<String> {
        (self.0.tier.merge_pressure() > 0.0)
            .then(|| format!("producers are throttled, because {MERGE_BACKLOG_ADVICE}"))
    }

    /// Checks that this broker acknowledges writes. Cheap.
    ///
    /// # Errors
    /// The reason why it does not, for the operator.
    pub fn write_readiness(&self) -> Result<(), String> {
        check_merge_backlog(&self.0)?;
        if self.0.is_wal_full() {
            let why = match (self.store_refusal(), self.outage()) {
                (Some(refusal), _) => format!(": {refusal}"),
                (None, Some(_)) => {
                    ": the object store is unavailable, and too few spools have free space (wal.spool.size)"
                        .to_owned()
                }
                (None, None) => String::new(),
            };
            return Err(format!(
                "producers are blocked until more of the WAL has been uploaded to the object store (wal.unoffloaded.max.bytes, wal.size){why}"
            ));
        }
        let Stall { duration, cause, .. } = &*self.0.gauges.stall.lock();
        match *duration < UNREADY_AFTER {
            true => Ok(()),
            false => Err(format!("no write has been acknowledged for {} s: {cause}", duration.as_secs())),
        }
    }
}

impl Stream {
    /// Checks that the merge backlog allows a producer's append without a reservation. Cheap.
    ///
    /// # Errors
    /// The reason why producers are blocked.
    pub fn check_merge_backlog(&self) -> Result<(), String> {
        check_merge_backlog(&self.0.shared)
    }
}

fn check_merge_backlog(shared: &Shared) -> Result<(), String> {
    match shared.is_blocked_by_merging() {
        true => Err(format!("producers are blocked, because {MERGE_BACKLOG_ADVICE}")),
        false => Ok(()),
    }
}

/// Measures for how long a wait has stayed at the same position.
#[derive(Default)]
struct Wait(Option<(u64, Instant)>);

impl Wait {
    /// `position` is `None` while nothing is waited for.
    fn sample(&mut self, position: Option<u64>, now: Instant) -> Duration {
        let unchanged = self.0.filter(|(before, _)| Some(*before) == position);
        self.0 = unchanged.or(position.map(|position| (position, now)));
        self.0.map_or(Duration::ZERO, |(_, since)| now - since)
    }
}

/// The handles of the task that samples the commit progress.
pub(crate) struct Monitor {
    pub(crate) context: Arc<Context>,
    pub(crate) wal: Wal<Committed>,
    pub(crate) segments: Arc<Segments>,
    pub(crate) gauges: Arc<Gauges>,
}

/// Updates [`Gauges::stall`] until the streams stop.
pub(crate) async fn run(monitor: Monitor) -> Result<(), Infallible> {
    monitor.context.stop.run_until_cancelled(sample(&monitor)).await;
    Ok(())
}

async fn sample(monitor: &Monitor) {
    // A full mirror still commits frames without records, and an idle log has no records: neither wait implies the other.
    let [mut frames, mut records, mut objects] = <[Wait; 3]>::default();
    let mut mirror_failure = None;
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let (usage, now) = (monitor.wal.usage(), Instant::now());
        let is_full = !monitor.wal.has_capacity(SMALL_BATCH_BYTES);
        let awaited_record = (is_full || usage.appended > usage.committed).then_some(usage.committed.0);
        let in_commit = frames.sample(monitor.wal.awaited_commit(), now);
        let in_wal = in_commit.max(records.sample(awaited_record, now));
        let in_store = objects.sample(awaited_object(monitor), now);
        // Each new segment begins with healthy mirrors, so the last failure is kept for as long as the stall lasts.
        if in_wal.is_zero() {
            mirror_failure = None;
        }
        mirror_failure = failing_mirror(monitor).or(mirror_failure);
        let cause = if in_store > in_wal {
            "uploads do not complete, and wal.mode=object acknowledges only uploaded records; check the object store"
        } else if monitor.segments.copies() == 0 {
            "too few brokers can mirror the WAL (wal.min.copies)"
        } else if let Some(failure) = &mirror_failure {
            failure.as_str()
        } else if is_full {
            "the WAL or one of its mirrors is full (wal.size, wal.mirror.size)"
        } else {
            "WAL writes are not being committed; check the disk of wal.dir and the metadata quorum"
        };
        *monitor.gauges.stall.lock() =
            Stall { duration: in_wal.max(in_store), cause: cause.to_owned(), in_commit };
    }
}

/// The number of the upload that acknowledgements are waiting for, if they depend on uploads.
fn awaited_object(monitor: &Monitor) -> Option<u64> {
    let gauges = &monitor.gauges;
    let waits = monitor.context.config.durability == Durability::Store
        && gauges.unoffloaded_bytes.load(Ordering::Relaxed) > 0;
    waits.then(|| gauges.objects_committed.load(Ordering::Relaxed))
}

fn failing_mirror(monitor: &Monitor) -> Option<String> {
    let health = monitor.wal.mirror_health().borrow().clone();
    if let Some((member, reason)) = health.lost.first() {
        return Some(format!("the WAL mirror on broker {} failed: {reason}", member.node));
    }
    health.slow.first().map(|member| format!("the WAL mirror on broker {} does not respond", member.node))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wait_restarts_with_each_commit_and_each_idle_sample() {
        let (mut wait, start) = (Wait::default(), Instant::now());
        let positions = [Some(1), Some(1), Some(1), Some(2), Some(2), None, Some(2), Some(2)];
        let sample =
            |(second, position)| wait.sample(position, start + Duration::from_secs(second)).as_secs();
        assert_eq!((0..).zip(positions).map(sample).collect::<Vec<_>>(), [0, 1, 2, 0, 1, 0, 0, 1]);
    }
}
