//! Values for the tests that pin the formats of earlier releases. Never change a sample to make a test pass.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_image::{Command, RemoveObjects};
use aquifer_types::ObjectId;
use openraft::testing::{blank_ent, log_id};
use openraft::{BasicNode, EntryPayload};

use crate::raft::{Entry, LogId, Membership, Proposal, SnapshotMeta, StoredMembership, TypeConfig};

/// Raft's id of node 2 with a random directory id, which needs all 64 bits.
pub(crate) const WIDE_ID: u64 = 0xfedc_ba98_0000_0002;

pub(crate) fn at(index: u64) -> LogId {
    log_id::<TypeConfig>(3, 7, index)
}

pub(crate) fn wide_log_id() -> LogId {
    log_id::<TypeConfig>(10_000_001, WIDE_ID, 5_000_000_000)
}

pub(crate) fn proposal() -> Proposal {
    Proposal::new(Arc::new(Command::from(RemoveObjects { objects: vec![ObjectId(1)] })))
}

/// A change of the voters that is in progress.
pub(crate) fn joint_membership() -> Membership {
    let nodes = [7, 8, 9].map(|id| (id, BasicNode { addr: format!("host-{id}:9093") }));
    let voters = vec![BTreeSet::from([7, 8]), BTreeSet::from([7, 9])];
    Membership::new(voters, BTreeMap::from(nodes)).expect("each voter has a node")
}

pub(crate) fn membership_with_learner() -> Membership {
    let nodes = [(WIDE_ID, BasicNode::default()), (9, BasicNode { addr: "[::1]:9093".to_owned() })];
    Membership::new(vec![BTreeSet::from([WIDE_ID])], BTreeMap::from(nodes)).expect("the voter has a node")
}

/// Entries 5 to 7, one of each kind.
pub(crate) fn entries(membership: Membership) -> Vec<Entry> {
    let mut entries: Vec<_> = (5..8).map(|index| blank_ent::<TypeConfig>(3, 7, index)).collect();
    entries[1].payload = EntryPayload::Normal(proposal());
    entries[2].payload = EntryPayload::Membership(membership);
    entries
}

pub(crate) fn snapshot_meta(last: LogId, membership: Membership) -> SnapshotMeta {
    SnapshotMeta { last_log_id: Some(last), last_membership: StoredMembership::new(Some(at(7)), membership) }
}

/// A line of a file of samples: the name, and the bytes as Rust writes them in a literal.
pub(crate) fn line(name: &str, bytes: &[u8]) -> String {
    format!("{name} {}", bytes.escape_ascii())
}

#[track_caller]
pub(crate) fn assert_lines(written: &[String], released: &str) {
    for (written, released) in written.iter().zip(released.lines()) {
        assert_eq!(written, released);
    }
    assert_eq!(written.len(), released.lines().count());
}
