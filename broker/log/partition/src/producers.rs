//! The state of idempotent and transactional producers: their recent batches, which reveal duplicates and
//! reordering, and their open transactions.
//!
//! The rules are Kafka's. A batch is a duplicate if its epoch and sequence range equal those of one of the
//! last five batches. A newer epoch starts at sequence 0. Each batch continues the sequence, which wraps from
//! 2^31-1 to 0. A new or expired producer may start at any sequence, except as described in
//! [`crate::first_batch`]. A transaction begins with the producer's first transactional batch, and ends with
//! a marker that may raise the producer's epoch.

use std::collections::BTreeMap;

use aquifer_record::{BatchHeader, EndMarker, NO_SEQUENCE, Origin};
use serde::{Deserialize, Serialize};

use crate::error::AppendError;
use crate::verification::VerificationGuard;

/// Batches remembered per producer: as many as a client has in flight (`max.in.flight.requests.per.connection`).
pub const REMEMBERED_BATCHES: usize = 5;

/// The maximum number of producers per partition. Above it, the producer that has been idle longest is
/// evicted, and loses only duplicate detection. A producer with an open transaction is never evicted.
pub const MAX_PRODUCERS: usize = 100_000;

/// The number of idle producers that one scan of all producers selects to be forgotten.
const IDLEST_PER_SCAN: usize = MAX_PRODUCERS / 16;

/// A batch that is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BatchMetadata {
    pub(crate) first_sequence: i32,
    pub(crate) last_sequence: i32,
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) timestamp_ms: i64,
}

/// The state of one producer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Producer {
    pub(crate) epoch: i16,
    /// The time of the last append. It uses the broker's clock, so that a producer that copies old records
    /// does not appear idle.
    pub(crate) appended_ms: i64,
    /// The most recent batches, oldest first, at most [`REMEMBERED_BATCHES`].
    pub(crate) batches: Vec<BatchMetadata>,
    /// Whether later batches may have been deleted before they were replayed. If so, the producer may
    /// continue at any later sequence.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) missed: bool,
    /// First offset of its open transaction.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) transaction: Option<i64>,
    /// Epoch of the coordinator that wrote its last marker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) coordinator_epoch: Option<i32>,
    /// The logical time of that marker, if this process wrote it.
    #[serde(skip)]
    ended: VerificationGuard,
}

impl Producer {
    pub(crate) fn new(epoch: i16, now_ms: i64) -> Self {
        Self {
            epoch,
            appended_ms: now_ms,
            batches: Vec::new(),
            missed: false,
            transaction: None,
            coordinator_epoch: None,
            ended: VerificationGuard::default(),
        }
    }

    /// Offset of its last record, as far as that is known.
    pub(crate) fn last_offset(&self) -> Option<i64> {
        self.batches.last().map(|last| last.last_offset).or(self.transaction)
    }

    /// Whether a batch comes after all known ones, possibly with a gap.
    pub(crate) fn is_followed_by(&self, header: &BatchHeader) -> bool {
        let is_later = |last: &BatchMetadata| is_later(header.base_sequence, last.last_sequence);
        header.producer_epoch > self.epoch
            || (header.producer_epoch == self.epoch && self.batches.last().is_none_or(is_later))
    }

