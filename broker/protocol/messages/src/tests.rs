use crate::records::consumer_group_member_metadata::ClassicMemberMetadata;
use crate::records::{
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
};
use crate::{Malformed, RecordError, RecordKey, RecordValue, record_type};

#[test]
fn lists_and_tagged_fields_survive_a_round_trip() {
    let value = ConsumerGroupMemberMetadataValue {
        subscribed_topic_names: vec!["topic".to_owned(); 200],
        classic_member_metadata: Some(ClassicMemberMetadata { session_timeout_ms: 9, ..Default::default() }),
        ..Default::default()
    };
    let bytes = value.encode();
    assert_eq!(ConsumerGroupMemberMetadataValue::decode(&bytes), Ok(value));
    for length in 0..bytes.len() {
        assert!(ConsumerGroupMemberMetadataValue::decode(&bytes[..length]).is_err(), "{length} bytes");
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
