//! The partitions of linked topics: appends at the source's offsets, and the rules for writes in each [`LinkState`].
//!
//! While a partition follows its source, its history of leader epochs is the source's. Its own leader epoch is far higher, and enters
//! the history at the promotion.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use aquifer_image::{Image, LinkState, Topic};
use aquifer_record::{BatchHeader, EndMarker, empty_batch, patch_offset_and_epoch};
use aquifer_types::{LeaderEpoch, LogIndex};
use bytes::{Bytes, BytesMut};

use crate::error::AppendError;
use crate::partition::{Acks, AppendRequest, Partition};
use crate::progress::TransactionStep;
use crate::state::State;
use crate::write::StampedBatch;

/// The leader epoch of a filler in a log without epochs. With -1, the filler would stand for lost batches.
const NO_EPOCH: i32 = -2;

/// What a partition knows of its topic's link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LinkRole {
    /// The entry of the image that the role comes from.
    seen: LogIndex,
    pub(crate) state: Option<LinkState>,
    /// This and higher leader epochs are this cluster's own.
    first_epoch: i32,
    /// This and lower leader epochs are from this cluster's own time as the primary.
    demoted_epoch: Option<i32>,
    /// Lower producer ids may also be the source's.
    pub(crate) earlier_producers: i64,
    /// The offset at which the log continued after a failover.
    pub(crate) failover: Option<i64>,
}

impl LinkRole {
    pub(crate) fn of(image: &Image, topic: &Topic, index: i32) -> Self {
        let (seen, link) = (image.applied(), topic.link.as_deref());
        Self {
            seen,
            state: topic.link_state(),
            first_epoch: link.map_or(0, |link| link.first_epoch.get()),
            demoted_epoch: link.and_then(|link| link.demoted_epoch).map(LeaderEpoch::get),
            earlier_producers: link.and_then(|it| image.link(&it.link)).map_or(0, |it| it.earlier_producers),
            failover: topic.failover_offsets.get(index.unsigned_abs() as usize).copied(),
        }
    }

    pub(crate) fn follows(self) -> bool {
        self.state.is_some_and(LinkState::follows)
    }

    pub(crate) fn is_writable(self) -> bool {
        self.state.is_none_or(LinkState::is_writable)
    }

    pub(crate) fn is_newer_than(self, other: Self) -> bool {
        self.seen >= other.seen
    }
}

/// The offsets that a link reports to a partition, for retention, compaction and fetch responses.
#[derive(Debug, Default)]
pub(crate) struct SourceOffsets {
    start: AtomicI64,
    end: AtomicI64,
    expected_end: AtomicI64,
    expected_stable: AtomicI64,
    /// Set while a following partition has not learned the expected offsets since it was opened.
    is_unknown: AtomicBool,
}

impl SourceOffsets {
    pub(crate) fn new(role: LinkRole) -> Self {
        Self { is_unknown: role.follows().into(), ..Self::default() }
    }
}

/// The ends of a linked partition at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkedLog {
    /// The state by which the partition accepts or rejects appends.
    pub state: Option<LinkState>,
    /// The offset after the last appended record.
    pub end: i64,
    /// The producer id of a transaction that is open.
    pub open_producer: Option<i64>,
}

impl Partition {
    /// The state of the link together with the end of the log, so that no append falls between the two.
    pub fn linked_log(&self) -> LinkedLog {
        let state = self.state();
        let open = state.open_transactions().first().and_then(|first| {
            state.producers().iter().find(|(_, producer)| producer.transaction == Some(*first))
        });
        LinkedLog { state: state.role.state, end: state.end(), open_producer: open.map(|(id, _)| id) }
    }

    /// The state by which the partition accepts or rejects appends. It can lag behind the image.
    pub fn link_state(&self) -> Option<LinkState> {
        self.state().role.state
    }

    /// Whether the partition is a copy that a link writes.
    pub fn follows(&self) -> bool {
        self.state().role.follows()
    }

    /// The source's leader epoch of the last batch, if the log still records it.
    pub fn last_source_epoch(&self) -> Option<i32> {
        let state = self.state();
        let latest = state.epochs().latest()?;
        // The new primary lacks the old primary's epochs that have no batches, and would report them as a truncation.
        let is_before_switch = Some(latest) <= state.role.demoted_epoch;
        if is_before_switch || latest >= state.role.first_epoch { None } else { Some(latest) }
    }

