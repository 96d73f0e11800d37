//! Compacts many small partitions together, in memory.
//!
//! Small partitions share their objects, whose indexes are much larger than the records of one partition. A group reads each source
//! object once, writes one object, and commits all of its partitions with the same two metadata commands.

use std::collections::VecDeque;
use std::sync::Arc;

use aquifer_image::Tombstones;
use aquifer_runtime::blocking;
use aquifer_stream::{Batch, ReadError, Scan};
use futures::StreamExt;
use tokio::time::Instant;

use super::dirty_range::DirtyRange;
use super::filter::{Aborts, RunFilter};
use super::job::{CompactionContext, CompactionError, CompactionOutcome, Job, TRIES, aborts, bytes, note};
use crate::partition::Partition;

/// The number of partitions whose checkpoints or lists of ranges are loaded concurrently.
const LOADS_IN_FLIGHT: usize = 16;
/// The number of partitions that are filtered between two pauses.
const PARTITIONS_PER_STEP: usize = 64;

/// A partition and the result of its compaction.
pub(super) type Finished = (Arc<Partition>, Result<CompactionOutcome, CompactionError>);

struct Member {
    job: Job,
    /// The number of records that were removed so far.
    left_out: u64,
    state: State,
}

enum State {
    /// The partition has to be read, or read again because its ranges were replaced.
    Pending,
    /// The stored checkpoint covers none of the dirty records.
    Skipped,
    /// The ranges before [`Tombstones::end`] are compacted.
    Rewritten(Tombstones),
    Failed(CompactionError),
}

impl Member {
    fn fail(&mut self, error: CompactionError) {
        let is_replaced = matches!(&error, CompactionError::Read(error) if error.is_missing());
        self.state = if is_replaced { State::Pending } else { State::Failed(error) };
    }
}

/// Adjacent ranges that become one range, and their batches.
struct Run {
    scan: Scan,
    batches: Vec<Batch>,
    left_out: u64,
}

/// The records of a member.
struct Loaded {
    /// The index of the member.
    member: usize,
    job: Job,
    aborts: Aborts,
    runs: Vec<Run>,
}

/// The runs of a member that have to be written, in offset order.
struct Changed {
    member: usize,
    runs: VecDeque<Run>,
    tombstones: Tombstones,
}

/// Compacts partitions that fit into memory together.
pub(super) async fn compact(
    partitions: Vec<(Arc<Partition>, DirtyRange)>,
    context: &CompactionContext<'_>,
) -> Vec<Finished> {
    let (mut members, mut finished) = prepare(partitions, context).await;
    for _ in 0..TRIES {
        if !members.iter().any(|member| matches!(member.state, State::Pending)) {
            break;
        }
        context.throttle.yield_to_uploads(context.streams).await;
        if let Err(error) = Box::pin(attempt(&mut members, context)).await {
            fail_all(&mut members, error, |state| matches!(state, State::Pending));
        }
    }
    let mut marks = Vec::new();
    for member in &members {
        if let State::Rewritten(Tombstones { end, .. }) = member.state {
            marks.push((member.job.partition.stream().clone(), end));
        }
    }
    if let Err(error) = context.streams.mark_compacted(&marks).await {
        fail_all(&mut members, error.into(), |state| matches!(state, State::Rewritten(_)));
    }
    finished.extend(members.into_iter().map(|Member { job, left_out, state }| {
        let result = match state {
            State::Rewritten(left) => {
                Ok(CompactionOutcome { left_out, end: left.end, tombstones: Some(left) })
            }
            State::Skipped => Ok(CompactionOutcome { left_out, end: job.dirty.from, tombstones: None }),
            State::Pending => Err(CompactionError::Replaced),
            State::Failed(error) => Err(error),
        };
        (job.partition, result)
    }));
    finished
}

fn fail_all(members: &mut [Member], error: CompactionError, is_affected: fn(&State) -> bool) {
    let error = Arc::new(error);
    for member in members.iter_mut().filter(|member| is_affected(&member.state)) {
        member.state = State::Failed(CompactionError::Group(Arc::clone(&error)));
    }
}

/// Loads the checkpoints. Returns the members in the order of the object format, and the partitions that have failed.
async fn prepare(
    mut partitions: Vec<(Arc<Partition>, DirtyRange)>,
    context: &CompactionContext<'_>,
) -> (Vec<Member>, Vec<Finished>) {
    // In this order, the caches serve all checkpoints of an object after the first one.
    let image = context.metadata.image();
    partitions.sort_by_cached_key(|(partition, _)| {
        let meta = partition.stream().meta_id();
        (image.last_range(meta).map(|range| range.object), meta)
    });
    drop(image);
    let mut loads = Vec::new();
    for (partition, dirty) in partitions {
        loads.push(Box::pin(async move { (Job::prepare(Arc::clone(&partition), dirty).await, partition) }));
    }
    let loaded: Vec<_> = futures::stream::iter(loads).buffered(LOADS_IN_FLIGHT).collect().await;
    let (mut members, mut failed) = (Vec::new(), Vec::new());
    for (job, partition) in loaded {
        match job {
            Ok(job) => {
                let state = if job.passes(job.dirty.from) { State::Pending } else { State::Skipped };
                members.push(Member { job, left_out: 0, state });
            }
            Err(error) => failed.push((partition, Err(error))),
        }
    }
    members.sort_by_key(|member| member.job.partition.stream_id());
    (members, failed)
}

