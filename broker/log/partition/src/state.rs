//! The pure state of a partition: its log end, producers, transactions and leader epochs.

use std::collections::BTreeSet;

use aquifer_image::LinkState;
use aquifer_record::{BatchHeader, EndMarker, Origin};
use aquifer_stream::Lsn;
use tokio::time::Instant;

use crate::aborted::{Aborted, AbortedTransaction};
use crate::checkpoint::{Budget, Checkpoint};
use crate::epochs::Epochs;
use crate::error::{AppendError, OpenError};
use crate::first_batch::RefusedBatches;
use crate::forwarding::SourceSequences;
use crate::interruptions::Interruptions;
use crate::linked::LinkRole;
use crate::partition::AppendRequest;
use crate::producers::{BatchMetadata, MAX_PRODUCERS, Producers, Verdict};
use crate::progress::TransactionStep;
use crate::replay::{Replayed, is_lost};
use crate::verification::VerificationGuard;

/// The maximum number of open transactions in a partition. It leaves capacity in the producer table for other
/// producers.
const MAX_OPEN_TRANSACTIONS: usize = MAX_PRODUCERS / 2;

/// The state that decides whether a batch is appended. [`crate::Partition`] guards it with one briefly held
/// lock.
#[derive(Debug)]
pub(crate) struct State {
    opened: VerificationGuard,
    leader_epoch: i32,
    end: i64,
    epochs: Epochs,
    producers: Producers,
    /// First offsets of the transactions that have no marker.
    open: BTreeSet<i64>,
    aborted: Aborted,
    /// The number of aborted transactions in a chunk.
    aborted_per_chunk: usize,
    pub(crate) budget: Budget,
    pub(crate) role: LinkRole,
    pub(crate) source_sequences: SourceSequences,
    /// The latest append of this process. The acknowledgement of a duplicate waits for it.
    last_lsn: Option<Lsn>,
    closed: bool,
    held: bool,
    /// When a valid batch from a client was last rejected.
    refused_at: Option<Instant>,
    refused_batches: RefusedBatches,
    /// Producers with lower ids may have written to a deleted topic of the same name.
    continuing_below: i64,
    /// The latest leader epoch of the checkpoint that this state began with, or -1.
    checkpoint_epoch: i32,
    interruptions: Interruptions,
    /// Producers whose transactions are orphaned, until their abort markers are appended.
    orphaned: BTreeSet<i64>,
}

/// The action that an append requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AppendPlan {
    /// Append the batch at this position, and then call [`State::appended`].
    Append(BatchPosition),
    /// The batch is already in the log.
    Duplicate(BatchMetadata),
}

/// The position that a batch gets in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub(crate) base_offset: i64,
    pub(crate) leader_epoch: i32,
    /// The batch's effect on its producer's transaction.
    pub(crate) turn: TransactionStep,
}

impl State {
    /// The state at `checkpoint`, for a log that starts at `log_start`.
    pub(crate) fn restore(checkpoint: Checkpoint, log_start: i64, aborted_per_chunk: usize) -> Self {
        let Checkpoint { cut, epochs, mut producers, mut aborted, gap_ms } = checkpoint;
        producers.gap_ms = gap_ms;
        let open: BTreeSet<_> = producers.iter().filter_map(|(_, producer)| producer.transaction).collect();
        aborted.form_chunks(aborted_per_chunk);
        let mut state = Self {
            opened: VerificationGuard::default(),
            leader_epoch: -1,
            end: cut,
            checkpoint_epoch: epochs.latest().unwrap_or(-1),
            epochs,
            producers,
            open,
            aborted,
            aborted_per_chunk,
            budget: Budget::default(),
            role: LinkRole::default(),
            source_sequences: SourceSequences::default(),
            last_lsn: None,
            closed: false,
            held: false,
            refused_at: None,
            refused_batches: RefusedBatches::default(),
            continuing_below: 0,
            interruptions: Interruptions::default(),
            orphaned: BTreeSet::new(),
        };
        state.epochs.trim(log_start);
        state
    }

    /// The partition opens at this moment. Earlier verifications of transactions do not count, because another leader may have ended them.
    pub(crate) fn open_at(&mut self, opened: VerificationGuard) {
        self.opened = opened;
    }

