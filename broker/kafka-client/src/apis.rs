//! Which requests this client sends, in which versions, and how their responses are laid out.

use std::ops::RangeInclusive;

use aquifer_guard::{Shape, shapes::responses};
use bytes::BytesMut;
use kafka_protocol::messages as m;
use kafka_protocol::protocol::{HeaderVersion, Request};

/// A request that this client can send.
pub trait Api: Request + Sync {
    /// The versions that it knows.
    const SUPPORTED_VERSIONS: RangeInclusive<i16>;
    /// The layout of the response, for the guard.
    const RESPONSE: &'static Shape;
}

/// An [`Api`] as a trait object, so that the async code that sends requests is compiled once for all APIs.
pub(crate) trait AnyRequest: Sync {
    fn key(&self) -> i16;
    fn versions(&self) -> RangeInclusive<i16>;
    fn response_shape(&self) -> &'static Shape;
    fn request_header_version(&self, version: i16) -> i16;
    fn response_header_version(&self, version: i16) -> i16;
    fn encode_body(&self, frame: &mut BytesMut, version: i16) -> Result<(), String>;
}

impl<R: Api> AnyRequest for R {
    fn key(&self) -> i16 {
        R::KEY
    }

    fn versions(&self) -> RangeInclusive<i16> {
        R::SUPPORTED_VERSIONS
    }

    fn response_shape(&self) -> &'static Shape {
        R::RESPONSE
    }

    fn request_header_version(&self, version: i16) -> i16 {
        R::header_version(version)
    }

    fn response_header_version(&self, version: i16) -> i16 {
        R::Response::header_version(version)
    }

    fn encode_body(&self, frame: &mut BytesMut, version: i16) -> Result<(), String> {
        self.encode(frame, version).map_err(|error| error.to_string())
    }
}

macro_rules! apis {
    ($($request:ident $versions:expr, $shape:ident;)*) => {
        $(impl Api for m::$request {
            const SUPPORTED_VERSIONS: RangeInclusive<i16> = $versions;
            const RESPONSE: &'static Shape = &responses::$shape;
        })*

        /// Each response, as its decoder and its layout see it.
        #[cfg(test)]
        fn all_responses() -> Vec<(&'static Shape, i16, Vec<u8>)> {
            use kafka_protocol::protocol::Encodable;
            let mut all = Vec::new();
            $(for version in <m::$request as Api>::SUPPORTED_VERSIONS {
                let mut bytes = BytesMut::new();
                let response = <m::$request as Request>::Response::default();
                response.encode(&mut bytes, version).expect("defaults encode");
                all.push((<m::$request as Api>::RESPONSE, version, bytes.to_vec()));
            })*
            all
        }
    };
}