    /// Switches to this epoch. A different epoch restarts at sequence 0.
    fn enter(&mut self, epoch: i16, now_ms: i64) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches.clear();
            self.missed = false;
        }
        self.appended_ms = now_ms;
    }

    fn check_epoch(&self, producer_id: i64, epoch: i16) -> Result<(), AppendError> {
        if epoch < self.epoch {
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: self.epoch });
        }
        Ok(())
    }

    fn check_sequence(&self, header: &BatchHeader) -> Result<Verdict, AppendError> {
        let (producer_id, sequence) = (header.producer_id, header.base_sequence);
        self.check_epoch(producer_id, header.producer_epoch)?;
        let out_of_order = |last| Err(AppendError::OutOfOrderSequence { producer_id, sequence, last });
        let last = self.batches.last().filter(|_| header.producer_epoch == self.epoch);
        let Some(last) = last else {
            // A new epoch, from the producer itself or from a marker.
            return if sequence == 0 || self.missed { Ok(Verdict::Fresh) } else { out_of_order(-1) };
        };
        let last_sequence = header.last_sequence();
        let same =
            |batch: &&BatchMetadata| batch.first_sequence == sequence && batch.last_sequence == last_sequence;
        if let Some(duplicate) = self.batches.iter().find(same) {
            return Ok(Verdict::Duplicate(*duplicate));
        }
        let continues = sequence == next_sequence(last.last_sequence)
            || (self.missed && is_later(sequence, last.last_sequence));
        if continues { Ok(Verdict::Fresh) } else { out_of_order(last.last_sequence) }
    }

    /// Validates a marker. From transaction version [`EPOCH_BUMPS`] on, every marker raises the epoch. A
    /// marker with the current epoch then belongs to an earlier transaction, and is accepted only if no
    /// transaction is open or the epoch is exhausted.
    fn check_end(&self, marker: &EndMarker, transaction_version: i16) -> Result<(), AppendError> {
        let EndMarker { producer_id, producer_epoch, coordinator_epoch, .. } = *marker;
        self.check_epoch(producer_id, producer_epoch)?;
        let is_late = transaction_version >= EPOCH_BUMPS && producer_epoch == self.epoch;
        if is_late && self.transaction.is_some() && producer_epoch != i16::MAX {
            let (epoch, current) = (producer_epoch, self.epoch);
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current });
        }
        match self.coordinator_epoch {
            Some(current) if coordinator_epoch < current => {
                Err(AppendError::CoordinatorFenced { producer_id, epoch: coordinator_epoch, current })
            }
            _ => Ok(()),
        }
    }
}

/// The first `transaction.version` in which the end of each transaction raises the producer epoch (KIP-890).
const EPOCH_BUMPS: i16 = 2;

/// All producers of a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Producers {
    by_id: BTreeMap<i64, Producer>,
    /// When a replay last found that batches had been deleted before they were recorded. Until their
    /// producers would have expired, an unknown producer may be one of them. The checkpoint stores this in a
    /// separate field.
    #[serde(skip)]
    pub(crate) gap_ms: Option<i64>,
    /// The times and ids of the producers that were idle for longest at the last scan, the oldest last.
    #[serde(skip)]
    idlest: Vec<(i64, i64)>,
}

impl FromIterator<(i64, Producer)> for Producers {
    fn from_iter<I: IntoIterator<Item = (i64, Producer)>>(producers: I) -> Self {
        Self { by_id: producers.into_iter().collect(), ..Self::default() }
    }
}

/// What to do with a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Append it.
    Fresh,
    /// The batch duplicates this earlier batch.
    Duplicate(BatchMetadata),
}

impl Producers {
    /// Validates a batch without changing the state.
    pub(crate) fn check(&self, header: &BatchHeader, origin: Origin) -> Result<Verdict, AppendError> {
        if !header.has_producer_id() {
            return Ok(Verdict::Fresh);
        }
        let Some(known) = self.by_id.get(&header.producer_id) else { return Ok(Verdict::Fresh) };
        let producer_id = header.producer_id;
        let verdict = match origin {
            Origin::Client => known.check_sequence(header)?,
            // A coordinator's batches have no sequence.
            Origin::Coordinator => {
                known.check_epoch(producer_id, header.producer_epoch).map(|()| Verdict::Fresh)?
            }
        };
        if verdict == Verdict::Fresh && known.transaction.is_some() && !header.is_transactional() {
            return Err(AppendError::OutsideTransaction { producer_id });
        }
        Ok(verdict)
    }

