//! Pins the messages between members to the encoding of earlier releases, for rolling upgrades and rollbacks.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use aquifer_image::{Outcome, Rejection, Supported};
use aquifer_peer::codec::{decode_framed, encode_framed};
use aquifer_types::{ClusterId, LogIndex, NodeId};
use bytes::Bytes;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, VoteRequest,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::formation::FormationStatus;
use super::network::Envelope;
use crate::network::{Joining, NotJoined, Peer, Request, Response};
use crate::raft::{SnapshotMeta, Vote};
use crate::samples::{
    WIDE_ID, assert_lines, at, entries, joint_membership, line, membership_with_learner, proposal,
    snapshot_meta, wide_log_id,
};
use crate::standing::Standing;
use crate::wire::AppendResponse;
use crate::{Checksums, Described, DescribedMember, Observer, ProposeError, ReadIndexError, SnapshotPart};

const FIRST_RELEASE: &str = include_str!("../../tests/stored/0.1.0/messages.txt");
/// The messages and variants that the first file lacks.
const RELEASE_0_5_0: &str = include_str!("../../tests/stored/0.5.0/messages.txt");

/// Encodes a message, and checks that those bytes decode to the same message.
fn framed<T: Serialize + DeserializeOwned + Debug>(name: &str, message: &T) -> String {
    let bytes = encode_framed(message, &Bytes::new());
    let (read, _): (T, _) = decode_framed(bytes.clone()).expect("readable");
    assert_eq!(format!("{read:?}"), format!("{message:?}"));
    line(name, &bytes)
}

fn request(name: &str, request: Request) -> String {
    framed(name, &Envelope { directory: Some(0), request })
}

fn response(name: &str, response: Response) -> String {
    framed(name, &Ok::<_, String>(response))
}

fn peer() -> Peer {
    Peer { node: NodeId(2), directory: 0xfedc_ba98, address: "host-2:9093".to_owned() }
}

fn cluster() -> ClusterId {
    "AAECAwQFBgcICQoLDA0ODw".parse().expect("an id")
}

fn first_requests() -> Vec<String> {
    let vote = Vote::new_committed(3, 7);
    let append = |prev_log_id, entries, leader_commit| {
        Request::Append(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }.into())
    };
    let meta = snapshot_meta(at(7), joint_membership());
    vec![
        request("heartbeat", append(None, Vec::new(), None)),
        request("entries", append(Some(at(4)), entries(joint_membership()), Some(at(3)))),
        request("vote", Request::Vote(VoteRequest::new(Vote::new(4, 8), Some(at(7))).into())),
        request("pre-vote", Request::PreVote(VoteRequest::new(Vote::new(4, 8), None).into())),
        request(
            "snapshot",
            Request::Snapshot { vote: vote.into(), meta: (&meta).into(), image: Bytes::new() },
        ),
        request("transfer", Request::TransferLeader(TransferLeaderRequest::new(vote, 8, Some(at(7))).into())),
        request("read-index", Request::ReadIndex),
    ]
}

fn first_responses() -> Vec<String> {
    let vote = Vote::new(4, 8);
    let refused = TransferLeaderError::LogNotFlushed { expected: Some(at(7)), actual: None };
    vec![
        response("appended", Response::Append(AppendResponse::Success)),
        response("appended-in-part", Response::Append(AppendResponse::PartialSuccess(Some(at(6).into())))),
        response("conflict", Response::Append(AppendResponse::Conflict)),
        response("higher-vote", Response::Append(AppendResponse::HigherVote(vote.into()))),
        response("voted", Response::Vote(VoteResponse::new(vote, Some(at(7)), true).into())),
        response("installed", Response::Snapshot(SnapshotResponse::new(vote).into())),
        response("transferred", Response::TransferLeader(Ok(()))),
        response("not-transferred", Response::TransferLeader(Err(refused.into()))),
    ]
}

