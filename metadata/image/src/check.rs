//! Full checks of an image's invariants, for tests, the simulator and images from external sources.

use std::collections::BTreeMap;

use aquifer_types::{NodeId, ObjectId};

use crate::entities::{ObjectState, Partition, SegmentState, Share, Stream, StreamKind};
use crate::image::Image;
use crate::manifests::{Extent, Summary};
use crate::names::check_topic_name;
use crate::snapshot::derive;
use crate::table::{Entry, Pair};

/// A broken invariant: a bug of ours, or a damaged snapshot.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("metadata invariant violated: {0}")]
pub struct Violation(String);

/// Returns the violation unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($text:tt)+) => {
        if !$condition {
            return Err(Violation(format!($($text)+)));
        }
    };
}

impl Image {
    /// Checks every invariant. This visits the whole image, so it is too slow to run for each commit.
    pub fn check(&self) -> Result<(), Violation> {
        self.check_topics()?;
        self.check_streams()?;
        self.check_objects()?;
        self.check_parked()?;
        self.check_kept()?;
        self.check_brokers_and_segments()?;
        self.check_derived()
    }

    /// Topics have legal names, exactly the partitions below their count, and each partition its two streams.
    fn check_topics(&self) -> Result<(), Violation> {
        let mut partitions = 0;
        for (id, topic) in &self.topics {
            ensure!(topic.id == *id, "topic {id} is stored under the id of {}", topic.id);
            ensure!(
                check_topic_name(&topic.name).is_ok(),
                "topic {id} has the invalid name `{}`",
                topic.name
            );
            let indexes = self.partitions_of(*id).map(|(index, _)| index);
            ensure!(indexes.eq(0..topic.partition_count), "topic {id} has missing or extra partitions");
            partitions += self.partitions_of(*id).count();
        }
        ensure!(partitions == self.partitions.len(), "a partition belongs to no topic");
        for (&(topic, index), partition) in &self.partitions {
            for (id, kind) in [(partition.data, StreamKind::Data), (partition.meta, StreamKind::Meta)] {
                let fits = self.stream(id).is_some_and(|stream| {
                    (stream.id, stream.kind, stream.topic, stream.partition) == (id, kind, topic, index)
                });
                ensure!(
                    fits,
                    "partition {topic}-{index}: its {kind:?} stream {id} is missing or belongs to another partition"
                );
            }
            ensure!(partition.leader_epoch.0 >= 0, "partition {topic}-{index} has a negative leader epoch");
            if let Some(leader) = partition.leader {
                ensure!(
                    self.broker(leader).is_some(),
                    "partition {topic}-{index} is led by unknown broker {leader}"
                );
            }
            if let Some(to) = partition.moving.map(|moving| moving.to) {
                let takes = self.broker(to).is_some_and(|next| next.leaving.is_none());
                ensure!(
                    takes,
                    "partition {topic}-{index} is moving to broker {to}, which is unknown or being drained"
                );
            }
        }
        for &(topic, index) in self.reassignments.keys() {
            let leader = self.partition(topic, index).and_then(|partition| partition.leader);
            let goes_on = self
                .assigned_replicas(topic, index)
                .is_some_and(|assigned| leader.is_none_or(|leader| !assigned.contains(&leader)));
            ensure!(goes_on, "the reassignment of {topic}-{index} is already complete or has no target");
        }
        let deleted: usize = self.deleted_topics().map(|deleted| deleted.partitions.len()).sum();
        let copied: usize = self.unfinished_copies().map(|copy| copy.partitions.len()).sum();
        ensure!(
            self.streams.len() == 2 * (partitions + deleted + copied),
            "a stream belongs to no partition"
        );
        for (stream, leader) in self.streams.iter() {
            let owns =
                |it: &&Partition| it.data == stream.data_stream() && [it.data, it.meta].contains(&stream.id);
            let partition = self.partition_of(stream).filter(owns);
            ensure!(partition.is_some(), "stream {} has no partition", stream.id);
            ensure!(
                partition.and_then(|it| it.leader) == leader,
                "stream {} is indexed under the wrong leader",
                stream.id
            );
        }
        Ok(())
    }

