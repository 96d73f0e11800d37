//! Decodes the request versions that `kafka-protocol` lacks: 0 and 1, for old clients.

use aquifer_coordinator::{Reader, SchemaError};
use aquifer_server::handler::{Call, FatalRequestError, text};
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};

/// Decodes the request in whatever version the call has.
pub(super) fn decode(call: &mut Call) -> Result<OffsetCommitRequest, FatalRequestError> {
    match call.version() {
        old @ (0 | 1) => call.read(|reader| read_old(reader, old)),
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

#[cfg(test)]
mod tests {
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
}