    /// Applies a recovered batch that was appended after the checkpoint.
    pub(crate) fn replay(&mut self, batch: &Replayed, now_ms: i64) -> Result<(), OpenError> {
        let Replayed { header, marker } = batch;
        if header.end_offset() <= self.end {
            return Ok(());
        }
        // A gap replaces whole ranges, so a surviving checkpoint can be in its middle.
        if header.base_offset < self.end && !is_lost(header) {
            let reason = format!("the batch spans the checkpoint offset {}", self.end);
            return Err(OpenError::Replay { offset: header.base_offset.unsigned_abs(), reason });
        }
        self.skip_to(header.base_offset, now_ms);
        if is_lost(header) {
            self.abort_open(self.end);
            self.skip_to(header.end_offset(), now_ms);
            return Ok(());
        }
        self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        self.record(header, marker.map(|marker| (marker, self.opened)), now_ms);
        self.end = header.end_offset();
        Ok(())
    }

    /// Aborts the open transactions at the start of lost batches. If a marker is among these batches, its transaction would otherwise
    /// stay open forever, or be committed together with the producer's next one.
    fn abort_open(&mut self, last_offset: i64) {
        for (producer_id, producer) in self.producers.iter() {
            if let Some(first_offset) = producer.transaction {
                self.aborted.push(AbortedTransaction { producer_id, first_offset, last_offset });
            }
        }
        self.aborted.form_chunks(self.aborted_per_chunk);
    }

    /// Finishes the replay of a stream with the offsets `start..end`. `end` is past the replayed batches if
    /// the rest were deleted. `start` can even exceed `end` if the last records were deleted, and then lost
    /// before their upload.
    pub(crate) fn replayed(&mut self, start: i64, end: i64, now_ms: i64) {
        assert!(end >= self.end, "a stream never ends before its own batches");
        self.skip_to(end, now_ms);
        if start > end {
            self.miss(now_ms);
        }
    }

    /// Skips to `offset`. The skipped records were deleted after the checkpoint, for example by a takeover
    /// that found them trimmed.
    fn skip_to(&mut self, offset: i64, now_ms: i64) {
        if offset > self.end {
            self.miss(now_ms);
            self.end = offset;
        }
    }

    /// Records that some batches were never replayed and can no longer be read.
    fn miss(&mut self, now_ms: i64) {
        self.producers.miss(now_ms);
        self.open.clear();
    }

    /// Updates the producer state from a batch.
    fn record(&mut self, header: &BatchHeader, marker: Option<(EndMarker, VerificationGuard)>, now_ms: i64) {
        self.budget.uncovered_bytes += header.size() as u64;
        self.budget.uncovered_batches += 1;
        // A copied batch can be older than the refused one.
        match self.role.follows() && marker.is_none() {
            true => self.refused_batches.forget_duplicate(header),
            false => self.refused_batches.forget(header.producer_id),
        }
        let Some((marker, at)) = marker else {
            if self.producers.record(header, now_ms) {
                self.open.insert(header.base_offset);
            }
            return;
        };
        let Some(first_offset) = self.producers.end(&marker, at, now_ms) else { return };
        self.open.remove(&first_offset);
        self.orphaned.remove(&marker.producer_id);
        if !marker.commit {
            let (producer_id, last_offset) = (marker.producer_id, header.base_offset);
            self.aborted.push(AbortedTransaction { producer_id, first_offset, last_offset });
            self.aborted.form_chunks(self.aborted_per_chunk);
        }
    }

    /// Starts to lead at the current log end, or continues to lead in a newer epoch.
    pub(crate) fn lead(&mut self, leader_epoch: i32) {
        self.leader_epoch = self.leader_epoch.max(leader_epoch);
        if !self.role.follows() {
            self.epochs.assign(self.leader_epoch, self.end);
            self.source_sequences = SourceSequences::default();
        }
    }

    /// Applies the state of the topic's link, unless the partition was opened with a newer one. Returns whether the topic has just
    /// failed over.
    pub(crate) fn assume(&mut self, role: LinkRole) -> bool {
        if role.is_newer_than(self.role) {
            self.role = role;
            self.lead(self.leader_epoch);
        }
        let has_failed_over = self.role.failover != self.interruptions.failover;
        if has_failed_over {
            self.resume_after(self.interruptions);
        }
        has_failed_over
    }