    /// Whether the producer may have sent earlier batches that are not in the log. This applies only to a
    /// producer's first batch here, or to its first batch after missed ones.
    pub(crate) fn begins_late(&self, header: &BatchHeader) -> bool {
        if !header.has_producer_id() || header.base_sequence == 0 {
            return false;
        }
        self.by_id.get(&header.producer_id).is_none_or(|known| {
            let next = known.batches.last().map(|last| next_sequence(last.last_sequence));
            known.missed && (header.producer_epoch, Some(header.base_sequence)) != (known.epoch, next)
        })
    }

    /// Whether the producer is known to have no recent batch in the log.
    pub(crate) fn is_new(&self, producer_id: i64) -> bool {
        self.gap_ms.is_none() && !self.by_id.contains_key(&producer_id)
    }

    /// Validates a transaction marker without changing the state.
    pub(crate) fn check_end(&self, marker: &EndMarker, transaction_version: i16) -> Result<(), AppendError> {
        self.by_id
            .get(&marker.producer_id)
            .map_or(Ok(()), |known| known.check_end(marker, transaction_version))
    }

    /// Whether a producer has a transaction open in this epoch.
    pub(crate) fn has_transaction(&self, producer_id: i64, epoch: i16) -> bool {
        self.by_id.get(&producer_id).is_some_and(|known| known.epoch == epoch && known.transaction.is_some())
    }

    /// First offset of a producer's open transaction.
    pub(crate) fn transaction(&self, producer_id: i64) -> Option<i64> {
        self.by_id.get(&producer_id)?.transaction
    }

    /// Records an appended batch, whose offsets are in `header`. Returns whether the batch began a
    /// transaction.
    pub(crate) fn record(&mut self, header: &BatchHeader, now_ms: i64) -> bool {
        if !header.has_producer_id() {
            return false;
        }
        let producer = self.entry(header.producer_id, header.producer_epoch, now_ms);
        producer.missed = false;
        if header.base_sequence != NO_SEQUENCE {
            if producer.batches.len() == REMEMBERED_BATCHES {
                producer.batches.remove(0);
            }
            producer.batches.push(BatchMetadata {
                first_sequence: header.base_sequence,
                last_sequence: header.last_sequence(),
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                timestamp_ms: header.max_timestamp,
            });
        }
        let begins = header.is_transactional() && !header.is_control() && producer.transaction.is_none();
        if begins {
            producer.transaction = Some(header.base_offset);
        }
        begins
    }

    /// When a producer's last marker was written.
    pub(crate) fn last_end(&self, producer_id: i64) -> VerificationGuard {
        self.by_id.get(&producer_id).map_or(VerificationGuard::default(), |known| known.ended)
    }

    /// Records an appended marker. Returns the first offset of the transaction that it ended, if any.
    pub(crate) fn end(&mut self, marker: &EndMarker, at: VerificationGuard, now_ms: i64) -> Option<i64> {
        // A marker has no sequence, and the missed batches may already have had its epoch.
        let missed = self.by_id.get(&marker.producer_id).map_or(self.gap_ms.is_some(), |known| known.missed);
        let producer = self.entry(marker.producer_id, marker.producer_epoch, now_ms);
        producer.missed = missed;
        producer.coordinator_epoch = Some(marker.coordinator_epoch);
        producer.ended = at;
        producer.transaction.take()
    }

    /// Returns the entry of an appending producer, updated to its epoch.
    fn entry(&mut self, producer_id: i64, epoch: i16, now_ms: i64) -> &mut Producer {
        if self.by_id.len() >= MAX_PRODUCERS && !self.by_id.contains_key(&producer_id) {
            self.forget_idlest();
        }
        let producer = self.by_id.entry(producer_id).or_insert_with(|| Producer::new(epoch, now_ms));
        producer.enter(epoch, now_ms);
        producer
    }

