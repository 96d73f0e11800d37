//! One upload, from durable batches to its committed objects.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use aquifer_client::ProposeError;
use aquifer_format::StreamKind;
use aquifer_image::{CommitObject, ObjectState, Outcome, Rejection, StreamRange};
use aquifer_objects::{Effect, ErrorKind};
use aquifer_runtime::Backoff;
use aquifer_tier::fence;
use aquifer_tier::put::{Draft, PutError, WrittenObject, commit_ranges, prepare_object, put_or_park};
use aquifer_types::{LogIndex, ObjectId, StreamId};
use aquifer_wal::{Lsn, WalDead};
use futures::FutureExt as _;
use futures::future::try_join_all;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{debug, warn};

use super::objects::{self, Division, PlannedObject};
use crate::Batch;
use crate::shared::Shared;
use crate::stream::Cut;

/// Pause after the first failed attempt. It doubles up to [`LONGEST_PAUSE`]. The store has done its own retries before.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
/// The longest pause, which is also how late an upload may notice that the store works again.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);

/// An error that no retry can solve. The broker must stop.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UploadError {
    /// The WAL failed, so that appended batches may not be durable.
    #[error("no more records can be uploaded: {0}")]
    Wal(#[from] WalDead),
    /// The metadata refuses this broker's commits.
    #[error("the metadata quorum rejected an upload from this broker: {0}")]
    Refused(Rejection),
}

/// The content of an upload.
#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) cuts: Vec<Cut>,
    pub(crate) bytes: u64,
    /// All batches are durable once the WAL has committed everything below this.
    pub(crate) durable_below: Lsn,
    /// The number of the flush that this job completes.
    pub(crate) flush: Option<u64>,
    /// Gets the position of the metadata log between this job's commit and the next job's.
    pub(crate) point: Option<oneshot::Sender<LogIndex>>,
}

impl Default for Job {
    fn default() -> Self {
        Job { cuts: Vec::new(), bytes: 0, durable_below: Lsn(0), flush: None, point: None }
    }
}

impl Job {
    pub(crate) fn add(&mut self, cut: Cut) {
        self.bytes += cut.bytes;
        self.cuts.push(cut);
    }
}

impl PlannedObject {
    fn draft<'a>(&self, shared: &'a Shared, object: ObjectId) -> Draft<'a> {
        let replayed = self
            .cuts
            .iter()
            .filter(|cut| cut.checkpoint.is_none())
            .map(|cut| (cut.stream.data.get(), cut.begin));
        Draft {
            replayed: replayed.collect(),
            is_final: self.is_final,
            encoders: shared.encoders.clone(),
            ..Draft::new(&shared.tier.access, object, self.batches())
        }
    }

    /// The batches in the order of the format: data streams, then meta streams, each by id.
    fn batches(&self) -> Vec<(StreamKind, u64, Batch)> {
        let mut cuts: Vec<_> = self.cuts.iter().collect();
        cuts.sort_unstable_by_key(|cut| cut.stream.data);
        let mut checkpoints: Vec<_> = self.cuts.iter().filter_map(|cut| cut.checkpoint.as_ref()).collect();
        checkpoints.sort_unstable_by_key(|checkpoint| checkpoint.meta);
        let data = cuts.into_iter().flat_map(|cut| {
            cut.batches.iter().map(|batch| (StreamKind::Data, cut.stream.data.get(), batch.clone()))
        });
        let meta = checkpoints.into_iter().flat_map(|checkpoint| {
            checkpoint.entries.iter().map(|batch| (StreamKind::Meta, checkpoint.meta.get(), batch.clone()))
        });
        data.chain(meta).collect()
    }

    /// The ranges of the object for its commit. A checkpoint that refers to earlier entries does not replace them.
    fn ranges(&self, written: &WrittenObject) -> Vec<StreamRange> {
        let checkpoints = self.cuts.iter().filter_map(|cut| cut.checkpoint.as_ref());
        let keeping: HashSet<_> =
            checkpoints.filter(|it| it.keeps_from.is_some()).map(|it| it.meta).collect();
        let mut ranges = commit_ranges(&written.ranges);
        for range in &mut ranges {
            range.replaces_older &= !keeping.contains(&range.stream);
        }
        ranges
    }

    /// Removes this stream's checkpoint-only cuts, because the partition has been handed over with all its
    /// records. Returns false if the object has batches of the stream, which only this broker holds.
    fn leave_out(&mut self, stream: StreamId) -> bool {
        let of_stream = |cut: &Cut| {
            cut.stream.data == stream
                || cut.checkpoint.as_ref().is_some_and(|checkpoint| checkpoint.meta == stream)
        };
        let before = self.cuts.len();
        self.cuts.retain(|cut| !(of_stream(cut) && cut.batches.is_empty()));
        self.cuts.len() < before
    }
}

