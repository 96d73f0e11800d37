//! The decoder of each request, as its handler calls it.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::{Decodable, Encodable};

/// The result of decoding a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decoded {
    /// The body was decoded.
    Request {
        /// Bytes after its last field.
        left: usize,
    },
    /// The decoder refuses it.
    Refused,
}

/// Decodes a body, and optionally encodes it again with the decoder's crate.
pub type Decoder = fn(Bytes, i16, Option<&mut BytesMut>) -> Decoded;

/// Whether the wire crate has that version. The server reads the others itself.
pub fn is_decoded(key: i16, version: i16) -> bool {
    match key {
        0 => version >= 3,
        1 => version >= 4,
        2 => version >= 1,
        8 => version >= 2,
        9 => version >= 1,
        _ => true,
    }
}

/// The decoder for a key.
///
/// # Panics
/// If there is none. Every supported request must be fuzzed.
pub fn decoder(key: i16) -> Decoder {
    match key {
        0 => decoded::<ProduceRequest>,
        1 => decoded::<FetchRequest>,
        2 => decoded::<ListOffsetsRequest>,
        3 => decoded::<MetadataRequest>,
        8 => decoded::<OffsetCommitRequest>,
        9 => decoded::<OffsetFetchRequest>,
        10 => decoded::<FindCoordinatorRequest>,
        11 => decoded::<JoinGroupRequest>,
        12 => decoded::<HeartbeatRequest>,
        13 => decoded::<LeaveGroupRequest>,
        14 => decoded::<SyncGroupRequest>,
        15 => decoded::<DescribeGroupsRequest>,
        16 => decoded::<ListGroupsRequest>,
        17 => decoded::<SaslHandshakeRequest>,
        18 => decoded::<ApiVersionsRequest>,
        19 => decoded::<CreateTopicsRequest>,
        20 => decoded::<DeleteTopicsRequest>,
        21 => decoded::<DeleteRecordsRequest>,
        22 => decoded::<InitProducerIdRequest>,
        23 => decoded::<OffsetForLeaderEpochRequest>,
        24 => decoded::<AddPartitionsToTxnRequest>,
        25 => decoded::<AddOffsetsToTxnRequest>,
        26 => decoded::<EndTxnRequest>,
        27 => decoded::<WriteTxnMarkersRequest>,
        28 => decoded::<TxnOffsetCommitRequest>,
        29 => decoded::<DescribeAclsRequest>,
        30 => decoded::<CreateAclsRequest>,
        31 => decoded::<DeleteAclsRequest>,
        32 => decoded::<DescribeConfigsRequest>,
        33 => decoded::<AlterConfigsRequest>,
        34 => decoded::<AlterReplicaLogDirsRequest>,
        35 => decoded::<DescribeLogDirsRequest>,
        36 => decoded::<SaslAuthenticateRequest>,
        37 => decoded::<CreatePartitionsRequest>,
        38 => decoded::<CreateDelegationTokenRequest>,
        39 => decoded::<RenewDelegationTokenRequest>,
        40 => decoded::<ExpireDelegationTokenRequest>,
        41 => decoded::<DescribeDelegationTokenRequest>,
        42 => decoded::<DeleteGroupsRequest>,
        43 => decoded::<ElectLeadersRequest>,
        44 => decoded::<IncrementalAlterConfigsRequest>,
        45 => decoded::<AlterPartitionReassignmentsRequest>,
        46 => decoded::<ListPartitionReassignmentsRequest>,
        47 => decoded::<OffsetDeleteRequest>,
        48 => decoded::<DescribeClientQuotasRequest>,
        49 => decoded::<AlterClientQuotasRequest>,
        50 => decoded::<DescribeUserScramCredentialsRequest>,
        51 => decoded::<AlterUserScramCredentialsRequest>,
        55 => decoded::<DescribeQuorumRequest>,
        57 => decoded::<UpdateFeaturesRequest>,
        60 => decoded::<DescribeClusterRequest>,
        61 => decoded::<DescribeProducersRequest>,
        64 => decoded::<UnregisterBrokerRequest>,
        65 => decoded::<DescribeTransactionsRequest>,
        66 => decoded::<ListTransactionsRequest>,
        68 => decoded::<ConsumerGroupHeartbeatRequest>,
        69 => decoded::<ConsumerGroupDescribeRequest>,
        74 => decoded::<ListConfigResourcesRequest>,
        75 => decoded::<DescribeTopicPartitionsRequest>,
        76 => decoded::<ShareGroupHeartbeatRequest>,
        77 => decoded::<ShareGroupDescribeRequest>,
        78 => decoded::<ShareFetchRequest>,
        79 => decoded::<ShareAcknowledgeRequest>,
        80 => decoded::<AddRaftVoterRequest>,
        81 => decoded::<RemoveRaftVoterRequest>,
        83 => decoded::<InitializeShareGroupStateRequest>,
        84 => decoded::<ReadShareGroupStateRequest>,
        85 => decoded::<WriteShareGroupStateRequest>,
        86 => decoded::<DeleteShareGroupStateRequest>,
        87 => decoded::<ReadShareGroupStateSummaryRequest>,
        88 => decoded::<StreamsGroupHeartbeatRequest>,
        89 => decoded::<StreamsGroupDescribeRequest>,
        90 => decoded::<DescribeShareGroupOffsetsRequest>,
        91 => decoded::<AlterShareGroupOffsetsRequest>,
        92 => decoded::<DeleteShareGroupOffsetsRequest>,
        93 => decoded::<StreamsGroupTopologyDescriptionUpdateRequest>,
        94 => decoded::<UnregisterControllerRequest>,
        key => panic!("add the decoder for API key {key} to tests/fuzz/src/decoders.rs"),
    }
}

fn decoded<M: Decodable + Encodable>(mut body: Bytes, version: i16, again: Option<&mut BytesMut>) -> Decoded {
    let Ok(message) = M::decode(&mut body, version) else { return Decoded::Refused };
    if let Some(again) = again {
        // Encoding can fail, because a version cannot represent all values of some fields.
        let _ = message.encode(again, version);
    }
    Decoded::Request { left: body.len() }
}