    /// The offset at which the log must continue after a failover, if it still ends earlier.
    pub(crate) fn unreached_failover(&self) -> Option<i64> {
        self.role.failover.filter(|offset| self.end < *offset)
    }

    /// Checks that a batch of the link's source may be appended at `offset`.
    pub(crate) fn check_copy(&self, offset: i64) -> Result<(), AppendError> {
        self.check_open()?;
        let copies = self.role.follows() && self.role.state != Some(LinkState::FailingOver);
        if copies && offset >= self.end { Ok(()) } else { Err(AppendError::NotLeader) }
    }

    /// A producer whose id the link's source may also have assigned could lose batches as duplicates of the other producer's.
    pub(crate) fn check_producer_id(&self, producer_id: i64) -> Result<(), AppendError> {
        match (0..self.role.earlier_producers).contains(&producer_id) {
            true => Err(AppendError::FromBeforeLink { producer_id }),
            false => Ok(()),
        }
    }

    /// Decides whether to append a batch, without changing the state. `behind_refused` means that a valid
    /// batch was recently rejected, and that this batch may have been sent after it.
    pub(crate) fn plan(
        &self,
        header: &BatchHeader,
        request: &AppendRequest,
        behind_refused: bool,
    ) -> Result<AppendPlan, AppendError> {
        let origin = request.origin;
        self.check_open()?;
        if !self.role.is_writable() {
            return Err(AppendError::Linked);
        }
        if origin == Origin::Client && self.unreached_failover().is_some() {
            return Err(AppendError::NotLeader);
        }
        self.check_producer_id(header.producer_id)?;
        if header.is_transactional() {
            let producer_id = header.producer_id;
            if origin == Origin::Client && self.interruptions.is_stale(producer_id) {
                return Err(AppendError::FromBeforeRestore { producer_id });
            }
            self.check_not_orphaned(producer_id)?;
        }
        if let Verdict::Duplicate(old) = self.check_sequence(header, request, behind_refused)? {
            return Ok(AppendPlan::Duplicate(old));
        }
        let begins = header.is_transactional() && self.producers.transaction(header.producer_id).is_none();
        if begins {
            self.check_admitted(header.producer_id, request)?;
            self.check_transaction_limit()?;
        }
        Ok(AppendPlan::Append(self.next(if begins { TransactionStep::Begin } else { TransactionStep::None })))
    }

    /// Validates the producer's epoch and sequence, and recognises a retry.
    fn check_sequence(
        &self,
        header: &BatchHeader,
        request: &AppendRequest,
        behind_refused: bool,
    ) -> Result<Verdict, AppendError> {
        let origin = request.origin;
        if let Some(verdict) =
            self.interruptions.judge_first_since_undelete(header, &self.producers, &self.epochs)
        {
            let may_be_new = verdict == Verdict::Fresh || Interruptions::is_retry_doubtful(header);
            if may_be_new && header.base_sequence > 0 {
                self.check_skip(header, behind_refused)?;
            }
            return Ok(verdict);
        }
        match self.producers.check(header, origin) {
            Ok(duplicate @ Verdict::Duplicate(_)) => return Ok(duplicate),
            // A coordinator's batches have no sequence.
            Ok(Verdict::Fresh) if origin == Origin::Client && self.producers.begins_late(header) => {
                if self.interruptions.concern(header.producer_id) {
                    self.check_skip(header, behind_refused)?;
                } else if behind_refused {
                    return Err(behind(header));
                }
                self.check_first_sequence(header, request)?;
            }
            Ok(Verdict::Fresh) => {}
            Err(AppendError::OutOfOrderSequence { .. })
                if self.interruptions.explain_gap(header, &self.producers, &self.epochs) =>
            {
                self.check_skip(header, behind_refused)?;
            }
            Err(AppendError::OutOfOrderSequence { .. }) if behind_refused => return Err(behind(header)),
            Err(error) => return Err(error),
        }
        Ok(Verdict::Fresh)
    }