    /// Sets the source's log start, which replaces retention while the partition follows.
    pub fn set_source_start(&self, offset: i64) {
        self.source.start.store(offset, Ordering::Relaxed);
    }

    /// Sets the source's log end. While the source is kept current, later records are neither deleted nor compacted.
    pub fn set_source_end(&self, offset: i64) {
        let before = self.source.end.swap(offset, Ordering::Relaxed);
        if offset > before && self.config().compact {
            self.shared.compaction_schedule.check_soon((self.id().topic_id, self.id().index));
        }
    }

    /// Sets the source's high watermark and last stable offset, or zeros if the copy is not expected to reach them.
    pub fn expect_ends(&self, high_watermark: i64, last_stable_offset: i64) {
        self.source.expected_stable.store(last_stable_offset, Ordering::Relaxed);
        let before = self.source.expected_end.swap(high_watermark, Ordering::Relaxed);
        if self.source.is_unknown.swap(false, Ordering::Release) || before > high_watermark {
            self.watchers().wake_all();
        }
    }

    /// The value of [`ReadResult::expected_ends`](crate::ReadResult::expected_ends).
    pub fn expected_ends(&self) -> (i64, i64) {
        if self.source.is_unknown.load(Ordering::Acquire) && self.follows() {
            // A client must not take the end of the copy for the end of the log.
            let stable = self.last_stable_offset();
            return (self.high_watermark().max(stable) + 1, stable + 1);
        }
        let end = self.source.expected_end.load(Ordering::Relaxed);
        match end > 0 && self.follows() {
            true => (end, self.source.expected_stable.load(Ordering::Relaxed).min(end)),
            false => (0, 0),
        }
    }

    /// The high watermark, or the last known one of the source that the partition follows.
    pub fn known_end(&self) -> i64 {
        let (end, expected) = (self.high_watermark(), self.source.expected_end.load(Ordering::Relaxed));
        if expected > end && self.follows() { expected } else { end }
    }

    /// Whether the source may have records of this leader epoch that the copy lacks.
    pub fn may_copy_epoch(&self, epoch: i32) -> bool {
        let state = self.state();
        state.role.follows() && epoch >= state.epochs().latest().unwrap_or(0)
    }

    pub(crate) fn source_start(&self) -> i64 {
        self.source.start.load(Ordering::Relaxed).min(self.high_watermark())
    }

    /// The first offset that the source still needs.
    pub(crate) fn needed_from(&self) -> i64 {
        match self.link_state().is_some_and(LinkState::returns) {
            true => self.source.end.load(Ordering::Relaxed),
            false => i64::MAX,
        }
    }

    /// Appends a batch of the source at its own offsets, after a filler if there is a gap. `buffer_bytes` is the size of the buffer that
    /// the batch is a slice of. The batch must have been [verified](BatchHeader::verify).
    ///
    /// # Errors
    /// The batch was not appended. [`AppendError::NotLeader`] also means that the partition no longer follows, or already has the
    /// batch's first offset.
    pub fn append_copy(
        &self,
        mut header: BatchHeader,
        mut bytes: Bytes,
        buffer_bytes: usize,
    ) -> Result<(), AppendError> {
        let marker = EndMarker::parse(&header, &bytes)?;
        self.check_copies(Acks::All, 1)?;
        let mut state = self.state();
        state.check_copy(header.base_offset)?;
        // After a revert, the source's epochs are below those in the log. Consumers would take that for a truncation.
        let usable = state.epochs().latest().unwrap_or(0)..state.role.first_epoch;
        let epoch = match header.partition_leader_epoch {
            ..0 if header.records_count == 0 => NO_EPOCH,
            epoch if epoch < 0 || usable.contains(&epoch) => epoch,
            _ => state.leader_epoch(),
        };
        if epoch != header.partition_leader_epoch {
            header.partition_leader_epoch = epoch;
            let mut copy = BytesMut::from(&bytes[..]);
            patch_offset_and_epoch(&mut copy, header.base_offset, header.partition_leader_epoch);
            bytes = copy.freeze();
        }
        // If the batch is lost in a crash, the source must still agree with the filler's epoch and end.
        self.fill(&mut state, header.base_offset, Some(epoch).filter(|epoch| *epoch >= 0))?;
        let turn = match (marker, state.producers().transaction(header.producer_id)) {
            (Some(_), Some(first)) => TransactionStep::End(first),
            (None, None) if header.has_producer_id() && header.is_transactional() && !header.is_control() => {
                TransactionStep::Begin
            }
            _ => TransactionStep::None,
        };
        let (size, marker) = (bytes.len(), marker.map(|marker| (marker, self.next_moment())));
        let request = AppendRequest { buffer_bytes, reserved_bytes: size, ..AppendRequest::coordinator() };
        self.write(&mut state, StampedBatch { header, marker, turn, bytes }, &request, self.now_ms())?;
        drop(state);
        self.count_written(header.records_count.unsigned_abs().into(), size);
        Ok(())
    }

