//! A long, fixed history of many partitions. Nodes of different releases apply the same log, so its results must never change.

use std::collections::BTreeMap;

use aquifer_image::*;
use aquifer_types::{BrokerEpoch, NodeId, StreamId};

use crate::fixture::{Cluster, NODE, OTHER, create_topic, range};

struct Workload {
    image: Image,
    /// Applies the same log, but is regularly replaced by a decoded snapshot or delta.
    follower: Image,
    /// The content of all manifests.
    sealed: BTreeMap<(StreamId, u64), CommittedRange>,
    random: u64,
    /// Of all outcomes, and of regular samples of the state.
    checksum: u32,
}

impl Workload {
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    fn record(&mut self, value: &impl serde::Serialize) {
        self.checksum =
            crc32c::crc32c_append(self.checksum, &rmp_serde::to_vec(value).expect("it is serializable"));
    }

    fn apply(&mut self, command: impl Into<Command>) {
        let (index, command) = (self.image.applied().next(), command.into());
        let outcome = self.image.apply(index, &command);
        assert_eq!(self.follower.apply(index, &command), outcome);
        self.record(&outcome.ok());
    }

    fn step(&mut self, now_ms: i64) {
        let (node, other) = if self.below(2) == 0 { (NODE, OTHER) } else { (OTHER, NODE) };
        let (broker_epoch, object) =
            (self.image.broker_epoch(node).expect("it is registered"), self.image.next_object());
        self.apply(PrepareObjects { node, broker_epoch, count: 1, now_ms, time_limit_ms: 100 });
        let (image, one_in) = (self.image.clone(), 1 + self.below(3));
        let led = image.streams().filter(|stream| image.stream_leader(stream.id) == Some(node));
        let mut streams: Vec<_> = led.filter(|_| self.below(one_in) == 0).collect();
        if self.below(8) == 0 {
            streams.reverse();
        }
        let (streams, size_bytes, index_bytes) = (streams.into_iter(), 1 << 16, 0);
        match self.below(40) {
            0..3 => {
                let ranges = streams.filter_map(|stream| self.merged(stream)).collect();
                self.apply(MergeRanges {
                    node,
                    broker_epoch,
                    object,
                    size_bytes,
                    now_ms,
                    ranges,
                    index_bytes,
                });
            }
            3 => {
                let manifests = streams.filter_map(|stream| self.manifest(stream)).collect();
                self.apply(SealRanges { node, broker_epoch, object, size_bytes, now_ms, manifests });
            }
            4 => {
                let splits = image.all_manifests().map(|manifest| self.split(manifest)).collect();
                self.apply(UnsealRanges { node, broker_epoch, now_ms, splits });
            }
            5 => {
                let trims = streams.map(|stream| (stream.id, stream.start + self.below(40))).collect();
                self.apply(TrimStreams { node, broker_epoch, now_ms, trims });
            }
            6 => self.hand_over(node, broker_epoch, other),
            _ => {
                let ranges = streams.map(|stream| self.next_range(stream)).collect();
                self.apply(CommitObject {
                    node,
                    broker_epoch,
                    object,
                    size_bytes,
                    now_ms,
                    ranges,
                    index_bytes,
                    is_final: false,
                });
            }
        }
    }

    fn next_range(&mut self, stream: &Stream) -> StreamRange {
        let first = stream.end + u64::from(self.below(3_000) == 0);
        let range = range(stream.id, first, first + 1 + self.below(5));
        match stream.kind {
            StreamKind::Data => range,
            StreamKind::Meta => {
                StreamRange { replaces_older: self.below(5) > 0, max_timestamp_ms: -1, ..range }
            }
        }
    }

    /// Consecutive listed ranges, which may have sealed ones between them.
    fn some_ranges(&mut self, stream: &Stream) -> Vec<CommittedRange> {
        let (from, count) = (self.below(stream.end + 1), 1 + self.below(8));
        self.image.ranges(stream.id, from).take(count as usize).collect()
    }

    fn merged(&mut self, stream: &Stream) -> Option<MergedRange> {
        let sources = self.some_ranges(stream);
        let (first, end) = (sources.first()?.first + self.below(20) / 19, sources.last()?.end);
        let kept = (self.below(4) == 0).then_some(KeptRecords { records: 0, bytes: 7, max_timestamp_ms: -1 });
        let read = objects_read(sources.iter().map(|range| range.object));
        Some(MergedRange { stream: stream.id, first, end, read, kept })
    }