// Upper bounds: Fetch 13 names topics only by id, and DeleteTopics 6 and OffsetFetch 8 change the layout without a benefit for
// this client. DescribeCluster lists fenced brokers from version 2 on.
apis! {
    MetadataRequest 1..=12, METADATA;
    ApiVersionsRequest 0..=4, API_VERSIONS;
    SaslHandshakeRequest 1..=1, SASL_HANDSHAKE;
    SaslAuthenticateRequest 0..=2, SASL_AUTHENTICATE;
    FindCoordinatorRequest 0..=3, FIND_COORDINATOR;
    CreateTopicsRequest 2..=7, CREATE_TOPICS;
    DeleteTopicsRequest 1..=5, DELETE_TOPICS;
    CreatePartitionsRequest 0..=3, CREATE_PARTITIONS;
    DescribeConfigsRequest 1..=4, DESCRIBE_CONFIGS;
    IncrementalAlterConfigsRequest 0..=1, INCREMENTAL_ALTER_CONFIGS;
    ListOffsetsRequest 1..=7, LIST_OFFSETS;
    ProduceRequest 3..=9, PRODUCE;
    FetchRequest 4..=12, FETCH;
    InitProducerIdRequest 0..=4, INIT_PRODUCER_ID;
    ListGroupsRequest 0..=5, LIST_GROUPS;
    DescribeGroupsRequest 0..=5, DESCRIBE_GROUPS;
    ConsumerGroupDescribeRequest 0..=1, CONSUMER_GROUP_DESCRIBE;
    ShareGroupDescribeRequest 1..=1, SHARE_GROUP_DESCRIBE;
    StreamsGroupDescribeRequest 0..=1, STREAMS_GROUP_DESCRIBE;
    DescribeShareGroupOffsetsRequest 0..=1, DESCRIBE_SHARE_GROUP_OFFSETS;
    AlterShareGroupOffsetsRequest 0..=0, ALTER_SHARE_GROUP_OFFSETS;
    DeleteShareGroupOffsetsRequest 0..=0, DELETE_SHARE_GROUP_OFFSETS;
    OffsetDeleteRequest 0..=0, OFFSET_DELETE;
    OffsetFetchRequest 2..=7, OFFSET_FETCH;
    OffsetCommitRequest 2..=8, OFFSET_COMMIT;
    DeleteGroupsRequest 0..=2, DELETE_GROUPS;
    DescribeClusterRequest 2..=2, DESCRIBE_CLUSTER;
    DescribeQuorumRequest 0..=2, DESCRIBE_QUORUM;
    DescribeLogDirsRequest 1..=4, DESCRIBE_LOG_DIRS;
    ListPartitionReassignmentsRequest 0..=0, LIST_PARTITION_REASSIGNMENTS;
    DescribeAclsRequest 1..=3, DESCRIBE_ACLS;
    CreateAclsRequest 1..=3, CREATE_ACLS;
    DeleteAclsRequest 1..=3, DELETE_ACLS;
    DescribeUserScramCredentialsRequest 0..=0, DESCRIBE_USER_SCRAM_CREDENTIALS;
    AlterUserScramCredentialsRequest 0..=0, ALTER_USER_SCRAM_CREDENTIALS;
    DescribeClientQuotasRequest 0..=1, DESCRIBE_CLIENT_QUOTAS;
    AlterClientQuotasRequest 0..=1, ALTER_CLIENT_QUOTAS;
    ListTransactionsRequest 0..=2, LIST_TRANSACTIONS;
    DescribeTransactionsRequest 0..=0, DESCRIBE_TRANSACTIONS;
    EndTxnRequest 0..=5, END_TXN;
    DescribeProducersRequest 0..=0, DESCRIBE_PRODUCERS;
    WriteTxnMarkersRequest 1..=1, WRITE_TXN_MARKERS;
    UpdateFeaturesRequest 1..=2, UPDATE_FEATURES;
    AlterPartitionReassignmentsRequest 0..=0, ALTER_PARTITION_REASSIGNMENTS;
    ElectLeadersRequest 1..=2, ELECT_LEADERS;
    DeleteRecordsRequest 0..=2, DELETE_RECORDS;
    ShareGroupHeartbeatRequest 1..=1, SHARE_GROUP_HEARTBEAT;
    ShareFetchRequest 2..=2, SHARE_FETCH;
    ShareAcknowledgeRequest 2..=2, SHARE_ACKNOWLEDGE;
    CreateDelegationTokenRequest 1..=3, CREATE_DELEGATION_TOKEN;
    DescribeDelegationTokenRequest 1..=3, DESCRIBE_DELEGATION_TOKEN;
    RenewDelegationTokenRequest 1..=2, RENEW_DELEGATION_TOKEN;
    ExpireDelegationTokenRequest 1..=2, EXPIRE_DELEGATION_TOKEN;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// If no bytes remain, the layout covers every field of the decoder.
    #[test]
    fn layouts_and_decoders_agree_on_every_version() {
        for (shape, version, bytes) in all_responses() {
            let passed = aquifer_guard::check_response(shape, version, &bytes)
                .unwrap_or_else(|error| panic!("{error}"));
            assert_eq!(passed.trailing, 0, "{} {version}", shape.api);
        }
    }

    /// Default messages have empty lists, so this test covers a list with several entries.
    #[test]
    fn the_response_check_consumes_a_list_of_several_brokers() {
        use kafka_protocol::protocol::Encodable;
        let brokers = vec![m::describe_cluster_response::DescribeClusterBroker::default(); 3];
        let response = m::DescribeClusterResponse::default().with_brokers(brokers);
        let mut bytes = BytesMut::new();
        response.encode(&mut bytes, 2).expect("it encodes");
        let passed = aquifer_guard::check_response(&responses::DESCRIBE_CLUSTER, 2, &bytes);
        assert_eq!(passed.expect("it is well formed").trailing, 0);
    }
}
