//! Selects the *state* among ranges: the checkpoints and records that a leader reads to open a partition or a coordinator.

use std::collections::BTreeSet;

use aquifer_format::Replayed;
use aquifer_image::{CommittedRange, INTERNAL_TOPICS, Image, Stream, StreamKind};
use aquifer_types::StreamId;

/// Whether excerpts contain the blocks of a stream, because it holds checkpoints or belongs to an internal topic.
pub fn is_state(image: &Image, stream: &Stream) -> bool {
    let is_internal =
        || image.topic(stream.topic).is_some_and(|topic| INTERNAL_TOPICS.contains(&&*topic.name));
    !stream.deleted && (stream.kind == StreamKind::Meta || is_internal())
}

/// The offset from which the ranges of a stream need an excerpt.
pub fn state_from(image: &Image, stream: &Stream) -> Option<u64> {
    if is_state(image, stream) { Some(0) } else { replayed_from(stream) }
}

/// The offset from which the stream's next leader replays batches. A deleted topic has no next leader.
pub fn replayed_from(stream: &Stream) -> Option<u64> {
    stream.replay_from.filter(|_| !stream.deleted)
}

/// Whether the stream's next leader replays batches of this range.
pub fn is_replayed(image: &Image, range: &CommittedRange) -> bool {
    image.stream(range.stream).and_then(replayed_from).is_some_and(|from| from < range.end)
}

/// The committed batches of these streams that no checkpoint covers. Later images can only cover more of them.
pub(crate) fn uncovered(image: &Image, streams: impl Iterator<Item = u64>) -> Replayed {
    streams.filter_map(|id| Some((id, image.stream(StreamId(id))?.replay_from?))).collect()
}

/// The data streams of internal topics.
pub fn internal_streams(image: &Image) -> BTreeSet<u64> {
    let topics = INTERNAL_TOPICS.iter().filter_map(|name| image.topic_by_name(name));
    topics
        .flat_map(|topic| image.partitions_of(topic.id))
        .map(|(_, partition)| partition.data.get())
        .collect()
}
