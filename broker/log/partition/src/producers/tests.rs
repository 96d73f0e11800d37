//! The rules for sequences, epochs and markers.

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
fn a_sequence_gap_is_rejected_and_other_producers_are_unaffected() {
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
fn protocol_2_rejects_a_late_marker_of_an_earlier_transaction() {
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
fn after_a_gap_in_the_producer_state_a_sequence_may_skip_ahead_but_not_go_back() {
    let mut producers = known(&[batch(1, 4, 0, 3, 0)]);
    producers.miss(1000);
    assert_eq!(producers.check(&batch(1, 4, 9, 1, 9), Origin::Client).unwrap(), Verdict::Fresh);
    assert_eq!(producers.check(&batch(1, 5, 2, 1, 9), Origin::Client).unwrap(), Verdict::Fresh);
    assert!(matches!(producers.check(&batch(1, 4, 0, 3, 9), Origin::Client).unwrap(), Verdict::Duplicate(_)));
    assert!(matches!(
        producers.check(&batch(1, 4, 1, 1, 9), Origin::Client),
        Err(AppendError::OutOfOrderSequence { .. })
    ));
    // A preceding batch may have been rejected.
    assert!(producers.begins_late(&batch(1, 4, 9, 1, 9)) && !producers.begins_late(&batch(1, 4, 3, 1, 9)));
    producers.record(&batch(1, 4, 9, 1, 9), 1000);
    assert!(producers.check(&batch(1, 4, 11, 1, 10), Origin::Client).is_err(), "from there on all is known");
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
