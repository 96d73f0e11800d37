//! How an offset is resolved, and a reader whose image may be old.

use super::state::{Cluster, Extent, Range, Reader, Stream};
use super::{Bug, ManifestModel};

/// The version of the record that `image` leads to, unless an entry, a manifest or a data object is missing.
pub(super) fn resolve(
    model: &ManifestModel,
    state: &Cluster,
    stream: usize,
    image: &Stream,
    offset: u8,
) -> Option<u8> {
    let contains = |range: &&Range| (range.first..range.end).contains(&offset);
    let object = image.extents.iter().find_map(|&extent| {
        let in_window = (extent.first()..extent.end()).contains(&offset);
        match extent {
            Extent::Listed(range) => in_window.then_some(range.object),
            Extent::Sealed(_, object) if in_window || model.has(Bug::ReadsBeyondWindow) => {
                Some(state.manifest(stream, object)?.iter().find(contains)?.object)
            }
            Extent::Sealed(..) => None,
        }
    })?;
    state.record(stream, offset, object)
}

pub(super) fn read(model: &ManifestModel, state: &Cluster, offset: u8) -> Option<Reader> {
    let Reader::Holding(image, versions) = &state.reader else { return None };
    let found = resolve(model, state, 0, image, offset);
    let retried = found.is_none() && !model.has(Bug::ReaderDoesNotRetry);
    let found = if retried { resolve(model, state, 0, &state.streams[0], offset) } else { found };
    let correct = match found {
        Some(_) => found >= versions[usize::from(offset)],
        None => !state.streams[0].live_offsets().contains(&offset),
    };
    Some(if correct { Reader::Served { retried } } else { Reader::Failed })
}