    /// Ranges are contiguous, end at the committed end, are not fully trimmed, and match the stream's totals.
    fn check_streams(&self) -> Result<(), Violation> {
        let mut ranges_seen = 0;
        for stream in self.streams() {
            let Stream { id, start, end, .. } = *stream;
            ensure!(id.0 < self.next_stream, "stream id {id} was never allocated");
            let (mut next, mut bytes, mut records, mut ranges) = (None, 0, 0, 0);
            for extent in self.extents(id, 0) {
                let (first, extent_end) = (extent.first(), extent.end());
                ensure!(first < extent_end, "stream {id}: empty range at {first}");
                let (extent_bytes, extent_records) = match extent {
                    Extent::Listed(range) => {
                        ensure!(range.end > start, "stream {id}: range at {first} is below {start}");
                        ranges += 1;
                        (range.bytes, range.records)
                    }
                    Extent::Sealed(manifest) => (manifest.summary.bytes, manifest.summary.records),
                };
                (bytes, records) = (bytes + extent_bytes, records + extent_records);
                if next.is_none() && extent_end <= start {
                    continue;
                }
                ensure!(next.is_none_or(|next| next == first), "stream {id}: gap before {first}");
                ensure!(
                    next.is_some() || first <= start,
                    "stream {id}: no range contains its start offset {start}"
                );
                next = Some(extent_end);
            }
            ensure!(next.unwrap_or(end) == end, "stream {id}: ranges end at {next:?}, not at {end}");
            ensure!(
                next.is_some() || start >= end,
                "stream {id}: no range contains offsets {start} to {end}"
            );
            let compacted = stream.compacted;
            ensure!(compacted <= end, "stream {id}: compacted up to {compacted}, beyond its end {end}");
            let totals = (stream.bytes, stream.records, stream.ranges);
            ensure!(totals == (bytes, records, ranges), "stream {id}: totals {totals:?} are wrong");
            ranges_seen += ranges;
        }
        ensure!(ranges_seen == self.range_count() as u64, "the number of listed ranges is wrong");
        Ok(())
    }

    /// An object is committed exactly while a live range is in it, and its counts are those of the ranges.
    fn check_objects(&self) -> Result<(), Violation> {
        let mut live: BTreeMap<ObjectId, (u64, u64)> = BTreeMap::new();
        for range in self.streams.all_ranges() {
            let (ranges, bytes) = live.entry(range.object).or_default();
            (*ranges, *bytes) = (*ranges + 1, *bytes + range.bytes);
        }
        // The ranges of manifests are not known here, so only their sum can be compared with that of the objects.
        let (mut in_manifests, mut in_objects) = (Share::default(), Share::default());
        for manifest in self.all_manifests() {
            let (stream, block, Summary { first, end, ranges, bytes, .. }) =
                (manifest.stream, manifest.block, manifest.summary);
            ensure!(
                stream.0 < self.next_stream && block.first <= first && end <= block.end,
                "stream {stream}: the manifest at {first} is invalid"
            );
            live.entry(block.object).or_default().0 += 1;
            in_manifests = Share { ranges: in_manifests.ranges + ranges, bytes: in_manifests.bytes + bytes };
        }
        for (&id, state) in &self.objects {
            ensure!(id.0 < self.next_object, "object id {id} was never allocated");
            let counted = live.remove(&id);
            match *state {
                ObjectState::Committed { live_ranges, live_bytes, sealed, .. } => {
                    let Share { ranges, bytes } = sealed;
                    in_objects =
                        Share { ranges: in_objects.ranges + ranges, bytes: in_objects.bytes + bytes };
                    let counted = counted.or((ranges > 0).then_some((0, 0)));
                    let counted = counted.map(|listed| (listed.0 + ranges, listed.1 + bytes));
                    let kept = (live_ranges, live_bytes);
                    ensure!(
                        counted == Some(kept),
                        "object {id} has the totals {kept:?}, but its ranges add up to {counted:?}"
                    );
                }
                ObjectState::Prepared { .. } | ObjectState::Marked { .. } => {
                    ensure!(counted.is_none(), "object {id} is {state:?} but has live ranges");
                }
            }
        }
        ensure!(live.is_empty(), "ranges refer to objects that do not exist: {:?}", live.keys());
        ensure!(
            in_manifests == in_objects,
            "manifests have {in_manifests:?} sealed, but objects have {in_objects:?}"
        );
        Ok(())
    }

