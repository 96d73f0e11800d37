//! Sealing and unsealing.

use aquifer_image::retention::{Retention, expiry};
use aquifer_image::*;
use aquifer_types::{ObjectId, StreamId};

use crate::fixture::{Cluster, NODE, range};

/// A stream with four ranges of ten offsets, each in an object of its own.
struct History {
    cluster: Cluster,
    stream: StreamId,
    ranges: Vec<CommittedRange>,
}

impl History {
    fn new() -> Self {
        Self::of(Cluster::new())
    }

    fn of(mut cluster: Cluster) -> Self {
        let stream = cluster.data(0);
        for at in 0..4 {
            cluster.commit(vec![range(stream, at * 10, at * 10 + 10)]);
        }
        let ranges = cluster.image.ranges(stream, 0).collect();
        Self { cluster, stream, ranges }
    }

    fn seal_of(&mut self, part: std::ops::Range<usize>) -> SealRanges {
        let summary = Summary::join(self.ranges[part].iter().map(Summary::of)).expect("adjacent");
        SealRanges {
            node: NODE,
            broker_epoch: self.cluster.epoch(NODE),
            object: self.cluster.prepare(),
            size_bytes: 1_000,
            now_ms: 16,
            manifests: vec![NewManifest { stream: self.stream, position: 100, size: 300, summary }],
        }
    }

    fn seal(&mut self, part: std::ops::Range<usize>) -> ObjectId {
        let command = self.seal_of(part);
        self.cluster.ok(command.clone());
        command.object
    }

    fn unseal_of(&self, manifest: std::ops::Range<usize>, part: std::ops::Range<usize>) -> UnsealRanges {
        let splits = vec![ManifestSplit::new(&self.ranges[manifest], part)];
        UnsealRanges { node: NODE, broker_epoch: self.cluster.epoch(NODE), now_ms: 17, splits }
    }

    /// Whether each extent is sealed, and its first offset. Also checks that a snapshot preserves the image.
    fn extents(&self) -> Vec<(bool, u64)> {
        let image = &self.cluster.image;
        assert_eq!(decode_snapshot(&encode_snapshot(image)).as_ref(), Ok(image));
        image
            .extents(self.stream, 0)
            .map(|extent| (matches!(extent, Extent::Sealed(_)), extent.first()))
            .collect()
    }

    fn marked(&self) -> Vec<bool> {
        self.ranges.iter().map(|range| self.cluster.is_marked(range.object)).collect()
    }
}

#[test]
fn sealed_ranges_keep_their_objects_and_a_larger_manifest_replaces_a_smaller_one() {
    let mut history = History::new();
    let totals = history.cluster.stream(history.stream);
    let first = history.seal(0..2);
    assert_eq!(history.extents(), [(true, 0), (false, 20), (false, 30)]);
    let second = history.seal(0..3);
    assert_eq!(history.extents(), [(true, 0), (false, 30)]);
    assert!(history.cluster.is_marked(first) && !history.cluster.is_marked(second));
    assert_eq!(history.marked(), [false; 4]);
    assert_eq!(history.cluster.stream(history.stream), Stream { ranges: 1, ..totals });
}

#[test]
fn a_seal_of_ranges_that_have_changed_is_ignored() {
    let mut history = History::new();
    let (stale, partial) = (history.seal_of(0..2), history.seal_of(3..4));
    let merge = history.cluster.merge_of(&[(history.stream, 10, 20)]);
    history.cluster.ok(merge);
    history.seal(2..4);
    for command in [stale, partial] {
        history.cluster.ok(command.clone());
        history.cluster.ok(command.clone());
        assert!(history.cluster.is_marked(command.object));
    }
    assert_eq!(history.extents(), [(false, 0), (false, 10), (true, 20)]);
}

#[test]
fn a_merge_does_not_replace_sealed_ranges() {
    let mut history = History::new();
    history.seal(1..3);
    let across = history.cluster.merge_of(&[(history.stream, 0, 40)]);
    history.cluster.ok(across.clone());
    assert!(history.cluster.is_marked(across.object));
    assert_eq!(history.extents(), [(false, 0), (true, 10), (false, 30)]);
}

#[test]
fn unsealing_leaves_windows_and_is_applied_once() {
    let mut history = History::new();
    let manifests = history.seal(0..4);
    let middle = history.unseal_of(0..4, 1..2);
    for _ in 0..2 {
        history.cluster.ok(middle.clone());
        assert_eq!(history.extents(), [(true, 0), (false, 10), (true, 20)]);
    }
    for (manifest, part) in [(0..1, 0..1), (2..4, 0..2)] {
        assert!(!history.cluster.is_marked(manifests));
        history.cluster.ok(history.unseal_of(manifest, part));
    }
    assert!(history.cluster.is_marked(manifests));
    assert_eq!(history.cluster.image.ranges(history.stream, 0).collect::<Vec<_>>(), history.ranges);
}

