//! Orders transaction verifications relative to the markers that could invalidate them.

use std::sync::atomic::{AtomicU64, Ordering};

/// A logical timestamp that advances when this node writes a transaction marker or opens a partition.
///
/// The caller takes a guard before it verifies a batch with the transaction coordinator. A marker that is written during the verification
/// may end the verified transaction; without the guard, the batch would then start a hanging transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct VerificationGuard(u64);

/// The transaction coordinator's confirmation that a batch belongs to an open transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Admitted {
    /// Since when the confirmation holds.
    pub at: VerificationGuard,
    /// Whether the transaction has a producer epoch of its own (KIP-890), and therefore starts at sequence 0.
    pub own_epoch: bool,
}

impl From<VerificationGuard> for Admitted {
    /// For a producer that keeps its epoch across transactions.
    fn from(at: VerificationGuard) -> Self {
        Self { at, own_epoch: false }
    }
}

/// Issues the verification guards for all partitions of a node.
#[derive(Debug, Default)]
pub(crate) struct VerificationClock(AtomicU64);

impl VerificationClock {
    pub(crate) fn now(&self) -> VerificationGuard {
        VerificationGuard(self.0.load(Ordering::Acquire))
    }

    /// Issues a guard that is later than all previous guards.
    pub(crate) fn next(&self) -> VerificationGuard {
        VerificationGuard(self.0.fetch_add(1, Ordering::AcqRel) + 1)
    }
}
