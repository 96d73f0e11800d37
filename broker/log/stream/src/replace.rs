//! Puts a new object in the place of parked ones, by the command of a merge.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_image::{CommittedRange, Image, KeptRecords, MergeRanges, MergedRange, objects_read};
use aquifer_types::{ObjectId, StreamId};

use crate::Batch;
use crate::cold::{RangeLocation, read_whole};
use crate::format::{StreamKind, WrittenRange};
use crate::merge::Run;
use crate::outage::put_or_park;
use crate::shared::Shared;
use crate::upload::{Draft, STREAMS_PER_OBJECT, WrittenObject, prepare_object};

/// Of each stream the first adjacent ranges in these objects; of as many streams as an object takes, in the order of their ids.
pub(crate) fn first_runs(image: &Image, objects: &BTreeSet<ObjectId>) -> Vec<Run> {
    let is_in = |range: &CommittedRange| objects.contains(&range.object);
    let run = |stream| image.ranges(stream, 0).skip_while(|range| !is_in(range)).take_while(is_in).collect();
    let runs = image.streams().filter(|_| !objects.is_empty()).map(|stream| run(stream.id));
    runs.filter(|run: &Run| !run.is_empty()).take(STREAMS_PER_OBJECT).collect()
}

/// Writes an object of these batches, which have all offsets of the runs, and commits it in their place.
pub(crate) async fn replace(
    shared: &Shared,
    image: &Image,
    runs: &[Run],
    batches: Vec<(StreamId, Batch)>,
) -> Result<(), String> {
    let draft = draft(shared, image, batches).await?;
    let written = put_or_park(shared, &draft).await.map_err(|error| error.to_string())?;
    commit(shared, runs, draft.target.object(), &written).await
}

/// Prepares an object of these batches, which are in offset order within each stream.
pub(crate) async fn draft<'a>(
    shared: &'a Shared,
    image: &Image,
    batches: Vec<(StreamId, Batch)>,
) -> Result<Draft<'a>, String> {
    let kind = |stream| match image.stream(stream).map(|stream| stream.kind) {
        Some(aquifer_image::StreamKind::Meta) => StreamKind::Meta,
        _ => StreamKind::Data,
    };
    let mut batches: Vec<_> =
        batches.into_iter().map(|(stream, batch)| (kind(stream), stream.get(), batch)).collect();
    batches.sort_by_key(|(kind, stream, _)| (*kind, *stream));
    let object = prepare_object(shared).await.map_err(|error| error.to_string())?;
    Ok(Draft::new(shared, object, batches))
}

/// Commits an object in the place of the runs, which are ordered by stream. A run that has changed meanwhile stays as it is.
pub(crate) async fn commit(
    shared: &Shared,
    runs: &[Run],
    object: ObjectId,
    written: &WrittenObject,
) -> Result<(), String> {
    let merged = |range: &WrittenRange| {
        let &WrittenRange { stream, first, end, records, bytes, max_timestamp_ms, .. } = range;
        let run = &runs[runs.partition_point(|run| run[0].stream.get() < stream)];
        let read = objects_read(run.iter().map(|range| range.object));
        let kept = Some(KeptRecords { records, bytes, max_timestamp_ms });
        MergedRange { stream: StreamId(stream), first, end, read, kept }
    };
    let merge = MergeRanges {
        node: shared.node,
        broker_epoch: shared.broker_epoch,
        object,
        size_bytes: written.object_bytes,
        now_ms: shared.clock.wall_ms(),
        ranges: written.ranges.iter().map(merged).collect(),
        index_bytes: written.index_bytes(&shared.metadata.image()),
    };
    let merged = shared.metadata.propose_until_known(merge, "the replacement of spooled objects").await;
    merged.map(drop).map_err(|rejection| rejection.to_string())
}

/// Writes a parked object's records again, under another id. Its own is taken in the store if the metadata were restored from a backup.
pub(crate) async fn renumber(shared: &Arc<Shared>, object: ObjectId) -> Result<(), String> {
    let image = shared.metadata.image();
    let runs = first_runs(&image, &BTreeSet::from([object]));
    let places: Vec<_> =
        runs.iter().flatten().filter_map(|range| RangeLocation::of(&image, *range)).collect();
    if places.is_empty() {
        return Ok(());
    }
    let batches = read_whole(shared, &places).await.map_err(|error| error.to_string())?;
    replace(shared, &image, &runs, batches).await
}
