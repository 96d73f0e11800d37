//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use std::collections::BTreeSet;

use aquifer_coordinator::Writer;
use aquifer_image::Image;
use bytes::{Buf, Bytes};

use super::PartitionId;
use crate::{GroupError, Protocol};

/// The newest version of both formats. Newer versions only append fields.
const NEWEST_VERSION: i16 = 3;
/// The maximum size of a classic member's protocols and topic names. With its ids, the member's record then fits into a batch of the
/// default `max.message.bytes`.
const MAX_MEMBER_BYTES: usize = 900 * 1024;
/// The most bytes that a record spends on the lengths of one protocol or topic name.
const LENGTH_BYTES: usize = 8;

pub(super) struct EmbeddedSubscription {
    pub(super) topics: BTreeSet<String>,
    /// Empty for a member that gives up all partitions before it joins.
    pub(super) owned: BTreeSet<PartitionId>,
    pub(super) rack_id: Option<String>,
}

pub(super) struct EmbeddedAssignment {
    pub(super) partitions: BTreeSet<PartitionId>,
    pub(super) has_user_data: bool,
}

/// Decodes the subscription in the protocol `selected`, or else in the member's first protocol.
///
/// The size is checked first: decoding occupies the coordinator, and a record that the log rejects makes it rebuild the group.
pub(super) fn member_subscription(
    protocols: &[Protocol],
    selected: Option<&str>,
    image: &Image,
) -> Result<EmbeddedSubscription, GroupError> {
    let sizes = protocols.iter().map(|it| it.name.len() + it.metadata.len() + LENGTH_BYTES);
    let left = MAX_MEMBER_BYTES.checked_sub(sizes.sum()).ok_or(GroupError::RecordTooLarge)?;
    let protocol = protocols.iter().find(|it| Some(it.name.as_str()) == selected).or(protocols.first());
    let subscription = protocol.and_then(|it| decode_subscription(&it.metadata, image));
    let subscription = subscription.ok_or(GroupError::InconsistentGroupProtocol)?;
    let names_bytes: usize = subscription.topics.iter().map(|name| name.len() + LENGTH_BYTES).sum();
    if names_bytes <= left { Ok(subscription) } else { Err(GroupError::RecordTooLarge) }
}

/// `None` if the bytes are malformed. Owned partitions of unknown topics are left out.
fn decode_subscription(mut input: &[u8], image: &Image) -> Option<EmbeddedSubscription> {
    let input = &mut input;
    let version = input.try_get_i16().ok().filter(|version| *version >= 0)?;
    let topics = (0..count(input)?).map(|_| string(input)?).collect::<Option<_>>()?;
    skip_user_data(input)?;
    let owned = if version >= 1 { partitions(input, image)? } else { BTreeSet::new() };
    if version >= 2 {
        let _generation = input.try_get_i32().ok()?;
    }
    let rack_id = if version >= 3 { string(input)? } else { None };
    Some(EmbeddedSubscription { topics, owned, rack_id: rack_id.filter(|rack| !rack.is_empty()) })
}

/// `None` if the bytes are malformed. Partitions of unknown topics are left out.
pub(super) fn decode_assignment(mut input: &[u8], image: &Image) -> Option<EmbeddedAssignment> {
    if input.is_empty() {
        return Some(EmbeddedAssignment { partitions: BTreeSet::new(), has_user_data: false });
    }
    input.try_get_i16().ok().filter(|version| *version >= 0)?;
    let partitions = partitions(&mut input, image)?;
    Some(EmbeddedAssignment { partitions, has_user_data: skip_user_data(&mut input)? > 0 })
}

/// Encodes sorted partitions in the version of the member's `subscription`.
pub(super) fn encode_assignment<'a>(
    partitions: impl IntoIterator<Item = &'a PartitionId>,
    mut subscription: &[u8],
    image: &Image,
) -> Bytes {
    let topics = PartitionId::by_topic(partitions).into_iter();
    let topics: Vec<_> = topics.filter_map(|(id, indexes)| Some((&image.topic(id)?.name, indexes))).collect();
    let mut out = Writer::default();
    out.int16(subscription.try_get_i16().unwrap_or(0).clamp(0, NEWEST_VERSION));
    out.count(topics.len());
    for (name, indexes) in topics {
        out.string(name);
        out.count(indexes.len());
        indexes.into_iter().for_each(|index| out.int32(index));
    }
    // The user data is null.
    out.int32(-1);
    out.finish()
}

fn partitions(input: &mut &[u8], image: &Image) -> Option<BTreeSet<PartitionId>> {
    let mut partitions = BTreeSet::new();
    for _ in 0..count(input)? {
        let topic = image.topic_by_name(&string(input)??);
        for _ in 0..count(input)? {
            let index = input.try_get_i32().ok()?;
            partitions.extend(topic.map(|topic| PartitionId { topic_id: topic.id, index }));
        }
    }
    Some(partitions)
}

/// The length of an array or of bytes. Null counts as empty.
fn count(input: &mut &[u8]) -> Option<usize> {
    Some(usize::try_from(input.try_get_i32().ok()?).unwrap_or(0))
}

/// A nullable string.
fn string(input: &mut &[u8]) -> Option<Option<String>> {
    let Ok(length) = usize::try_from(input.try_get_i16().ok()?) else { return Some(None) };
    String::from_utf8(input.split_off(..length)?.to_vec()).ok().map(Some)
}

/// Returns the length of the user data.
fn skip_user_data(input: &mut &[u8]) -> Option<usize> {
    let length = count(input)?;
    input.split_off(..length).map(<[u8]>::len)
}