    /// Continues the copy at `offset`, because the source has no records before it.
    ///
    /// # Errors
    /// As for [`append_copy`](Self::append_copy).
    pub fn skip_copy(&self, offset: i64) -> Result<(), AppendError> {
        let mut state = self.state();
        state.check_copy(offset)?;
        self.fill(&mut state, offset, None)
    }

    /// Aborts the open transactions, because the source has deleted the offsets before `offset`, which may have included their markers.
    /// Their records are before the source's log start, and are deleted here too.
    ///
    /// # Errors
    /// As for [`append_copy`](Self::append_copy). The gap may also be too small for the markers.
    pub fn abort_copied(&self, offset: i64) -> Result<(), AppendError> {
        let mut state = self.state();
        state.check_copy(offset)?;
        let open = state.producers().iter().filter(|(_, known)| known.transaction.is_some());
        let open: Vec<_> = open.map(|(id, known)| (id, known.epoch, known.transaction)).collect();
        if open.len() as i64 > offset - state.end() {
            let reason = "more transactions are open than the source has deleted offsets".to_owned();
            return Err(AppendError::Storage(reason));
        }
        for (producer_id, producer_epoch, first) in open {
            let marker = EndMarker { producer_id, producer_epoch, coordinator_epoch: 0, commit: false };
            let turn = first.map_or(TransactionStep::None, TransactionStep::End);
            self.write_own(&mut state, marker.batch(self.now_ms()), -1, Some(marker), turn)?;
        }
        Ok(())
    }

    /// Continues the log at the offset that a failover has chosen.
    pub(crate) fn skip_lost(&self) -> Result<(), AppendError> {
        let mut state = self.state();
        let Some(offset) = state.unreached_failover() else { return Ok(()) };
        state.check_open()?;
        self.fill(&mut state, offset, None)
    }

    /// The producers whose transactions are open, each with its first offset, and those that have ended one since this time.
    pub fn transactions_since(&self, since_ms: i64) -> Vec<(i64, Option<i64>)> {
        let state = self.state();
        let recent = state.producers().iter().filter(|(_, it)| {
            it.transaction.is_some() || (it.coordinator_epoch.is_some() && it.appended_ms >= since_ms)
        });
        recent.map(|(id, it)| (id, it.transaction)).collect()
    }

    fn fill(&self, state: &mut State, offset: i64, epoch: Option<i32>) -> Result<(), AppendError> {
        while state.end() < offset {
            let filler = empty_batch(i32::try_from(offset - state.end()).unwrap_or(i32::MAX));
            let epoch = epoch.or(state.epochs().latest()).unwrap_or(NO_EPOCH);
            self.write_own(state, filler, epoch, None, TransactionStep::None)?;
        }
        Ok(())
    }

    /// Appends a batch that the source does not have.
    fn write_own(
        &self,
        state: &mut State,
        mut bytes: BytesMut,
        epoch: i32,
        marker: Option<EndMarker>,
        turn: TransactionStep,
    ) -> Result<(), AppendError> {
        patch_offset_and_epoch(&mut bytes, state.end(), epoch);
        let (header, marker) = (BatchHeader::parse(&bytes)?, marker.map(|it| (it, self.next_moment())));
        let batch = StampedBatch { header, marker, turn, bytes: bytes.freeze() };
        self.write(state, batch, &AppendRequest::coordinator(), self.now_ms()).map(drop)
    }
}
