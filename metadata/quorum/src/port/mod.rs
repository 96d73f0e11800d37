//! The quorum over the internal port: its channels, and what is said on them.
//!
//! ```text
//!   RAFT       Request ⇄ Response         between members; what is large goes over RAFT_BULK
//!   FORMATION  () ⇄ Standing              anybody: is there a cluster, and who is in it
//!   FEED       after ⇄ entries or a part  brokers that are no members follow the log
//!   PROPOSE    command ⇄ verdict          and change it
//!   READ_INDEX () ⇄ last committed entry  and learn whether they have all of it
//!   DESCRIBE   () ⇄ the members           and how far each of them is
//! ```

mod download;
mod feed;
mod formation;
mod join;
mod network;
mod remote;
mod succession;
#[cfg(test)]
mod wire;

use aquifer_peer::{Channel, Class, MAX_PAYLOAD_BYTES};
use bytes::{Buf as _, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::config::MAX_COMMAND_BYTES;

pub use formation::agree_on_formation;
pub use join::stay_joined;
pub use network::{PeerNetwork, serve};
pub use remote::RemoteQuorum;
pub use succession::succeed_dead_leaders;

/// Requests up to this size share the connection of heartbeats.
const SMALL_BYTES: usize = 256 << 10;

/// The largest image that fits in one message, which is the only form that earlier releases accept.
pub(crate) const MAX_WHOLE_IMAGE_BYTES: u64 = (MAX_PAYLOAD_BYTES - (64 << 10)) as u64;

const RAFT: Channel = Channel {
    id: 1,
    name: "raft",
    class: Class::Control,
    max_bytes: 2 * SMALL_BYTES,
    in_flight_bytes: 8 << 20,
    in_flight_calls: 1_024,
};
const RAFT_BULK: Channel = Channel {
    id: 2,
    name: "raft-bulk",
    class: Class::Bulk,
    max_bytes: MAX_PAYLOAD_BYTES,
    in_flight_bytes: MAX_PAYLOAD_BYTES,
    in_flight_calls: 16,
};
const FORMATION: Channel = Channel {
    id: 3,
    name: "formation",
    class: Class::Control,
    max_bytes: 64 << 10,
    in_flight_bytes: 64 << 10,
    in_flight_calls: 4,
};
const FEED: Channel = Channel {
    id: 4,
    name: "metadata-feed",
    class: Class::Bulk,
    max_bytes: MAX_PAYLOAD_BYTES,
    in_flight_bytes: 64 << 10,
    in_flight_calls: 2,
};
const PROPOSE: Channel = Channel {
    id: 5,
    name: "propose",
    class: Class::Control,
    max_bytes: MAX_COMMAND_BYTES + (64 << 10),
    in_flight_bytes: 16 << 20,
    in_flight_calls: 1_024,
};
const READ_INDEX: Channel = Channel {
    id: 6,
    name: "read-index",
    class: Class::Control,
    max_bytes: 4 << 10,
    in_flight_bytes: 64 << 10,
    in_flight_calls: 64,
};

const DESCRIBE: Channel = Channel {
    id: 7,
    name: "describe-quorum",
    class: Class::Control,
    max_bytes: 64 << 10,
    in_flight_bytes: 64 << 10,
    in_flight_calls: 4,
};

/// The channels of the quorum, to be declared to [`aquifer_peer::Peers::new`]. Their ids are 1 to 7.
pub const CHANNELS: [Channel; 7] = [RAFT, RAFT_BULK, FORMATION, FEED, PROPOSE, READ_INDEX, DESCRIBE];

/// `head` in MessagePack, and `body` behind it as it is.
fn encode(head: &impl Serialize, body: &Bytes) -> Bytes {
    let mut bytes = vec![0; 4];
    rmp_serde::encode::write_named(&mut bytes, head)
        .expect("messages of numbers, texts and bytes always encode");
    let length = u32::try_from(bytes.len() - 4).expect("a head is far smaller than a payload may be");
    bytes[..4].copy_from_slice(&length.to_be_bytes());
    bytes.extend_from_slice(body);
    bytes.into()
}

fn decode<T: DeserializeOwned>(mut bytes: Bytes) -> Result<(T, Bytes), String> {
    if bytes.len() < 4 {
        return Err(format!("a message of {} bytes is too short", bytes.len()));
    }
    let length = bytes.get_u32() as usize;
    if length > bytes.len() {
        return Err(format!("invalid header length {length} in a message of {} bytes", bytes.len()));
    }
    let head = bytes.split_to(length);
    let head =
        rmp_serde::from_slice(&head).map_err(|error| format!("could not decode a message: {error}"))?;
    Ok((head, bytes))
}
