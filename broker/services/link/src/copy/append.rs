//! Appends the batches of a fetch response, and decides when a partition must stop.

use std::sync::Arc;
use std::time::Duration;

use aquifer_image::LinkStop;
use aquifer_kafka_client::accepted;
use aquifer_partition::AppendError;
use aquifer_record::{BatchHeader, FetchedBatches, Records, empty_batch, patch_offset_and_epoch};
use bytes::Bytes;
use kafka_protocol::ResponseError as Code;
use tokio::time::Instant;
use tracing::warn;

use super::Copier;
use super::session::Fetched;
use crate::topics::{is_first_copy, is_repartition, tombstone_lifetime_ms};
use crate::tracked::{Priority, Tracked};
use crate::view::{Bound, View};
use crate::writers::Writer;
use crate::{LinkError, other};

const SHORT_PAUSE: Duration = Duration::from_millis(100);
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// WAL space is reserved for this many bytes at a time, so that producers get their turn.
const CHUNK_BYTES: usize = 1 << 20;

/// Why a partition's response was not appended completely.
enum Interruption {
    Stop(LinkStop),
    Failure(LinkError, Duration),
    /// The partition is moving, or no longer follows.
    Elsewhere,
}

/// `buffer_bytes` is the size of the response that the records are slices of.
pub(super) async fn all(copier: &Copier, view: &View, fetched: Vec<Fetched>, buffer_bytes: usize) {
    let mut out_of_range = Vec::new();
    for Fetched { tracked, offset, data } in fetched {
        let end = tracked.partition.log_end_offset();
        let copy = Copy { copier, tracked: &tracked, buffer_bytes };
        let result = match accepted("the source", data.error_code, None) {
            // Another lane has appended meanwhile, because the source's leader has changed.
            _ if end > offset => Ok(()),
            Err(error) if error.code() == Some(Code::OffsetOutOfRange) => {
                out_of_range.push((tracked, offset));
                continue;
            }
            Err(error) if error.is_retriable() => {
                copier.context.source.refresh();
                Err(Interruption::Failure(error.into(), SHORT_PAUSE))
            }
            Err(error) => Err(Interruption::Failure(error.into(), LONG_PAUSE)),
            Ok(()) if data.diverging_epoch.end_offset >= 0 => {
                Err(Interruption::Stop(LinkStop::Truncated(offset)))
            }
            Ok(()) => {
                tracked.state.lock().source_stable = data.last_stable_offset;
                let bounds = (data.log_start_offset, data.high_watermark);
                copy.append(offset, data.records.unwrap_or_default(), bounds).await
            }
        };
        copy.conclude(result);
    }
    if !out_of_range.is_empty() {
        Box::pin(explain_range(copier, view, out_of_range)).await;
    }
}

/// Finds out why the source has rejected these offsets.
async fn explain_range(copier: &Copier, view: &View, rejected: Vec<(Arc<Tracked>, i64)>) {
    let places: Vec<_> = rejected.iter().map(|(tracked, _)| tracked.place.clone()).collect();
    let mut starts = view.offsets(&places, Bound::Start).await;
    for (tracked, offset) in rejected {
        let copy = Copy { copier, tracked: &tracked, buffer_bytes: 0 };
        copy.conclude(match starts.remove(&tracked.place).expect("each partition has a result") {
            Ok(start) if start > offset => copy.skip_deleted(offset, start),
            // The offset is beyond the source's end, or the source lacks the epoch of the last batch.
            Ok(_) => Err(Interruption::Stop(LinkStop::Truncated(offset))),
            Err(reason) => Err(Interruption::Failure(reason, SHORT_PAUSE)),
        });
    }
}

struct Copy<'a> {
    copier: &'a Copier,
    tracked: &'a Tracked,
    buffer_bytes: usize,
}