    /// Handles batches of unknown producers that were deleted before they were recorded. They may have
    /// included markers, so open transactions are treated as ended, and begin again at their first remaining
    /// batch.
    pub(crate) fn miss(&mut self, now_ms: i64) {
        self.gap_ms = Some(now_ms);
        for producer in self.by_id.values_mut() {
            producer.missed = true;
            producer.transaction = None;
        }
    }

    /// Forgets producers that appended nothing for `expiration_ms` and have no transaction open.
    pub(crate) fn expire(&mut self, now_ms: i64, expiration_ms: i64) {
        self.gap_ms = self.gap_ms.filter(|gap_ms| now_ms.saturating_sub(*gap_ms) < expiration_ms);
        self.by_id.retain(|_, producer| {
            producer.transaction.is_some() || now_ms.saturating_sub(producer.appended_ms) < expiration_ms
        });
    }

    /// Whether any producer has taken part in a transaction.
    pub(crate) fn are_transactional(&self) -> bool {
        self.by_id
            .values()
            .any(|producer| producer.transaction.is_some() || producer.coordinator_epoch.is_some())
    }

    pub(crate) fn get(&self, producer_id: i64) -> Option<&Producer> {
        self.by_id.get(&producer_id)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// All producers by id, for DescribeProducers.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &Producer)> {
        self.by_id.iter().map(|(id, producer)| (*id, producer))
    }

    fn forget_idlest(&mut self) {
        while let Some((appended_ms, id)) = self.idlest.pop().or_else(|| self.scan_for_idlest()) {
            let is_still_idle = |it: &Producer| it.appended_ms == appended_ms && it.transaction.is_none();
            if self.by_id.get(&id).is_some_and(is_still_idle) {
                self.by_id.remove(&id);
                return;
            }
        }
    }

    /// Refills the list of the idlest producers, and takes the first one from it.
    fn scan_for_idlest(&mut self) -> Option<(i64, i64)> {
        let idle = self.iter().filter(|(_, producer)| producer.transaction.is_none());
        let mut idle: Vec<_> = idle.map(|(id, producer)| (producer.appended_ms, id)).collect();
        if idle.len() > IDLEST_PER_SCAN {
            idle.select_nth_unstable(IDLEST_PER_SCAN);
            idle.truncate(IDLEST_PER_SCAN);
            idle.shrink_to_fit();
        }
        idle.sort_unstable_by(|a, b| b.cmp(a));
        self.idlest = idle;
        self.idlest.pop()
    }
}

/// Whether `sequence` comes after `last`, by less than half of the wrapping sequence space.
pub(crate) fn is_later(sequence: i32, last: i32) -> bool {
    (1..=i32::MAX / 2).contains(&(sequence.wrapping_sub(last) & i32::MAX))
}

