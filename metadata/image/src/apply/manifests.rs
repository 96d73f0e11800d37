//! Sealing and unsealing of ranges.
//!
//! Both commands describe the same ranges in another way, so the summaries before and after must be equal. That comparison is the only
//! protection that they need against stale, repeated and concurrent proposals.

use aquifer_types::{ObjectId, StreamId};

use super::objects::{self, CommitStatus};
use super::{check_count, check_epoch, kept};
use crate::command::{ManifestSplit, NewManifest, Outcome, SealRanges, UnsealRanges};
use crate::entities::{Commit, CommittedRange, ObjectState, Share, Shares};
use crate::image::Image;
use crate::limits::{MAX_RANGES_PER_MANIFEST, MAX_RANGES_PER_OBJECT, MAX_UNSEALED_RANGES};
use crate::manifests::{Extent, Manifest, ManifestBlock, Summary};
use crate::rejection::Rejection;

/// A manifest counts as a live range of its object, without bytes.
const REFERENCE: Share = Share { ranges: 1, bytes: 0 };

pub(super) fn seal(image: &mut Image, command: &SealRanges) -> Result<Outcome, Rejection> {
    let SealRanges { node, broker_epoch, object, size_bytes, now_ms, ref manifests } = *command;
    check_epoch(image, node, broker_epoch)?;
    let words = manifests.iter().flat_map(|new| [new.position, new.size, new.summary.digest]);
    let fingerprint = objects::fingerprint(size_bytes, words);
    let standing = objects::standing(image, object, (node, broker_epoch), fingerprint)?;
    let CommitStatus::New(new) = standing else { return Ok(Outcome::Done) };
    check_manifests(command)?;

    let commit =
        Commit { at_ms: now_ms, size_bytes, fingerprint, index_bytes: 0, is_upload: false, is_final: false };
    // This reference keeps the object committed while one of its manifests replaces another.
    objects::enter(image, object, new.deadline_ms, commit, REFERENCE);
    for manifest in manifests {
        replace(image, object, *manifest, now_ms);
    }
    drop_reference(image, object, now_ms);
    Ok(Outcome::Done)
}

fn check_manifests(command: &SealRanges) -> Result<(), Rejection> {
    check_count("manifests in an object", command.manifests.len(), 0, MAX_RANGES_PER_OBJECT)?;
    for &NewManifest { stream, position, size, summary } in &command.manifests {
        let ranges = usize::try_from(summary.ranges).unwrap_or(usize::MAX);
        check_count("ranges in a manifest", ranges, 1, MAX_RANGES_PER_MANIFEST)?;
        if position.saturating_add(size) > command.size_bytes {
            let reason = format!("the manifest ends beyond the object's {} bytes", command.size_bytes);
            return Err(Rejection::InvalidRange { object: command.object, stream, reason });
        }
    }
    Ok(())
}

/// Replaces the extents that a new manifest describes, unless they have changed since the proposer read them.
fn replace(image: &mut Image, object: ObjectId, new: NewManifest, now_ms: i64) {
    let NewManifest { stream, position, size, summary } = new;
    let Summary { first, end, .. } = summary;
    let old = image.extents(stream, first).take_while(|extent| extent.first() < end);
    let old: Vec<_> = old.take(MAX_RANGES_PER_MANIFEST).collect();
    let is_unchanged = Summary::join(old.iter().map(|extent| extent.summary(image))) == Some(summary);
    // The recovery of a lost spool finds the ranges of an object in the image.
    let is_spooled =
        |extent: &Extent| matches!(extent, Extent::Listed(range) if image.parked(range.object).is_some());
    if !is_unchanged || image.stream(stream).is_none() || old.iter().any(is_spooled) {
        return;
    }
    let mut entry = image.streams.get_mut(stream).expect("the stream was looked up");
    entry.stream().ranges -= old.iter().filter(|extent| matches!(extent, Extent::Listed(_))).count() as u64;
    entry.replace(first..end, &[]);
    for extent in old {
        match extent {
            Extent::Listed(range) => {
                let (_, sealed) = counts(image, range.object);
                (sealed.ranges, sealed.bytes) = (sealed.ranges + 1, sealed.bytes + range.bytes);
            }
            Extent::Sealed(manifest) => remove(image, &manifest, now_ms),
        }
    }
    insert(image, Manifest { stream, block: ManifestBlock { object, position, size, first, end }, summary });
    note_releasable(image, stream);
}

