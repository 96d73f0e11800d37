//! Compacts one large partition: reads the keys of its dirty part, then rewrites the ranges that contain older records of these keys.
//!
//! The rewrite of a large range that would lose very little is deferred. The compacted offset in the metadata then stays at the first
//! record that replaces one of the remaining records. The next compaction reads the keys from that offset on, and so finds these records
//! again, together with those that have become obsolete since.

use std::sync::Arc;

use aquifer_runtime::blocking;
use aquifer_stream::{Batch, Rewrite, Scan};
use tokio::time::Instant;

use super::dirty_range::{DirtyRange, Examined};
use super::filter::{Filter, RunFilter};
use super::job::{CompactionContext, CompactionError, CompactionOutcome, Job, TRIES, aborts, bytes, note};
use super::keys::Keys;
use crate::partition::Partition;

/// Compacts the dirty part of a partition.
pub(super) async fn compact(
    partition: Arc<Partition>,
    dirty: DirtyRange,
    context: &CompactionContext<'_>,
) -> Result<CompactionOutcome, CompactionError> {
    let job = Job::prepare(partition, dirty).await?;
    let (partition, stream) = (&job.partition, job.partition.stream());
    let (mut from, mut left_out) = (dirty.from, 0);
    if !job.passes(dirty.examined) {
        return Ok(CompactionOutcome { left_out, end: dirty.examined, tombstones: None });
    }
    loop {
        let (keys, end) = Box::pin(read_keys(&job, from, context)).await?;
        // A deferral by a full table would make the next compaction begin with the same keys.
        let tolerance = if end == job.to { dirty.tolerance } else { 0.0 };
        let mut pass =
            Pass { job: &job, context, tolerance, filter: job.filter(keys, end), compacted: end, left_out };
        let mut next = stream.start();
        while next < end {
            next = Box::pin(pass.rewrite(next)).await?;
        }
        if pass.compacted > from {
            stream.mark_compacted(pass.compacted).await?;
        }
        stream.evict_cached(end);
        *partition.compaction.examined.lock() = Examined { end, tolerance };
        (from, left_out) = (end, pass.left_out);
        // Each pass reads the clean part. As in Kafka, the rest waits unless it is due by itself.
        let rest = partition.dirty_range(&context.metadata.image(), partition.shared.clock.expiry_ms());
        if end == job.to || !rest.is_some_and(|rest| rest.is_due && rest.to > end) {
            return Ok(CompactionOutcome { left_out, end, tombstones: Some(pass.filter.tombstones) });
        }
    }
}

