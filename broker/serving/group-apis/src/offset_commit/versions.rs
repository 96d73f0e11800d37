//! Decodes the request versions that `kafka-protocol` lacks: 0 and 1 for old clients, and 10, which names topics by id.

use aquifer_coordinator::{Reader, SchemaError};
use aquifer_server::handler::{Call, FatalRequestError, text};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};

const TOPIC_IDS_FROM: i16 = 10;

/// Decodes the request in whatever version the call has.
pub(super) fn decode(call: &mut Call) -> Result<OffsetCommitRequest, FatalRequestError> {
    match call.version() {
        old @ (0 | 1) => call.read(|reader| read_old(reader, old)),
        TOPIC_IDS_FROM.. => call.read(read_with_ids),
        _ => call.decode(),
    }
}

/// Version 0 has no member fields. Version 1 has a timestamp for each commit, which is ignored in favour of the broker's time.
fn read_old(reader: &mut Reader<'_>, version: i16) -> Result<OffsetCommitRequest, SchemaError> {
    let mut request = OffsetCommitRequest::default().with_group_id(GroupId(text(reader.string()?)));
    if version >= 1 {
        request.generation_id_or_member_epoch = reader.int32()?;
        request.member_id = text(reader.string()?);
    }
    for _ in 0..reader.count()? {
        let mut topic = OffsetCommitRequestTopic::default().with_name(TopicName(text(reader.string()?)));
        for _ in 0..reader.count()? {
            let mut partition = OffsetCommitRequestPartition::default()
                .with_partition_index(reader.int32()?)
                .with_committed_offset(reader.int64()?);
            if version >= 1 {
                reader.int64()?;
            }
            partition.committed_metadata = reader.nullable_string()?.map(text);
            topic.partitions.push(partition);
        }
        request.topics.push(topic);
    }
    Ok(request)
}

fn read_with_ids(reader: &mut Reader<'_>) -> Result<OffsetCommitRequest, SchemaError> {
    let mut request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text(reader.compact_string()?)))
        .with_generation_id_or_member_epoch(reader.int32()?)
        .with_member_id(text(reader.compact_string()?))
        .with_group_instance_id(reader.compact_nullable_string()?.map(text));
    for _ in 0..reader.compact_count()? {
        let mut topic = OffsetCommitRequestTopic::default().with_topic_id(reader.uuid()?);
        for _ in 0..reader.compact_count()? {
            let partition = OffsetCommitRequestPartition::default()
                .with_partition_index(reader.int32()?)
                .with_committed_offset(reader.int64()?)
                .with_committed_leader_epoch(reader.int32()?)
                .with_committed_metadata(reader.compact_nullable_string()?.map(text));
            reader.skip_tagged_fields()?;
            topic.partitions.push(partition);
        }
        reader.skip_tagged_fields()?;
        request.topics.push(topic);
    }
    reader.skip_tagged_fields()?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use kafka_protocol::protocol::Encodable;
    use uuid::Uuid;

    use super::*;

    fn partition() -> OffsetCommitRequestPartition {
        OffsetCommitRequestPartition::default()
            .with_partition_index(3)
            .with_committed_offset(77)
            .with_committed_metadata(Some(text("note")))
    }

    fn request(topic: OffsetCommitRequestTopic) -> OffsetCommitRequest {
        OffsetCommitRequest::default()
            .with_group_id(GroupId(text("g")))
            .with_topics(vec![topic.with_partitions(vec![partition()])])
    }

    #[test]
    fn old_clients_are_understood() {
        let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text("t")));
        let v0 = b"\0\x01g\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0M\0\x04note";
        assert_eq!(read_old(&mut Reader::new("request", v0), 0), Ok(request(topic.clone())));
        let v1 = b"\0\x01g\0\0\0\x02\0\x01m\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x03\0\0\0\0\0\0\0M\
            \xff\xff\xff\xff\xff\xff\xff\xff\0\x04note";
        let member = request(topic).with_generation_id_or_member_epoch(2).with_member_id(text("m"));
        assert_eq!(read_old(&mut Reader::new("request", v1), 1), Ok(member));
    }

    #[test]
    fn topic_ids_are_read_in_place_of_names() {
        let named = request(OffsetCommitRequestTopic::default().with_name(TopicName(text("t"))));
        let mut bytes = Vec::new();
        named.encode(&mut bytes, 9).expect("encodable");
        let id = Uuid::from_u128(7);
        let name = bytes.windows(2).position(|two| two == b"\x02t").expect("the name is there");
        bytes.splice(name..name + 2, id.into_bytes());
        let with_id = request(OffsetCommitRequestTopic::default().with_topic_id(id));
        assert_eq!(read_with_ids(&mut Reader::new("request", &bytes)), Ok(with_id));
        for end in 0..bytes.len() {
            assert!(read_with_ids(&mut Reader::new("request", &bytes[..end])).is_err());
        }
    }
}
