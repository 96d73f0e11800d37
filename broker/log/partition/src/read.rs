//! Reading batches for Fetch, and for coordinators that load their state.

use aquifer_runtime::boxed;
use aquifer_stream::{Batch, ReadError as StreamReadError, ReadRequest as StreamRead};
use bytes::Bytes;

use crate::aborted::AbortedTransaction;
use crate::error::ReadError;
use crate::gaps::{final_gap, reconcile_aborted, remove_fillers};
use crate::partition::{Partition, kafka_offset, stream_offset};

/// The parameters of a fetch from one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadRequest {
    /// The first batch returned has the first record at or after this offset.
    pub offset: i64,
    /// The maximum number of bytes to return.
    pub max_bytes: usize,
    /// Return the first batch even if it exceeds `max_bytes` (KIP-74), so that a consumer always makes
    /// progress.
    pub min_one_batch: bool,
    /// Stop at the last stable offset.
    pub read_committed: bool,
    /// The leader epoch that the client sent, if any.
    pub current_leader_epoch: Option<i32>,
    /// The epoch of the last batch that the client fetched, to find out whether its log diverged.
    pub last_fetched_epoch: Option<i32>,
}

impl ReadRequest {
    /// Up to `max_bytes` from `offset`, at least one batch, with no epochs to check.
    pub fn new(offset: i64, max_bytes: usize) -> Self {
        Self {
            offset,
            max_bytes,
            min_one_batch: true,
            read_committed: false,
            current_leader_epoch: None,
            last_fetched_epoch: None,
        }
    }
}

/// The point at which the client's log diverges from this log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DivergingEpoch {
    /// The largest epoch up to the client's that is known here.
    pub epoch: i32,
    /// The end offset of that epoch.
    pub end_offset: i64,
}

/// The result of a fetch from one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReadResult {
    /// The offset up to which consumers can read.
    pub high_watermark: i64,
    /// The offset up to which read_committed consumers can read.
    pub last_stable_offset: i64,
    /// The high watermark and the last stable offset of a link's source, which the copy will reach. Otherwise zeros.
    pub expected_ends: (i64, i64),
    /// First offset of the log.
    pub log_start_offset: i64,
    /// Set when the client's log diverged; there are no records then.
    pub diverging_epoch: Option<DivergingEpoch>,
    /// Whole batches in order, from the first record at or after the requested offset on. Offsets may have gaps.
    pub records: Vec<Bytes>,
    /// The aborted transactions that have records among them; `None` unless the reader asked for committed records.
    pub aborted: Option<Vec<AbortedTransaction>>,
    /// How many records there are.
    pub record_count: u64,
    /// Bytes of all records.
    pub bytes: usize,
    /// Whether more records are readable now. The read stopped at a limit, or at data that must be fetched
    /// from the store.
    pub more: bool,
    /// Whether the records were older than the log cache, and came from the block cache, a spool or the object store.
    pub from_store: bool,
}

impl ReadResult {
    /// The high watermark and the last stable offset from which a client computes its lag, and decides that it has read everything.
    pub fn reported_ends(&self) -> (i64, i64) {
        (self.high_watermark.max(self.expected_ends.0), self.last_stable_offset.max(self.expected_ends.1))
    }
}

impl Partition {
    /// Reads from memory without waiting. Returns `None` if the read needs the object store, or needs the
    /// metadata quorum because the offset is [out of range](Self::is_out_of_range).
    pub fn read_cached(&self, request: &ReadRequest) -> Option<Result<ReadResult, ReadError>> {
        if self.is_out_of_range(request) {
            return None;
        }
        let (result, read) = match self.prepare_read(request) {
            Ok((result, Some(read))) => (result, read),
            Ok((result, None)) => return Some(Ok(result)),
            Err(error) => return Some(Err(error)),
        };
        let (offset, mut aborted) = (kafka_offset(read.offset), None);
        let mut batches = match self.stream().read_cached(&read)? {
            Ok(batches) => batches,
            Err(error) => return Some(Err(self.read_error(error, offset))),
        };
        if !batches.is_empty() {
            remove_fillers(&mut batches, read.offset);
            let end = kafka_offset(batches.last()?.end);
            if request.read_committed {
                let selection = self.state().aborted().select(offset, end);
                aborted = Some(selection.in_memory()?);
            }
        }
        Some(self.finish_read(result, &read, batches, aborted))
    }

