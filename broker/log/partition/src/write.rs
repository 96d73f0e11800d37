//! The last step of every append: writes a batch to the stream, and records it in the partition's state.

use aquifer_record::{BatchHeader, EndMarker, TimestampType, patch_offset_and_epoch};
use aquifer_stream::{AppendError as StreamAppendError, Batch, Lsn};
use bytes::Bytes;
use parking_lot::MutexGuard;

use crate::error::AppendError;
use crate::partition::{AppendRequest, Appended, Partition, PlacedBatch, stream_offset};
use crate::progress::TransactionStep;
use crate::state::{BatchPosition, State};
use crate::ticket::CommitTicket;
use crate::verification::VerificationGuard;

/// A batch that has its final offsets and leader epoch.
pub(crate) struct StampedBatch {
    pub(crate) header: BatchHeader,
    /// The marker and its logical time, if the batch ends a transaction.
    pub(crate) marker: Option<(EndMarker, VerificationGuard)>,
    pub(crate) turn: TransactionStep,
    pub(crate) bytes: Bytes,
}

impl Partition {
    /// Appends a batch. The caller must have held the lock since it planned the append.
    pub(crate) fn append_placed(
        &self,
        mut state: MutexGuard<'_, State>,
        batch: PlacedBatch,
        request: &AppendRequest,
        now_ms: i64,
    ) -> Result<Appended, AppendError> {
        let PlacedBatch {
            place: BatchPosition { base_offset, leader_epoch, turn },
            mut header,
            marker,
            mut bytes,
        } = batch;
        if turn != TransactionStep::None {
            self.check_level()?;
        }
        header.base_offset = base_offset;
        header.partition_leader_epoch = leader_epoch;
        patch_offset_and_epoch(&mut bytes, base_offset, leader_epoch);
        let batch = StampedBatch { header, marker, turn, bytes: bytes.freeze() };
        let copies = self.copies_at_commit(request.acks);
        let lsn = self.stream().with_copies(copies, || self.write(&mut state, batch, request, now_ms))?;
        drop(state);
        Ok(Appended {
            base_offset,
            last_offset: header.last_offset(),
            log_append_time_ms: append_time(header.timestamp_type(), header.max_timestamp),
            log_start_offset: self.log_start_offset(),
            duplicate: false,
            ticket: CommitTicket::new(
                self.stream(),
                lsn..=lsn,
                stream_offset(header.end_offset()),
                request.acks,
                copies,
            ),
        })
    }

    /// Writes a batch that begins at the end of the log.
    pub(crate) fn write(
        &self,
        state: &mut State,
        StampedBatch { header, marker, turn, bytes }: StampedBatch,
        request: &AppendRequest,
        now_ms: i64,
    ) -> Result<Lsn, AppendError> {
        let (first, end, size) = (header.base_offset, header.end_offset(), bytes.len());
        let batch = Batch {
            first: stream_offset(first),
            end: stream_offset(end),
            records: header.records_count.unsigned_abs(),
            max_timestamp_ms: header.max_timestamp,
            payload: header.summed(bytes),
        };
        self.watchers().appending((first, end), size, turn);
        let appended =
            self.stream().append_reserved(batch, request.buffer_bytes.max(size), request.reserved_bytes);
        let lsn = appended.inspect_err(|_| self.watchers().refused(first, turn)).map_err(refused)?;
        state.appended(&header, marker, lsn, now_ms);
        Ok(lsn)
    }

    /// Reports a sequence gap only if the preceding batch would have been accepted. As in Kafka, batches sent
    /// after a rejected batch get the same error as that batch. On a sequence error, librdkafka starts a new
    /// epoch and resends all unacknowledged batches, which would duplicate those that did become durable.
    pub(crate) fn attribute_sequence_error(&self, error: AppendError, bytes: usize) -> AppendError {
        match error {
            AppendError::OutOfOrderSequence { .. } | AppendError::BehindRefused { .. } => {
                self.stream().refusal(bytes).map_or(error, refused)
            }
            error => error,
        }
    }
}

fn append_time(kind: TimestampType, timestamp_ms: i64) -> i64 {
    match kind {
        TimestampType::LogAppendTime => timestamp_ms,
        TimestampType::CreateTime => -1,
    }
}

fn refused(error: StreamAppendError) -> AppendError {
    match error {
        StreamAppendError::Full { .. } => AppendError::Full(error.to_string()),
        StreamAppendError::TooLarge { .. } | StreamAppendError::Dead(_) => {
            AppendError::Storage(error.to_string())
        }
        StreamAppendError::Closed(_) => AppendError::NotLeader,
    }
}