/// Compacts the pending members. An error concerns all members that are still pending.
async fn attempt(members: &mut [Member], context: &CompactionContext<'_>) -> Result<(), CompactionError> {
    let (mut loaded, mut changed) = (load(members, context).await.into_iter(), Vec::new());
    while loaded.len() > 0 {
        let step: Vec<_> = loaded.by_ref().take(PARTITIONS_PER_STEP).collect();
        let (began, keys_bytes) = (Instant::now(), context.limits.keys_bytes);
        let filtered = blocking(move || {
            step.into_iter().map(|loaded| (loaded.member, filter(loaded, keys_bytes))).collect::<Vec<_>>()
        });
        for (member, result) in filtered.await? {
            match result {
                Ok(result) => changed.push(result),
                Err(error) => members[member].fail(error),
            }
        }
        context.throttle.rest(began.elapsed()).await;
    }
    // An object holds one range of each stream. Only topics with time-based retention can need more than one object.
    loop {
        changed.retain(|Changed { member, runs, tombstones }| {
            let member = &mut members[*member];
            match member.job.check_allowed() {
                Err(error) => member.fail(error),
                Ok(()) if runs.is_empty() => member.state = State::Rewritten(*tombstones),
                Ok(()) => return true,
            }
            false
        });
        if changed.is_empty() {
            return Ok(());
        }
        write_first_runs(members, &mut changed, context).await?;
    }
}

/// Reads all records that the pending members have before the ends of their dirty parts.
async fn load(members: &mut [Member], context: &CompactionContext<'_>) -> Vec<Loaded> {
    let mut plans = Vec::new();
    for (index, member) in members.iter().enumerate() {
        if matches!(member.state, State::Pending) {
            let job = member.job.clone();
            plans.push(Box::pin(async move { (index, plan(&job).await) }));
        }
    }
    let plans: Vec<_> = futures::stream::iter(plans).buffered(LOADS_IN_FLIGHT).collect().await;
    let (mut planned, mut scans) = (Vec::new(), Vec::new());
    for (member, plan) in plans {
        match plan {
            Ok((own, aborts)) => {
                planned.push((member, own.len(), aborts));
                scans.extend(own);
            }
            Err(error) => members[member].fail(error),
        }
    }
    let read = Scan::read_together(&scans).await;
    let read_bytes = read.iter().flatten().map(|batches| bytes(batches)).sum();
    context.count_read(read_bytes).await;
    let (mut read, mut loaded) = (scans.into_iter().zip(read), Vec::new());
    for (member, count, aborts) in planned {
        // An error must not leave runs of this member for the next one.
        let own: Vec<_> = read.by_ref().take(count).collect();
        let runs = own.into_iter().map(|(scan, batches)| Ok(Run { scan, batches: batches?, left_out: 0 }));
        match runs.collect::<Result<_, ReadError>>() {
            Ok(runs) => loaded.push(Loaded { member, job: members[member].job.clone(), aborts, runs }),
            Err(error) => members[member].fail(error.into()),
        }
    }
    loaded
}

async fn plan(job: &Job) -> Result<(Vec<Scan>, Aborts), CompactionError> {
    job.check_allowed()?;
    let (partition, stream) = (&job.partition, job.partition.stream());
    let scans = stream.scans(stream.start(), job.to, partition.config().delete).await?;
    let aborts = match (scans.first(), scans.last()) {
        (Some(first), Some(last)) => aborts(partition, first.first()..last.end()).await?,
        _ => Aborts::default(),
    };
    Ok((scans, aborts))
}

/// Removes the obsolete records of one partition.
fn filter(loaded: Loaded, keys_bytes: u64) -> Result<Changed, CompactionError> {
    let Loaded { member, job, aborts, runs } = loaded;
    let (from, mut end) = (job.dirty.from, job.to);
    let mut keys = job.keys(from, keys_bytes);
    for run in &runs {
        if let Some(full_at) = note(&mut keys, &run.batches, &aborts, from..job.to)? {
            end = full_at;
            break;
        }
    }
    let (mut filter, mut changed) = (job.filter(keys, end), VecDeque::new());
    filter.aborts = aborts;
    for Run { scan, batches, .. } in runs {
        let mut run = RunFilter::new(filter, scan.first());
        let mut batches = run.pass(batches)?;
        let changes = run.changes;
        filter = run.finish(&mut batches);
        if changes.is_changed {
            changed.push_back(Run { scan, batches, left_out: changes.records });
        }
    }
    Ok(Changed { member, runs: changed, tombstones: filter.tombstones })
}

/// Writes the first run of each member into one object, and commits it.
///
/// A member whose run was not replaced is removed from `changed`: its later runs may lack tombstones for records that are still stored.
async fn write_first_runs(
    members: &mut [Member],
    changed: &mut Vec<Changed>,
    context: &CompactionContext<'_>,
) -> Result<(), CompactionError> {
    let total = changed.iter().map(|changed| bytes(&changed.runs[0].batches)).sum();
    context.throttle.take(total, context.limits.bytes_per_second).await;
    let mut new = context.streams.rewrite(total).await?;
    for changed in changed.iter_mut() {
        let run = &mut changed.runs[0];
        new.begin_range(&run.scan);
        for batch in std::mem::take(&mut run.batches) {
            new.add(batch).await?;
        }
    }
    context.gauges.written(total);
    let is_wanted = |range: usize| members[changed[range].member].job.check_allowed().is_ok();
    let mut replaced = new.commit_each(is_wanted).await?.into_iter();
    changed.retain_mut(|changed| {
        let (member, run) = (&mut members[changed.member], changed.runs.pop_front());
        let is_replaced = replaced.next() == Some(true);
        if is_replaced {
            member.left_out += run.map_or(0, |run| run.left_out);
        } else if let Err(error) = member.job.check_allowed() {
            member.fail(error);
        }
        is_replaced
    });
    Ok(())
}
