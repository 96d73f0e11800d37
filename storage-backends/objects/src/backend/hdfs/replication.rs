//! The replication factor of a write while DataNodes fail.
//!
//! A DataNode that is dead but not yet known to be fails every pipeline that includes it. The module `exclusion` avoids a DataNode that
//! does not respond at all, and a shorter pipeline is more likely to avoid one that fails in another way.
//! Only failed transfers count: fewer replicas do not help against a NameNode that is in safe mode or unreachable.

/// Failed transfers before a write uses one replica less.
pub(super) const REDUCED_FROM: u32 = 2;
/// Failed transfers before it uses the minimum.
pub(super) const MINIMUM_FROM: u32 = 5;

/// A write with fewer replicas than usual.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReducedReplication {
    /// The replication factor of the write.
    pub(super) written: u32,
    /// The factor that is restored after it.
    pub(super) full: u32,
}

/// The reduction after this many failed transfers, if there is one.
pub(super) fn reduce(failed_transfers: u32, full: u32, minimum: u32) -> Option<ReducedReplication> {
    let written = match failed_transfers {
        ..REDUCED_FROM => full,
        REDUCED_FROM..MINIMUM_FROM => full.saturating_sub(1).max(minimum),
        MINIMUM_FROM.. => minimum,
    };
    (written < full).then_some(ReducedReplication { written, full })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replication_stays_between_the_minimum_and_the_full_factor() {
        let written = |full, minimum| {
            [0, 1, 2, 4, 5, 99].map(|failed| reduce(failed, full, minimum).map_or(full, |less| less.written))
        };
        assert_eq!(written(3, 1), [3, 3, 2, 2, 1, 1]);
        assert_eq!(written(3, 2), [3, 3, 2, 2, 2, 2]);
        assert_eq!(written(5, 2), [5, 5, 4, 4, 2, 2]);
        assert_eq!(written(2, 2), [2; 6]);
        assert_eq!(written(1, 2), [1; 6]);
        assert_eq!(reduce(9, 5, 2), Some(ReducedReplication { written: 2, full: 5 }));
    }
}