/// A job whose commits were applied here.
pub(crate) struct CompletedUpload {
    pub(crate) objects: Vec<CommittedObject>,
    /// The bytes of all its batches.
    pub(crate) bytes: u64,
    pub(crate) has_large_partitions: bool,
    /// See [`Job::flush`].
    pub(crate) flush: Option<u64>,
}

impl CompletedUpload {
    pub(crate) fn cuts(&self) -> impl Iterator<Item = &Cut> {
        self.objects.iter().flat_map(|object| &object.cuts)
    }
}

/// One object of a completed job.
pub(crate) struct CommittedObject {
    pub(crate) cuts: Vec<Cut>,
    /// Its streams that were deleted meanwhile.
    pub(crate) gone: HashSet<StreamId>,
    pub(crate) object_bytes: u64,
    /// Whether the object is in the spool.
    pub(crate) is_parked: bool,
    pub(crate) is_final: bool,
}

/// Runs a job whose batches are durable. `turn` resolves when the previous job has committed, and `committed`
/// signals the next job.
pub(crate) async fn run(
    shared: Arc<Shared>,
    job: Job,
    turn: Option<oneshot::Receiver<()>>,
    committed: oneshot::Sender<()>,
) -> Result<CompletedUpload, UploadError> {
    let Job { cuts, bytes, flush, point, .. } = job;
    let Division { objects, has_large_partitions } = objects::divide(&shared, cuts);
    let turn = wait_for(turn).shared();
    // The objects have different streams, so they may be committed in any order.
    let uploads = objects.into_iter().map(|object| upload(&shared, object, turn.clone()));
    let objects = try_join_all(uploads).await?.into_iter().flatten().collect();
    turn.await;
    fault!(shared, Committed);
    if let Some(point) = point {
        // The point may have been abandoned.
        let _ = point.send(shared.context.metadata.image().applied());
    }
    // The receiver is gone if this was the last job.
    let _ = committed.send(());
    Ok(CompletedUpload { objects, bytes, has_large_partitions, flush })
}

/// Writes one object, and commits it after `turn`. Returns `None` if handovers have left nothing to write.
async fn upload(
    shared: &Shared,
    mut planned: PlannedObject,
    turn: impl Future<Output = ()> + Clone,
) -> Result<Option<CommittedObject>, UploadError> {
    let mut backoff = UploadBackoff::default();
    while !planned.cuts.is_empty() {
        let (object, written) = store_object(shared, &planned, &mut backoff).await?;
        turn.clone().await;
        match commit(shared, object, &written, &planned).await? {
            Committed::Yes { gone } => {
                let is_parked = shared.context.metadata.image().parked(object).is_some();
                let object_bytes = written.object_bytes;
                let PlannedObject { cuts, is_final } = planned;
                return Ok(Some(CommittedObject { cuts, gone, object_bytes, is_parked, is_final }));
            }
            Committed::GivenUp => {
                warn!(%object, "the object expired before it was committed; uploading it again");
                backoff.after_failure(shared).await;
            }
            Committed::Led { rejection } => {
                if !led(&rejection).is_some_and(|stream| planned.leave_out(stream)) {
                    return Err(UploadError::Refused(rejection));
                }
                debug!(%rejection, "a partition was handed over before its renewed checkpoint was committed");
            }
        }
    }
    Ok(None)
}

/// The result of a commit.
enum Committed {
    /// It was applied. These streams were deleted meanwhile.
    Yes { gone: HashSet<StreamId> },
    /// The object has expired, and must be uploaded again.
    GivenUp,
    /// Another broker leads one of the streams.
    Led { rejection: Rejection },
}

/// The stream that another broker leads, if a rejection says so.
fn led(rejection: &Rejection) -> Option<StreamId> {
    match rejection {
        Rejection::NotStreamLeader { stream, .. } => Some(*stream),
        _ => None,
    }
}

/// Waits until the job before has committed. If that one failed, the uploader ends and drops this future.
async fn wait_for(turn: Option<oneshot::Receiver<()>>) {
    if let Some(turn) = turn
        && turn.await.is_err()
    {
        std::future::pending::<()>().await;
    }
}

/// Counts a failed upload attempt in the metrics, and waits before the next one.
struct UploadBackoff(Backoff);