    fn manifest(&mut self, stream: &Stream) -> Option<NewManifest> {
        let ranges: Vec<_> = self.some_ranges(stream).into_iter().map(|it| self.image.timed(it)).collect();
        let summary = Summary::join(ranges.iter().map(Summary::of))?;
        self.sealed.extend(ranges.into_iter().map(|range| ((stream.id, range.first), range)));
        Some(NewManifest { stream: stream.id, position: 0, size: 1, summary })
    }

    fn split(&mut self, &Manifest { stream, summary, .. }: &Manifest) -> ManifestSplit {
        let at = |offset| (offset < summary.end).then(|| self.sealed[&(stream, offset)]);
        let ranges: Vec<_> = std::iter::successors(at(summary.first), |range| at(range.end)).collect();
        let first = self.below(summary.ranges);
        ManifestSplit::new(&ranges, first as usize..(first + 1 + self.below(summary.ranges - first)) as usize)
    }

    fn hand_over(&mut self, node: NodeId, broker_epoch: BrokerEpoch, to: NodeId) {
        for (topic, index) in self.image.clone().led_by(node).step_by(3) {
            self.apply(MovePartitions {
                moves: vec![MovePartition { topic, index, to: Some(to), replicas: None }],
            });
            let end = self
                .image
                .stream(self.image.partition(topic, index).expect("it exists").data)
                .expect("it exists")
                .end;
            let partitions = vec![HandedOver { topic, index, asked_at: self.image.applied(), end }];
            self.apply(HandOver { node, broker_epoch, partitions });
        }
    }

    fn sample(&mut self, base: &Image, uses_delta: bool) {
        let image = self.image.clone();
        image.check().expect("the image is consistent");
        for stream in image.streams() {
            self.record(&(stream, Vec::from_iter(image.ranges(stream.id, 0)), image.last_range(stream.id)));
        }
        for (id, state) in image.objects() {
            match state {
                ObjectState::Committed { commit, live_ranges, live_bytes, sealed } => {
                    self.record(&(id, commit.fingerprint, live_ranges, live_bytes, sealed));
                }
                ObjectState::Marked { at_ms, .. } => self.record(&(id, at_ms)),
                ObjectState::Prepared { .. } => {}
            }
        }
        self.record(&Vec::from_iter(image.stream_changes(base)));
        let (snapshot, delta) = (encode_snapshot(&image), encode_delta(&image, base));
        assert!(self.follower == image);
        assert!(encode_snapshot(&self.follower) == snapshot && encode_delta(&self.follower, base) == delta);
        self.follower = if uses_delta { decode_delta(&delta, base) } else { decode_snapshot(&snapshot) }
            .expect("it is readable");
    }
}

fn checksum_of(seed: u64) -> u32 {
    let image = Cluster::new().image;
    let mut workload =
        Workload { follower: image.clone(), image, sealed: BTreeMap::new(), random: seed, checksum: 0 };
    workload.apply(create_topic("wide", &[NODE, OTHER].repeat(50)));
    for round in 0..8 {
        let (base, now_ms) = (workload.image.clone(), round * 100);
        let topic = create_topic("brief", &[NODE; 20]);
        match round % 3 {
            0 => workload.apply(topic),
            1 => workload.apply(SoftDeleteTopic { id: topic.id, now_ms, grace_ms: 1 }),
            _ => {
                let deleted_at = base.deleted_topic(topic.id).expect("it is deleted").deleted_at;
                workload.apply(PurgeTopic { id: topic.id, deleted_at, now_ms, erase_delay_ms: None });
            }
        }
        (now_ms..now_ms + 100).for_each(|now_ms| workload.step(now_ms));
        workload.sample(&base, round % 2 == 1);
    }
    workload.checksum
}

/// The checksum is that of the releases that kept streams and ranges in plain ordered maps.
#[test]
fn a_long_history_has_the_same_results_as_in_earlier_releases() {
    assert_eq!(checksum_of(1), 2_703_971_378);
}