    /// Epochs and segment ids are indexes of entries that were applied.
    fn check_brokers_and_segments(&self) -> Result<(), Violation> {
        for node in self.degraded.keys() {
            ensure!(self.brokers.contains_key(node), "unknown broker {node} is marked as degraded");
        }
        for (&node, broker) in &self.brokers {
            ensure!(broker.node == node, "broker {node} is stored under another broker's id");
            ensure!(
                broker.epoch.0 <= self.applied.0,
                "broker {node} has an epoch beyond the last applied entry"
            );
            ensure!(!self.is_decommissioned(node), "broker {node} is both registered and decommissioned");
        }
        for (&id, segment) in &self.segments {
            ensure!(segment.id == id, "WAL segment {id} is stored under another segment's id");
            ensure!(id.0 <= self.applied.0, "WAL segment {id} has an id beyond the last applied entry");
            ensure!(self.broker(segment.owner).is_some(), "WAL segment {id} has no owner");
            ensure!(segment.needed_copies() <= segment.copies(), "WAL segment {id} has too few copies");
            let Some((before, base)) = segment.continues else { continue };
            if let Some(before) = self.segment(before) {
                let end = SegmentState::Closed { end_lsn: base };
                ensure!(before.state == end, "WAL segment {id} does not begin where {} ends", before.id);
            }
        }
        Ok(())
    }

    /// Each spooled object is prepared or committed, and its replicas are on distinct registered brokers.
    fn check_parked(&self) -> Result<(), Violation> {
        for (id, parked) in self.all_parked() {
            let is_needed = !matches!(self.object(id), None | Some(ObjectState::Marked { .. }));
            ensure!(is_needed, "object {id} is spooled but is not referenced");
            for (at, holder) in parked.holders.iter().enumerate() {
                let fits = self.broker(*holder).is_some() && !parked.holders[..at].contains(holder);
                ensure!(
                    fits,
                    "object {id} has a spool replica on broker {holder}, which is unknown or listed twice"
                );
            }
        }
        Ok(())
    }

    /// Each hold has a claim, and an object that existed at its point.
    fn check_kept(&self) -> Result<(), Violation> {
        for &(point, scope, object) in self.recovery.kept.holds.keys() {
            let is_claimed =
                self.kept_point(point).is_some_and(|kept| kept.has_scope(scope) && object < kept.below);
            ensure!(is_claimed, "point {point} holds object {object} without a claim");
            ensure!(self.object(object).is_some(), "point {point} holds the unknown object {object}");
        }
        Ok(())
    }

    /// The derived indexes match the primary state.
    fn check_derived(&self) -> Result<(), Violation> {
        let mut rebuilt = self.clone();
        derive(&mut rebuilt);
        ensure!(self.topic_names == rebuilt.topic_names, "the index of topic names is wrong");
        ensure!(self.topic_names.len() == self.topics.len(), "two topics share a name");
        ensure!(self.canonical_names == rebuilt.canonical_names, "the index of canonical names is wrong");
        ensure!(self.canonical_names.len() == self.topics.len(), "two topic names collide");
        ensure!(self.moving == rebuilt.moving, "the index of moving partitions is wrong");
        ensure!(self.led == rebuilt.led, "the index of leaders is wrong");
        ensure!(self.prepared == rebuilt.prepared, "the index of prepared objects is wrong");
        ensure!(self.marked == rebuilt.marked, "the index of marked objects is wrong");
        ensure!(self.held == rebuilt.held, "the index of held objects is wrong");
        ensure!(self.sparse == rebuilt.sparse, "the index of sparse objects is wrong");
        ensure!(self.releasable == rebuilt.releasable, "the index of releasable streams is wrong");
        Ok(())
    }

