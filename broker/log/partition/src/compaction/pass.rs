//! Compacts one partition: reads the keys of its dirty part, then rewrites its ranges without older records of these keys.

use std::collections::HashSet;
use std::sync::Arc;

use aquifer_record::{BatchError, BatchHeader, MAX_DECOMPRESSED_BYTES, OpenBatch};
use aquifer_runtime::{Unfinished, blocking};
use aquifer_stream::{Batch, ReadError, Rewrite, RewriteError, Scan, Streams};
use tokio::time::Instant;

use super::dirty_range::DirtyRange;
use super::fill::GapFiller;
use super::filter::{Aborts, Filter, Output};
use super::gauges::Gauges;
use super::keys::Keys;
use super::pace::Pace;
use crate::partition::{Partition, kafka_offset, stream_offset};

/// Bytes that are held to find out whether ranges lose anything. With more they are written again in any case.
const HELD_BYTES: u64 = 16 << 20;
/// How often ranges are read again that were merged meanwhile.
const TRIES: usize = 5;

/// The resources and limits of a compaction pass.
#[derive(Debug)]
pub(super) struct CompactionContext<'a> {
    pub(super) streams: &'a Streams,
    pub(super) pace: &'a Pace,
    pub(super) gauges: &'a Gauges,
    /// Memory for keys.
    pub(super) keys_bytes: u64,
    /// What may be read and written.
    pub(super) bytes_per_second: f64,
}