    /// Decides whether to append a transaction marker, without changing the state.
    pub(crate) fn plan_end(
        &self,
        marker: &EndMarker,
        transaction_version: i16,
    ) -> Result<BatchPosition, AppendError> {
        self.check_open()?;
        // While a topic is being reverted, only open transactions can still end.
        let ends_open = self.producers.transaction(marker.producer_id).is_some();
        if self.role.follows() || !(self.role.is_writable() || ends_open) {
            return Err(AppendError::Linked);
        }
        if marker.commit {
            self.check_not_orphaned(marker.producer_id)?;
        }
        self.producers.check_end(marker, transaction_version)?;
        Ok(self.next(
            self.producers
                .transaction(marker.producer_id)
                .map_or(TransactionStep::None, TransactionStep::End),
        ))
    }

    fn next(&self, turn: TransactionStep) -> BatchPosition {
        BatchPosition { base_offset: self.end, leader_epoch: self.leader_epoch, turn }
    }

    pub(crate) fn check_open(&self) -> Result<(), AppendError> {
        if self.closed || self.held { Err(AppendError::NotLeader) } else { Ok(()) }
    }

    /// A later transaction of the producer must not continue or commit an orphaned one. The caller retries.
    fn check_not_orphaned(&self, producer_id: i64) -> Result<(), AppendError> {
        if self.orphaned.contains(&producer_id) { Err(AppendError::NotLeader) } else { Ok(()) }
    }

    /// Applies the rules of [`crate::interruptions`] from now on.
    pub(crate) fn resume_after(&mut self, mut interruptions: Interruptions) {
        interruptions.failover = self.role.failover;
        interruptions.opened_end = self.end;
        interruptions.forget_renamed(&mut self.producers, &self.epochs, self.checkpoint_epoch);
        self.orphaned = interruptions.orphaned(&self.producers, &self.epochs);
        self.interruptions = interruptions;
    }

    /// The abort marker of the next orphaned transaction. It raises no epoch, so it fences neither the producer nor its coordinator.
    pub(crate) fn next_orphan(&self) -> Option<EndMarker> {
        let producer_id = *self.orphaned.first()?;
        let known = self.producers.get(producer_id)?;
        let coordinator_epoch = known.coordinator_epoch.unwrap_or(0);
        Some(EndMarker { producer_id, producer_epoch: known.epoch, coordinator_epoch, commit: false })
    }

    /// A batch may skip sequences only as the first retry after a refusal. At its first attempt it may be overtaking a batch that was
    /// refused elsewhere, for example while the topic was deleted.
    pub(crate) fn check_skip(&self, header: &BatchHeader, behind_refused: bool) -> Result<(), AppendError> {
        let is_first = self.refused_batches.is_first_retry(header).unwrap_or(!behind_refused);
        if is_first { Ok(()) } else { Err(behind(header)) }
    }

