//! All ranges of all streams, with the sealed ones read from the manifests in the store.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use aquifer_format::{Batch, Block, Footer, Header, HeaderBlock, IndexEntry, ObjectIndex};
use aquifer_image::{CommittedRange, Image, Level, Manifest, ManifestBlock, Summary};
use aquifer_objects::SimulatedStore;
use aquifer_tier::manifest::codec::decode_manifest;
use aquifer_types::{ObjectId, StreamId};
use bytes::Bytes;

use crate::world::numbered;

/// A range that keeps its object alive.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) range: CommittedRange,
    /// The manifest that lists it, if it is sealed.
    pub(crate) manifest: Option<ManifestBlock>,
}

/// The ranges of each stream in offset order, including the sealed ranges of deleted streams.
pub(crate) type Inventory = BTreeMap<StreamId, Vec<Item>>;

/// Reads the store directly, without faults or delays. Objects are immutable, so each index and each window onto a manifest is decoded once.
#[derive(Debug, Default)]
pub(crate) struct StoreReader {
    keys: BTreeMap<ObjectId, String>,
    manifests: BTreeMap<(ManifestBlock, u64, u64), Vec<CommittedRange>>,
    indexes: BTreeMap<ObjectId, ObjectIndex>,
    /// The ranges whose headers have been verified.
    replayable: BTreeSet<(ObjectId, StreamId)>,
}

impl StoreReader {
    /// Resolves every manifest of the image, and verifies that the object of each range contains that range, and the
    /// headers that a replay needs.
    pub(crate) fn inventory(&mut self, image: &Image, store: &SimulatedStore) -> Result<Inventory, String> {
        self.keys = numbered(&store.objects());
        let mut inventory = Inventory::new();
        let served = image.topics().flat_map(|topic| image.partitions_of(topic.id)).map(|(_, it)| it);
        let copies = image.running_restores().flat_map(|(_, restore)| &restore.copies);
        let partitions = served.chain(copies.flat_map(|copy| &copy.partitions));
        for stream in partitions.flat_map(|partition| [partition.data, partition.meta]) {
            inventory.insert(
                stream,
                image.ranges(stream, 0).map(|range| Item { range, manifest: None }).collect(),
            );
        }
        for manifest in image.all_manifests() {
            let ranges =
                self.sealed_ranges(store, manifest).map_err(|text| format!("{manifest:?}: {text}"))?;
            let items = ranges.into_iter().map(|range| Item { range, manifest: Some(manifest.block) });
            inventory.entry(manifest.stream).or_default().extend(items);
        }
        for items in inventory.values_mut() {
            items.sort_by_key(|item| item.range.first);
            // Another checker verifies the copies of spooled objects.
            for item in items
                .iter()
                .filter(|item| item.manifest.is_some() || image.parked(item.range.object).is_none())
            {
                self.check_stored(image, store, &item.range).map_err(|text| format!("{item:?}: {text}"))?;
            }
        }
        Ok(inventory)
    }

    /// The batches of a stream from its start on. Adds the objects that were read to `objects`.
    pub(crate) fn batches(
        &mut self,
        image: &Image,
        store: &SimulatedStore,
        stream: StreamId,
        objects: &mut BTreeSet<ObjectId>,
    ) -> Result<Vec<Bytes>, String> {
        self.keys = numbered(&store.objects());
        let start = image.stream(stream).map_or(0, |stream| stream.start);
        let mut ranges: Vec<_> = image.ranges(stream, start).collect();
        for manifest in image.manifests(stream, start) {
            objects.insert(manifest.block.object);
            ranges.extend(self.sealed_ranges(store, &manifest)?);
        }
        let mut payloads = Vec::new();
        for range in ranges.into_iter().filter(|range| range.end > start) {
            objects.insert(range.object);
            let object = content(&self.keys, store, range.object)?;
            let batches = batches_of(&object, &index_of(&object)?, stream.get())?;
            payloads.extend(batches.into_iter().map(|batch| Bytes::from(batch.payload)));
        }
        Ok(payloads)
    }

