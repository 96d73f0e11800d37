//! The metadata hash, which tells a group that its topics have changed.

use aquifer_image::Image;

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// Hashes the id, name and partition count of those topics in `names` that exist. The order does not matter; 0 stands for none.
///
/// The result is stored, so it must be equal in all releases. Kafka also hashes the racks of replicas. Here replicas follow the
/// leader, so every partition move would start a rebalance.
pub(crate) fn topics_hash<'a>(image: &Image, names: impl IntoIterator<Item = &'a str>) -> i64 {
    let hashes = names.into_iter().filter_map(|name| image.topic_by_name(name)).map(|topic| {
        let bytes = topic.partition_count.to_be_bytes().into_iter().chain(topic.id.0.into_bytes());
        let hash = bytes
            .chain(topic.name.bytes())
            .fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME));
        // The mixing keeps the changes of two topics from cancelling each other in the sum.
        (hash ^ (hash >> 32)).wrapping_mul(FNV_OFFSET)
    });
    hashes.fold(0, u64::wrapping_add).cast_signed()
}