    /// Applies the rules of [`crate::first_batch`] to a producer's first batch, whose sequence is above 0.
    fn check_first_sequence(&self, header: &BatchHeader, request: &AppendRequest) -> Result<(), AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        let own_epoch = request.admitted.is_some_and(|admitted| admitted.own_epoch);
        let is_unwritten = self.end == 0 && self.role.failover.is_none();
        let starts_at_zero = own_epoch || (is_unwritten && producer_id >= self.continuing_below);
        if self.refused_batches.precedes(header) || (starts_at_zero && self.producers.is_new(producer_id)) {
            return Err(AppendError::OutOfOrderSequence { producer_id, sequence, last: -1 });
        }
        Ok(())
    }

    /// Checks that the coordinator's verification of a transaction's first batch is still valid.
    fn check_admitted(&self, producer_id: i64, request: &AppendRequest) -> Result<(), AppendError> {
        match request.admitted.map(|admitted| admitted.at) {
            Some(at) if at >= self.opened.max(self.producers.last_end(producer_id)) => Ok(()),
            // Another leader may have written markers meanwhile. A client is sent to look up the leader
            // again, whereas a group coordinator knows that it is the leader.
            Some(at) if at < self.opened && request.origin == Origin::Client => Err(AppendError::NotLeader),
            _ => Err(AppendError::NotInTransaction { producer_id }),
        }
    }

    /// Whether another transaction may begin.
    fn check_transaction_limit(&self) -> Result<(), AppendError> {
        if self.open.len() >= MAX_OPEN_TRANSACTIONS {
            return Err(AppendError::TooManyTransactions(format!(
                "the partition has reached the limit of {MAX_OPEN_TRANSACTIONS} open transactions; one must complete before another can begin"
            )));
        }
        Ok(())
    }

    /// Records that a valid batch from a client was rejected at `at`.
    pub(crate) fn refused(&mut self, at: Instant) {
        self.refused_at = Some(at);
    }

    pub(crate) fn refused_batches(&mut self) -> &mut RefusedBatches {
        &mut self.refused_batches
    }

    /// Producers with ids below `below` may continue the sequences of a deleted topic of the same name. They wait for a moment, because
    /// their earlier batches may have been refused while this partition did not exist.
    pub(crate) fn allow_continuing(&mut self, below: i64, now: Instant) {
        if self.end == 0 && below > 0 {
            self.continuing_below = below;
            self.refused(now);
        }
    }

    /// When a valid batch was last rejected.
    pub(crate) fn refused_at(&self) -> Option<Instant> {
        self.refused_at
    }

    /// Records an appended batch. `header` contains its assigned offsets.
    pub(crate) fn appended(
        &mut self,
        header: &BatchHeader,
        marker: Option<(EndMarker, VerificationGuard)>,
        lsn: Lsn,
        now_ms: i64,
    ) {
        assert_eq!(header.base_offset, self.end, "offsets are assigned under the lock");
        self.epochs.assign(header.partition_leader_epoch, header.base_offset);
        self.record(header, marker, now_ms);
        self.last_lsn = Some(lsn);
        self.end = header.end_offset();
    }

    /// The latest append since the partition opened. Recovered batches are already durable.
    pub(crate) fn last_lsn(&self) -> Option<Lsn> {
        self.last_lsn
    }

    /// Rejects appends until [`resume`](Self::resume).
    pub(crate) fn hold(&mut self) {
        self.held = true;
    }

    pub(crate) fn resume(&mut self) {
        self.held = false;
    }

    /// Rejects appends permanently.
    pub(crate) fn close(&mut self) {
        self.closed = true;
    }

    pub(crate) fn leader_epoch(&self) -> i32 {
        self.leader_epoch
    }

    pub(crate) fn end(&self) -> i64 {
        self.end
    }

    pub(crate) fn epochs(&self) -> &Epochs {
        &self.epochs
    }

    pub(crate) fn producers(&self) -> &Producers {
        &self.producers
    }

    /// First offsets of the transactions that are open.
    pub(crate) fn open_transactions(&self) -> &BTreeSet<i64> {
        &self.open
    }

    pub(crate) fn aborted(&self) -> &Aborted {
        &self.aborted
    }

    pub(crate) fn aborted_mut(&mut self) -> &mut Aborted {
        &mut self.aborted
    }

    /// Records before `log_start` are gone.
    pub(crate) fn trim(&mut self, log_start: i64) {
        self.epochs.trim(log_start);
        self.aborted.trim(log_start);
    }

    /// Aborted transactions that ended before `end` have no records in the log any more.
    pub(crate) fn forget_aborted(&mut self, end: i64) {
        self.aborted.trim(end);
    }

    /// Forgets expired producers. Returns the time of the oldest state that can expire later, or `now_ms` if there is none.
    pub(crate) fn expire_producers(&mut self, now_ms: i64, expiration_ms: i64) -> i64 {
        self.producers.expire(now_ms, expiration_ms);
        self.refused_batches.expire(now_ms, expiration_ms);
        self.source_sequences.retain(&self.producers);
        let appended = self.producers.iter().map(|(_, producer)| producer.appended_ms);
        appended.chain(self.producers.gap_ms).chain(self.refused_batches.oldest_ms()).fold(now_ms, i64::min)
    }

    /// The state at this moment, to be encoded outside the lock.
    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            cut: self.end,
            epochs: self.epochs.clone(),
            producers: self.producers.clone(),
            aborted: self.aborted.clone(),
            gap_ms: self.producers.gap_ms,
        }
    }
}

fn behind(header: &BatchHeader) -> AppendError {
    AppendError::BehindRefused { producer_id: header.producer_id, sequence: header.base_sequence }
}
