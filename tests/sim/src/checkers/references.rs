use std::collections::BTreeMap;

use aquifer_image::{Image, ObjectState, Share};
use aquifer_types::{ObjectId, StreamId};

use super::{Checker, Observation};
use crate::inventory::{Inventory, Item};

/// Every live offset is in exactly one range, and the counters in the image equal what the listed ranges and the stored manifests add
/// up to. A count that is too low would delete live records, and a count that is too high would leak an object.
#[derive(Debug, Default)]
pub(crate) struct ReferencesAreExact;

/// The references to one object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct References {
    live: Share,
    sealed: Share,
}

impl Checker for ReferencesAreExact {
    fn name(&self) -> &'static str {
        "references are exact"
    }

    fn observe(&mut self, observation: &Observation<'_>) -> Result<(), String> {
        let Observation::Inventory { image, inventory } = *observation else { return Ok(()) };
        inventory.iter().try_for_each(|(stream, items)| check_stream(image, *stream, items))?;
        let mut references = count(image, inventory);
        for (id, state) in image.objects() {
            let ObjectState::Committed { live_ranges, live_bytes, sealed, .. } = *state else { continue };
            let counted = References { live: Share { ranges: live_ranges, bytes: live_bytes }, sealed };
            let found = references.remove(&id);
            if found != Some(counted) {
                return Err(format!("the image counts {counted:?} to object {id}, and there are {found:?}"));
            }
        }
        match references.pop_first() {
            Some((id, found)) => Err(format!("object {id} is not committed, and there are {found:?}")),
            None => Ok(()),
        }
    }
}

fn count(image: &Image, inventory: &Inventory) -> BTreeMap<ObjectId, References> {
    let mut references = BTreeMap::<ObjectId, References>::new();
    for Item { range, manifest } in inventory.values().flatten() {
        let References { live, sealed } = references.entry(range.object).or_default();
        for share in std::iter::once(live).chain(manifest.map(|_| sealed)) {
            share.ranges += 1;
            share.bytes += range.bytes;
        }
    }
    for manifest in image.all_manifests() {
        references.entry(manifest.block.object).or_default().live.ranges += 1;
    }
    references
}

fn check_stream(image: &Image, id: StreamId, items: &[Item]) -> Result<(), String> {
    let Some(stream) = image.stream(id) else { return Ok(()) };
    let ranges = || items.iter().map(|item| item.range);
    let mut covered = None;
    for range in ranges().filter(|range| range.end > stream.start) {
        if covered.map_or(range.first > stream.start, |covered| range.first != covered) {
            return Err(format!("{stream:?} has a gap or an overlap before {range:?}"));
        }
        covered = Some(range.end);
    }
    if covered != Some(stream.end).filter(|&end| end > stream.start) {
        return Err(format!("the ranges of {stream:?} end at {covered:?}"));
    }
    let totals =
        ranges().fold((0, 0), |(records, bytes), range| (records + range.records, bytes + range.bytes));
    match totals == (stream.records, stream.bytes) {
        true => Ok(()),
        false => Err(format!("the ranges of {stream:?} have {} records and {} bytes", totals.0, totals.1)),
    }
}

/// No manifest belongs to a deleted stream, or contains a range below its stream's start.
pub(crate) fn check_manifests_are_needed(image: &Image) -> Result<(), String> {
    for manifest in image.all_manifests() {
        match image.stream(manifest.stream) {
            None => return Err(format!("{manifest:?} outlives its stream")),
            Some(stream) if manifest.summary.head.end <= stream.start => {
                return Err(format!("{manifest:?} keeps a range below the start {}", stream.start));
            }
            Some(_) => {}
        }
    }
    Ok(())
}