/// Reads the keys from offset `from` on. Also returns where they end: at the end of the dirty part, or where the table became full.
async fn read_keys(
    job: &Job,
    from: u64,
    context: &CompactionContext<'_>,
) -> Result<(Keys, u64), CompactionError> {
    let (mut keys, to) = (job.keys(from, context.limits.keys_bytes), job.to);
    let (mut next, mut failed) = (from, 0);
    while next < to {
        let mut scan = match job.partition.stream().scan(next, to).await {
            Ok(Some(scan)) => scan,
            Ok(None) => break,
            Err(error) if error.is_missing() && failed < TRIES => {
                failed += 1;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        scan.restrict(next..to);
        let aborts = aborts(&job.partition, scan.first()..scan.end()).await?;
        loop {
            let batches = match portion(job, &mut scan, context).await {
                Ok(Some(batches)) => batches,
                Ok(None) => break,
                Err(CompactionError::Read(error)) if error.is_missing() && failed < TRIES => {
                    failed += 1;
                    break;
                }
                Err(error) => return Err(error),
            };
            next = batches.last().map_or(next, |batch| batch.end);
            let (began, aborts) = (Instant::now(), aborts.clone());
            let noted = blocking(move || note(&mut keys, &batches, &aborts, from..to).map(|at| (keys, at)));
            let full_at;
            (keys, full_at) = noted.await??;
            if let Some(full_at) = full_at {
                return Ok((keys, full_at));
            }
            context.throttle.rest(began.elapsed()).await;
        }
    }
    Ok((keys, to))
}

/// One pass over the ranges of a partition, in offset order.
struct Pass<'a> {
    job: &'a Job,
    context: &'a CompactionContext<'a>,
    /// The share of a large run that may remain although it is obsolete.
    tolerance: f64,
    filter: Filter,
    /// No record before this offset replaces a record that the pass has left.
    compacted: u64,
    left_out: u64,
}

impl Pass<'_> {
    /// Compacts the run of ranges that begins at offset `next`, and returns its end.
    async fn rewrite(&mut self, next: u64) -> Result<u64, CompactionError> {
        for _ in 0..TRIES {
            match Box::pin(self.try_rewrite(next)).await {
                Ok(Some(end)) => return Ok(end),
                Ok(None) => {}
                Err(CompactionError::Read(error)) if error.is_missing() => {}
                Err(error) => return Err(error),
            }
        }
        Err(CompactionError::Replaced)
    }

    /// One attempt of [`rewrite`](Self::rewrite). Returns `None` if the ranges were replaced in the meantime.
    async fn try_rewrite(&mut self, next: u64) -> Result<Option<u64>, CompactionError> {
        let (job, context) = (self.job, self.context);
        let Some(mut scan) = job.partition.stream().scan(next, self.filter.end).await? else {
            return Ok(Some(self.filter.end));
        };
        let offsets = scan.first()..scan.end();
        if !self.filter.keys.may_affect(offsets.clone()) {
            return Ok(Some(offsets.end));
        }
        self.filter.aborts = aborts(&job.partition, offsets.clone()).await?;
        let is_large = scan.bytes() >= context.limits.deferrable_bytes;
        let tolerated_bytes = if is_large { (scan.bytes() as f64 * self.tolerance) as u64 } else { 0 };

        // Nothing is written until the run is known to lose enough.
        let mut run = RunFilter::new(self.filter.clone(), offsets.start);
        let (mut held, mut read_bytes) = (Some(Vec::new()), 0);
        while !run.changes.justify_rewrite(tolerated_bytes) {
            let Some(batches) = portion(job, &mut scan, context).await? else {
                self.compacted = self.compacted.min(run.changes.first_successor.unwrap_or(u64::MAX));
                self.filter = run.finish(&mut Vec::new());
                return Ok(Some(offsets.end));
            };
            held = held.filter(|_| read_bytes <= context.limits.held_bytes);
            read_bytes += bytes(&batches);
            let kept;
            (run, kept) = filter(run, batches, context).await?;
            if let Some(held) = &mut held {
                held.extend(kept);
            }
        }
        if held.is_none() {
            scan.rewind();
            run = RunFilter::new(self.filter.clone(), offsets.start);
        }

        let mut new = scan.rewrite().await?;
        write(&mut new, held.unwrap_or_default(), context).await?;
        while let Some(batches) = portion(job, &mut scan, context).await? {
            let kept;
            (run, kept) = filter(run, batches, context).await?;
            write(&mut new, kept, context).await?;
        }
        let (left_out, mut last) = (run.changes.records, Vec::new());
        let after = run.finish(&mut last);
        write(&mut new, last, context).await?;
        if !new.commit_if(|| job.check_allowed().is_ok()).await? {
            return job.check_allowed().map(|()| None);
        }
        self.filter = after;
        self.left_out += left_out;
        Ok(Some(offsets.end))
    }
}

/// Filters batches on a blocking thread, and returns those that remain.
async fn filter(
    mut run: RunFilter,
    batches: Vec<Batch>,
    context: &CompactionContext<'_>,
) -> Result<(RunFilter, Vec<Batch>), CompactionError> {
    let began = Instant::now();
    let passed = blocking(move || run.pass(batches).map(|kept| (run, kept))).await??;
    context.throttle.rest(began.elapsed()).await;
    Ok(passed)
}

async fn write(
    new: &mut Rewrite,
    batches: Vec<Batch>,
    context: &CompactionContext<'_>,
) -> Result<(), CompactionError> {
    let bytes = bytes(&batches);
    context.throttle.take(bytes, context.limits.bytes_per_second).await;
    for batch in batches {
        new.add(batch).await?;
    }
    context.gauges.written(bytes);
    Ok(())
}

/// Reads the next batches, as soon as uploads and the rate limit allow it.
async fn portion(
    job: &Job,
    scan: &mut Scan,
    context: &CompactionContext<'_>,
) -> Result<Option<Vec<Batch>>, CompactionError> {
    context.throttle.yield_to_uploads(context.streams).await;
    job.check_allowed()?;
    let Some(batches) = scan.next().await? else { return Ok(None) };
    context.count_read(bytes(&batches)).await;
    Ok(Some(batches))
}
