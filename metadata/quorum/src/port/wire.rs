//! Pins the messages between members to the first release's encoding, for rolling upgrades and rollbacks.
//!
//! Most of the types belong to openraft, so an update of openraft can change them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Arc;

use aquifer_image::{Command, RemoveObjects};
use aquifer_peer::codec::{decode_framed, encode_framed};
use aquifer_types::ObjectId;
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, VoteRequest, VoteResponse,
};
use openraft::testing::{blank_ent, log_id};
use openraft::{BasicNode, EntryPayload, Membership};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::network::Envelope;
use crate::network::{Request, Response};
use crate::raft::{LogId, Proposal, SnapshotMeta, StoredMembership, TypeConfig, Vote};

/// One message a line: its name, and its bytes as Rust writes them in a literal.
const FIRST_RELEASE: &str = include_str!("../../tests/stored/0.1.0/messages.txt");

fn at(index: u64) -> LogId {
    log_id::<TypeConfig>(3, 7, index)
}

fn membership() -> Membership<u64, BasicNode> {
    let nodes = [7, 8, 9].map(|id| (id, BasicNode { addr: format!("host-{id}:9093") }));
    let voters = vec![BTreeSet::from([7, 8]), BTreeSet::from([7, 9])];
    Membership::new(voters, BTreeMap::from(nodes)).expect("each voter has a node")
}

fn requests() -> Vec<(&'static str, Request)> {
    let vote = Vote::new_committed(3, 7);
    let mut entries: Vec<_> = (5..8).map(|index| blank_ent::<TypeConfig>(3, 7, index)).collect();
    let command = Command::from(RemoveObjects { objects: vec![ObjectId(1)] });
    entries[1].payload = EntryPayload::Normal(Proposal::new(Arc::new(command)));
    entries[2].payload = EntryPayload::Membership(membership());
    let append = |prev_log_id, entries, leader_commit| {
        Request::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit })
    };
    let meta = SnapshotMeta {
        last_log_id: Some(at(7)),
        last_membership: StoredMembership::new(Some(at(7)), membership()),
    };
    vec![
        ("heartbeat", append(None, Vec::new(), None)),
        ("entries", append(Some(at(4)), entries, Some(at(3)))),
        ("vote", Request::Vote(VoteRequest::new(Vote::new(4, 8), Some(at(7))))),
        ("pre-vote", Request::PreVote(VoteRequest::new(Vote::new(4, 8), None))),
        ("snapshot", Request::Snapshot { vote, meta, image: Bytes::new() }),
        ("transfer", Request::TransferLeader(TransferLeaderRequest::new(vote, 8, Some(at(7))))),
        ("read-index", Request::ReadIndex),
    ]
}

fn responses() -> Vec<(&'static str, Response)> {
    let vote = Vote::new(4, 8);
    let refused = TransferLeaderError::LogNotFlushed { expected: Some(at(7)), actual: None };
    vec![
        ("appended", Response::Append(AppendEntriesResponse::Success)),
        ("appended-in-part", Response::Append(AppendEntriesResponse::PartialSuccess(Some(at(6))))),
        ("conflict", Response::Append(AppendEntriesResponse::Conflict)),
        ("higher-vote", Response::Append(AppendEntriesResponse::HigherVote(vote))),
        ("voted", Response::Vote(VoteResponse::new(vote, Some(at(7)), true))),
        ("installed", Response::Snapshot(SnapshotResponse::new(vote))),
        ("transferred", Response::TransferLeader(Ok(()))),
        ("not-transferred", Response::TransferLeader(Err(refused))),
    ]
}

/// Formats a message as a line, and checks that it survives a round trip.
fn line<T: Serialize + DeserializeOwned>(name: &str, message: &T) -> String {
    let bytes = encode_framed(message, &Bytes::new());
    let (read, _): (T, _) = decode_framed(bytes.clone()).expect("readable");
    assert_eq!(encode_framed(&read, &Bytes::new()), bytes, "{name}");
    format!("{name} {}\n", bytes.escape_ascii())
}

#[test]
fn the_wire_format_equals_that_of_the_first_release() {
    let mut messages = String::new();
    for (name, request) in requests() {
        messages.write_str(&line(name, &Envelope { directory: Some(0), request })).expect("a text");
    }
    for (name, response) in responses() {
        messages.write_str(&line(name, &Ok::<_, String>(response))).expect("a text");
    }
    for (now, first) in messages.lines().zip(FIRST_RELEASE.lines()) {
        assert_eq!(now, first);
    }
    assert_eq!(messages, FIRST_RELEASE);
}
