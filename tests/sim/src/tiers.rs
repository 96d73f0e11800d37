//! Which stages in the life of a range a run has reached. A checker proves nothing about a stage that no run reaches.
//!
//! Except for those of the disk cache, the stages are derived from successive inventories, not from the product's metrics.
//! A stage that begins and ends between two inventories is missed, so the counts are lower bounds.

use std::collections::{BTreeMap, BTreeSet};

use aquifer_image::{CommittedRange, Image, ObjectState, StreamKind};
use aquifer_types::StreamId;

use crate::clients::Archive;
use crate::inventory::{Inventory, Item};

/// A stage in the life of a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// A range was uploaded into a final object.
    Final,
    /// Several ranges were merged into one.
    Merged,
    /// A merged range was merged again.
    MergedAgain,
    /// Ranges were merged into a spooled object.
    MergedInSpool,
    /// A range was sealed.
    Sealed,
    /// A manifest was merged with adjacent ranges or manifests into a larger one.
    ManifestsMerged,
    /// A part of a manifest was unsealed, and the rest remained as a window.
    PartlyUnsealed,
    /// Retention released a sealed range.
    UnsealedByRetention,
    /// DeleteRecords released a sealed range.
    UnsealedByTrim,
    /// The deletion of a topic released a sealed range.
    UnsealedByDeletion,
    /// Compaction removed records from a range that had been sealed.
    UnsealedByCompaction,
    /// The vacuum moved a range that had been sealed out of a sparse object.
    UnsealedByVacuum,
    /// A range was read from a disk cache.
    CacheHit,
    /// A reader found a damaged file in a disk cache.
    CacheDamaged,
    /// A referenced object was evicted from a disk cache.
    CacheEvicted,
    /// A scrub erased a released object from a disk cache.
    CacheScrubbed,
    /// An object that the store had lost or damaged was uploaded again from a disk cache.
    StoreHealed,
}

impl Tier {
    /// All tiers.
    pub const ALL: [Self; 17] = [
        Self::Final,
        Self::Merged,
        Self::MergedAgain,
        Self::MergedInSpool,
        Self::Sealed,
        Self::ManifestsMerged,
        Self::PartlyUnsealed,
        Self::UnsealedByRetention,
        Self::UnsealedByTrim,
        Self::UnsealedByDeletion,
        Self::UnsealedByCompaction,
        Self::UnsealedByVacuum,
        Self::CacheHit,
        Self::CacheDamaged,
        Self::CacheEvicted,
        Self::CacheScrubbed,
        Self::StoreHealed,
    ];

    /// A run of at least this many seeds fails if it never reaches the tier.
    pub fn required_within(self) -> u64 {
        match self {
            Self::Final
            | Self::Merged
            | Self::MergedAgain
            | Self::Sealed
            | Self::ManifestsMerged
            | Self::UnsealedByRetention
            | Self::UnsealedByDeletion => 12,
            Self::CacheHit
            | Self::CacheDamaged
            | Self::CacheEvicted
            | Self::CacheScrubbed
            | Self::StoreHealed => 50,
            _ => 400,
        }
    }
}

/// What is known about a range of the previous inventory.
#[derive(Clone, Copy, Debug)]
struct History {
    item: Item,
    is_merged: bool,
    was_sealed: bool,
    is_in_sparse_object: bool,
}

/// Compares each inventory with the previous one.
#[derive(Debug, Default)]
pub(crate) struct Tiers {
    previous: BTreeMap<StreamId, Vec<History>>,
    pub(crate) reached: BTreeSet<Tier>,
}

impl Tiers {
    pub(crate) fn note(&mut self, image: &Image, inventory: &Inventory) {
        let previous = std::mem::take(&mut self.previous);
        for (&id, before) in &previous {
            self.note_released(image, id, before, inventory.get(&id).map_or(&[][..], Vec::as_slice));
        }
        let is_data = |id| image.stream(id).is_none_or(|stream| stream.kind == StreamKind::Data);
        for (&id, items) in inventory.iter().filter(|(id, _)| is_data(**id)) {
            let before = previous.get(&id).map_or(&[][..], Vec::as_slice);
            let histories = items.iter().map(|item| self.note_range(image, before, *item)).collect();
            self.previous.insert(id, histories);
        }
        for manifest in image.all_manifests() {
            let (block, summary) = (manifest.block, manifest.summary);
            let before = previous.get(&manifest.stream).into_iter().flatten().map(|history| history.item);
            let covered = before.filter(|item| (summary.first..summary.end).contains(&item.range.first));
            let has_absorbed = covered.filter_map(|item| item.manifest).any(|source| source != block);
            self.reach(Tier::Sealed, true);
            self.reach(Tier::ManifestsMerged, has_absorbed);
            self.reach(Tier::PartlyUnsealed, (block.first, block.end) != (summary.first, summary.end));
        }
    }

    fn note_released(&mut self, image: &Image, id: StreamId, before: &[History], now: &[Item]) {
        let is_kept = |range: CommittedRange| now.iter().any(|item| overlap(item.range, range));
        if before.iter().all(|history| history.item.manifest.is_none() || is_kept(history.item.range)) {
            return;
        }
        self.reached.insert(match image.stream(id).and_then(|stream| image.topic(stream.topic)) {
            None => Tier::UnsealedByDeletion,
            Some(topic) if &*topic.name == Archive::Expiring.name() => Tier::UnsealedByRetention,
            Some(_) => Tier::UnsealedByTrim,
        });
    }

    fn note_range(&mut self, image: &Image, before: &[History], item: Item) -> History {
        let range = item.range;
        let object = image.object(range.object);
        self.reach(
            Tier::Final,
            matches!(object, Some(ObjectState::Committed { commit, .. }) if commit.is_final),
        );
        let sources: Vec<_> = before.iter().filter(|history| overlap(history.item.range, range)).collect();
        let mut history = History {
            item,
            is_merged: sources.iter().any(|source| source.is_merged),
            was_sealed: item.manifest.is_some(),
            is_in_sparse_object: image.sparse_objects().any(|object| object == range.object),
        };
        if let [source] = sources[..]
            && source.item.range.object == range.object
        {
            history.was_sealed |= source.was_sealed;
            return history;
        }
        let records: u64 = sources.iter().map(|source| source.item.range.records).sum();
        if range.records < records {
            self.reach(Tier::UnsealedByCompaction, sources.iter().any(|source| source.was_sealed));
            return history;
        }
        let is_merge = sources.len() > 1;
        let is_vacuum = sources.iter().any(|source| source.was_sealed && source.is_in_sparse_object);
        self.reach(Tier::Merged, is_merge);
        self.reach(Tier::MergedAgain, is_merge && history.is_merged);
        self.reach(Tier::MergedInSpool, is_merge && image.parked(range.object).is_some());
        self.reach(Tier::UnsealedByVacuum, is_vacuum);
        history.is_merged |= is_merge;
        history
    }

    pub(crate) fn reach(&mut self, tier: Tier, is_reached: bool) {
        self.reached.extend(is_reached.then_some(tier));
    }
}

fn overlap(one: CommittedRange, other: CommittedRange) -> bool {
    one.first < other.end && other.first < one.end
}
