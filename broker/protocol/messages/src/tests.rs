use bytes::Bytes;
use kafka_protocol::messages as reference;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Message};

use crate::records::consumer_group_member_metadata::ClassicMemberMetadata;
use crate::records::{
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
};
use crate::{Malformed, RecordError, RecordKey, RecordValue, apis, record_type};

fn encoded(message: &impl Encodable, version: i16) -> Bytes {
    let mut bytes = Vec::new();
    message.encode(&mut bytes, version).expect("encodes");
    assert_eq!(message.compute_size(version).expect("encodes"), bytes.len());
    bytes.into()
}

/// Checks that both types have the same defaults and headers in all versions that `Theirs` has.
fn compare<Ours, Theirs>()
where
    Ours: Default + Encodable + HeaderVersion,
    Theirs: Default + Encodable + HeaderVersion + Message,
{
    for version in Theirs::VERSIONS.min..=Theirs::VERSIONS.max {
        let name = std::any::type_name::<Ours>();
        assert_eq!(
            encoded(&Ours::default(), version),
            encoded(&Theirs::default(), version),
            "{name} {version}"
        );
        assert_eq!(Ours::header_version(version), Theirs::header_version(version), "{name} {version}");
    }
}

#[test]
fn shared_versions_match_the_kafka_protocol_crate() {
    macro_rules! compare {
        ($($name:ident)*) => { $(compare::<apis::$name, reference::$name>();)* };
    }
    compare! {
        ApiVersionsRequest ApiVersionsResponse TxnOffsetCommitRequest TxnOffsetCommitResponse
        DescribeLogDirsRequest DescribeLogDirsResponse DeleteGroupsRequest DeleteGroupsResponse
        ShareFetchRequest ShareFetchResponse ShareAcknowledgeRequest ShareAcknowledgeResponse
        AddRaftVoterRequest AddRaftVoterResponse DescribeShareGroupOffsetsRequest DescribeShareGroupOffsetsResponse
    }
}

#[test]
fn lists_and_tagged_fields_survive_a_round_trip() {
    use reference::api_versions_response::{ApiVersion, FinalizedFeatureKey};
    let theirs = reference::ApiVersionsResponse::default()
        .with_api_keys(vec![ApiVersion::default().with_api_key(3).with_max_version(13); 200])
        .with_finalized_features_epoch(7)
        .with_finalized_features(vec![FinalizedFeatureKey::default().with_name("group.version".into())]);
    let bytes = encoded(&theirs, 4);
    let mut input = bytes.clone();
    let ours = apis::ApiVersionsResponse::decode(&mut input, 4).expect("decodes");
    assert!(input.is_empty());
    assert_eq!((ours.api_keys.len(), ours.finalized_features_epoch), (200, 7));
    assert_eq!(encoded(&ours, 4), bytes);
    for length in 0..bytes.len() {
        assert!(apis::ApiVersionsResponse::decode(&mut bytes.slice(..length), 4).is_err(), "{length} bytes");
    }
}

#[test]
fn records_begin_with_their_type_or_version() {
    let key = ConsumerGroupMetadataKey { group_id: "g".into() }.encode();
    assert_eq!((&key[..], record_type(&key)), (&[0, 3, 0, 1, b'g'][..], Ok(3)));
    let value = ConsumerGroupMetadataValue { epoch: 5, ..Default::default() };
    assert_eq!(value.encode()[..], [0, 0, 0, 0, 0, 5, 0]);

    let name = "ConsumerGroupMetadataValue";
    let decode = ConsumerGroupMetadataValue::decode;
    assert_eq!(decode(&[0, 1, 0, 0, 0, 5, 0]), Err(RecordError::UnknownVersion { name, version: 1 }));
    assert_eq!(decode(&[0, 0, 0]), Err(RecordError::Malformed { name, problem: Malformed::Truncated }));
    assert_eq!(decode(&[0, 0, 0, 0, 0, 5, 1, 99, 1, 42]), Ok(value), "an unknown tag is skipped");
}

#[test]
fn a_null_struct_in_a_tagged_field_is_one_zero_byte() {
    let value = |classic_member_metadata| ConsumerGroupMemberMetadataValue {
        classic_member_metadata,
        ..Default::default()
    };
    assert!(value(None).encode().ends_with(&[1, 0, 1, 0]));
    let present = Some(ClassicMemberMetadata { session_timeout_ms: 9, ..Default::default() });
    for value in [value(None), value(present)] {
        assert_eq!(ConsumerGroupMemberMetadataValue::decode(&value.encode()), Ok(value));
    }
}