pub(super) fn unseal(image: &mut Image, command: &UnsealRanges) -> Result<Outcome, Rejection> {
    check_epoch(image, command.node, command.broker_epoch)?;
    let ranges = command.splits.iter().map(|split| split.ranges.len().max(1)).sum();
    check_count("ranges to unseal", ranges, 0, MAX_UNSEALED_RANGES)?;
    let mut released = Shares::default();
    for split in &command.splits {
        let Some(manifest) = manifest_to_split(image, split) else { continue };
        // The remainders are inserted before the old entry's reference is dropped, so that the manifest's object stays committed.
        image.manifests.remove(&(manifest.stream, manifest.summary.first));
        for summary in split.before.into_iter().chain(split.after) {
            insert(image, Manifest { summary, ..manifest });
        }
        release_block(image, &manifest, command.now_ms);
        list_or_release(image, manifest.stream, &split.ranges, &mut released);
        note_releasable(image, manifest.stream);
    }
    objects::release_all(image, released, command.now_ms);
    Ok(Outcome::Done)
}

/// The manifest that consists of exactly the parts of a split.
fn manifest_to_split(image: &Image, split: &ManifestSplit) -> Option<Manifest> {
    let CommittedRange { stream, first, .. } = *split.ranges.first()?;
    let manifest = image.manifest_at(stream, first)?;
    let parts = split.before.into_iter().chain(split.ranges.iter().map(Summary::of)).chain(split.after);
    let is_valid = |part: Summary| part.first < part.end && part.ranges > 0;
    if !parts.clone().all(is_valid) || Summary::join(parts) != Some(manifest.summary) {
        return None;
    }
    // The remainders are the proposer's claim. A wrong claim must not make the counts of an object negative.
    let mut unsealed = Shares::default();
    split.ranges.iter().for_each(|range| unsealed.add(range));
    let is_counted = |(object, share): (&ObjectId, &Share)| {
        matches!(image.object(*object), Some(ObjectState::Committed { sealed, .. })
            if sealed.ranges >= share.ranges && sealed.bytes >= share.bytes)
    };
    (split.ranges.iter().all(|range| range.stream == stream) && unsealed.by_object().iter().all(is_counted))
        .then_some(manifest)
}

/// Lists adjacent unsealed ranges in the image, except those that their stream no longer needs.
fn list_or_release(image: &mut Image, id: StreamId, ranges: &[CommittedRange], released: &mut Shares) {
    for range in ranges {
        let (_, sealed) = counts(image, range.object);
        (sealed.ranges, sealed.bytes) = (sealed.ranges - 1, sealed.bytes - range.bytes);
    }
    let start = image.stream(id).map_or(u64::MAX, |stream| stream.start);
    let (unneeded, needed) = ranges.split_at(ranges.partition_point(|range| range.end <= start));
    unneeded.iter().for_each(|range| released.add(range));
    let Some(mut entry) = image.streams.get_mut(id) else { return };
    let stream = entry.stream();
    stream.ranges += needed.len() as u64;
    for range in unneeded {
        (stream.records, stream.bytes) = (stream.records - range.records, stream.bytes - range.bytes);
    }
    if let Some((first, last)) = needed.first().zip(needed.last()) {
        entry.replace(first.first..last.end, needed);
    }
}

/// Updates the index of streams with sealed ranges to release.
pub(super) fn note_releasable(image: &mut Image, stream: StreamId) {
    match (image.is_releasable(stream), image.releasable.contains(&stream)) {
        (true, false) => drop(image.releasable.insert(stream)),
        (false, true) => drop(image.releasable.remove(&stream)),
        _ => {}
    }
}

fn insert(image: &mut Image, manifest: Manifest) {
    *counts(image, manifest.block.object).0 += 1;
    image.manifests.insert((manifest.stream, manifest.summary.first), manifest);
}

fn remove(image: &mut Image, manifest: &Manifest, now_ms: i64) {
    image.manifests.remove(&(manifest.stream, manifest.summary.first));
    release_block(image, manifest, now_ms);
}

fn release_block(image: &mut Image, manifest: &Manifest, now_ms: i64) {
    kept::note_released(image, &[(manifest.stream, manifest.block.object)]);
    drop_reference(image, manifest.block.object, now_ms);
}

fn drop_reference(image: &mut Image, object: ObjectId, now_ms: i64) {
    objects::release(image, object, REFERENCE, now_ms);
}

/// The number of live ranges of a referenced object, and the share of them that is sealed.
fn counts(image: &mut Image, object: ObjectId) -> (&mut u64, &mut Share) {
    match image.objects.get_mut(&object) {
        Some(ObjectState::Committed { live_ranges, sealed, .. }) => (live_ranges, sealed),
        _ => unreachable!("a referenced object is committed"),
    }
}
