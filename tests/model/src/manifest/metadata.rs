//! The state machine: how each command changes the image.

use super::state::{Cluster, Extent, Merged, ObjectId, Proposal, Range, Status, Summary};
use super::{Bug, ManifestModel};

/// The totals of consecutive ranges, unless there are none.
pub(super) fn summarize(model: &ManifestModel, ranges: &[Range]) -> Option<Summary> {
    let digest = ranges.iter().fold(0, |sum: u64, range| sum.wrapping_add(hash(model, *range)));
    Some(Summary { first: ranges.first()?.first, end: ranges.last()?.end, digest })
}

/// The finalizer of SplitMix64. With a weaker hash, the changes of two ranges could cancel out in the sum.
fn hash(model: &ManifestModel, range: Range) -> u64 {
    let object = if model.has(Bug::DigestOmitsObject) { 0 } else { range.object };
    let word = u64::from(u32::from_be_bytes([1, range.first, range.end, object]));
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

pub(super) fn apply(model: &ManifestModel, state: &mut Cluster, proposal: &Proposal) {
    match proposal {
        Proposal::Upload(object, offsets) => {
            let continues = |(stream, offset): (usize, &Option<u8>)| {
                state.streams[stream].deleted || offset.is_none_or(|it| it == state.streams[stream].end)
            };
            if offsets.iter().enumerate().all(continues) {
                commit(model, state, *object, offsets, |state, stream, &at| {
                    append(state, stream, at, *object);
                });
            }
        }
        Proposal::Merge(object, parts) => {
            commit(model, state, *object, parts, |state, stream, part| {
                merge(model, state, stream, part, *object);
            });
        }
        Proposal::Seal(object, parts) => {
            commit(model, state, *object, parts, |state, stream, &part| {
                seal(model, state, stream, part, *object);
            });
        }
        Proposal::Unseal { stream, before, ranges, after } => {
            unseal(model, state, *stream, [*before, *after], ranges);
        }
    }
}

/// Commits a prepared object, and applies the part of the command for each stream that still exists.
fn commit<Part>(
    model: &ManifestModel,
    state: &mut Cluster,
    object: ObjectId,
    parts: &[Option<Part>],
    apply_part: impl Fn(&mut Cluster, usize, &Part),
) {
    match state.object(object).status {
        Status::Prepared => {}
        Status::Expired | Status::Removed if model.has(Bug::CommitsExpired) => {}
        _ => return,
    }
    *state.status_mut(object) = Status::Committed(0);
    for (stream, part) in parts.iter().enumerate() {
        if let Some(part) = part.as_ref().filter(|_| !state.streams[stream].deleted) {
            apply_part(state, stream, part);
        }
    }
    if state.object(object).status == Status::Committed(0) && !model.has(Bug::KeepsUselessObject) {
        *state.status_mut(object) = Status::Marked;
    }
}

fn append(state: &mut Cluster, stream: usize, offset: u8, object: ObjectId) {
    state.streams[stream].end = offset + 1;
    state.versions[stream][usize::from(offset)] = Some(0);
    add(state, stream, Extent::Listed(Range { first: offset, end: offset + 1, object }));
}

fn merge(model: &ManifestModel, state: &mut Cluster, stream: usize, merged: &Merged, object: ObjectId) {
    let Merged { first, end, ref read, compacts } = *merged;
    let old: Vec<_> = state.streams[stream].within(first, end).filter(|it| !it.is_sealed()).collect();
    let as_read = old.iter().map(|extent| extent.object()).eq(read.iter().copied());
    if !spans(&old, first, end) || !(as_read || model.has(Bug::MergesUncompared)) {
        return;
    }
    for extent in old {
        remove(state, stream, extent);
        release(state, extent.object());
    }
    add(state, stream, Extent::Listed(Range { first, end, object }));
    if compacts {
        for offset in first..end {
            state.versions[stream][usize::from(offset)] = state.record(stream, offset, object);
        }
    }
}

fn seal(model: &ManifestModel, state: &mut Cluster, stream: usize, summary: Summary, object: ObjectId) {
    let old: Vec<_> = state.streams[stream].within(summary.first, summary.end).collect();
    let digests = old.iter().map(|extent| match *extent {
        Extent::Listed(range) => hash(model, range),
        Extent::Sealed(summary, _) => summary.digest,
    });
    let as_read = digests.fold(0, u64::wrapping_add) == summary.digest;
    if !spans(&old, summary.first, summary.end) || !(as_read || model.has(Bug::SealsWithoutDigest)) {
        return;
    }
    for extent in old {
        remove(state, stream, extent);
        // A sealed range keeps its reference to its data object.
        let releases = match extent {
            Extent::Listed(_) => model.has(Bug::SealReleasesRanges),
            Extent::Sealed(..) => !model.has(Bug::SealKeepsOldManifests),
        };
        if releases {
            release(state, extent.object());
        }
    }
    add(state, stream, Extent::Sealed(summary, object));
}

fn unseal(
    model: &ManifestModel,
    state: &mut Cluster,
    stream: usize,
    windows: [Option<Summary>; 2],
    ranges: &[Range],
) {
    let Some(middle) = summarize(model, ranges) else { return };
    let (first, end) = (windows[0].unwrap_or(middle).first, windows[1].unwrap_or(middle).end);
    let digest = windows.iter().flatten().fold(middle.digest, |sum, part| sum.wrapping_add(part.digest));
    let matches = |extent: &Extent| match *extent {
        Extent::Listed(_) => false,
        Extent::Sealed(summary, _) => {
            (summary.first, summary.end) == (first, end)
                && (summary.digest == digest || model.has(Bug::UnsealsWithoutDigest))
        }
    };
    let found = state.streams[stream].extents.iter().copied().find(matches);
    if found.is_none() && !model.has(Bug::UnsealReleasesTwice) {
        return;
    }
    if let Some(manifest) = found {
        remove(state, stream, manifest);
        // The windows take their location from the image: the ranges may have been sealed again in another object.
        for (index, &window) in windows.iter().flatten().enumerate() {
            state.streams[stream].insert(Extent::Sealed(window, manifest.object()));
            if index == 0 || !model.has(Bug::CountsWindowsOnce) {
                retain(state, manifest.object());
            }
        }
        release(state, manifest.object());
    }
    for &range in ranges {
        if !state.streams[stream].needs(range.end) && !model.has(Bug::UnsealListsDeleted) {
            release(state, range.object);
        } else if found.is_some() {
            state.streams[stream].insert(Extent::Listed(range));
        }
    }
}

pub(super) fn trim(model: &ManifestModel, state: &mut Cluster, stream: usize, start: u8) {
    state.streams[stream].start = start;
    release_unneeded(state, stream, model.has(Bug::TrimDropsManifest));
}

pub(super) fn delete(model: &ManifestModel, state: &mut Cluster, stream: usize) {
    state.streams[stream].deleted = true;
    release_unneeded(state, stream, model.has(Bug::DeletionDropsManifests));
}

/// Releases the listed ranges without a live offset. Manifests stay until a broker unseals them.
fn release_unneeded(state: &mut Cluster, stream: usize, drops_manifests: bool) {
    for extent in state.streams[stream].extents.clone() {
        if !state.streams[stream].needs(extent.end()) && (drops_manifests || !extent.is_sealed()) {
            remove(state, stream, extent);
            release(state, extent.object());
        }
    }
}

fn spans(extents: &[Extent], first: u8, end: u8) -> bool {
    extents.first().is_some_and(|it| it.first() == first) && extents.last().is_some_and(|it| it.end() == end)
}

fn add(state: &mut Cluster, stream: usize, extent: Extent) {
    state.streams[stream].insert(extent);
    retain(state, extent.object());
}

fn remove(state: &mut Cluster, stream: usize, extent: Extent) {
    state.streams[stream].extents.retain(|other| *other != extent);
}

fn retain(state: &mut Cluster, object: ObjectId) {
    if let Status::Committed(references) = state.status_mut(object) {
        *references += 1;
    }
}

fn release(state: &mut Cluster, object: ObjectId) {
    let status = state.status_mut(object);
    *status = match *status {
        Status::Committed(0 | 1) => Status::Marked,
        Status::Committed(references) => Status::Committed(references - 1),
        other => other,
    };
}
