//! Decides where the logs continue after a failover, and reports what it loses. Pure.

use std::collections::BTreeMap;

use super::survey::Survey;
use crate::Key;
use crate::reply::{DoubtfulTransaction, FailoverReport, PartitionLoss, PositionAhead};

/// The most offsets that a log skips for an operator, and for the position of a group.
pub const MAX_OFFSET_GAP: i64 = 1_000_000_000_000;

/// Chooses each partition's next offset. No record gets an offset that a running consumer may already have passed.
pub(super) fn decide(
    partitions: &mut BTreeMap<Key, PartitionLoss>,
    survey: &Survey,
    offset_gap: i64,
) -> FailoverReport {
    for it in partitions.values_mut() {
        it.next_offset = it.copied_end.max(it.source_end.unwrap_or(0));
    }
    for position in survey.positions.iter().filter(|it| it.consumes_here) {
        let partition = partitions.get_mut(&position.key);
        if let Some(it) = partition.filter(|it| position.offset - it.copied_end <= MAX_OFFSET_GAP) {
            it.next_offset = it.next_offset.max(position.offset);
        }
    }
    partitions.values_mut().for_each(|it| it.next_offset += offset_gap);
    let groups = survey.positions.iter().filter_map(|it| {
        let PartitionLoss { topic, partition, next_offset, .. } = partitions.get(&it.key)?.clone();
        let (group, position) = (it.group.clone(), it.offset);
        Some(PositionAhead { group, topic, partition, position, next_position: position.min(next_offset) })
    });
    let mut transactions = BTreeMap::new();
    for &(key, producer_id, first_offset) in &survey.transactions {
        let Some(place) = partitions.get(&key).map(|it| format!("{}-{}", it.topic, it.partition)) else {
            continue;
        };
        let known = transactions
            .entry(producer_id)
            .or_insert(DoubtfulTransaction { producer_id, ..Default::default() });
        match first_offset {
            Some(offset) => _ = known.aborted.insert(place, offset),
            None => _ = known.ended.insert(place),
        }
    }
    let mut report = FailoverReport {
        partitions: partitions.values().cloned().collect(),
        groups: groups.collect(),
        transactions: transactions.into_values().collect(),
        ..FailoverReport::default()
    };
    report.partitions.sort_by(|one, other| one.topic.cmp(&other.topic));
    report.groups.sort();
    report
}

#[cfg(test)]
mod tests {
    use aquifer_types::TopicId;

    use super::*;
    use crate::groups::Position;

    /// The next offset and the next position, for a copy that ends at 100.
    fn decided(source_end: Option<i64>, offset: i64, consumes_here: bool, gap: i64) -> (i64, i64) {
        let (key, loss) =
            ((TopicId::ZERO, 0), PartitionLoss { copied_end: 100, source_end, ..Default::default() });
        let positions = vec![Position { group: "g".to_owned(), key, offset, consumes_here }];
        let report = decide(&mut [(key, loss)].into(), &Survey { positions, transactions: Vec::new() }, gap);
        (report.partitions[0].next_offset, report.groups[0].next_position)
    }

    #[test]
    fn no_position_is_beyond_the_next_offset() {
        assert_eq!(decided(None, 150, false, 0), (100, 100));
        assert_eq!(decided(Some(90), 150, false, 0), (100, 100));
        assert_eq!(decided(Some(120), 150, false, 0), (120, 120));
        assert_eq!(decided(Some(120), 150, false, 1_000), (1_120, 150));
        assert_eq!(decided(Some(120), 150, true, 0), (150, 150));
        assert_eq!(decided(Some(120), i64::MAX, true, 0), (120, 120));
    }
}
