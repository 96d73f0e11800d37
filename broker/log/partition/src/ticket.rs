//! Tickets that wait until an append is durable enough to be acknowledged.

use std::future::Future as _;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use aquifer_stream::{Durability, Lsn, Stream, WalDead};

use crate::error::{AppendError, Unsettled};
use crate::partition::Acks;

/// Waits for durability. Tickets of one request join into one.
#[derive(Clone, Debug)]
pub struct CommitTicket {
    acks: Acks,
    /// The number of WAL copies that the commit must have, or 0 if any commit has enough.
    copies: i32,
    pending: Pending,
}

#[derive(Clone, Debug)]
enum Pending {
    /// The append is already durable.
    Nothing,
    /// Records in the WAL. All partitions share the WAL's sequence, so when a record is durable, all earlier
    /// records are too.
    Record(Stream, RangeInclusive<Lsn>),
    /// The offset up to which each stream must be offloaded. Streams are tracked separately, because a stream
    /// that has moved to another broker never reaches its offset.
    Offload(Vec<(Stream, u64)>),
}

impl CommitTicket {
    /// Creates a ticket for records that end at `end` and are in the WAL within `lsns`.
    pub(crate) fn new(stream: &Stream, lsns: RangeInclusive<Lsn>, end: u64, acks: Acks, copies: i32) -> Self {
        let pending = match stream.durability() {
            Durability::Wal => Pending::Record(stream.clone(), lsns),
            Durability::Store => Pending::Offload(vec![(stream.clone(), end)]),
        };
        Self { acks, copies, pending }
    }

    /// Creates a ticket for records that are already durable.
    pub(crate) fn durable(acks: Acks) -> Self {
        Self { acks, copies: 0, pending: Pending::Nothing }
    }

    /// One ticket for both appends of a request.
    #[must_use]
    pub fn join(self, other: CommitTicket) -> CommitTicket {
        assert_eq!(self.acks, other.acks, "a request asks for the same acknowledgement of all its batches");
        let pending = match (self.pending, other.pending) {
            (Pending::Nothing, pending) | (pending, Pending::Nothing) => pending,
            (Pending::Record(stream, lsns), Pending::Record(_, more)) => {
                Pending::Record(stream, *lsns.start().min(more.start())..=*lsns.end().max(more.end()))
            }
            (Pending::Offload(mut ends), Pending::Offload(more)) => {
                ends.extend(more);
                Pending::Offload(ends)
            }
            (Pending::Record(..), Pending::Offload(_)) | (Pending::Offload(_), Pending::Record(..)) => {
                unreachable!("all streams of a broker are made durable in one way")
            }
        };
        Self { acks: self.acks, copies: self.copies.max(other.copies), pending }
    }

    /// Whether an append that is committed has fewer copies than `min.insync.replicas` requires.
    #[must_use]
    pub fn lacks_copies(&self) -> bool {
        self.copies > 0
            && matches!(&self.pending, Pending::Record(stream, lsns) if !stream.has_copies(lsns, self.copies))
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
    /// The WAL failed, the uploader stopped, another broker now leads, or the commit had too few copies. The append
    /// may or may not be durable.
    pub async fn wait(self) -> Result<(), Unsettled> {
        let died = |dead: WalDead| Unsettled { reason: dead.reason };
        match (self.pending, self.acks) {
            (Pending::Nothing, _) => Ok(()),
            (Pending::Record(stream, lsns), Acks::Leader) => stream.synced(*lsns.end()).await.map_err(died),
            (Pending::Record(stream, lsns), Acks::All) => {
                stream.durable(*lsns.end()).await.map_err(died)?;
                let wanted = self.copies;
                if wanted == 0 || stream.has_copies(&lsns, wanted) {
                    return Ok(());
                }
                let too_few = |copies| Unsettled {
                    reason: AppendError::NotEnoughReplicas { wanted, copies }.to_string(),
                };
                stream.regain_copies(lsns, wanted).await.map_err(too_few)
            }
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
