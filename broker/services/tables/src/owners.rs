//! Which broker owns a table. Every broker derives the same owner from the image, so no election is needed. Two brokers with different
//! images may both work on a table for a moment, which is safe, because only one of their commits succeeds.

use aquifer_image::Image;
use aquifer_types::{NodeId, TopicId};

/// The owner of the table of the topic with this first id. By rendezvous hashing, a broker that joins or leaves changes the owner of
/// only its own tables.
pub(crate) fn owner(image: &Image, topic: TopicId) -> Option<NodeId> {
    let serving = image.brokers().filter(|broker| broker.serves());
    let best = serving.max_by_key(|broker| (broker.accepts_partitions(), weight(topic, broker.node)));
    best.map(|broker| broker.node)
}

/// Whether a topic has a table, or is to get one.
pub(crate) fn is_wanted(image: &Image, topic: TopicId) -> bool {
    image.table(topic).is_some()
        || image.topic(image.present_topic_id(topic)).is_some_and(aquifer_image::Topic::feeds_table)
}

/// Brokers of different releases must agree on this function. It is the finalizer of SplitMix64.
fn weight(topic: TopicId, node: NodeId) -> u64 {
    let (high, low) = topic.0.as_u64_pair();
    let mut bits = (high ^ low).wrapping_add(u64::from(node.get()).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
