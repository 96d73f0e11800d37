use aquifer_image::*;
use aquifer_types::StreamId;

use crate::fixture::{Cluster, NODE, OTHER, range};

/// First offset, end and object of each live range.
fn ranges(cluster: &Cluster, stream: StreamId) -> Vec<(u64, u64, u64)> {
    cluster.image.ranges(stream, 0).map(|range| (range.first, range.end, range.object.0)).collect()
}

#[test]
fn a_merge_joins_adjacent_ranges_and_releases_their_objects() {
    let mut cluster = Cluster::new();
    let (a, b) = (cluster.data(0), cluster.data(1));
    let objects = [
        cluster.commit(vec![range(a, 0, 10), range(b, 0, 3)]),
        cluster.commit(vec![range(a, 10, 15)]),
        cluster.commit(vec![range(a, 15, 40), range(b, 3, 4)]),
    ];
    let before = (cluster.stream(a), cluster.stream(b));
    // The merging broker leads neither stream.
    let merge = cluster.merge_of(&[(a, 0, 15), (b, 0, 4)]);
    assert_eq!(cluster.ok(merge.clone()), Outcome::Done);
    let merged = merge.object.0;
    assert_eq!(ranges(&cluster, a), [(0, 15, merged), (15, 40, objects[2].0)]);
    assert_eq!(ranges(&cluster, b), [(0, 4, merged)]);
    assert_eq!(cluster.stream(a), Stream { ranges: 2, ..before.0 });
    assert_eq!(cluster.stream(b), Stream { ranges: 1, ..before.1 });
    assert_eq!(objects.map(|object| cluster.is_marked(object)), [true, true, false]);
    let found = cluster.image.range_at(a, 12).unwrap();
    assert_eq!((found.records, found.bytes, found.max_timestamp_ms), (15, 150, 14));

    // A retry, also after the object itself was merged.
    assert_eq!(cluster.ok(merge.clone()), Outcome::Done);
    let again = cluster.merge_of(&[(a, 0, 40), (b, 0, 4)]);
    cluster.ok(again);
    assert!(cluster.is_marked(merge.object));
    assert_eq!(cluster.ok(merge.clone()), Outcome::Done);
    assert_eq!(cluster.stream(a).ranges, 1);
    let other = MergeRanges { ranges: Vec::new(), ..merge };
    assert!(matches!(cluster.refused(other), Rejection::CommitConflict { .. }));
}

#[test]
fn a_merge_preserves_the_age_of_records_without_timestamps() {
    let mut cluster = Cluster::new();
    let a = cluster.data(0);
    cluster.commit(vec![StreamRange { max_timestamp_ms: -1, ..range(a, 0, 10) }]);
    // A later commit with older timestamps.
    cluster.commit(vec![StreamRange { max_timestamp_ms: 3, ..range(a, 10, 20) }]);
    let merge = cluster.merge_of(&[(a, 0, 20)]);
    cluster.ok(MergeRanges { now_ms: 90, ..merge });
    let merged = cluster.image.range_at(a, 0).unwrap();
    assert_eq!((merged.end, retention::time_ms(&cluster.image, &merged)), (20, 10));
}

#[test]
fn a_merge_skips_ranges_that_no_longer_match() {
    let mut cluster = Cluster::new();
    let (a, b) = (cluster.data(0), cluster.data(1));
    for first in [0, 10, 20] {
        cluster.commit(vec![range(a, first, first + 10), range(b, first, first + 10)]);
    }
    let trim = cluster.trim(a, 10);
    cluster.ok(trim);
    let before = ranges(&cluster, a);
    // Trimmed; beginning or ending within a range; beyond the end; nothing at all.
    for (first, end) in [(0, 20), (11, 20), (10, 19), (10, 31), (30, 40), (10, 10), (20, 10)] {
        let merge = cluster.merge_of(&[(a, first, end), (b, 0, 20)]);
        cluster.ok(merge);
        assert_eq!(ranges(&cluster, a), before, "{first} to {end}");
        assert_eq!(cluster.stream(b).ranges, 2, "the other stream's are merged");
    }
    let useless = cluster.merge_of(&[(a, 0, 20), (StreamId(999), 0, 5)]);
    cluster.ok(useless.clone());
    assert!(cluster.is_marked(useless.object), "nobody needs it");
}

#[test]
fn a_merge_is_validated_like_a_commit() {
    let mut cluster = Cluster::new();
    let a = cluster.data(0);
    cluster.commit(vec![range(a, 0, 10)]);
    cluster.commit(vec![range(a, 10, 20)]);
    let twice = cluster.merge_of(&[(a, 0, 10), (a, 10, 20)]);
    assert!(matches!(cluster.refused(twice), Rejection::InvalidRange { .. }));
    let foreign = MergeRanges { object: cluster.prepare(), ..cluster.merge_of(&[(a, 0, 20)]) };
    assert!(matches!(cluster.refused(foreign), Rejection::ForeignObject { .. }));
    let late = cluster.merge_of(&[(a, 0, 20)]);
    cluster.ok(ExpirePrepared { now_ms: 1_000 });
    assert!(matches!(cluster.refused(late), Rejection::ObjectExpired { .. }));
    let fenced = cluster.merge_of(&[(a, 0, 20)]);
    cluster.ok(FenceBroker { node: OTHER, broker_epoch: fenced.broker_epoch });
    assert!(matches!(cluster.refused(fenced), Rejection::BrokerFenced { .. }));
}

