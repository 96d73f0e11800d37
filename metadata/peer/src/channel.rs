//! The definition of a channel: its connection class, encodings and limits.

use std::fmt;

use crate::codec::Encoding;

/// Largest payload that any channel may declare.
pub const MAX_PAYLOAD_BYTES: usize = 1 << 30;

/// Which connection a channel's calls share. Classes never wait for each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub enum Class {
    /// Small and urgent: votes, entries, heartbeats, proposals.
    Control = 1,
    /// Large and tolerant of latency: snapshots and the metadata feed.
    Bulk = 2,
    /// Recovery requests to WAL mirrors. Mirroring itself uses streams, each with its own connection.
    Wal = 3,
}

impl Class {
    pub(crate) fn from_byte(byte: u8) -> Option<Self> {
        [Self::Control, Self::Bulk, Self::Wal].into_iter().find(|class| *class as u8 == byte)
    }
}

/// One kind of request or stream. [`channels`](crate::channels) defines all of them.
///
/// The limits apply per connection and at both ends: the caller waits for capacity within its time limit, and
/// the server declines requests that exceed the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Channel {
    /// Identifies the channel in the frames.
    pub id: u8,
    /// The name in error and log messages.
    pub name: &'static str,
    /// Which connection it shares.
    pub class: Class,
    /// The encoding of a request, or of the message that opens a stream.
    pub request: Encoding,
    /// The encoding of a response.
    pub response: Encoding,
    /// Largest request, answer or stream frame.
    pub max_bytes: usize,
    /// Maximum bytes of requests in flight. A single request is always allowed.
    pub in_flight_bytes: usize,
    /// Maximum number of requests in flight.
    pub in_flight_calls: usize,
}

impl fmt::Display for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
