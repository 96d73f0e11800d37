//! Histories of groups with epochs, which the checkers must accept or report.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use aquifer_shares::{AckType, Acknowledgement};

use super::tests::rejecting_checker;
use super::{Delivery, Lessee, Observation};
use crate::clients::RecordId;

const RECORD: RecordId = RecordId { producer: 1, number: 0 };
const DELIVERY: &[Delivery] = &[Delivery { offset: 0, record: RECORD, count: 1 }];
const ACCEPT: &[Acknowledgement] = &[Acknowledgement { offsets: 0..1, kind: AckType::Accept }];
const REJECT: &[Acknowledgement] = &[Acknowledgement { offsets: 0..1, kind: AckType::Reject }];
const RENEW: &[Acknowledgement] = &[Acknowledgement { offsets: 0..1, kind: AckType::Renew }];

fn claimed(client: u64, at: u64, partitions: &BTreeSet<i32>) -> Observation<'_> {
    let (at, until) = (Duration::from_secs(at), Duration::from_secs(at + 3));
    Observation::Claimed { client, member_id: if client == 0 { "a" } else { "b" }, at, until, partitions }
}

fn lessee(leader_epoch: i32, at_ms: u64) -> Lessee<'static> {
    Lessee { member_id: "a", partition: 0, leader_epoch, at: Duration::from_millis(at_ms) }
}

fn acquired(leader_epoch: i32, at_ms: u64) -> Observation<'static> {
    Observation::ShareAcquired { lessee: lessee(leader_epoch, at_ms), records: DELIVERY }
}

/// The record is produced, and is delivered and acknowledged in leader epoch 1.
fn finished(outcomes: &'static [Acknowledgement], then: Vec<Observation<'static>>) -> Option<&'static str> {
    let mut history = vec![
        produced(),
        acquired(1, 0),
        Observation::ShareAcknowledged { lessee: lessee(1, 10), outcomes },
        Observation::ShareAnswered { lessee: lessee(1, 20), outcomes, held_from: 0 },
    ];
    history.extend(then);
    rejecting_checker(&history)
}

fn produced() -> Observation<'static> {
    Observation::Acknowledged {
        partition: 0,
        base_offset: 0,
        last_offset: 0,
        records: &[RECORD],
        leader_epoch: 1,
        duplicate: false,
    }
}

#[test]
fn a_partition_passes_on_only_after_its_revocation_or_the_end_of_the_lease() {
    let (one, none) = (BTreeSet::from([0]), BTreeSet::new());
    assert_eq!(
        rejecting_checker(&[claimed(0, 1, &one), claimed(1, 2, &one)]),
        Some("a partition has one owner")
    );
    assert_eq!(rejecting_checker(&[claimed(0, 1, &one), claimed(0, 2, &none), claimed(1, 2, &one)]), None);
    assert_eq!(rejecting_checker(&[claimed(0, 1, &one), claimed(1, 4, &one)]), None);
}

#[test]
fn a_commit_that_is_sent_after_the_next_owner_has_started_is_reported() {
    let (one, partitions) = (BTreeSet::from([0]), BTreeMap::from([(0, Duration::from_secs(1))]));
    let commit_at = |began| {
        let (began, ended) = (Duration::from_secs(began), Duration::from_secs(9));
        let partitions = &partitions;
        let commit =
            Observation::MemberCommitted { member_id: "a", began, ended, epoch: 0, offset: 1, partitions };
        rejecting_checker(&[claimed(0, 1, &one), claimed(1, 5, &one), commit])
    };
    assert_eq!(commit_at(4), None);
    assert_eq!(commit_at(6), Some("commits of a fenced member are rejected"));
}

#[test]
fn a_lock_lasts_until_it_expires_or_the_leader_changes() {
    let locked = Some("a locked record is not delivered");
    assert_eq!(rejecting_checker(&[acquired(1, 0), acquired(1, 999)]), locked);
    assert_eq!(rejecting_checker(&[acquired(1, 0), acquired(1, 1_000), acquired(2, 1_001)]), None);
    let renewed = Observation::ShareAcknowledged { lessee: lessee(1, 500), outcomes: RENEW };
    assert_eq!(rejecting_checker(&[acquired(1, 0), renewed, acquired(1, 1_000)]), locked);
}

#[test]
fn only_a_replaced_leader_may_briefly_deliver_an_acknowledged_record() {
    assert_eq!(finished(ACCEPT, vec![acquired(0, 30)]), None);
    for again in [acquired(0, 9_000), acquired(1, 30), acquired(2, 30)] {
        assert_eq!(finished(ACCEPT, vec![again]), Some("an acknowledged record is not delivered again"));
    }
}

#[test]
fn every_record_is_accepted_or_has_a_dead_letter() {
    let reported = Some("every record is accepted or has a dead letter");
    let letter = |copy| Observation::DeadLetter { partition: 0, offset: 0, copy };
    assert_eq!(finished(ACCEPT, vec![Observation::ShareAudited]), None);
    assert_eq!(finished(REJECT, vec![letter(Some(RECORD)), Observation::ShareAudited]), None);
    assert_eq!(rejecting_checker(&[produced(), Observation::ShareAudited]), reported);
    assert_eq!(finished(REJECT, vec![Observation::ShareAudited]), reported);
    assert_eq!(finished(REJECT, vec![letter(None)]), reported);
    assert_eq!(finished(ACCEPT, vec![letter(Some(RECORD))]), reported);
}