#[test]
fn compaction_updates_the_record_and_byte_counts_of_its_stream() {
    let mut cluster = Cluster::new();
    let (a, b) = (cluster.data(0), cluster.data(1));
    let old = [
        cluster.commit(vec![range(a, 0, 10)]),
        cluster.commit(vec![range(a, 10, 30), range(b, 0, 5)]),
        cluster.commit(vec![range(a, 30, 40)]),
    ];
    let kept = KeptRecords { records: 3, bytes: 40, max_timestamp_ms: 12 };
    let compaction = cluster.compaction_of((a, 0, 30), kept);
    cluster.ok(compaction.clone());
    assert_eq!(ranges(&cluster, a), [(0, 30, compaction.object.0), (30, 40, old[2].0)]);
    let Stream { records, bytes, .. } = cluster.stream(a);
    assert_eq!((records, bytes), (3 + 10, 40 + 100));
    assert_eq!(cluster.image.range_at(a, 7).unwrap().max_timestamp_ms, 12);
    assert_eq!(old.map(|object| cluster.is_marked(object)), [true, false, false]);
    assert_eq!(cluster.ok(compaction), Outcome::Done, "a retry");

    // No record with a timestamp remains, so the range keeps its age.
    let nothing = KeptRecords { records: 0, bytes: 61, max_timestamp_ms: -1 };
    let all = cluster.compaction_of((a, 0, 40), nothing);
    cluster.ok(MergeRanges { now_ms: 90, ..all });
    assert_eq!(cluster.image.range_at(a, 7).unwrap().max_timestamp_ms, 39);
    assert_eq!((cluster.stream(a).records, cluster.stream(a).bytes), (0, 61));
    let too_many = KeptRecords { records: 6, ..nothing };
    let refused = cluster.compaction_of((b, 0, 5), too_many);
    assert!(matches!(cluster.refused(refused), Rejection::InvalidRange { .. }));
}

#[test]
fn a_late_merge_does_not_restore_compacted_records() {
    let mut cluster = Cluster::new();
    let a = cluster.data(0);
    cluster.commit(vec![range(a, 0, 10)]);
    cluster.commit(vec![range(a, 10, 20)]);
    let kept = KeptRecords { records: 1, bytes: 10, max_timestamp_ms: 5 };
    let (late, late_too) = (cluster.merge_of(&[(a, 0, 20)]), cluster.compaction_of((a, 0, 20), kept));
    let compaction = cluster.compaction_of((a, 0, 10), kept);
    cluster.ok(compaction);
    let before = (ranges(&cluster, a), cluster.stream(a));
    for late in [late.clone(), late_too] {
        cluster.ok(late.clone());
        assert!(cluster.is_marked(late.object), "nobody needs it");
        assert_eq!((ranges(&cluster, a), cluster.stream(a)), before);
    }
    // Proposed by a release, or at a level, that does not name what it read.
    let mut unnamed = cluster.merge_of(&[(a, 0, 20)]);
    unnamed.ranges[0].read = 0;
    cluster.ok(unnamed);
    assert_eq!((ranges(&cluster, a), cluster.stream(a)), before);
}

#[test]
fn the_compacted_offset_never_decreases() {
    let mut cluster = Cluster::new();
    let a = cluster.data(0);
    cluster.commit(vec![range(a, 0, 10)]);
    let (node, broker_epoch) = (OTHER, cluster.epoch(OTHER));
    for (to, compacted) in [(7, 7), (3, 7), (99, 10)] {
        let streams = vec![(a, to), (StreamId(999), 5)];
        cluster.ok(MarkCompacted { node, broker_epoch, streams });
        assert_eq!(cluster.stream(a).compacted, compacted);
    }
    let stale = MarkCompacted { node, broker_epoch: cluster.epoch(NODE), streams: vec![(a, 10)] };
    assert!(matches!(cluster.refused(stale), Rejection::StaleBrokerEpoch { .. }));
}

#[test]
fn below_its_level_nothing_is_compacted_and_merges_are_as_before() {
    let mut cluster = Cluster::of_first_release();
    let a = cluster.data(0);
    cluster.commit(vec![range(a, 0, 10)]);
    cluster.commit(vec![range(a, 10, 20)]);
    let kept = KeptRecords { records: 1, bytes: 10, max_timestamp_ms: 5 };
    let compaction = cluster.compaction_of((a, 0, 20), kept);
    assert!(matches!(cluster.refused(compaction), Rejection::LevelTooLow { .. }));
    let mut merge = cluster.merge_of(&[(a, 0, 20)]);
    merge.ranges[0].read = 0;
    cluster.ok(merge);
    assert_eq!(cluster.stream(a).ranges, 1);
}