/// The sequence after `last`, wrapping from 2^31-1 to 0.
pub(crate) fn next_sequence(last: i32) -> i32 {
    last.checked_add(1).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use aquifer_record::{BatchBuilder, Compression, NewRecord};
    use proptest::prelude::*;

    /// The header of a batch at `base_offset`.
    fn batch(id: i64, epoch: i16, sequence: i32, records: i32, base_offset: i64) -> BatchHeader {
        let mut builder = BatchBuilder::new(Compression::None).producer(id, epoch, sequence);
        for _ in 0..records {
            builder.push(NewRecord::default());
        }
        BatchHeader { base_offset, ..BatchHeader::parse(&builder.build()).unwrap() }
    }

    fn known(batches: &[BatchHeader]) -> Producers {
        let mut producers = Producers::default();
        for header in batches {
            assert_eq!(producers.check(header, Origin::Client).unwrap(), Verdict::Fresh);
            producers.record(header, 1000);
        }
        producers
    }

    #[test]
    fn each_of_the_last_five_batches_is_recognised_and_the_sixth_is_out_of_order() {
        let batches: Vec<_> = (0..6).map(|n| batch(1, 0, n * 2, 2, i64::from(n) * 10)).collect();
        let producers = known(&batches);
        for header in &batches[1..] {
            let verdict = producers.check(header, Origin::Client).unwrap();
            assert!(matches!(verdict, Verdict::Duplicate(old) if old.base_offset == header.base_offset));
        }
        assert!(matches!(
            producers.check(&batches[0], Origin::Client),
            Err(AppendError::OutOfOrderSequence { last: 11, .. })
        ));
        // A batch with the same first sequence but a different length is not a duplicate.
        assert!(producers.check(&batch(1, 0, 10, 1, 0), Origin::Client).is_err());
    }

    #[test]
    fn a_gap_is_refused_and_another_producer_is_not_concerned() {
        let producers = known(&[batch(1, 0, 0, 3, 0)]);
        assert!(matches!(
            producers.check(&batch(1, 0, 4, 1, 0), Origin::Client),
            Err(AppendError::OutOfOrderSequence { producer_id: 1, sequence: 4, last: 2 })
        ));
        assert_eq!(producers.check(&batch(2, 0, 17, 1, 0), Origin::Client).unwrap(), Verdict::Fresh);
        assert_eq!(producers.check(&batch(1, 0, 3, 1, 0), Origin::Client).unwrap(), Verdict::Fresh);
    }

    #[test]
    fn an_older_epoch_is_fenced_and_a_newer_one_starts_at_zero() {
        let mut producers = known(&[batch(1, 4, 0, 3, 0)]);
        assert!(matches!(
            producers.check(&batch(1, 3, 3, 1, 0), Origin::Client),
            Err(AppendError::InvalidProducerEpoch { epoch: 3, current: 4, .. })
        ));
        assert!(matches!(
            producers.check(&batch(1, 5, 3, 1, 0), Origin::Client),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
        let bumped = batch(1, 5, 0, 1, 3);
        assert_eq!(producers.check(&bumped, Origin::Client).unwrap(), Verdict::Fresh);
        producers.record(&bumped, 0);
        assert!(matches!(
            producers.check(&batch(1, 4, 3, 1, 0), Origin::Client),
            Err(AppendError::InvalidProducerEpoch { .. })
        ));
    }

    /// A batch of a transaction.
    fn transactional(id: i64, epoch: i16, sequence: i32, base_offset: i64) -> BatchHeader {
        let mut builder = BatchBuilder::new(Compression::None).producer(id, epoch, sequence).transactional();
        builder.push(NewRecord::default());
        BatchHeader { base_offset, ..BatchHeader::parse(&builder.build()).unwrap() }
    }

    fn marker(producer_epoch: i16, coordinator_epoch: i32) -> EndMarker {
        EndMarker { producer_id: 1, producer_epoch, coordinator_epoch, commit: true }
    }

    #[test]
    fn a_transaction_begins_with_its_first_batch_and_ends_with_a_marker() {
        let mut producers = known(&[batch(1, 0, 0, 1, 0)]);
        assert!(producers.record(&transactional(1, 0, 1, 1), 0));
        assert!(!producers.record(&transactional(1, 0, 2, 2), 0), "it goes on");
        assert_eq!(producers.transaction(1), Some(1));
        let outside = producers.check(&batch(1, 0, 3, 1, 3), Origin::Client);
        assert!(matches!(outside, Err(AppendError::OutsideTransaction { producer_id: 1 })));
        assert_eq!(producers.end(&marker(0, 5), VerificationGuard::default(), 0), Some(1));
        assert_eq!(producers.end(&marker(0, 5), VerificationGuard::default(), 0), None);
        assert_eq!(producers.check(&batch(1, 0, 3, 1, 3), Origin::Client).unwrap(), Verdict::Fresh);
    }

    #[test]
    fn a_marker_with_a_new_epoch_fences_the_old_one_and_begins_at_zero() {
        let mut producers = known(&[transactional(1, 0, 0, 0)]);
        producers.end(&marker(1, 5), VerificationGuard::default(), 0);
        let stale = producers.check(&transactional(1, 0, 1, 2), Origin::Client);
        assert!(matches!(stale, Err(AppendError::InvalidProducerEpoch { epoch: 0, current: 1, .. })));
        let late = producers.check(&transactional(1, 1, 4, 2), Origin::Client);
        assert!(matches!(late, Err(AppendError::OutOfOrderSequence { last: -1, .. })));
        assert_eq!(producers.check(&transactional(1, 1, 0, 2), Origin::Client).unwrap(), Verdict::Fresh);
    }

    #[test]
    fn markers_of_a_replaced_coordinator_or_producer_are_refused() {
        let mut producers = known(&[transactional(1, 3, 0, 0)]);
        producers.end(&marker(3, 5), VerificationGuard::default(), 0);
        let old = producers.check_end(&marker(3, 4), 0);
        assert!(matches!(old, Err(AppendError::CoordinatorFenced { epoch: 4, current: 5, .. })));
        assert!(matches!(
            producers.check_end(&marker(2, 5), 0),
            Err(AppendError::InvalidProducerEpoch { epoch: 2, current: 3, .. })
        ));
        assert!(producers.check_end(&marker(3, 5), 0).is_ok());
    }

    #[test]
    fn where_each_end_brings_an_epoch_a_marker_of_an_earlier_transaction_ends_no_later_one() {
        let mut producers = known(&[transactional(1, 3, 0, 0)]);
        let late = producers.check_end(&marker(3, 5), 2);
        assert!(matches!(late, Err(AppendError::InvalidProducerEpoch { epoch: 3, current: 3, .. })));
        assert!(producers.check_end(&marker(3, 5), 1).is_ok(), "before, the epoch stays");
        assert!(producers.check_end(&marker(4, 5), 2).is_ok());
        producers.end(&marker(4, 5), VerificationGuard::default(), 0);
        assert!(producers.check_end(&marker(4, 5), 2).is_ok(), "written again, as its answer was lost");
    }

    #[test]
    fn a_producer_with_an_open_transaction_is_never_forgotten() {
        let mut producers = known(&[transactional(1, 0, 0, 0), batch(2, 0, 0, 1, 1)]);
        producers.expire(i64::MAX, 1);
        assert_eq!(producers.len(), 1);
        producers.record(&batch(3, 0, 0, 1, 2), 9_999);
        producers.forget_idlest();
        assert_eq!(producers.transaction(1), Some(0));
        assert_eq!(producers.len(), 1);
    }

    #[test]
    fn a_producer_that_appends_after_a_scan_is_not_forgotten() {
        let mut producers = known(&[batch(1, 0, 0, 1, 0), batch(2, 0, 0, 1, 1), batch(3, 0, 0, 1, 2)]);
        producers.forget_idlest();
        producers.record(&batch(2, 0, 1, 1, 3), 2000);
        producers.forget_idlest();
        assert_eq!(producers.iter().map(|(id, _)| id).collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn sequences_wrap_around() {
        let producers = known(&[batch(1, 0, i32::MAX - 1, 2, 0)]);
        assert_eq!(producers.check(&batch(1, 0, 0, 1, 2), Origin::Client).unwrap(), Verdict::Fresh);
        let inside = known(&[batch(1, 0, i32::MAX, 2, 0)]);
        assert_eq!(inside.check(&batch(1, 0, 1, 1, 2), Origin::Client).unwrap(), Verdict::Fresh);
        assert!(matches!(
            inside.check(&batch(1, 0, i32::MAX, 2, 2), Origin::Client).unwrap(),
            Verdict::Duplicate(_)
        ));
    }

    #[test]
    fn after_a_gap_in_what_is_known_a_producer_may_be_further_ahead_but_not_behind() {
        let mut producers = known(&[batch(1, 4, 0, 3, 0)]);
        producers.miss(1000);
        assert_eq!(producers.check(&batch(1, 4, 9, 1, 9), Origin::Client).unwrap(), Verdict::Fresh);
        assert_eq!(producers.check(&batch(1, 5, 2, 1, 9), Origin::Client).unwrap(), Verdict::Fresh);
        assert!(matches!(
            producers.check(&batch(1, 4, 0, 3, 9), Origin::Client).unwrap(),
            Verdict::Duplicate(_)
        ));
        assert!(matches!(
            producers.check(&batch(1, 4, 1, 1, 9), Origin::Client),
            Err(AppendError::OutOfOrderSequence { .. })
        ));
        // A preceding batch may have been rejected.
        assert!(
            producers.begins_late(&batch(1, 4, 9, 1, 9)) && !producers.begins_late(&batch(1, 4, 3, 1, 9))
        );
        producers.record(&batch(1, 4, 9, 1, 9), 1000);
        assert!(
            producers.check(&batch(1, 4, 11, 1, 10), Origin::Client).is_err(),
            "from there on all is known"
        );
        assert!(!producers.begins_late(&batch(1, 4, 11, 1, 10)));
        let wrapped = known(&[batch(1, 0, i32::MAX - 1, 2, 0)]);
        assert!(is_later(0, i32::MAX) && !is_later(i32::MAX, 0));
        assert_eq!(wrapped.check(&batch(1, 0, 0, 1, 2), Origin::Client).unwrap(), Verdict::Fresh);
    }

    #[test]
    fn a_marker_behind_a_gap_does_not_reset_the_sequence() {
        // The producer is unknown, known in the marker's epoch, or known in an earlier epoch.
        for before in [vec![], vec![batch(1, 4, 0, 3, 0)], vec![batch(1, 3, 0, 3, 0)]] {
            let mut producers = known(&before);
            producers.miss(1000);
            producers.end(&marker(4, 5), VerificationGuard::default(), 1000);
            let next = transactional(1, 4, 10, 11);
            assert_eq!(producers.check(&next, Origin::Client).unwrap(), Verdict::Fresh);
            producers.record(&next, 1000);
            producers.end(&marker(5, 5), VerificationGuard::default(), 1000);
            assert!(producers.check(&transactional(1, 5, 11, 13), Origin::Client).is_err());
        }
    }

    #[test]
    fn a_gap_expires_with_the_producers_that_it_may_have_hidden() {
        let mut producers = Producers::default();
        producers.miss(1000);
        producers.expire(2000, 1000);
        producers.end(&marker(4, 5), VerificationGuard::default(), 2000);
        assert!(producers.check(&transactional(1, 4, 10, 11), Origin::Client).is_err());
    }

    #[test]
    fn an_idle_producer_expires_and_may_come_back_with_any_sequence() {
        let mut producers = known(&[batch(1, 0, 0, 3, 0)]);
        producers.expire(1999, 1000);
        assert_eq!(producers.len(), 1);
        producers.expire(2000, 1000);
        assert_eq!(producers.len(), 0);
        assert_eq!(producers.check(&batch(1, 0, 77, 1, 0), Origin::Client).unwrap(), Verdict::Fresh);
    }

    proptest! {
        /// A client that retries, reorders and restarts never gets a sequence into the log twice in an epoch.
        #[test]
        fn no_sequence_is_appended_twice(sends in prop::collection::vec((0..3i16, 0..12i32, 1..4i32), 1..80)) {
            let mut producers = Producers::default();
            let mut log: Vec<(i16, i32)> = Vec::new();
            for (epoch, sequence, records) in sends {
                let header = batch(1, epoch, sequence, records, log.len() as i64);
                if let Ok(Verdict::Fresh) = producers.check(&header, Origin::Client) {
                    producers.record(&header, 0);
                    log.extend((sequence..sequence + records).map(|sequence| (epoch, sequence)));
                }
            }
            prop_assert!(log.windows(2).all(|pair| pair[0] < pair[1]), "{:?}", log);
        }
    }
}