#[test]
fn a_split_that_does_not_add_up_is_ignored() {
    let mut history = History::new();
    history.seal(0..3);
    let mut forged = history.unseal_of(0..3, 0..1);
    let split = &mut forged.splits[0];
    let honest = Summary::of(&split.ranges[0]).digest;
    split.ranges[0].object = history.ranges[3].object;
    history.cluster.ok(forged.clone());
    // Even with a matching digest, the object has no sealed range to give up.
    let split = &mut forged.splits[0];
    let after = split.after.as_mut().expect("two ranges remain");
    after.digest = after.digest.wrapping_add(honest).wrapping_sub(Summary::of(&split.ranges[0]).digest);
    history.cluster.ok(forged);
    assert_eq!(history.extents(), [(true, 0), (false, 30)]);
}

#[test]
fn trimmed_and_deleted_ranges_are_released_when_they_are_unsealed() {
    let mut history = History::new();
    let manifests = history.seal(0..3);
    let releasable = |history: &History| history.cluster.image.releasable().collect::<Vec<_>>();
    history.cluster.ok(history.cluster.trim(history.stream, 9));
    assert_eq!(releasable(&history), []);
    history.cluster.ok(history.cluster.trim(history.stream, 15));
    assert_eq!((releasable(&history), history.marked()), (vec![history.stream], vec![false; 4]));
    history.cluster.ok(history.unseal_of(0..3, 0..1));
    assert_eq!((releasable(&history), history.marked()), (vec![], vec![true, false, false, false]));

    history.cluster.ok(history.cluster.delete_topic("t"));
    assert_eq!((releasable(&history), history.extents()), (vec![history.stream], vec![(true, 10)]));
    history.cluster.ok(history.unseal_of(1..3, 0..2));
    assert_eq!((releasable(&history), history.extents(), history.marked()), (vec![], vec![], vec![true; 4]));
    assert!(history.cluster.is_marked(manifests));
}

#[test]
fn retention_deletes_the_same_whether_ranges_are_sealed_or_not() {
    let (listed, mut sealed) = (History::new(), History::new());
    sealed.seal(0..3);
    let by_time = (0..50).map(|ms| Retention { ms: Some(ms), bytes: None });
    let by_size = (0..450).step_by(50).map(|bytes| Retention { ms: None, bytes: Some(bytes) });
    for retention in by_time.chain(by_size) {
        let expected = expiry(&listed.cluster.image, listed.stream, retention, 0, 45).start;
        let found = expiry(&sealed.cluster.image, sealed.stream, retention, 0, 45);
        let start = found.partial.map_or(found.start, |partial| partial.start(&sealed.ranges[..3]));
        assert_eq!(start, expected, "{retention:?}");
    }
}

/// What level 7 writes. Every later release must read it.
#[test]
fn the_formats_of_level_seven_are_stable() {
    let mut history = History::of(Cluster::at_level(Level::SCALE));
    let seal = history.seal_of(0..3);
    let unseal = history.unseal_of(0..3, 1..2);
    let object = history.cluster.prepare();
    let commit = history.cluster.commit_of(object, vec![range(history.stream, 40, 50)]);
    let merge = history.cluster.merge_of(&[(history.stream, 30, 40)]);
    let (node, broker_epoch) = (NODE, seal.broker_epoch);
    let recovered = RecoveredObject { object, size_bytes: 9, ranges: commit.ranges.clone() };
    let segments = vec![SegmentEnd { segment: aquifer_types::SegmentId(3), sealed_at: None, end_lsn: 5 }];
    let commands: [Command; 5] = [
        seal.into(),
        unseal.into(),
        CommitObject { index_bytes: 220, ..commit }.into(),
        MergeRanges { index_bytes: 220, ..merge }.into(),
        CommitRecovered { node, broker_epoch, owner: NODE, segments, object: recovered, now_ms: 1 }.into(),
    ];
    for command in &commands[..4] {
        history.cluster.ok(command.clone());
    }
    let golden: Vec<_> = include_str!("../golden/level-7.txt").lines().map(crate::format::unhex).collect();
    let written: Vec<_> = commands.iter().map(encode_command).collect();
    let snapshot = encode_snapshot(&history.cluster.image);
    let text: Vec<_> = written.iter().chain([&snapshot]).map(|bytes| crate::format::hex(bytes)).collect();
    assert!(golden.starts_with(&written), "the format changed; it is now:\n{}", text.join("\n"));
    assert_eq!(golden[..5].iter().map(|bytes| decode_command(bytes).unwrap()).collect::<Vec<_>>(), commands);
    // The features of a new cluster change with each release, so only the history is compared.
    let read = decode_snapshot(&golden[5]).unwrap();
    assert!(read.extents(history.stream, 0).eq(history.cluster.image.extents(history.stream, 0)));
    assert!(read.objects().eq(history.cluster.image.objects()));
}
