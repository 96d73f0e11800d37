//! The invariants, and states that must be reachable.

use stateright::Property;

use super::state::{Cluster, Extent, Reader, Status};
use super::{ManifestModel, STREAMS, broker, reader};

pub(super) fn properties() -> Vec<Property<ManifestModel>> {
    invariants().into_iter().chain(reached()).collect()
}

fn invariants() -> Vec<Property<ManifestModel>> {
    vec![
        Property::always("A: every live offset resolves to a stored record", |model, state| {
            live_records(model, state).all(|(found, _)| found.is_some())
        }),
        Property::always("B: a record that compaction has replaced never returns", |model, state| {
            live_records(model, state).all(|(found, newest)| found.is_none() || found == newest)
        }),
        Property::always("X: the reference count of every object is exact", |_, state: &Cluster| {
            references(state, |_, _| true).is_some_and(|counts| {
                state.objects.iter().zip(counts).all(|(object, count)| match object.status {
                    Status::Committed(counted) => counted == count,
                    _ => count == 0,
                })
            })
        }),
        Property::always("G: at rest, the store has only objects that live offsets need", |model, state| {
            !is_at_rest(model, state)
                || references(state, |stream, end| state.streams[stream].needs(end)).is_some_and(|counts| {
                    state
                        .objects
                        .iter()
                        .zip(counts)
                        .all(|(object, count)| object.content.is_none() || count > 0)
                })
        }),
        Property::always("W: a reader with an old image reads every live record", |_, state: &Cluster| {
            state.reader != Reader::Failed
        }),
    ]
}

fn reached() -> Vec<Property<ManifestModel>> {
    vec![
        Property::sometimes(
            "two streams share a manifest object",
            |model: &ManifestModel, state: &Cluster| {
                let is_shared =
                    |window: Extent| windows(state, 1).any(|other| other.object() == window.object());
                model.offsets[1] == 0 || windows(state, 0).any(is_shared)
            },
        ),
        Property::sometimes(
            "a range is compacted between two windows",
            |model: &ManifestModel, state: &Cluster| {
                let between = matches!(state.streams[0].extents[..],
                [Extent::Sealed(_, left), Extent::Listed(_), Extent::Sealed(_, right)] if left == right);
                model.offsets[0] < 3
                    || model.limits.compactions == 0
                    || between && state.versions[0][1] > Some(0)
            },
        ),
        Property::sometimes("a manifest outlives its stream", |model: &ManifestModel, state: &Cluster| {
            model.limits.deletions == 0 || state.streams[0].deleted && windows(state, 0).next().is_some()
        }),
        Property::sometimes("a manifest lies below the start", |model: &ManifestModel, state: &Cluster| {
            model.limits.trims == 0 || windows(state, 0).any(|window| window.end() <= state.streams[0].start)
        }),
        Property::sometimes("a reader retries", |model: &ManifestModel, state: &Cluster| {
            !model.reader || state.reader == Reader::Served { retried: true }
        }),
    ]
}

fn windows(state: &Cluster, stream: usize) -> impl Iterator<Item = Extent> {
    state.streams[stream].extents.iter().copied().filter(|extent| extent.is_sealed())
}

/// For each live offset, the version that the newest image leads to, and the version that it should lead to.
fn live_records(model: &ManifestModel, state: &Cluster) -> impl Iterator<Item = (Option<u8>, Option<u8>)> {
    state.streams.iter().enumerate().flat_map(move |(stream, image)| {
        image.live_offsets().map(move |offset| {
            (
                reader::resolve(model, state, stream, image, offset),
                state.versions[stream][usize::from(offset)],
            )
        })
    })
}

/// Counts the references to each object from the ranges and windows whose stream and end `counts` selects.
/// There is no result if a manifest is missing from the store.
fn references(state: &Cluster, counts: impl Fn(usize, u8) -> bool) -> Option<Vec<u8>> {
    let mut references = vec![0; state.objects.len()];
    for stream in 0..STREAMS {
        for &extent in &state.streams[stream].extents {
            references[usize::from(extent.object())] += u8::from(counts(stream, extent.end()));
            if extent.is_sealed() {
                for range in state.ranges(stream, extent)? {
                    references[usize::from(range.object)] += u8::from(counts(stream, range.end));
                }
            }
        }
    }
    Some(references)
}

/// Whether no object is waiting to expire or to be deleted, and no broker is obliged to unseal anything.
fn is_at_rest(model: &ManifestModel, state: &Cluster) -> bool {
    state.objects.iter().all(|object| matches!(object.status, Status::Committed(_) | Status::Removed))
        && !broker::must_unseal(model, state)
}
