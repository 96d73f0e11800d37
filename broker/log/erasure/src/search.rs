//! Finds the stale ranges of topics that have just got a deadline. The image has not recorded them, so each object's index is read once.

use std::collections::BTreeSet;
use std::sync::Arc;

use aquifer_format::StreamKind;
use aquifer_image::{EraseStep, Image, ObjectState};
use aquifer_tier::manifest::locate;
use aquifer_tier::{RangeLocation, ReadError};
use aquifer_types::{ObjectId, StreamId, TopicId};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::{Eraser, ITEMS_PER_STEP, Result};

const OBJECTS_PER_STEP: usize = 256;
const READS_IN_FLIGHT: usize = 16;

pub(crate) async fn search(eraser: &Eraser, mut image: Arc<Image>) -> Result {
    while eraser.coordinates(&image) {
        let unsearched = || image.pending_erasures().filter(|(_, erasure)| !erasure.unsearched.is_empty());
        let Some(first) = unsearched().map(|(_, erasure)| erasure.unsearched.start).min() else { break };
        let objects: Vec<_> =
            image.objects_from(first).map(|(id, _)| id).take(OBJECTS_PER_STEP + 1).collect();
        let end = objects.get(OBJECTS_PER_STEP).copied().unwrap_or(image.next_object());
        let topics: BTreeSet<_> = unsearched()
            .filter(|(_, erasure)| erasure.unsearched.start < end)
            .map(|(topic, _)| topic)
            .collect();
        let reads = objects
            .into_iter()
            .take(OBJECTS_PER_STEP)
            .map(|object| stale_in(eraser, &image, object, &topics));
        let reads: Vec<_> = reads.map(Box::pin).collect();
        let stale: Vec<_> = stream::iter(reads).buffered(READS_IN_FLIGHT).try_concat().await?;
        // The findings come first, so that the search is not complete without them.
        for findings in stale.chunks(ITEMS_PER_STEP) {
            eraser
                .propose(EraseStep::Searched { topics: Vec::new(), first, end, stale: findings.to_vec() })
                .await?;
        }
        for topics in Vec::from_iter(topics).chunks(ITEMS_PER_STEP) {
            eraser
                .propose(EraseStep::Searched { topics: topics.to_vec(), first, end, stale: Vec::new() })
                .await?;
        }
        image = eraser.context().metadata.image();
    }
    Ok(())
}

/// The topics that have a stale range in an object.
async fn stale_in(
    eraser: &Eraser,
    image: &Image,
    object: ObjectId,
    topics: &BTreeSet<TopicId>,
) -> std::result::Result<Vec<(ObjectId, TopicId)>, ReadError> {
    let cold = &eraser.tier().cold;
    let all_topics = || topics.iter().map(|topic| (object, *topic)).collect();
    let (place, live_ranges) = match (image.object(object), RangeLocation::of_object(image, object)) {
        (Some(ObjectState::Committed { live_ranges, .. }), Some(place)) => (place, *live_ranges),
        // A kept point loses the object only if it really has records of these topics.
        (Some(ObjectState::Marked { .. }), Some(place)) if image.is_held(object) => (place, 0),
        (Some(ObjectState::Marked { .. }), _) => return Ok(all_topics()),
        // The commit of a prepared object records its stale ranges.
        _ => return Ok(Vec::new()),
    };
    let index = match cold.read_checked_index(&place).await {
        Err(error) if error.is_missing() => return Ok(Vec::new()),
        Err(ReadError::Damaged(_)) => return Ok(all_topics()),
        index => index?,
    };
    let records: Vec<_> = index.entries.iter().filter(|block| block.kind == StreamKind::Data).collect();
    let ranges: Vec<_> =
        records.chunk_by(|block, next| block.stream == next.stream).map(|blocks| blocks[0]).collect();
    let has_only_records = records.len() == index.entries.len();
    if has_only_records && ranges.len() as u64 == live_ranges {
        return Ok(Vec::new());
    }
    let mut stale = BTreeSet::new();
    for block in ranges {
        let stream = StreamId(block.stream);
        let Some(topic) = image.erasure_topic_of(stream).filter(|topic| topics.contains(topic)) else {
            continue;
        };
        if locate(cold, image, stream, block.first, 1)
            .await?
            .first()
            .is_none_or(|(live, _)| live.object != object)
        {
            stale.insert((object, topic));
        }
    }
    Ok(Vec::from_iter(stale))
}