/// Why a partition was not compacted. All of its records are still there.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompactionError {
    #[error("could not read the partition's records: {0}")]
    Read(#[from] ReadError),
    #[error("could not read the batch at offset {offset}: {error}")]
    Batch { offset: u64, error: BatchError },
    #[error("could not read the partition's checkpoint: {0}")]
    Checkpoint(#[from] crate::error::ReadError),
    #[error(transparent)]
    Rewrite(#[from] RewriteError),
    #[error("the partition's objects were replaced {TRIES} times while compaction was reading them")]
    Replaced,
    #[error(transparent)]
    Unfinished(#[from] Unfinished),
    #[error("this broker is no longer the leader of the partition")]
    Closed,
    #[error("the topic's configuration no longer allows this compaction")]
    Reconfigured,
}

/// The result of a compaction pass.
#[derive(Clone, Copy, Debug)]
pub(super) struct CompactionOutcome {
    /// How many records are gone.
    pub(super) left_out: u64,
    /// Everything before this offset is compacted.
    pub(super) end: u64,
}

/// Compacts what is dirty.
pub(super) async fn compact(
    partition: &Partition,
    dirty: &DirtyRange,
    context: &CompactionContext<'_>,
) -> Result<CompactionOutcome, CompactionError> {
    let (cut, stored_aborts) = stored_checkpoint(partition, dirty.to).await?;
    // What follows the checkpoint is replayed when the partition is opened, and has to be as it was written.
    let to = dirty.to.min(cut);
    let (mut from, mut left_out) = (dirty.from, 0);
    // Several passes, if there are more keys than fit into memory.
    while from < to {
        let (keys, end) = Box::pin(read_keys(partition, dirty, from, to, context)).await?;
        let now_ms = partition.now_ms();
        let mut filter = Filter {
            keys: Arc::new(keys),
            end,
            stable: stream_offset(partition.last_stable_offset()),
            now_ms,
            horizon_ms: now_ms.saturating_add(partition.config().compaction.delete_retention_ms),
            aborts: Aborts::default(),
            stored_aborts: stored_aborts.clone(),
            undecided: HashSet::new(),
        };
        let mut next = partition.stream().start();
        while next < end {
            let (ranges_end, gone) =
                Box::pin(rewrite(partition, dirty, &mut filter, next, end, context)).await?;
            (next, left_out) = (ranges_end, left_out + gone);
        }
        partition.stream().mark_compacted(end).await?;
        from = end;
    }
    context.gauges.compacted(left_out);
    Ok(CompactionOutcome { left_out, end: from })
}

/// The offset of the newest stored checkpoint, and its aborted transactions. Before that offset, later checkpoints list no others.
async fn stored_checkpoint(partition: &Partition, wanted: u64) -> Result<(u64, Aborts), CompactionError> {
    let (cut, aborted) = partition.stored_aborted(wanted).await?;
    Ok((cut, Aborts::new(aborted)))
}

/// The newest offsets of the keys from `from` on, and how far they go: to `to`, or to the first key for which there is no room.
async fn read_keys(
    partition: &Partition,
    dirty: &DirtyRange,
    from: u64,
    to: u64,
    context: &CompactionContext<'_>,
) -> Result<(Keys, u64), CompactionError> {
    let mut keys = Keys::new(dirty.records, context.keys_bytes);
    let (mut next, mut failed) = (from, 0);
    while next < to {
        let Some(mut scan) = partition.stream().scan(next, to).await? else { break };
        let aborts = aborts(partition, &scan).await?;
        loop {
            let batches = match portion(partition, dirty, &mut scan, context).await {
                Ok(Some(batches)) => batches,
                Ok(None) => break,
                // What was noted of these ranges is noted once more.
                Err(CompactionError::Read(error)) if error.is_missing() && failed < TRIES => {
                    failed += 1;
                    break;
                }
                Err(error) => return Err(error),
            };
            let (began, aborts, behind) = (Instant::now(), aborts.clone(), next);
            let noted = blocking(move || {
                let full_at = note(&mut keys, &batches, &aborts, (from, to));
                let end = batches.last().map_or(behind, |batch| batch.end);
                full_at.map(|full_at| (keys, full_at, end))
            });
            let full_at;
            (keys, full_at, next) = noted.await??;
            if let Some(full_at) = full_at {
                return Ok((keys, full_at));
            }
            context.pace.rest(began.elapsed()).await;
        }
    }
    Ok((keys, to))
}

/// Notes the keys of batches. Gives the offset of the first record whose key has no room.
fn note(
    keys: &mut Keys,
    batches: &[Batch],
    aborts: &Aborts,
    (from, to): (u64, u64),
) -> Result<Option<u64>, CompactionError> {
    for batch in batches.iter().filter(|batch| batch.end > from && batch.first < to) {
        let unreadable = |error| CompactionError::Batch { offset: batch.first, error };
        let header = BatchHeader::parse(&batch.payload).map_err(unreadable)?;
        if header.is_control() || aborts.have(&header) {
            continue;
        }
        let mut full_at = None;
        let open = OpenBatch::new(&batch.payload, MAX_DECOMPRESSED_BYTES).map_err(unreadable)?;
        let noted = open.each(|record| {
            let offset = record.offset.unsigned_abs();
            let is_noted = match record.key {
                Some(key) if (from..to).contains(&offset) => keys.note(key, offset),
                _ => true,
            };
            full_at = (!is_noted).then_some(offset);
            is_noted
        });
        noted.map_err(unreadable)?;
        if full_at.is_some() {
            return Ok(full_at);
        }
    }
    Ok(None)
}

/// Rewrites the ranges from `next` on that may become one. Gives their end, and how many records are gone.
async fn rewrite(
    partition: &Partition,
    dirty: &DirtyRange,
    filter: &mut Filter,
    next: u64,
    end: u64,
    context: &CompactionContext<'_>,
) -> Result<(u64, u64), CompactionError> {
    for _ in 0..TRIES {
        let Some(scan) = partition.stream().scan(next, end).await? else { return Ok((end, 0)) };
        let ranges_end = scan.end();
        match Box::pin(try_rewrite(partition, dirty, filter.clone(), scan, context)).await {
            Ok(Some((after, gone))) => {
                *filter = after;
                return Ok((ranges_end, gone));
            }
            Ok(None) => {}
            Err(CompactionError::Read(error)) if error.is_missing() => {}
            Err(error) => return Err(error),
        }
    }
    Err(CompactionError::Replaced)
}

/// The same once. `None` if the ranges lie in other objects by now.
async fn try_rewrite(
    partition: &Partition,
    dirty: &DirtyRange,
    mut filter: Filter,
    mut scan: Scan,
    context: &CompactionContext<'_>,
) -> Result<Option<(Filter, u64)>, CompactionError> {
    filter.aborts = aborts(partition, &scan).await?;
    let mut fill = GapFiller::new(scan.first());
    let (mut held, mut held_bytes) = (Vec::new(), 0);
    let (mut new, mut is_changed, mut gone) = (None, false, 0);
    while let Some(batches) = portion(partition, dirty, &mut scan, context).await? {
        let began = Instant::now();
        let passed = blocking(move || {
            let output = filter.pass(batches, &mut fill);
            output.map(|output| (filter, fill, output))
        });
        let output;
        let passed = passed.await?.map_err(|(offset, error)| CompactionError::Batch { offset, error });
        (filter, fill, output) = passed?;
        let Output { batches, left_out, is_changed: is_part_changed } = output;
        (is_changed, gone) = (is_changed || is_part_changed, gone + left_out);
        held_bytes += bytes(&batches);
        held.extend(batches);
        context.pace.rest(began.elapsed()).await;
        if new.is_none() && held_bytes > HELD_BYTES {
            new = Some(scan.rewrite().await?);
        }
        if let Some(new) = &mut new {
            write(new, std::mem::take(&mut held), context).await?;
        }
    }
    if new.is_none() && !is_changed {
        return Ok(Some((filter, 0)));
    }
    fill.finish(&mut held);
    let mut new = match new {
        Some(new) => new,
        None => scan.rewrite().await?,
    };
    write(&mut new, held, context).await?;
    if new.commit_if(|| check_allowed(partition, dirty).is_ok()).await? {
        return Ok(Some((filter, gone)));
    }
    check_allowed(partition, dirty).map(|()| None)
}

async fn write(
    new: &mut Rewrite,
    batches: Vec<Batch>,
    context: &CompactionContext<'_>,
) -> Result<(), CompactionError> {
    let bytes = bytes(&batches);
    context.pace.take(bytes, context.bytes_per_second).await;
    for batch in batches {
        new.add(batch).await?;
    }
    context.gauges.written(bytes);
    Ok(())
}

fn bytes(batches: &[Batch]) -> u64 {
    batches.iter().map(|batch| batch.payload.len() as u64).sum()
}

/// The next batches, once there is time for them.
async fn portion(
    partition: &Partition,
    dirty: &DirtyRange,
    scan: &mut Scan,
    context: &CompactionContext<'_>,
) -> Result<Option<Vec<Batch>>, CompactionError> {
    context.pace.give_way(context.streams).await;
    check_allowed(partition, dirty)?;
    let Some(batches) = scan.next().await? else { return Ok(None) };
    let bytes = bytes(&batches);
    context.gauges.read(bytes);
    context.pace.take(bytes, context.bytes_per_second).await;
    Ok(Some(batches))
}

/// Fails if the partition has moved, or if its configuration now protects records that this compaction would remove.
fn check_allowed(partition: &Partition, dirty: &DirtyRange) -> Result<(), CompactionError> {
    if partition.is_closed() {
        return Err(CompactionError::Closed);
    }
    let config = partition.config();
    let is_allowed = config.compact && config.compaction.min_lag_ms <= dirty.min_lag_ms;
    if is_allowed { Ok(()) } else { Err(CompactionError::Reconfigured) }
}

/// The aborted transactions that have a part in what is read.
async fn aborts(partition: &Partition, scan: &Scan) -> Result<Aborts, CompactionError> {
    Ok(Aborts::new(partition.aborted(kafka_offset(scan.first()), kafka_offset(scan.end())).await?))
}
