//! The order of what decides whether a batch may begin a transaction.

use std::sync::atomic::{AtomicU64, Ordering};

/// A point among the markers that this node wrote and the partitions that it opened.
///
/// Whoever asks a transaction's coordinator about a batch notes it before. A marker that is written meanwhile may end the very transaction
/// that the answer speaks of: the batch would then begin one that nobody ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(u64);

/// The transaction coordinator's confirmation that a batch belongs to an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admitted {
    /// Since when the confirmation holds.
    pub at: Moment,
    /// Whether the transaction has a producer epoch of its own (KIP-890), and therefore starts at sequence 0.
    pub own_epoch: bool,
}

impl From<Moment> for Admitted {
    /// For a producer that keeps its epoch across transactions.
    fn from(at: Moment) -> Self {
        Self { at, own_epoch: false }
    }
}

/// Counts them, for all partitions of a node.
#[derive(Debug, Default)]
pub(crate) struct Moments(AtomicU64);

impl Moments {
    /// The present one.
    pub(crate) fn now(&self) -> Moment {
        Moment(self.0.load(Ordering::Acquire))
    }

    /// A new one, later than all before.
    pub(crate) fn next(&self) -> Moment {
        Moment(self.0.fetch_add(1, Ordering::AcqRel) + 1)
    }
}
