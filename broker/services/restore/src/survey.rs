//! Looks up the objects of some topics in a restore point.

use std::collections::BTreeSet;

use aquifer_image::{CommittedRange, Extent, Partition, StreamKind, Topic};
use aquifer_tier::RangeLocation;
use aquifer_types::restores::RestoreGap;
use aquifer_types::{ObjectId, StreamId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::Restorer;
use crate::error::{RestoreError, Result};
use crate::original::Original;

const MANIFESTS_IN_FLIGHT: usize = 8;
const PARTITIONS_IN_FLIGHT: usize = 8;
/// A report lists at most this many gaps.
const MAX_GAPS: usize = 1_000;

/// The result of a lookup.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) checked_objects: usize,
    /// The objects that the store lacks, and that the restore needs.
    pub(crate) missing: BTreeSet<ObjectId>,
    pub(crate) gaps: Vec<RestoreGap>,
}

/// Looks up the objects of the topics and of the transaction log, and notes the missing ones in `original`.
pub(crate) async fn look_up(
    restorer: &Restorer,
    original: &mut Original,
    topics: &[Topic],
) -> Result<Survey> {
    loop {
        match try_look_up(restorer, original, topics).await {
            // A damaged manifest or checkpoint counts as missing.
            Err(RestoreError::Lost { object, .. }) if !original.lost.contains(&object) => {
                original.lost.insert(object);
            }
            result => return result,
        }
    }
}

async fn try_look_up(restorer: &Restorer, original: &mut Original, topics: &[Topic]) -> Result<Survey> {
    let partitions = topics.iter().flat_map(|topic| original.image.partitions_of(topic.id));
    let partitions: Vec<_> = partitions.map(|(_, partition)| *partition).collect();
    let streams: Vec<_> = partitions.iter().flat_map(|partition| [partition.data, partition.meta]).collect();
    let mut survey = look_up_streams(restorer, original, &streams).await?;

    let log: Vec<_> = original.transaction_log().collect();
    let of_log = look_up_streams(restorer, original, &log).await?;
    survey.checked_objects += of_log.checked_objects;
    // The log shares uploads with all topics, so an erasure often deletes some of it. Only open transactions depend on it.
    if !of_log.missing.is_empty() && has_open_transactions(original, partitions).await? {
        survey.missing.extend(of_log.missing);
    }
    Ok(survey)
}

async fn look_up_streams(
    restorer: &Restorer,
    original: &mut Original,
    streams: &[StreamId],
) -> Result<Survey> {
    let image = &original.image;
    let extents = streams.iter().flat_map(|id| image.extents(*id, original.stream(*id).start));
    let extents: Vec<_> = extents.collect();
    let manifest_object = |extent: &Extent| match extent {
        Extent::Sealed(manifest) => Some(manifest.block.object),
        Extent::Listed(_) => None,
    };
    let manifests: BTreeSet<_> = extents.iter().filter_map(manifest_object).collect();
    note_missing(restorer, original, &manifests).await?;
    let ranges = ranges_of(original, extents).await?;
    let mut objects: BTreeSet<_> = ranges.iter().map(|range| range.object).collect();
    note_missing(restorer, original, &objects).await?;
    objects.extend(manifests);
    let missing = objects.intersection(&original.lost).copied().collect();
    Ok(Survey { checked_objects: objects.len(), missing, gaps: gaps(original, &ranges) })
}

async fn note_missing(
    restorer: &Restorer,
    original: &mut Original,
    objects: &BTreeSet<ObjectId>,
) -> Result<()> {
    let places = objects.iter().filter_map(|object| RangeLocation::of_object(&original.image, *object));
    let sized: Vec<_> = places.map(|place| (place.object, place.object_bytes)).collect();
    let missing = restorer.0.recovery.missing_objects(&sized).await;
    original.lost.extend(missing.map_err(|error| RestoreError::Transient(error.to_string()))?);
    Ok(())
}

async fn ranges_of(original: &Original, extents: Vec<Extent>) -> Result<Vec<CommittedRange>> {
    let expand = |extent: Extent| async move {
        let stream = match extent {
            Extent::Listed(range) => range.stream,
            Extent::Sealed(manifest) => manifest.stream,
        };
        let parts = original.parts(extent, original.stream(stream).start).await?;
        Ok::<Vec<_>, RestoreError>(parts.into_iter().map(|part| part.range).collect())
    };
    stream::iter(extents).map(expand).buffered(MANIFESTS_IN_FLIGHT).try_concat().await
}

/// The records in lost objects. A lost checkpoint is rebuilt from the records, so it is no gap.
fn gaps(original: &Original, ranges: &[CommittedRange]) -> Vec<RestoreGap> {
    let is_lost = |range: &&CommittedRange| {
        original.lost.contains(&range.object) && original.stream(range.stream).kind == StreamKind::Data
    };
    let lost: Vec<_> = ranges.iter().filter(is_lost).collect();
    let runs = lost.chunk_by(|range, next| range.stream == next.stream && range.end == next.first);
    let gap = |run: &[&CommittedRange]| {
        let stream = original.stream(run[0].stream);
        RestoreGap {
            topic: original.image.topic_of(stream).name.to_string(),
            partition: stream.partition,
            first_offset: run[0].first.max(stream.start),
            last_offset: run[run.len() - 1].end - 1,
        }
    };
    runs.take(MAX_GAPS).map(gap).collect()
}

async fn has_open_transactions(original: &Original, partitions: Vec<Partition>) -> Result<bool> {
    let logs = stream::iter(partitions).map(|partition| original.open_log(partition));
    logs.buffered(PARTITIONS_IN_FLIGHT).try_any(|(log, _)| async move { log.has_open_transactions() }).await
}
