//! The position of `throttle_time_ms` in a response, so that it can be set after encoding.

use aquifer_guard::{Field, Kind, shapes};

/// The position of the field `throttle_time_ms` in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleTime {
    /// This many bytes after the response header.
    At(usize),
    /// At the end, before the empty tagged fields of a flexible version.
    Last,
    /// The version has no such field, or the field has no fixed position and the API's handler writes it.
    Absent,
}

impl ThrottleTime {
    /// Finds the field in the schema of the API with this key.
    pub(crate) fn of(key: i16, version: i16) -> Self {
        let Some(shape) = shapes::responses::of(key) else { return Self::Absent };
        let mut fields = shape.fields.iter().filter(|field| field.tag.is_none() && field.is_in(version));
        let mut offset = Some(0);
        while let Some(Field { name, kind, .. }) = fields.next() {
            if *name == "throttle_time_ms" {
                let may_have_tags = || shape.fields.iter().any(|field| field.tag.is_some());
                return match offset {
                    Some(offset) => Self::At(offset),
                    None if fields.next().is_none() && !may_have_tags() => Self::Last,
                    None => Self::Absent,
                };
            }
            offset = match kind {
                Kind::Fixed(size) => offset.map(|offset| offset + size),
                _ => None,
            };
        }
        Self::Absent
    }
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::*;
    use kafka_protocol::protocol::{Encodable, Message};

    use super::*;

    /// Unlike any other value of an empty response.
    const MARK: i32 = 0x1234_5678;

    /// Where the wire crate writes the field, in each of its versions.
    fn compare<M: Encodable + Message>(key: i16, marked: &M) {
        for version in M::VERSIONS.min..=M::VERSIONS.max {
            let mut bytes = Vec::new();
            let encoded = marked.encode(&mut bytes, version);
            let found = bytes.windows(4).position(|window| window == MARK.to_be_bytes());
            let found = encoded.ok().and(found);
            let expected = match ThrottleTime::of(key, version) {
                ThrottleTime::At(at) => Some(at),
                // Empty tagged fields take one byte.
                ThrottleTime::Last => found.filter(|at| bytes.len() - at - 4 <= 1),
                ThrottleTime::Absent => None,
            };
            assert_eq!(found, expected, "key {key} version {version}");
        }
    }

    macro_rules! compare {
        ($($key:literal $response:ident)*) => {
            $(compare($key, &$response::default().with_throttle_time_ms(MARK));)*
        };
    }

    #[test]
    fn produce_and_api_versions_leave_the_field_to_their_handlers() {
        for (key, version) in [(0, 3), (0, 13), (18, 0), (18, 2), (18, 4)] {
            assert_eq!(ThrottleTime::of(key, version), ThrottleTime::Absent, "key {key} version {version}");
        }
    }

    #[test]
    fn the_field_is_where_the_wire_crate_writes_it() {
        compare! {
            1 FetchResponse 2 ListOffsetsResponse 3 MetadataResponse 8 OffsetCommitResponse
            9 OffsetFetchResponse 10 FindCoordinatorResponse 11 JoinGroupResponse 12 HeartbeatResponse
            13 LeaveGroupResponse 14 SyncGroupResponse 15 DescribeGroupsResponse 16 ListGroupsResponse
            19 CreateTopicsResponse 20 DeleteTopicsResponse 21 DeleteRecordsResponse
            22 InitProducerIdResponse 23 OffsetForLeaderEpochResponse 24 AddPartitionsToTxnResponse
            25 AddOffsetsToTxnResponse 26 EndTxnResponse 28 TxnOffsetCommitResponse
            29 DescribeAclsResponse 30 CreateAclsResponse 31 DeleteAclsResponse
            32 DescribeConfigsResponse 33 AlterConfigsResponse 34 AlterReplicaLogDirsResponse
            35 DescribeLogDirsResponse 37 CreatePartitionsResponse 38 CreateDelegationTokenResponse
            39 RenewDelegationTokenResponse 40 ExpireDelegationTokenResponse
            41 DescribeDelegationTokenResponse 42 DeleteGroupsResponse 43 ElectLeadersResponse
            44 IncrementalAlterConfigsResponse 45 AlterPartitionReassignmentsResponse
            46 ListPartitionReassignmentsResponse 47 OffsetDeleteResponse 48 DescribeClientQuotasResponse
            49 AlterClientQuotasResponse 50 DescribeUserScramCredentialsResponse
            51 AlterUserScramCredentialsResponse 57 UpdateFeaturesResponse 60 DescribeClusterResponse
            61 DescribeProducersResponse 64 UnregisterBrokerResponse 65 DescribeTransactionsResponse
            66 ListTransactionsResponse 68 ConsumerGroupHeartbeatResponse 69 ConsumerGroupDescribeResponse
            71 GetTelemetrySubscriptionsResponse 72 PushTelemetryResponse 74 ListConfigResourcesResponse
            75 DescribeTopicPartitionsResponse 76 ShareGroupHeartbeatResponse 77 ShareGroupDescribeResponse
            78 ShareFetchResponse 79 ShareAcknowledgeResponse 80 AddRaftVoterResponse
            81 RemoveRaftVoterResponse 90 DescribeShareGroupOffsetsResponse
            91 AlterShareGroupOffsetsResponse 92 DeleteShareGroupOffsetsResponse
        }
    }
}