    /// The ranges of the stored manifest that lie within the window that the image has onto it.
    fn sealed_ranges(
        &mut self,
        store: &SimulatedStore,
        manifest: &Manifest,
    ) -> Result<Vec<CommittedRange>, String> {
        let Manifest { block, summary, .. } = *manifest;
        let object = content(&self.keys, store, block.object)?;
        let stored = match self.manifests.entry((block, summary.first, summary.end)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(decode(&object, manifest)?),
        };
        let in_window = |range: &CommittedRange| (summary.first..summary.end).contains(&range.first);
        let ranges: Vec<_> = stored.iter().copied().filter(in_window).collect();
        match Summary::join(ranges.iter().map(Summary::of)) == Some(summary) {
            true => Ok(ranges),
            false => Err(format!("the stored ranges do not add up to the summary: {ranges:?}")),
        }
    }

    fn check_stored(
        &mut self,
        image: &Image,
        store: &SimulatedStore,
        range: &CommittedRange,
    ) -> Result<(), String> {
        let object = content(&self.keys, store, range.object)?;
        let index = match self.indexes.entry(range.object) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(unknown) => unknown.insert(index_of(&object)?),
        };
        if !index.headers.is_empty() {
            if image.level() < Level::THROUGHPUT {
                return Err("the object has header blocks, which older releases cannot read".to_owned());
            }
            let from = image.stream(range.stream).and_then(|stream| stream.replay_from);
            if let Some(from) = from.filter(|from| *from < range.end)
                && self.replayable.insert((range.object, range.stream))
            {
                check_headers(&object, index, range.stream.get(), from)?;
            }
        }
        match [range.first, range.end - 1]
            .into_iter()
            .find(|&at| index.block_at(range.stream.0, at).is_none())
        {
            Some(offset) => Err(format!("the object does not contain offset {offset}")),
            None => Ok(()),
        }
    }
}

fn content(keys: &BTreeMap<ObjectId, String>, store: &SimulatedStore, id: ObjectId) -> Result<Bytes, String> {
    keys.get(&id).and_then(|key| store.content(key)).ok_or_else(|| format!("object {id} is not in the store"))
}

fn part(object: &Bytes, position: u64, size: u64) -> Result<Bytes, String> {
    let (start, end) = (position as usize, (position + size) as usize);
    (end <= object.len())
        .then(|| object.slice(start..end))
        .ok_or_else(|| "the object is too short".to_owned())
}

/// Verifies that the header blocks match a stream's batches from an offset on.
fn check_headers(object: &Bytes, index: &ObjectIndex, stream: u64, from: u64) -> Result<(), String> {
    let batches = batches_of(object, index, stream)?;
    let expected: Vec<_> = batches.iter().filter(|batch| batch.end > from).map(Header::of).collect();
    let mut rest = expected.as_slice();
    while let Some(next) = rest.first() {
        let wrong = || format!("the headers from offset {} on do not match the batches", next.first);
        let block = block_of(object, index.header_block_at(stream, next.first).ok_or_else(wrong)?)?;
        let found =
            HeaderBlock::decode(&block).map_err(|damage| damage.to_string())?.starting_at(stream, next.first);
        rest = rest.strip_prefix(found.as_slice()).filter(|_| !found.is_empty()).ok_or_else(wrong)?;
    }
    Ok(())
}

pub(crate) fn batches_of(object: &Bytes, index: &ObjectIndex, stream: u64) -> Result<Vec<Batch>, String> {
    let mut batches = Vec::new();
    for entry in &index.entries[index.blocks_of(stream)] {
        batches.extend(block_of(object, entry)?.batches);
    }
    Ok(batches)
}

fn block_of(object: &Bytes, entry: &IndexEntry) -> Result<Block, String> {
    Block::decode(&part(object, entry.position, entry.size)?).map_err(|damage| damage.to_string())
}

pub(crate) fn index_of(object: &Bytes) -> Result<ObjectIndex, String> {
    let footer = Footer::decode(object, object.len() as u64).map_err(|damage| damage.to_string())?;
    let index = part(object, footer.index_position, footer.index_bytes)?;
    ObjectIndex::decode(&index, &footer).map_err(|damage| damage.to_string())
}

fn decode(object: &Bytes, manifest: &Manifest) -> Result<Vec<CommittedRange>, String> {
    let block = part(object, manifest.block.position, manifest.block.size)?;
    decode_manifest(&block, manifest)
}
