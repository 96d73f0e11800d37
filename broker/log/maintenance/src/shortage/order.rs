//! Decides which safeguard a shortage of space costs next. Pure.
//!
//! | Safeguard | Cost | Shortage has lasted |
//! |---|---|---|
//! | [`TopicRestore`](Safeguard::TopicRestore) | A running restore of topics must be repeated. | 1 period |
//! | [`KeptPoints`](Safeguard::KeptPoints) | The oldest mistakes cannot be undone. | 1 period |
//! | [`DeletedRecords`](Safeguard::DeletedRecords) | A restore lacks records that were deleted anyway. | 1 period |
//! | [`GracePeriod`](Safeguard::GracePeriod) | One topic cannot be undeleted. | 1 period |
//! | [`MostlyDeletedObjects`](Safeguard::MostlyDeletedObjects) | A restore lacks a few live records. | 1 period |
//! | [`RewrittenObjects`](Safeguard::RewrittenObjects) | A restore lacks records that no one has deleted. | 12 periods |
//!
//! In addition, each step waits for one period after the last space was freed, because a store can be slow to notice a deletion.

use std::time::Duration;

/// Something that takes space in order to protect against a mistake or a disaster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Safeguard {
    /// A running restore of topics, which may be what fills the store.
    TopicRestore,
    /// The oldest kept restore points.
    KeptPoints,
    /// The restore point's objects that have no live records.
    DeletedRecords,
    /// The grace period of one deleted topic.
    GracePeriod,
    /// The restore point's objects in which most records are deleted. Their live records move to the spool.
    MostlyDeletedObjects,
    /// All other objects that the cluster can do without, such as the sources of a merge.
    RewrittenObjects,
}

/// The safeguards, cheapest first, each with the number of periods for which the shortage must have lasted. The last one frees little
/// and costs much, so the operator gets time to add capacity.
const ORDER: [(Safeguard, u32); 6] = [
    (Safeguard::TopicRestore, 1),
    (Safeguard::KeptPoints, 1),
    (Safeguard::DeletedRecords, 1),
    (Safeguard::GracePeriod, 1),
    (Safeguard::MostlyDeletedObjects, 1),
    (Safeguard::RewrittenObjects, 12),
];

/// A step that frees less than one upload is postponed while another step frees this many times as much.
const NEGLIGIBLE_RATIO: u64 = 100;

/// A possible step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Offer<T> {
    pub(super) safeguard: Safeguard,
    /// The space that it frees.
    pub(super) bytes: u64,
    pub(super) target: T,
}

/// How long a shortage has been waited out.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waited {
    /// The unit of all waits.
    pub(super) period: Duration,
    /// The time since the shortage began.
    pub(super) lasted: Duration,
    /// The time since the last step has had its effect.
    pub(super) settled: Duration,
}

/// The step to take now. Among the offers of one safeguard, earlier ones are cheaper.
pub(super) fn choose<T>(offers: &[Offer<T>], waited: Waited, upload_bytes: u64) -> Option<&Offer<T>> {
    if waited.settled < waited.period {
        return None;
    }
    let due = || {
        let rows = ORDER.into_iter().filter(|(_, periods)| waited.lasted >= waited.period * *periods);
        rows.flat_map(|(safeguard, _)| offers.iter().filter(move |offer| offer.safeguard == safeguard))
    };
    let largest = due().map(|offer| offer.bytes).max()?;
    let worthwhile_bytes = upload_bytes.min(largest / NEGLIGIBLE_RATIO).max(1);
    due().find(|offer| offer.bytes >= worthwhile_bytes)
}

/// The safeguard that an object belongs to, from the sizes of its deleted and its live records.
pub(super) fn safeguard_of(deleted_bytes: u64, live_bytes: u64) -> Safeguard {
    if deleted_bytes == 0 || deleted_bytes < live_bytes {
        Safeguard::RewrittenObjects
    } else if live_bytes > 0 {
        Safeguard::MostlyDeletedObjects
    } else {
        Safeguard::DeletedRecords
    }
}

#[cfg(test)]
mod tests {
    use super::Safeguard::*;
    use super::*;

    const UPLOAD_BYTES: u64 = 1_000;

    /// The position of the chosen offer. The times are in tenths of a period.
    fn chosen(offers: &[(Safeguard, u64)], lasted: u64, settled: u64) -> Option<usize> {
        let offer = |(target, &(safeguard, bytes))| Offer { safeguard, bytes, target };
        let offers: Vec<_> = offers.iter().enumerate().map(offer).collect();
        let [period, lasted, settled] = [10, lasted, settled].map(Duration::from_secs);
        choose(&offers, Waited { period, lasted, settled }, UPLOAD_BYTES).map(|offer| offer.target)
    }

    #[test]
    fn the_cheapest_safeguard_is_given_up_first() {
        let all =
            [RewrittenObjects, MostlyDeletedObjects, GracePeriod, DeletedRecords, KeptPoints, TopicRestore]
                .map(|it| (it, 50));
        for count in 1..=all.len() {
            assert_eq!(chosen(&all[..count], 120, 10), Some(count - 1));
        }
        assert_eq!(chosen(&[(GracePeriod, 50), (GracePeriod, 60)], 10, 10), Some(0));
    }

    #[test]
    fn a_step_waits_for_the_shortage_to_last_and_for_the_previous_step() {
        assert_eq!(chosen(&[(DeletedRecords, 50)], 9, 10), None);
        assert_eq!(chosen(&[(DeletedRecords, 50)], 500, 9), None);
        assert_eq!(chosen(&[(RewrittenObjects, 50)], 119, 119), None);
    }

    #[test]
    fn a_step_that_frees_next_to_nothing_comes_after_those_that_help() {
        let large = (MostlyDeletedObjects, 1 << 40);
        assert_eq!(chosen(&[(GracePeriod, UPLOAD_BYTES - 1), large], 10, 10), Some(1));
        assert_eq!(chosen(&[(GracePeriod, UPLOAD_BYTES), large], 10, 10), Some(0));
        assert_eq!(chosen(&[(GracePeriod, 1), (RewrittenObjects, 1 << 40)], 10, 10), Some(0));
        assert_eq!(chosen(&[(GracePeriod, 0)], 10, 10), None);
    }

    #[test]
    fn an_object_is_cheap_only_if_its_records_were_deleted() {
        let safeguards = [(9, 0), (9, 9), (8, 9), (0, 9), (0, 0)].map(|it| safeguard_of(it.0, it.1));
        assert_eq!(safeguards[..2], [DeletedRecords, MostlyDeletedObjects]);
        assert_eq!(safeguards[2..], [RewrittenObjects; 3]);
    }
}