    /// Reads batches, from memory without waiting or from the object store.
    ///
    /// # Errors
    /// See [`ReadError`]. A read never returns wrong records.
    pub async fn read(&self, request: &ReadRequest) -> Result<ReadResult, ReadError> {
        if self.is_out_of_range(request) && !self.confirm_leadership().await {
            return Err(ReadError::NotLeader);
        }
        let (result, read) = match self.prepare_read(request)? {
            (result, Some(read)) => (result, read),
            (result, None) => return Ok(result),
        };
        if request.read_committed {
            return self.read_committed(result, &read).await;
        }
        let (batches, from_store) =
            self.read_records(&read).await.map_err(|error| self.read_error(error, request.offset))?;
        self.finish_read(ReadResult { from_store, ..result }, &read, batches, None)
    }

    /// Reads batches together with the aborted transactions among them.
    #[boxed]
    async fn read_committed(&self, result: ReadResult, read: &StreamRead) -> Result<ReadResult, ReadError> {
        let offset = kafka_offset(read.offset);
        // The transactions at the first offset are read concurrently, so that their chunk is usually cached when the batches arrive.
        let (batches, _) =
            futures::future::join(self.read_records(read), self.aborted(offset, offset + 1)).await;
        let (batches, from_store) = batches.map_err(|error| self.read_error(error, offset))?;
        let aborted = match batches.last() {
            Some(last) => Some(self.aborted(offset, kafka_offset(last.end)).await?),
            None => None,
        };
        self.finish_read(ReadResult { from_store, ..result }, read, batches, aborted)
    }

    /// Reads from the first record at or after the offset, however far away that is. See [`crate::gaps`].
    ///
    /// Also returns the value of [`ReadResult::from_store`].
    async fn read_records(&self, read: &StreamRead) -> Result<(Vec<Batch>, bool), StreamReadError> {
        let mut offset = self.stream().skip_empty_ranges(read.offset);
        while offset < read.limit {
            let read = StreamRead { offset, ..*read };
            let (mut batches, from_store) = match self.stream().read_cached(&read) {
                Some(cached) => (cached?, false),
                None => (self.stream().read(&read).await?, true),
            };
            let Some(end) = batches.last().map(|last| last.end) else { return Ok((batches, false)) };
            remove_fillers(&mut batches, offset);
            if !batches.is_empty() {
                return Ok((batches, from_store));
            }
            offset = self.stream().skip_empty_ranges(end);
        }
        Ok((self.read_final_gap(read).await, false))
    }

    /// The response to a read that has no record before its limit.
    #[boxed]
    async fn read_final_gap(&self, read: &StreamRead) -> Vec<Batch> {
        // The client needs none of these records, so an unreadable object is no reason to fail the fetch.
        let previous = self.stream().last_batch_with_records(read.offset).await.ok().flatten();
        let leader_epoch = self.state().epochs().at(kafka_offset(read.limit) - 1).unwrap_or(-1);
        let batch = final_gap(previous.as_ref(), read.offset, read.limit, leader_epoch);
        let fits = read.min_one_batch || batch.payload.len() <= read.max_bytes;
        if fits { vec![batch] } else { Vec::new() }
    }

    /// Whether a read that misses the memory would have to wait for an unavailable object store.
    pub fn waits_for_store(&self, request: &ReadRequest) -> bool {
        u64::try_from(request.offset).is_ok_and(|offset| self.stream().waits_for_store(offset))
    }

    /// Returns the offsets after `start` at which the log continues in another object, so that a reader of
    /// the whole log can fetch several parts concurrently.
    pub fn parts_after(&self, start: i64) -> Vec<i64> {
        let ends = self.stream().ranges().into_iter().map(|range| kafka_offset(range.end));
        ends.filter(|end| *end > start).collect()
    }

    /// Whether the client's position is outside this log. Either the records are gone and the client must
    /// reset its position, or this node has lost the leadership without knowing it.
    pub fn is_out_of_range(&self, request: &ReadRequest) -> bool {
        let known = self.log_start_offset()..=self.high_watermark();
        !known.contains(&request.offset)
            && (request.offset < *known.start() || !self.may_reach(request.offset))
            && !self.is_closed()
            && self.check_leader_epoch(request.current_leader_epoch).is_ok()
    }

