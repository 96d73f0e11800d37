//! The quorum over the internal port.
//!
//! Raft and the feed use untyped calls: their messages can have a snapshot as a body, and the encoded size decides which channel
//! carries a message, or whether decoding it may block the thread.

mod controllers;
mod download;
mod duplicate;
mod feed;
mod formation;
mod join;
mod network;
#[cfg(test)]
mod released;
mod remote;
mod restart;
mod succession;

use aquifer_peer::codec::{Empty, Framed, Raw};
use aquifer_peer::{MAX_PAYLOAD_BYTES, Rpc, channels};
use aquifer_types::LogIndex;

use self::formation::FormationStatus;
use crate::{Committed, Described, MAX_COMMAND_BYTES, ProposeError, ReadIndexError};

pub use duplicate::find_duplicate;
pub use formation::agree_on_formation;
pub use join::stay_joined;
pub use network::{PeerNetwork, serve};
pub use remote::RemoteQuorum;
pub use restart::start_or_repair;
pub use succession::succeed_dead_leaders;

/// Requests up to this size share the connection of heartbeats.
const SMALL_BYTES: usize = 256 << 10;

/// The largest image that fits in one message, which is the only form that earlier releases accept.
pub(crate) const MAX_WHOLE_IMAGE_BYTES: u64 = (MAX_PAYLOAD_BYTES - (64 << 10)) as u64;

const FORMATION: Rpc<Empty, Framed<FormationStatus>> = Rpc::on(&channels::FORMATION);
/// The request is an encoded command.
const PROPOSE: Rpc<Raw, Framed<Result<Committed, ProposeError>>> = Rpc::on(&channels::PROPOSE);
const READ_INDEX: LeaderQuery<LogIndex> = Rpc::on(&channels::READ_INDEX);
const DESCRIBE: LeaderQuery<Described> = Rpc::on(&channels::DESCRIBE_QUORUM);

/// A query that any controller forwards to the leader.
type LeaderQuery<T> = Rpc<Empty, Framed<Result<T, ReadIndexError>>>;

const _: () =
    assert!(SMALL_BYTES < channels::RAFT.max_bytes && MAX_COMMAND_BYTES < channels::PROPOSE.max_bytes);