fn later_requests() -> Vec<String> {
    let vote = Vote::new_committed(10_000_001, WIDE_ID);
    let append = AppendEntriesRequest {
        vote,
        prev_log_id: Some(at(4)),
        entries: entries(membership_with_learner()),
        leader_commit: Some(wide_log_id()),
    };
    let after_transfer =
        VoteRequest { leadership_transfer_from: Some(vote), ..VoteRequest::new(Vote::new(4, 8), None) };
    let meta = snapshot_meta(wide_log_id(), membership_with_learner());
    let part = SnapshotPart { index: LogIndex(7), bytes: 5 << 20, crc: 0x1234_5678, offset: 4 << 20 };
    let joining = Joining { peer: peer(), supported: Supported::default(), origin: Some((cluster(), 1)) };
    let mut checksums = Checksums::default();
    checksums.push(at(7), b"command");
    vec![
        request("entries-with-learner", Request::Append(append.into())),
        request("vote-after-transfer", Request::Vote(after_transfer.into())),
        request(
            "snapshot-empty",
            Request::Snapshot {
                vote: vote.into(),
                meta: (&SnapshotMeta::default()).into(),
                image: Bytes::new(),
            },
        ),
        request(
            "snapshot-part",
            Request::SnapshotPart { vote: vote.into(), meta: (&meta).into(), part, data: Bytes::new() },
        ),
        request(
            "transfer-without-log",
            Request::TransferLeader(TransferLeaderRequest::new(vote, 8, None).into()),
        ),
        request("propose", Request::Propose(proposal())),
        framed("join", &Envelope { directory: None, request: Request::Join(joining) }),
        request("describe", Request::Describe),
        request("supported", Request::Supported),
        request("observers", Request::Observers),
        request("compare", Request::Compare(checksums)),
        request("lost", Request::Lost { member: WIDE_ID, index: 7 }),
    ]
}

fn later_responses() -> Vec<String> {
    let vote = Vote::new_committed(10_000_001, WIDE_ID);
    let changed = TransferLeaderError::VoteChanged { expected: Vote::new_committed(3, 7), actual: vote };
    let behind = TransferLeaderError::LogNotFlushed { expected: Some(at(7)), actual: Some(at(6)) };
    let observers =
        vec![Observer { node: NodeId(9), end: LogIndex(7), silent: Duration::from_millis(1_500) }];
    let Peer { node, directory, address } = peer();
    let member =
        DescribedMember { node, directory, address, votes: true, end: None, silent: None, supported: None };
    let described = Described {
        leader: node,
        term: 3,
        applied: LogIndex(7),
        members: vec![member],
        observers: Vec::new(),
    };
    vec![
        response("appended-nothing", Response::Append(AppendResponse::PartialSuccess(None))),
        response("higher-leader", Response::Append(AppendResponse::HigherVote(vote.into()))),
        response("not-voted", Response::Vote(VoteResponse::new(vote, None, false).into())),
        response("vote-changed", Response::TransferLeader(Err(changed.into()))),
        response("log-behind", Response::TransferLeader(Err(behind.into()))),
        response("proposed", Response::Propose(Ok((LogIndex(7), Ok(Outcome::Done))))),
        response("rejected", Response::Propose(Ok((LogIndex(7), Err(Rejection::NotBootstrapped))))),
        response("no-leader", Response::Propose(Err(ProposeError::NoLeader { leader: Some(node) }))),
        response("index", Response::ReadIndex(Ok(LogIndex(7)))),
        response("no-index", Response::ReadIndex(Err(ReadIndexError("reason".to_owned())))),
        response("joined", Response::Join(Ok(()))),
        response("other-leader", Response::Join(Err(NotJoined::Leads(Some(peer()))))),
        response("not-joined", Response::Join(Err(NotJoined::Refused(Rejection::Decommissioned { node })))),
        response("described", Response::Describe(Ok(described))),
        response("levels", Response::Supported(Supported::default())),
        response("observed", Response::Observers(observers)),
        response("next-part", Response::SnapshotPart(4 << 20)),
        response("equal", Response::Compare(Ok(8))),
        response("different", Response::Compare(Err(7))),
        response("stopped", Response::Lost),
        framed("no-answer", &Err::<Response, _>("reason".to_owned())),
    ]
}

fn formations() -> Vec<String> {
    let standing = Standing {
        vote: Vote::new_committed(10_000_001, WIDE_ID).into(),
        last: Some(wide_log_id().into()),
        applied: Some(at(7).into()),
        members: BTreeMap::from([(7, None), (WIDE_ID, Some(at(6).into()))]),
        leads: true,
        is_confirmed: false,
    };
    let member = FormationStatus::Member {
        cluster: Some(cluster()),
        members: vec![peer()],
        applied: Some(LogIndex(7)),
        standing: Some(Box::new(standing)),
    };
    vec![framed("blank", &FormationStatus::Blank), framed("member", &member)]
}

#[test]
fn the_wire_format_equals_that_of_the_first_release() {
    assert_lines(&[first_requests(), first_responses()].concat(), FIRST_RELEASE);
}

#[test]
fn the_wire_format_equals_that_of_release_0_5_0() {
    assert_lines(&[later_requests(), later_responses(), formations()].concat(), RELEASE_0_5_0);
}
