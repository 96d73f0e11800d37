//! Selects the *state* among ranges: the checkpoints and records that a leader reads to open a partition or a coordinator.

use std::collections::BTreeSet;

use aquifer_image::{CommittedRange, INTERNAL_TOPICS, Image, Stream, StreamKind};

/// Whether a partition's leader needs this range to open it.
pub(crate) fn is_state(image: &Image, range: &CommittedRange) -> bool {
    image
        .stream(range.stream)
        .and_then(|stream| state_from(image, stream))
        .is_some_and(|from| from < range.end)
}

/// The offset from which the ranges of a stream are state.
pub fn state_from(image: &Image, stream: &Stream) -> Option<u64> {
    let is_internal =
        || image.topic(stream.topic).is_some_and(|topic| INTERNAL_TOPICS.contains(&&*topic.name));
    let from = if stream.kind == StreamKind::Meta || is_internal() { Some(0) } else { stream.replay_from };
    from.filter(|_| !stream.deleted)
}

/// The data streams of internal topics.
pub fn internal_streams(image: &Image) -> BTreeSet<u64> {
    let topics = INTERNAL_TOPICS.iter().filter_map(|name| image.topic_by_name(name));
    topics
        .flat_map(|topic| image.partitions_of(topic.id))
        .map(|(_, partition)| partition.data.get())
        .collect()
}
