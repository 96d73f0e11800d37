//! Removes lost objects from the first image of a recovered cluster. No quorum runs at that time, so this needs no command.

use std::collections::BTreeMap;

use aquifer_types::{ObjectId, StreamId};

use crate::snapshot::derive;
use crate::{Commit, CommittedRange, Image, Manifest, ObjectState, Share};

/// The parameters of [`Image::salvage`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Salvage {
    /// The manifests to remove.
    pub manifests: Vec<Manifest>,
    /// The ranges to list. Each replaces the listed ranges within its offsets.
    pub ranges: Vec<CommittedRange>,
    /// The sizes of the new objects, whose ids begin at [`Image::next_object`].
    pub object_sizes: Vec<u64>,
    /// The ranges of the remaining manifests, by object. `None` if no manifest is removed.
    pub sealed: Option<BTreeMap<ObjectId, Share>>,
}

impl Image {
    /// Replaces manifests and ranges, and marks the objects that are then unreferenced. No restore point protects these objects.
    pub fn salvage(&mut self, salvage: &Salvage, now_ms: i64) {
        for &size_bytes in &salvage.object_sizes {
            let (commit, sealed) = (
                Commit {
                    at_ms: now_ms,
                    size_bytes,
                    fingerprint: 0,
                    index_bytes: 0,
                    is_upload: false,
                    is_final: false,
                },
                Share::default(),
            );
            let state = ObjectState::Committed { commit, live_ranges: 0, live_bytes: 0, sealed };
            self.objects.insert(ObjectId(self.next_object), state);
            self.next_object += 1;
        }
        for manifest in &salvage.manifests {
            self.manifests.remove(&(manifest.stream, manifest.summary.first));
        }
        self.streams.update(
            &salvage.ranges,
            |range| range.stream,
            |mut entry, range| entry.replace(range.first..range.end, &[*range]),
        );
        for stream in self.streams().map(|stream| stream.id).collect::<Vec<_>>() {
            self.recount_stream(stream);
        }
        self.recount_objects(salvage.sealed.as_ref(), now_ms);
        derive(self);
    }

    fn recount_stream(&mut self, id: StreamId) {
        let summaries = self.extents(id, 0).map(|extent| extent.summary(self));
        let (records, bytes) = summaries.fold((0, 0), |sum, it| (sum.0 + it.records, sum.1 + it.bytes));
        let ranges = self.ranges(id, 0).count() as u64;
        let mut entry = self.streams.get_mut(id).expect("the caller has listed it");
        let stream = entry.stream();
        (stream.ranges, stream.records, stream.bytes) = (ranges, records, bytes);
    }

    fn recount_objects(&mut self, new_sealed: Option<&BTreeMap<ObjectId, Share>>, now_ms: i64) {
        let mut listed = BTreeMap::<ObjectId, Share>::new();
        let manifests = self.all_manifests().map(|manifest| (manifest.block.object, 0));
        for (object, bytes) in
            self.streams.all_ranges().map(|range| (range.object, range.bytes)).chain(manifests)
        {
            let share = listed.entry(object).or_default();
            (share.ranges, share.bytes) = (share.ranges + 1, share.bytes + bytes);
        }
        for (object, state) in self.objects.clone() {
            let ObjectState::Committed { commit, sealed, .. } = state else { continue };
            let share_in = |all: &BTreeMap<ObjectId, Share>| all.get(&object).copied().unwrap_or_default();
            let (listed, sealed) = (share_in(&listed), new_sealed.map_or(sealed, share_in));
            let state = match (listed.ranges + sealed.ranges, listed.bytes + sealed.bytes) {
                (0, _) => ObjectState::Marked { at_ms: now_ms, commit: Some(commit) },
                (live_ranges, live_bytes) => {
                    ObjectState::Committed { commit, live_ranges, live_bytes, sealed }
                }
            };
            self.objects.insert(object, state);
        }
    }
}
