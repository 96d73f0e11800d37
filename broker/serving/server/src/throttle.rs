//! Where responses tell their client to pause.

/// Where the field `throttle_time_ms` of a response is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ThrottleTime {
    /// So many bytes behind the response's header.
    At(usize),
    /// At the end, before the tagged fields if there is room for some.
    Last,
    /// The version has none, or the API's handler writes it.
    Absent,
}

impl ThrottleTime {
    /// By Kafka's key of the API. Most have it as their first field.
    pub(crate) fn of(key: i16, version: i16) -> Self {
        let since = match key {
            // Produce, ApiVersions: not at a fixed place, so their handlers write it.
            0 | 18 => return Self::Absent,
            // SaslHandshake, WriteTxnMarkers, SaslAuthenticate, DescribeQuorum, and what brokers ask each other for share groups.
            17 | 27 | 36 | 52..=55 | 58 | 59 | 62 | 83..=87 => return Self::Absent,
            // The delegation tokens.
            38..=41 => return Self::Last,
            // OffsetDelete has its error before it.
            47 => return Self::At(2),
            3 | 8 | 9 => 3,
            2 | 11 | 23 => 2,
            10 | 12..=16 => 1,
            _ => 0,
        };
        if version >= since { Self::At(0) } else { Self::Absent }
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
