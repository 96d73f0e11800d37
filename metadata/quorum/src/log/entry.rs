//! The encoding of a log entry: a fixed header with a checksum, and a body that depends on the kind.
//!
//! ```text
//!   0       1      2        6      14      22      30
//!   | format | kind | crc32c | term | node | index | body ...
//! ```
//!
//! A command's body is its versioned encoding, a membership's body is MessagePack with field names, and a
//! blank entry has no body. The checksum covers all bytes after it. It detects a missing piece of an entry,
//! which sled's own checksums do not.

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry as _;
use openraft::vote::RaftLeaderId as _;

use crate::raft::{Entry, LeaderId, LogId, Proposal};
use crate::wire;

/// The format written by this release.
pub(crate) const FORMAT: u8 = 1;
const HEADER: usize = 30;

const BLANK: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

/// Why an entry cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EntryError {
    #[error(
        "format version {found} was written by a later release; this release supports versions up to {FORMAT}"
    )]
    LaterFormat { found: u8 },
    #[error("{0}")]
    Damaged(String),
    /// The entry's checksum is valid.
    #[error("{0}")]
    Undecodable(String),
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

pub(super) fn encode(entry: &Entry) -> Vec<u8> {
    let (kind, body) = match &entry.payload {
        EntryPayload::Blank => (BLANK, Bytes::new()),
        EntryPayload::Normal(proposal) => (COMMAND, proposal.encoded().clone()),
        EntryPayload::Membership(membership) => (
            MEMBERSHIP,
            rmp_serde::to_vec_named(&wire::Membership(membership.clone()))
                .expect("a membership of numbers and texts always encodes")
                .into(),
        ),
    };
    let mut bytes = Vec::with_capacity(HEADER + body.len());
    bytes.extend_from_slice(&[FORMAT, kind, 0, 0, 0, 0]);
    bytes.extend_from_slice(&entry.log_id.leader_id.term.to_be_bytes());
    bytes.extend_from_slice(&entry.log_id.leader_id.node_id.to_be_bytes());
    bytes.extend_from_slice(&entry.log_id.index.to_be_bytes());
    bytes.extend_from_slice(&body);
    let crc = crc32c::crc32c(&bytes[6..]);
    bytes[2..6].copy_from_slice(&crc.to_be_bytes());
    bytes
}

/// Whether an encoded entry contains a packed command.
pub(super) fn is_packed(bytes: &[u8]) -> bool {
    bytes.starts_with(&[FORMAT, COMMAND]) && bytes.get(HEADER..).is_some_and(aquifer_image::is_packed)
}

/// Checks the entry kept under `index`, and returns its command without decoding it. Raft's own entries have no command.
pub(super) fn encoded_command(index: u64, bytes: Vec<u8>) -> Result<Option<Bytes>, EntryError> {
    let (_, kind, body) = split(index, bytes)?;
    Ok((kind == COMMAND).then_some(body))
}

/// Checks the header and the checksum, and returns the entry's id, kind and body.
fn split(index: u64, bytes: Vec<u8>) -> Result<(LogId, u8, Bytes), EntryError> {
    let damaged = |what: &str| EntryError::Damaged(format!("entry {index} {what}"));
    match bytes.first() {
        Some(&found) if found > FORMAT => return Err(EntryError::LaterFormat { found }),
        Some(&FORMAT) if bytes.len() >= HEADER => {}
        _ => return Err(damaged("has no header")),
    }
    let number =
        |at: usize| u64::from_be_bytes(bytes[at..at + 8].try_into().expect("eight bytes of the header"));
    let crc = u32::from_be_bytes(bytes[2..6].try_into().expect("four bytes of the header"));
    if crc32c::crc32c(&bytes[6..]) != crc {
        return Err(damaged("has a checksum mismatch"));
    }
    if number(22) != index {
        return Err(damaged(&format!("identifies itself as entry {}", number(22))));
    }
    let log_id = LogId::new(LeaderId::new(number(6), number(14)), index);
    let kind = bytes[1];
    Ok((log_id, kind, Bytes::from(bytes).slice(HEADER..)))
}

/// Decodes the entry kept under `index`.
pub(super) fn decode(index: u64, bytes: Vec<u8>) -> Result<Entry, EntryError> {
    let damaged = |what: &str| EntryError::Damaged(format!("entry {index} {what}"));
    let (log_id, kind, body) = split(index, bytes)?;
    let payload = match kind {
        BLANK => EntryPayload::Blank,
        COMMAND => EntryPayload::Normal(Proposal::decode(body).map_err(|error| {
            EntryError::Undecodable(format!(
                "entry {index} contains a command that cannot be decoded: {error}"
            ))
        })?),
        MEMBERSHIP => {
            let wire::Membership(membership) = rmp_serde::from_slice(&body).map_err(|error| {
                damaged(&format!("contains a quorum membership that cannot be decoded: {error}"))
            })?;
            EntryPayload::Membership(membership)
        }
        other => return Err(damaged(&format!("has the unknown type {other}"))),
    };
    Ok(Entry::new(log_id, payload))
}