    /// Whether an offset above the high watermark is in range, although it is not readable: it is not durable yet, or a link may not
    /// have copied it yet.
    fn may_reach(&self, offset: i64) -> bool {
        let state = self.state();
        offset <= state.unreached_failover().unwrap_or(state.end()) || state.role.follows()
    }

    /// Performs the checks that precede a read from the stream. Returns no stream request if there is nothing
    /// to read.
    pub(crate) fn prepare_read(
        &self,
        request: &ReadRequest,
    ) -> Result<(ReadResult, Option<StreamRead>), ReadError> {
        if self.is_closed() {
            return Err(ReadError::NotLeader);
        }
        self.check_leader_epoch(request.current_leader_epoch)?;
        let high_watermark = self.high_watermark();
        let mut result = ReadResult {
            high_watermark,
            last_stable_offset: self.last_stable_offset().min(high_watermark),
            expected_ends: self.expected_ends(),
            log_start_offset: self.log_start_offset(),
            aborted: request.read_committed.then(Vec::new),
            ..ReadResult::default()
        };
        if let Some(diverging) = self.diverging(request) {
            result.diverging_epoch = Some(diverging);
            return Ok((result, None));
        }
        let limit = if request.read_committed { result.last_stable_offset } else { high_watermark };
        if request.offset < result.log_start_offset || request.offset > high_watermark {
            if request.offset > high_watermark && self.may_reach(request.offset) {
                return Ok((result, None));
            }
            return Err(self.out_of_range(request.offset));
        }
        if request.offset >= limit {
            return Ok((result, None));
        }
        let read = StreamRead {
            offset: stream_offset(request.offset),
            limit: stream_offset(limit),
            max_bytes: request.max_bytes,
            min_one_batch: request.min_one_batch,
        };
        Ok((result, Some(read)))
    }

    pub(crate) fn finish_read(
        &self,
        mut result: ReadResult,
        read: &StreamRead,
        mut batches: Vec<Batch>,
        aborted: Option<Vec<AbortedTransaction>>,
    ) -> Result<ReadResult, ReadError> {
        if let Some(mut aborted) = aborted {
            let offset = kafka_offset(read.offset);
            reconcile_aborted(&mut batches, &mut aborted);
            result.aborted = Some(aborted);
            // Aborted transactions before the log start are discarded, and the log may have been trimmed
            // since the read.
            if offset < self.log_start_offset() {
                return Err(self.out_of_range(offset));
            }
        }
        result.more = batches.last().map_or(read.offset, |last| last.end) < read.limit;
        result.record_count = batches.iter().map(|batch| u64::from(batch.records)).sum();
        result.bytes = batches.iter().map(|batch| batch.payload.len()).sum();
        result.records = batches.into_iter().map(|batch| batch.payload.into()).collect();
        Ok(result)
    }

    fn diverging(&self, request: &ReadRequest) -> Option<DivergingEpoch> {
        let last = request.last_fetched_epoch.filter(|epoch| *epoch >= 0 && !self.may_copy_epoch(*epoch))?;
        let (epoch, end_offset) = self.epoch_end_offset(last)?;
        (epoch < last || end_offset < request.offset).then_some(DivergingEpoch { epoch, end_offset })
    }

    pub(crate) fn out_of_range(&self, offset: i64) -> ReadError {
        ReadError::OutOfRange {
            offset,
            log_start_offset: self.log_start_offset(),
            end: self.log_end_offset(),
            high_watermark: self.high_watermark(),
        }
    }

    pub(crate) fn read_error(&self, error: StreamReadError, offset: i64) -> ReadError {
        match error {
            // The log start advanced between the check and the read.
            StreamReadError::OutOfRange { .. } => self.out_of_range(offset),
            StreamReadError::Closed(_) => ReadError::NotLeader,
            StreamReadError::Damaged(_) | StreamReadError::Missing { .. } | StreamReadError::Hole { .. } => {
                ReadError::Damaged(error.to_string())
            }
            StreamReadError::Store { .. } => ReadError::Storage(error.to_string()),
        }
    }

    /// Returns the largest known epoch up to `epoch` and the offset after its last record, for
    /// OffsetForLeaderEpoch. Returns `None` if `epoch` is newer than all known epochs.
    pub fn epoch_end_offset(&self, epoch: i32) -> Option<(i32, i64)> {
        let high_watermark = kafka_offset(self.stream().committed_end());
        self.state().epochs().end_of(epoch, high_watermark)
    }
}
