//! Decodes the request versions that `kafka-protocol` lacks: 0, which has the layout of version 1, and 10, which names topics by id.

use aquifer_coordinator::{Reader, SchemaError};
use aquifer_server::handler::{Call, FatalRequestError, text};
use kafka_protocol::messages::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest};

const TOPIC_IDS_FROM: i16 = 10;

/// Decodes the request in whatever version the call has.
pub(super) fn decode(call: &mut Call) -> Result<OffsetFetchRequest, FatalRequestError> {
    call.treat_as_version(call.version().max(1));
    if call.version() < TOPIC_IDS_FROM { call.decode() } else { call.read(read_with_ids) }
}

fn read_with_ids(reader: &mut Reader<'_>) -> Result<OffsetFetchRequest, SchemaError> {
    let mut request = OffsetFetchRequest::default();
    for _ in 0..reader.compact_count()? {
        let mut group = OffsetFetchRequestGroup::default()
            .with_group_id(GroupId(text(reader.compact_string()?)))
            .with_member_id(reader.compact_nullable_string()?.map(text))
            .with_member_epoch(reader.int32()?)
            .with_topics(None);
        if let Some(count) = reader.compact_nullable_count()? {
            let topics = (0..count).map(|_| read_topic(reader)).collect::<Result<_, _>>()?;
            group.topics = Some(topics);
        }
        reader.skip_tagged_fields()?;
        request.groups.push(group);
    }
    request.require_stable = reader.boolean()?;
    reader.skip_tagged_fields()?;
    Ok(request)
}

fn read_topic(reader: &mut Reader<'_>) -> Result<OffsetFetchRequestTopics, SchemaError> {
    let topic = OffsetFetchRequestTopics::default().with_topic_id(reader.uuid()?);
    let indexes = (0..reader.compact_count()?).map(|_| reader.int32()).collect::<Result<_, _>>()?;
    reader.skip_tagged_fields()?;
    Ok(topic.with_partition_indexes(indexes))
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::TopicName;
    use kafka_protocol::protocol::Encodable;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn topic_ids_are_read_in_place_of_names() {
        let request = |topic: OffsetFetchRequestTopics| {
            let group = OffsetFetchRequestGroup::default()
                .with_group_id(GroupId(text("g")))
                .with_member_epoch(4)
                .with_topics(Some(vec![topic.with_partition_indexes(vec![0, 5])]));
            let all = group.clone().with_topics(None);
            OffsetFetchRequest::default().with_groups(vec![group, all]).with_require_stable(true)
        };
        let mut bytes = Vec::new();
        let named = request(OffsetFetchRequestTopics::default().with_name(TopicName(text("t"))));
        named.encode(&mut bytes, 9).expect("encodable");
        let id = Uuid::from_u128(7);
        let name = bytes.windows(2).position(|two| two == b"\x02t").expect("the name is there");
        bytes.splice(name..name + 2, id.into_bytes());
        let with_id = request(OffsetFetchRequestTopics::default().with_topic_id(id));
        assert_eq!(read_with_ids(&mut Reader::new("request", &bytes)), Ok(with_id));
        for end in 0..bytes.len() {
            assert!(read_with_ids(&mut Reader::new("request", &bytes[..end])).is_err());
        }
    }
}
