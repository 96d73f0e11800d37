//! Tickets that wait until an append is durable enough to be acknowledged.

use std::future::Future as _;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use aquifer_stream::{Durability, Lsn, Stream, WalDead};

use crate::error::Unsettled;
use crate::partition::Acks;

/// Waits for durability. Tickets of one request join into one.
#[derive(Clone, Debug)]
pub struct CommitTicket {
    acks: Acks,
    pending: Pending,
}

#[derive(Clone, Debug)]
enum Pending {
    /// The append is already durable.
    Nothing,
    /// A record in the WAL. All partitions share the WAL's sequence, so when a record is durable, all earlier
    /// records are too.
    Record(Stream, Lsn),
    /// The offset up to which each stream must be offloaded. Streams are tracked separately, because a stream
    /// that has moved to another broker never reaches its offset.
    Offload(Vec<(Stream, u64)>),
}

impl CommitTicket {
    /// Creates a ticket for records that end at `end` and are in the WAL at or before `lsn`.
    pub(crate) fn new(stream: &Stream, lsn: Lsn, end: u64, acks: Acks) -> Self {
        let pending = match stream.durability() {
            Durability::Wal => Pending::Record(stream.clone(), lsn),
            Durability::Store => Pending::Offload(vec![(stream.clone(), end)]),
        };
        Self { acks, pending }
    }

    /// Creates a ticket for records that are already durable.
    pub(crate) fn durable(acks: Acks) -> Self {
        Self { acks, pending: Pending::Nothing }
    }

    /// One ticket for both appends of a request.
    #[must_use]
    pub fn join(self, other: CommitTicket) -> CommitTicket {
        assert_eq!(self.acks, other.acks, "a request asks for the same acknowledgement of all its batches");
        let pending = match (self.pending, other.pending) {
            (Pending::Nothing, pending) | (pending, Pending::Nothing) => pending,
            (Pending::Record(stream, lsn), Pending::Record(_, earlier)) if lsn >= earlier => {
                Pending::Record(stream, lsn)
            }
            (Pending::Record(..), later @ Pending::Record(..)) => later,
            (Pending::Offload(mut ends), Pending::Offload(more)) => {
                ends.extend(more);
                Pending::Offload(ends)
            }
            (Pending::Record(..), Pending::Offload(_)) | (Pending::Offload(_), Pending::Record(..)) => {
                unreachable!("all streams of a broker are made durable in one way")
            }
        };
        Self { acks: self.acks, pending }
    }

    /// Whether the append has reached the requested durability.
    #[must_use]
    pub fn is_met(&self) -> bool {
        let waiting = pin!(self.clone().wait());
        matches!(waiting.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(())))
    }

    /// Waits until the append has the requested durability. If the store provides durability, acks=1 behaves
    /// like acks=all. A joined ticket waits for all of its appends, even if one fails.
    ///
    /// # Errors
    /// The WAL failed, the uploader stopped, or another broker now leads. The append may or may not be
    /// durable.
    pub async fn wait(self) -> Result<(), Unsettled> {
        let died = |dead: WalDead| Unsettled { reason: dead.reason };
        match (self.pending, self.acks) {
            (Pending::Nothing, _) => Ok(()),
            (Pending::Record(stream, lsn), Acks::Leader) => stream.synced(lsn).await.map_err(died),
            (Pending::Record(stream, lsn), Acks::All) => stream.durable(lsn).await.map_err(died),
            (Pending::Offload(ends), _) => {
                let mut first = Ok(());
                for (stream, end) in ends {
                    let offloaded = stream.offloaded(end).await;
                    first = first.and(offloaded.map_err(|error| Unsettled { reason: error.to_string() }));
                }
                first
            }
        }
    }
}