impl Default for UploadBackoff {
    fn default() -> Self {
        Self(Backoff::new(FIRST_PAUSE, LONGEST_PAUSE))
    }
}

impl UploadBackoff {
    async fn after_failure(&mut self, shared: &Shared) {
        shared.gauges.upload_failures.fetch_add(1, Ordering::Relaxed);
        sleep(self.0.next_delay()).await;
    }
}

/// Writes the object, and retries until it succeeds.
async fn store_object(
    shared: &Shared,
    planned: &PlannedObject,
    backoff: &mut UploadBackoff,
) -> Result<(ObjectId, WrittenObject), UploadError> {
    let mut prepared = None;
    loop {
        if !shared.tier.access.can_park()
            && let Err(reason) = fence::ensure_ours(&shared.tier.access).await
        {
            warn!(
                reason,
                "uploads are postponed until the object store has been verified to belong to this cluster"
            );
            backoff.after_failure(shared).await;
            continue;
        }
        // Reuse the draft for the same id, because the spool may hold copies from an earlier attempt.
        let is_prepared = |draft: &Draft<'_>| {
            matches!(
                shared.context.metadata.image().object(draft.target.object()),
                Some(ObjectState::Prepared { .. })
            )
        };
        let draft = match prepared.take().filter(is_prepared) {
            Some(draft) => draft,
            None => planned.draft(shared, prepare(shared, backoff).await?),
        };
        let object = draft.target.object();
        fault!(shared, Prepared);
        match put_or_park(&shared.tier.access, &draft).await {
            Ok(written) => {
                fault!(shared, Put);
                debug!(%object, bytes = written.object_bytes, streams = planned.cuts.len(), "uploaded an object");
                return Ok((object, written));
            }
            Err(error) => {
                // An object that may exist, now or later, gets no second attempt under the same id. It is deleted later.
                let may_exist = matches!(&error, PutError::Store(error)
                    if error.effect == Effect::Unknown || error.kind == ErrorKind::AlreadyExists);
                if may_exist {
                    shared.context.stop_writing(object);
                } else {
                    prepared = Some(draft);
                }
                warn!(%error, "an upload failed; retrying, and the records remain in the WAL");
                backoff.after_failure(shared).await;
            }
        }
    }
}

async fn prepare(shared: &Shared, backoff: &mut UploadBackoff) -> Result<ObjectId, UploadError> {
    loop {
        match prepare_object(&shared.context).await {
            Ok(object) => return Ok(object),
            Err(ProposeError::Rejected(rejection)) => return Err(UploadError::Refused(rejection)),
            // If the quorum has prepared an id despite the error, that id expires.
            Err(error) => {
                warn!(%error, "could not allocate an object id for an upload; retrying");
                backoff.after_failure(shared).await;
            }
        }
    }
}

/// Commits the object, and repeats the command until the outcome is known. A repeated commit gets the same
/// result as the first.
async fn commit(
    shared: &Shared,
    object: ObjectId,
    written: &WrittenObject,
    planned: &PlannedObject,
) -> Result<Committed, UploadError> {
    let (ranges, mut backoff) = (planned.ranges(written), UploadBackoff::default());
    loop {
        let command = CommitObject {
            node: shared.context.node,
            broker_epoch: shared.context.broker_epoch,
            object,
            size_bytes: written.object_bytes,
            now_ms: shared.context.clock.wall_ms(),
            ranges: ranges.clone(),
            index_bytes: written.index_bytes(&shared.context.metadata.image()),
            is_final: planned.is_final,
        };
        match shared.context.metadata.propose(command).await {
            Ok(Outcome::ObjectCommitted { gone }) => {
                return Ok(Committed::Yes { gone: gone.into_iter().collect() });
            }
            Ok(other) => unreachable!("CommitObject is answered by ObjectCommitted, not {other:?}"),
            Err(ProposeError::Rejected(
                Rejection::ObjectExpired { .. }
                | Rejection::UnknownObject { .. }
                | Rejection::CommitConflict { .. },
            )) => return Ok(Committed::GivenUp),
            Err(ProposeError::Rejected(rejection @ Rejection::NotStreamLeader { .. })) => {
                return Ok(Committed::Led { rejection });
            }
            Err(ProposeError::Rejected(rejection)) => return Err(UploadError::Refused(rejection)),
            Err(error) => {
                warn!(%error, %object, "the outcome of a commit is unknown; retrying");
                backoff.after_failure(shared).await;
            }
        }
    }
}
