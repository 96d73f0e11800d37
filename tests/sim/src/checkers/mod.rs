//! The invariants of every run, one file per invariant.
//!
//! A checker observes the responses to clients and the metadata during the run, and reports a violation
//! immediately.

mod acknowledged;
mod atomicity;
mod commits;
mod density;
mod fencing;
#[cfg(test)]
mod group_tests;
mod growth;
mod images;
mod leaders;
mod leases;
mod marks;
mod newest;
mod objects;
mod once;
mod order;
mod ownership;
mod parked;
mod points;
mod references;
mod share_finality;
mod share_locks;
mod share_outcomes;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use aquifer_image::Image;
use aquifer_shares::Acknowledgement;
use aquifer_types::NodeId;

use crate::clients::RecordId;
use crate::inventory::Inventory;
use crate::spools::Spools;
use crate::trace::Trace;

pub(crate) use atomicity::Fate;
pub(crate) use objects::check_orphans;
pub(crate) use parked::{check_excerpts, check_spools_are_empty};
pub(crate) use references::check_manifests_are_needed;

/// An event or a state that the checkers observe.
pub(crate) enum Observation<'a> {
    /// A producer received the acknowledgement of a batch.
    Acknowledged {
        partition: i32,
        base_offset: i64,
        last_offset: i64,
        records: &'a [RecordId],
        leader_epoch: i32,
        /// Whether the batch was already in the log, possibly from an earlier leader.
        duplicate: bool,
    },
    /// A consumer read zero or more records from `offset`.
    Read {
        partition: i32,
        /// When the request was sent.
        began: Duration,
        /// When the response arrived.
        ended: Duration,
        offset: i64,
        records: &'a [(i64, RecordId)],
        high_watermark: i64,
        log_start_offset: i64,
        leader_epoch: i32,
    },
    /// A node's current image.
    Image { node: NodeId, image: &'a Image },
    /// A committed image, and the actual contents of the store.
    Store { image: &'a Image, stored: &'a BTreeMap<String, u64> },
    /// The newest image so far, and the actual contents of the store and the spools.
    Spools { image: &'a Image, stored: &'a BTreeMap<String, u64>, spools: &'a Spools, min_copies: usize },
    /// The newest image so far, with its listed ranges and the ranges of its stored manifests.
    Inventory { image: &'a Image, inventory: &'a Inventory },
    /// A group member received its assignment for a generation.
    Assigned { at: Duration, generation: i32, owner: &'a str, partitions: &'a [i32] },
    /// A group member received the acknowledgement of an offset commit.
    Committed {
        generation: i32,
        /// When the request was sent.
        began: Duration,
        /// When the response arrived.
        ended: Duration,
        /// The leader epoch of the coordinator.
        epoch: i32,
        offsets: &'a [(i32, i64)],
    },
    /// A client fetched the group's committed offsets. -1 means that no offset is committed.
    Fetched {
        /// When the request was sent.
        began: Duration,
        /// The leader epoch of the coordinator.
        epoch: i32,
        offsets: &'a [(i32, i64)],
    },
    /// A member of the group with epochs uses these partitions or active tasks from `at` on. Its lease lasts until `until`.
    Claimed { client: u64, member_id: &'a str, at: Duration, until: Duration, partitions: &'a BTreeSet<i32> },
    /// The commit of such a member was accepted.
    MemberCommitted {
        member_id: &'a str,
        began: Duration,
        ended: Duration,
        /// The leader epoch of the coordinator.
        epoch: i32,
        offset: i64,
        /// The partitions, and when the member received each of them.
        partitions: &'a BTreeMap<i32, Duration>,
    },
    /// Such a member has fetched the committed offsets from the coordinator with this leader epoch.
    MemberFetched { began: Duration, epoch: i32, offsets: &'a [(i32, i64)] },
    /// A leader has locked records for a member of the share group.
    ShareAcquired { lessee: Lessee<'a>, records: &'a [Delivery] },
    /// A leader has applied an acknowledgement, which may not be durable yet.
    ShareAcknowledged { lessee: Lessee<'a>, outcomes: &'a [Acknowledgement] },
    /// The leader has answered that acknowledgement. The member certainly held the locks of the offsets from `held_from` on.
    ShareAnswered { lessee: Lessee<'a>, outcomes: &'a [Acknowledgement], held_from: i64 },
    /// A leader has released all records of a member.
    ShareDisconnected { lessee: Lessee<'a> },
    /// The dead-letter topic has a letter for this record, with a copy of its value or without one.
    DeadLetter { partition: i32, offset: i64, copy: Option<RecordId> },
    /// The share group has no lag, and all partitions and dead letters were read.
    ShareAudited,
    /// A transactional producer is done with the records `first..=last`.
    Ended { producer: u64, first: u64, last: u64, fate: Fate },
    /// A reader of committed records received these records.
    Accepted { partition: i32, records: &'a [(i64, RecordId)] },
    /// After all faults ended, all committed records were read up to the high watermark.
    Audited,
    /// The write of this value for a key of a compacted topic was acknowledged.
    Upserted { key: u64, record: RecordId },
    /// After all faults ended, the compacted topic was read. Contains the last record of each writer and key.
    Newest { values: &'a BTreeMap<(u64, u64), u64> },
    /// After all faults ended, the partition was read from its start to this high watermark.
    End { partition: i32, high_watermark: i64 },
}

/// A member of the share group at the leader of a partition, and the time of the event.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lessee<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) partition: i32,
    pub(crate) leader_epoch: i32,
    pub(crate) at: Duration,
}

impl fmt::Display for Lessee<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at partition {} in leader epoch {}", self.member_id, self.partition, self.leader_epoch)
    }
}

/// A record that a member of the share group has acquired.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) offset: i64,
    pub(crate) record: RecordId,
    /// The delivery count.
    pub(crate) count: i16,
}

/// One invariant.
pub(crate) trait Checker: Send + fmt::Debug {
    /// The invariant's name in the trace.
    fn name(&self) -> &'static str;

    /// Checks an observation. An error describes how it violates the invariant.
    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String>;
}

/// The set of all checkers.
#[derive(Debug)]
pub(crate) struct Checkers(Vec<Box<dyn Checker>>);

impl Checkers {
    pub(crate) fn new(has_share_group: bool, protects_objects: bool) -> Self {
        Self(vec![
            Box::<acknowledged::NothingAcknowledgedIsLost>::default(),
            Box::<density::OffsetsAreDense>::default(),
            Box::<order::ProducersKeepTheirOrder>::default(),
            Box::<once::EachRecordIsStoredOnce>::default(),
            Box::<marks::MarksNeverGoBack>::default(),
            Box::<leaders::OneLeaderAcknowledges>::default(),
            Box::<images::EqualIndexesHaveEqualImages>::default(),
            Box::<growth::MetadataOnlyGrow>::default(),
            Box::<objects::ObjectsExist>::default(),
            Box::<parked::ParkedObjectsAreHeld>::default(),
            Box::new(points::RestorePointsAreKept::new(protects_objects)),
            Box::<references::ReferencesAreExact>::default(),
            Box::<ownership::GroupOwnershipIsExclusive>::default(),
            Box::<commits::CommittedOffsetsAreKept>::default(),
            Box::<leases::PartitionsHaveOneOwner>::default(),
            Box::<fencing::FencedCommitsAreRejected>::default(),
            Box::<share_locks::LocksAreExclusive>::default(),
            Box::<share_finality::AcknowledgementsAreFinal>::default(),
            Box::new(share_outcomes::EveryRecordHasAnOutcome::new(has_share_group)),
            Box::<atomicity::TransactionsAreAtomic>::default(),
            Box::<newest::TheNewestValueIsKept>::default(),
        ])
    }

    pub(crate) fn observe(&mut self, observation: &Observation<'_>, trace: &Trace) {
        for checker in &mut self.0 {
            if let Err(text) = checker.observe(observation) {
                trace.violation(checker.name(), format_args!("{text}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use aquifer_image::{
        AllocateProducerIds, Bootstrap, Command, Endpoint, RegisterBroker, ResumeBroker, SecurityProtocol,
    };
    use aquifer_types::{BrokerEpoch, ClusterId};
    use uuid::Uuid;

    use super::*;

    const A: RecordId = RecordId { producer: 1, number: 0 };
    const B: RecordId = RecordId { producer: 1, number: 1 };

    fn acknowledged<'a>(base_offset: i64, records: &'a [RecordId], leader_epoch: i32) -> Observation<'a> {
        let last_offset = base_offset + records.len() as i64 - 1;
        Observation::Acknowledged {
            partition: 0,
            base_offset,
            last_offset,
            records,
            leader_epoch,
            duplicate: false,
        }
    }

    fn read<'a>(offset: i64, records: &'a [(i64, RecordId)], high_watermark: i64) -> Observation<'a> {
        read_at(0, offset, records, high_watermark)
    }

    fn read_at<'a>(
        at: u64,
        offset: i64,
        records: &'a [(i64, RecordId)],
        high_watermark: i64,
    ) -> Observation<'a> {
        Observation::Read {
            partition: 0,
            began: Duration::from_secs(at),
            ended: Duration::from_secs(at + 1),
            offset,
            records,
            high_watermark,
            log_start_offset: 0,
            leader_epoch: 0,
        }
    }

    /// The name of the checker that rejects the last observation. All earlier observations must pass.
    pub(super) fn rejecting_checker(observations: &[Observation<'_>]) -> Option<&'static str> {
        let Checkers(mut checkers) = Checkers::new(true, true);
        let (last, before) = observations.split_last().expect("not empty");
        for checker in &mut checkers {
            before.iter().for_each(|one| checker.observe(one).expect("fine so far"));
        }
        checkers.iter_mut().find_map(|checker| checker.observe(last).is_err().then(|| checker.name()))
    }

    #[test]
    fn a_valid_history_violates_no_invariant() {
        let end = Observation::End { partition: 0, high_watermark: 2 };
        assert_eq!(
            rejecting_checker(&[acknowledged(0, &[A, B], 0), read(0, &[(0, A), (1, B)], 2), end]),
            None
        );
    }

    #[test]
    fn a_missing_acknowledged_record_is_reported_as_lost() {
        let end = Observation::End { partition: 0, high_watermark: 1 };
        let found = rejecting_checker(&[acknowledged(0, &[A, B], 0), read(0, &[(0, A)], 2), end]);
        assert_eq!(found, Some("nothing acknowledged is lost"));
    }

    #[test]
    fn another_record_at_an_acknowledged_offset_is_a_loss() {
        let found = rejecting_checker(&[acknowledged(0, &[A], 0), read(0, &[(0, B)], 1)]);
        assert_eq!(found, Some("nothing acknowledged is lost"));
    }

    #[test]
    fn an_offset_gap_is_reported() {
        assert_eq!(rejecting_checker(&[read(0, &[(0, A), (2, B)], 3)]), Some("offsets are dense"));
    }

    #[test]
    fn reordered_records_are_reported() {
        assert_eq!(rejecting_checker(&[read(0, &[(0, B), (1, A)], 2)]), Some("producers keep their order"));
    }

    #[test]
    fn a_record_at_two_offsets_is_reported() {
        let found = rejecting_checker(&[read(0, &[(0, A)], 1), read(1, &[(1, A)], 2)]);
        assert_eq!(found, Some("each record is there once"));
    }

    #[test]
    fn a_decreasing_high_watermark_is_reported() {
        assert_eq!(
            rejecting_checker(&[read_at(0, 0, &[], 5), read_at(2, 0, &[], 4)]),
            Some("marks never go back")
        );
    }

    #[test]
    fn answers_may_overtake_each_other() {
        assert_eq!(rejecting_checker(&[read_at(0, 0, &[], 5), read_at(0, 0, &[], 4)]), None);
    }

    #[test]
    fn an_earlier_leader_that_acknowledges_after_a_later_one_is_reported() {
        let found = rejecting_checker(&[acknowledged(0, &[A], 3), acknowledged(1, &[B], 2)]);
        assert_eq!(found, Some("one leader acknowledges"));
    }

    #[test]
    fn metadata_that_regresses_is_reported() {
        let node = NodeId(1);
        let image_after = |ids: bool| {
            let mut image = Image::new();
            let mut apply = |command: Command| drop(image.apply(image.applied().next(), &command));
            apply(Bootstrap::new(ClusterId(Uuid::from_u128(1))).into());
            let endpoint = Endpoint {
                listener: "PLAINTEXT".to_owned(),
                host: "localhost".to_owned(),
                port: 9092,
                security: SecurityProtocol::Plaintext,
            };
            let (incarnation, endpoints) = (Uuid::from_u128(2), vec![endpoint]);
            apply(RegisterBroker::new(node, incarnation, endpoints, None).into());
            match ids {
                true => apply(AllocateProducerIds { node, broker_epoch: BrokerEpoch(2), count: 5 }.into()),
                false => (0..2).for_each(|_| apply(ResumeBroker { node }.into())),
            }
            image
        };
        let (with, without) = (image_after(true), image_after(false));
        let image = |image| Observation::Image { node, image };
        assert_eq!(rejecting_checker(&[image(&with), image(&without)]), Some("metadata only grow"));
        assert_eq!(rejecting_checker(&[image(&with), image(&with)]), None);
    }

    fn assigned(at: u64, generation: i32, owner: &str) -> Observation<'_> {
        Observation::Assigned { at: Duration::from_secs(at), generation, owner, partitions: &[0] }
    }

    fn committed(began: u64, generation: i32, epoch: i32, offsets: &[(i32, i64)]) -> Observation<'_> {
        let (began, ended) = (Duration::from_secs(began), Duration::from_secs(began + 1));
        Observation::Committed { generation, began, ended, epoch, offsets }
    }

    fn fetched(began: u64, epoch: i32, offsets: &[(i32, i64)]) -> Observation<'_> {
        Observation::Fetched { began: Duration::from_secs(began), epoch, offsets }
    }

    fn ended(fate: Fate) -> Observation<'static> {
        Observation::Ended { producer: 1, first: 0, last: 1, fate }
    }

    fn accepted(partition: i32, records: &[(i64, RecordId)]) -> Observation<'_> {
        Observation::Accepted { partition, records }
    }

    #[test]
    fn atomic_transactions_violate_no_invariant() {
        let (one, two) = (accepted(0, &[(0, A)]), accepted(1, &[(0, B)]));
        assert_eq!(rejecting_checker(&[one, ended(Fate::Committed), two, Observation::Audited]), None);
        for fate in [Fate::Aborted, Fate::Unknown] {
            assert_eq!(rejecting_checker(&[ended(fate), Observation::Audited]), None);
        }
    }

    #[test]
    fn an_aborted_record_that_is_read_is_reported() {
        let found = rejecting_checker(&[ended(Fate::Aborted), accepted(0, &[(0, A)])]);
        assert_eq!(found, Some("transactions are atomic"));
        let found = rejecting_checker(&[accepted(0, &[(0, A)]), ended(Fate::Aborted)]);
        assert_eq!(found, Some("transactions are atomic"));
    }

    #[test]
    fn a_partially_read_transaction_is_reported() {
        for fate in [Fate::Committed, Fate::Unknown] {
            let found = rejecting_checker(&[ended(fate), accepted(0, &[(0, A)]), Observation::Audited]);
            assert_eq!(found, Some("transactions are atomic"));
        }
    }

    #[test]
    fn a_valid_group_history_violates_no_invariant() {
        let history = [
            fetched(0, 1, &[(0, -1)]),
            assigned(1, 1, "a"),
            committed(2, 1, 1, &[(0, 5)]),
            // The next generation formed while the commit was in flight.
            assigned(4, 2, "b"),
            committed(3, 1, 1, &[(0, 6)]),
            fetched(5, 1, &[(0, 6)]),
            committed(6, 2, 1, &[(0, 7)]),
            // A coordinator that has been deposed without knowing it.
            fetched(8, 0, &[(0, 3)]),
        ];
        assert_eq!(rejecting_checker(&history), None);
    }

    #[test]
    fn a_partition_with_two_owners_is_reported() {
        let found = rejecting_checker(&[assigned(1, 1, "a"), assigned(2, 1, "b")]);
        assert_eq!(found, Some("group ownership is exclusive"));
    }

    #[test]
    fn a_commit_of_a_past_generation_is_reported() {
        let found =
            rejecting_checker(&[assigned(1, 1, "a"), assigned(2, 2, "b"), committed(3, 1, 1, &[(0, 9)])]);
        assert_eq!(found, Some("group ownership is exclusive"));
    }

    #[test]
    fn a_lost_or_decreasing_committed_offset_is_reported() {
        for lost in [-1, 4] {
            let found = rejecting_checker(&[committed(1, 1, 1, &[(0, 5)]), fetched(3, 1, &[(0, lost)])]);
            assert_eq!(found, Some("committed offsets stand"));
        }
        let found = rejecting_checker(&[committed(1, 1, 1, &[(0, 5)]), committed(3, 1, 2, &[(0, 4)])]);
        assert_eq!(found, Some("committed offsets stand"));
    }
}