impl Copy<'_> {
    fn conclude(&self, result: Result<(), Interruption>) {
        match result {
            Ok(()) => self.tracked.state.lock().failure = None,
            Err(Interruption::Stop(stop)) => self.copier.stops.add(self.tracked, stop),
            Err(Interruption::Failure(reason, pause)) => self.tracked.fail(reason, pause),
            Err(Interruption::Elsewhere) => {
                self.tracked.state.lock().not_before = Instant::now() + SHORT_PAUSE;
            }
        }
    }

    /// The source has deleted the offsets from `offset` to `start`.
    fn skip_deleted(&self, offset: i64, start: i64) -> Result<(), Interruption> {
        let (mut state, partition) = (self.tracked.state.lock(), &self.tracked.partition);
        // A copy that has not begun starts wherever the source does.
        if partition.log_end_offset() > 0 || state.current_ms.is_some() {
            // The first copy begins with the oldest records, which the source's retention deletes next.
            let is_first = state.current_ms.is_none() && is_first_copy(&state.link);
            if !is_first && !is_repartition(&self.tracked.place.topic) {
                return Err(Interruption::Stop(LinkStop::Outrun(offset, start)));
            }
            // The log's first batch may begin before its start, so the gap is filled only when that batch arrives.
            partition.abort_copied(start).map_err(|error| rejected(&error, offset))?;
            (state.skipped_to, state.last_epoch) = (start, None);
            warn!(link = &*self.copier.context.name, partition = %self.tracked.place, offset, start, "skipped offsets that the source has deleted");
        }
        state.source_start = start;
        Ok(())
    }

    /// Appends the records of a fetch from `offset`. `bounds` are the source's log start and high watermark.
    async fn append(&self, offset: i64, records: Bytes, bounds: (i64, i64)) -> Result<(), Interruption> {
        let (partition, partitions) = (&self.tracked.partition, &self.copier.context.broker.parts.partitions);
        let known_end = self.tracked.state.lock().source_end.replace(bounds.1);
        self.tracked.announce_ends(&self.tracked.state.lock());
        if partition.linked_log().open_producer.is_none() {
            self.tracked.state.lock().decided_ms = self.copier.context.broker.now_ms();
        }
        let mut batches = FetchedBatches::new(records, offset).peekable();
        let (mut next, mut total_bytes) = (offset, 0);
        while batches.peek().is_some() {
            let (mut chunk, mut bytes) = (Vec::new(), 0);
            while let Some(batch) =
                batches.next_if(|batch| bytes == 0 || (bytes < CHUNK_BYTES && batch.is_ok()))
            {
                let (header, batch) = batch.map_err(|_| Interruption::Stop(LinkStop::Unreadable(next)))?;
                bytes += batch.len();
                chunk.push((header, batch));
            }
            if partitions.has_long_wal_queue() {
                partitions.wal_queue_shortened().await;
            }
            total_bytes += bytes as u64;
            let _room = partitions.reserve_wal_space(chunk.len(), bytes).await;
            for (header, batch) in chunk {
                self.append_batch(header, batch, next, known_end)?;
                next = next.max(header.end_offset());
            }
        }
        if partition.log_end_offset() < offset && offset == bounds.1 {
            partition.skip_copy(offset).map_err(|error| rejected(&error, offset))?;
        }
        let mut state = self.tracked.state.lock();
        state.writers.settle(self.copier.forwardings.horizon(self.tracked.key));
        state.source_start = state.source_start.max(bounds.0);
        partition.set_source_start(state.source_start);
        state.offset_bytes =
            total_bytes.checked_div(next.abs_diff(offset)).map(|it| it.max(1)).or(state.offset_bytes);
        if partition.log_end_offset() >= bounds.1 {
            (state.current_ms, state.behind_since) = (Some(self.copier.context.broker.now_ms()), None);
        } else {
            state.behind_since.get_or_insert_with(Instant::now);
        }
        if state.priority != Priority::Current || state.behind_since.is_some() {
            self.copier.backlog_changed.notify_one();
        }
        Ok(())
    }

    /// `next` is the offset after the previous batch, and `known_end` the source's end at the previous fetch.
    fn append_batch(
        &self,
        mut header: BatchHeader,
        mut batch: Bytes,
        next: i64,
        known_end: Option<i64>,
    ) -> Result<(), Interruption> {
        let (partition, ids) = (&self.tracked.partition, self.copier.context.ids);
        header.verify(&batch).map_err(|_| Interruption::Stop(LinkStop::Unreadable(next)))?;
        let end = partition.log_end_offset();
        if header.end_offset() <= end {
            return Ok(());
        }
        if header.base_offset < end {
            (header, batch) =
                rest_of(&header, &batch, end).ok_or(Interruption::Stop(LinkStop::Truncated(end)))?;
        }
        let (mut state, now_ms) = (self.tracked.state.lock(), self.copier.context.broker.now_ms());
        if end == 0 {
            // Tombstones matter only for the records that the copy already has.
            state.began_ms = now_ms;
        } else if header.base_offset > next || header.records_count <= header.last_offset_delta {
            let current_ms = state.link.synced_ms.max(state.began_ms).max(state.current_ms.unwrap_or(0));
            let config = partition.config();
            // Without its marker, an aborted transaction would be decided by the producer's next one.
            let may_lack_marker = config.compact
                && now_ms - current_ms.max(state.decided_ms) > config.compaction.delete_retention_ms;
            if may_lack_marker && partition.linked_log().open_producer.is_some() {
                return Err(Interruption::Stop(LinkStop::Undecided(end)));
            }
            if tombstone_lifetime_ms(&config).is_some_and(|limit| now_ms - current_ms > limit) {
                return Err(Interruption::Stop(LinkStop::Overdue));
            }
        }
        let (producer_id, epoch) = (header.producer_id, header.partition_leader_epoch);
        if ids.original(producer_id) != producer_id {
            batch = BatchHeader { producer_id: ids.original(producer_id), ..header }.rewrite(&batch).freeze();
            header = BatchHeader::parse(&batch).expect("it was just written");
        }
        partition.append_copy(header, batch, self.buffer_bytes).map_err(|error| rejected(&error, next))?;
        state.last_epoch = Some(epoch).filter(|epoch| *epoch >= 0);
        if !self.copier.context.is_own(producer_id) && !header.is_control() && header.records_count > 0 {
            // The producer's timestamp is only the best guess for a batch that is older than this lane.
            let is_new = known_end.is_some_and(|end| header.base_offset >= end);
            let last_write_ms = if is_new { now_ms } else { header.max_timestamp.min(now_ms) };
            state.writers.copied(header.base_offset, Writer { producer_id, last_write_ms }, Instant::now());
        }
        Ok(())
    }
}

/// A filler for the part of a batch from `end` on. Compaction on an Aquifer source extends batches over the offsets that it has removed.
/// `None` if that part has records, because the source has then replaced the copied batch.
fn rest_of(header: &BatchHeader, batch: &Bytes, end: i64) -> Option<(BatchHeader, Bytes)> {
    let is_copied = Records::new(batch).ok()?.all(|record| record.is_ok_and(|record| record.offset < end));
    let mut filler = empty_batch(i32::try_from(header.end_offset() - end).ok().filter(|_| is_copied)?);
    patch_offset_and_epoch(&mut filler, end, header.partition_leader_epoch);
    Some((BatchHeader::parse(&filler).ok()?, filler.freeze()))
}

fn rejected(error: &AppendError, offset: i64) -> Interruption {
    match error {
        AppendError::NotLeader => Interruption::Elsewhere,
        AppendError::Batch(_) => Interruption::Stop(LinkStop::Unreadable(offset)),
        _ => Interruption::Failure(other(error).about("the copy cannot be appended"), LONG_PAUSE),
    }
}