    /// Checks that stream starts and ends, ids and epochs have not decreased since `older`.
    pub fn check_follows(&self, older: &Image) -> Result<(), Violation> {
        ensure!(self.applied >= older.applied, "the applied index decreased to {}", self.applied);
        ensure!(self.next_stream >= older.next_stream, "the next stream id decreased");
        ensure!(self.next_object >= older.next_object, "the next object id decreased");
        ensure!(self.next_producer >= older.next_producer, "the next producer id decreased");
        for Pair { id, old, new } in self.streams.compare(&older.streams) {
            if let Some((old, new)) = old.map(Entry::stream).zip(new.map(Entry::stream)) {
                ensure!(new.start >= old.start, "stream {id}: the start offset decreased to {}", new.start);
                ensure!(new.end >= old.end, "stream {id}: the committed end offset decreased to {}", new.end);
                ensure!(
                    new.compacted >= old.compacted,
                    "stream {id}: the compacted offset decreased to {}",
                    new.compacted
                );
            }
        }
        for (&(topic, index), old) in &older.partitions {
            if let Some(new) = self.partition(topic, index) {
                let epoch = new.leader_epoch;
                ensure!(epoch >= old.leader_epoch, "{topic}-{index}: the leader epoch decreased to {epoch}");
                let broker_epoch = |image: &Image, leader: Option<NodeId>| image.broker_epoch(leader?);
                let same_leader = new.leader == old.leader
                    && broker_epoch(self, new.leader) == broker_epoch(older, old.leader);
                ensure!(
                    same_leader || epoch > old.leader_epoch,
                    "{topic}-{index}: the leader process changed, but the leader epoch is still {epoch}"
                );
            }
        }
        for (id, _) in self.all_parked().filter(|(id, _)| older.parked(*id).is_none()) {
            let was_stored = matches!(older.object(id), Some(ObjectState::Committed { .. }));
            ensure!(!was_stored, "object {id} was already uploaded but is spooled again");
        }
        for (node, old) in &older.brokers {
            // An unregistered broker can register again only with a later epoch.
            let epoch = self.broker_epoch(*node);
            ensure!(
                epoch.is_none_or(|epoch| epoch >= old.epoch),
                "broker {node}: the epoch decreased to {epoch:?}"
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use aquifer_types::{LogIndex, StreamId, TopicId};

    use super::*;
    use crate::entities::{Commit, CommittedRange};
    use crate::stream_rows::StreamRows;

    /// The first violation after `spoil` has corrupted the image. One corruption can break several
    /// invariants.
    fn violation(spoil: impl FnOnce(&mut Image)) -> String {
        let mut image = Image::new();
        assert_eq!(image.check(), Ok(()));
        spoil(&mut image);
        image.check().expect_err("the checker must notice").to_string()
    }

    #[test]
    fn orphaned_ranges_and_inconsistent_objects_are_detected() {
        let (stream, object) = (StreamId(1), ObjectId(1));
        let range =
            CommittedRange { stream, first: 0, end: 5, object, records: 5, bytes: 5, max_timestamp_ms: 0 };
        let mut rows = StreamRows::default();
        rows.ranges.extend([((), range)]);
        let text = rows.load_into(&mut Image::new()).unwrap_err();
        assert!(text.ends_with("a range belongs to no stream"), "{text}");

        let commit = Commit {
            at_ms: 0,
            size_bytes: 0,
            fingerprint: 0,
            index_bytes: 0,
            is_upload: false,
            is_final: false,
        };
        let state =
            ObjectState::Committed { commit, live_ranges: 1, live_bytes: 5, sealed: Share::default() };
        let text = violation(|image| _ = image.objects.insert(object, state));
        assert!(text.ends_with("object id 1 was never allocated"), "{text}");
        let text = violation(|image| {
            image.next_object = 2;
            image.objects.insert(object, state);
        });
        assert!(text.ends_with("object 1 has the totals (1, 5), but its ranges add up to None"), "{text}");
    }

    #[test]
    fn an_inconsistent_index_is_detected() {
        let text = violation(|image| _ = image.topic_names.insert("ghost".into(), TopicId::ZERO));
        assert!(text.ends_with("the index of topic names is wrong"), "{text}");
        let text = violation(|image| _ = image.marked.insert((0, ObjectId(1))));
        assert!(text.ends_with("the index of marked objects is wrong"), "{text}");
    }

    #[test]
    fn a_regression_of_the_applied_index_is_detected() {
        let (mut older, newer) = (Image::new(), Image::new());
        older.advance(LogIndex(3));
        assert_eq!(older.check_follows(&newer), Ok(()));
        assert!(newer.check_follows(&older).is_err());
    }
}
