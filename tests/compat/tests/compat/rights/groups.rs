//! Requests of consumer groups and of transactions.

use bytes::Bytes;
use kafka_protocol::messages::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ConsumerGroupDescribeRequest,
    ConsumerGroupHeartbeatRequest, DeleteGroupsRequest, DescribeGroupsRequest, DescribeTransactionsRequest,
    EndTxnRequest, FindCoordinatorRequest, GroupId, HeartbeatRequest, InitProducerIdRequest,
    JoinGroupRequest, LeaveGroupRequest, ListGroupsRequest, ListTransactionsRequest, OffsetCommitRequest,
    OffsetDeleteRequest, OffsetFetchRequest, ProducerId, SyncGroupRequest, TransactionalId,
    TxnOffsetCommitRequest, WriteTxnMarkersRequest, add_partitions_to_txn_request as add,
    join_group_request::JoinGroupRequestProtocol, leave_group_request::MemberIdentity,
    offset_commit_request as commit, offset_delete_request as delete, offset_fetch_request as fetch,
    txn_offset_commit_request as txn, write_txn_markers_request as markers,
};
use uuid::Uuid;

use super::row::Operation::{Alter, ClusterAction, Delete, Describe, IdempotentWrite, Read, Write};
use super::row::Resource::{Cluster, Group, Topic, Transactions};
use super::row::{Right, Row, row, text};
use super::topics::topic;

/// A producer that no coordinator knows.
const NOBODY: ProducerId = ProducerId(1 << 40);

const READS_GROUP: Right = (Read, Group("g"));
const READS_TOPIC: Right = (Read, Topic("t"));
const DESCRIBES_GROUP: Right = (Describe, Group("g"));
const WRITES_TOPIC: Right = (Write, Topic("t"));
const WRITES_TRANSACTIONS: Right = (Write, Transactions("tx"));
const DESCRIBES_TRANSACTIONS: Right = (Describe, Transactions("tx"));

fn group(name: &'static str) -> GroupId {
    GroupId(text(name))
}

pub(crate) fn to_commit() -> OffsetCommitRequest {
    let partition = commit::OffsetCommitRequestPartition::default().with_committed_offset(1);
    let topic =
        commit::OffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(group("g")).with_topics(vec![topic]);
    request.with_generation_id_or_member_epoch(-1)
}

pub(crate) fn to_find(key: &'static str, kind: i8) -> FindCoordinatorRequest {
    FindCoordinatorRequest::default().with_key_type(kind).with_coordinator_keys(vec![text(key)])
}

pub(crate) fn rows() -> Vec<Row> {
    let protocol =
        JoinGroupRequestProtocol::default().with_name(text("range")).with_metadata(Bytes::from_static(b"x"));
    let join = JoinGroupRequest::default().with_group_id(group("g")).with_protocol_type(text("consumer"));
    let join = join.with_protocols(vec![protocol]).with_session_timeout_ms(30_000);
    let sync = SyncGroupRequest::default().with_group_id(group("g")).with_member_id(text("nobody"));
    let sync = sync.with_protocol_type(Some(text("consumer"))).with_protocol_name(Some(text("range")));
    let leaving = MemberIdentity::default().with_member_id(text("nobody"));
    let describe = |name| {
        let request = DescribeGroupsRequest::default().with_groups(vec![group(name)]);
        request.with_include_authorized_operations(true)
    };
    let fetched = fetch::OffsetFetchRequestTopic::default().with_name(topic("t"));
    let fetched = fetched.with_partition_indexes(vec![0]);
    let fetched = OffsetFetchRequest::default().with_group_id(group("g")).with_topics(Some(vec![fetched]));
    let all = fetch::OffsetFetchRequestGroup::default().with_group_id(group("g")).with_topics(None);
    let named =
        fetch::OffsetFetchRequestTopics::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let named = all.clone().with_topics(Some(vec![named]));
    let of_groups = |group| OffsetFetchRequest::default().with_groups(vec![group]);
    let forgotten = delete::OffsetDeleteRequestPartition::default();
    let forgotten =
        delete::OffsetDeleteRequestTopic::default().with_name(topic("t")).with_partitions(vec![forgotten]);
    vec![
        row("FindCoordinator of a group", &[DESCRIBES_GROUP], 4, to_find("g", 0)),
        row("FindCoordinator of transactions", &[DESCRIBES_TRANSACTIONS], 4, to_find("tx", 1)),
        row("OffsetCommit", &[READS_GROUP, READS_TOPIC], 8, to_commit()),
        row("OffsetFetch", &[DESCRIBES_GROUP, (Describe, Topic("t"))], 7, fetched),
        row("OffsetFetch of groups", &[DESCRIBES_GROUP, (Describe, Topic("t"))], 9, of_groups(named)),
        row("OffsetFetch of all topics", &[DESCRIBES_GROUP, (Describe, Topic("t"))], 9, of_groups(all)),
        row("JoinGroup", &[READS_GROUP], 7, join),
        row("SyncGroup", &[READS_GROUP], 5, sync),
        row("Heartbeat", &[READS_GROUP], 4, {
            HeartbeatRequest::default().with_group_id(group("g")).with_member_id(text("nobody"))
        }),
        row("LeaveGroup", &[READS_GROUP], 4, {
            LeaveGroupRequest::default().with_group_id(group("g")).with_members(vec![leaving])
        }),
        row("DescribeGroups", &[DESCRIBES_GROUP], 5, describe("g")),
        row("DescribeGroups of one that is not there", &[(Describe, Group("gone"))], 6, describe("gone")),
        row("ListGroups", &[DESCRIBES_GROUP], 4, ListGroupsRequest::default()),
        row("ListGroups by a right over the cluster", &[(Describe, Cluster)], 4, {
            ListGroupsRequest::default()
        }),
        row("OffsetDelete", &[(Delete, Group("g")), READS_TOPIC], 0, {
            OffsetDeleteRequest::default().with_group_id(group("g")).with_topics(vec![forgotten])
        }),
        row("DeleteGroups", &[(Delete, Group("gone"))], 2, {
            DeleteGroupsRequest::default().with_groups_names(vec![group("gone")])
        }),
    ]
}

/// The APIs and versions that Kafka 4 added. `topic_id` is the id of the topic `t`.
pub(crate) fn rows_of_kafka_4(topic_id: Uuid) -> Vec<Row> {
    let heartbeat = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group("gone"))
        .with_member_id(text("nobody"))
        .with_member_epoch(1)
        .with_subscribed_topic_names(Some(vec![topic("t")]));
    let partitions = vec![txn::TxnOffsetCommitRequestPartition::default()];
    let commit = TxnOffsetCommitRequest::default()
        .with_transactional_id(TransactionalId(text("tx")))
        .with_group_id(group("g"))
        .with_producer_id(NOBODY)
        .with_topics(vec![
            txn::TxnOffsetCommitRequestTopic::default().with_topic_id(topic_id).with_partitions(partitions),
        ]);
    vec![
        row("ConsumerGroupHeartbeat", &[(Read, Group("gone")), (Describe, Topic("t"))], 1, heartbeat),
        row("ConsumerGroupDescribe", &[(Describe, Group("gone"))], 1, {
            ConsumerGroupDescribeRequest::default().with_group_ids(vec![group("gone")])
        }),
        row("TxnOffsetCommit by topic id", &[WRITES_TRANSACTIONS, READS_GROUP, READS_TOPIC], 6, commit),
        row("DeleteGroups with messages", &[(Delete, Group("gone"))], 3, {
            DeleteGroupsRequest::default().with_groups_names(vec![group("gone")])
        }),
    ]
}

pub(crate) fn to_begin() -> InitProducerIdRequest {
    let id = Some(TransactionalId(text("tx")));
    let request = InitProducerIdRequest::default().with_transactional_id(id);
    request.with_transaction_timeout_ms(60_000).with_producer_id(ProducerId(-1)).with_producer_epoch(-1)
}

pub(crate) fn rows_of_transactions() -> Vec<Row> {
    let id = || TransactionalId(text("tx"));
    let idempotent = to_begin().with_transactional_id(None);
    let added = add::AddPartitionsToTxnTopic::default().with_name(topic("t")).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(id());
    let add = add.with_v3_and_below_producer_id(NOBODY).with_v3_and_below_topics(vec![added.clone()]);
    let verified = add::AddPartitionsToTxnTransaction::default().with_transactional_id(id());
    let verified = verified.with_producer_id(NOBODY).with_verify_only(true).with_topics(vec![added]);
    let offsets = AddOffsetsToTxnRequest::default().with_transactional_id(id()).with_group_id(group("g"));
    let committed = txn::TxnOffsetCommitRequestPartition::default().with_committed_offset(1);
    let committed =
        txn::TxnOffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![committed]);
    let commit = TxnOffsetCommitRequest::default().with_transactional_id(id()).with_group_id(group("g"));
    let commit =
        commit.with_producer_id(NOBODY).with_generation_id_or_member_epoch(-1).with_topics(vec![committed]);
    let marked = markers::WritableTxnMarkerTopic::default().with_name(topic("gone"));
    let marked =
        markers::WritableTxnMarker::default().with_topics(vec![marked.with_partition_indexes(vec![0])]);
    let mark = WriteTxnMarkersRequest::default().with_markers(vec![marked]);
    vec![
        row("InitProducerId", &[(IdempotentWrite, Cluster)], 4, idempotent.clone()),
        row("InitProducerId by a right over a topic", &[WRITES_TOPIC], 4, idempotent),
        row("InitProducerId of transactions", &[WRITES_TRANSACTIONS], 4, to_begin()),
        row("AddPartitionsToTxn", &[WRITES_TRANSACTIONS, WRITES_TOPIC], 3, add),
        row("AddPartitionsToTxn of a broker", &[(ClusterAction, Cluster)], 5, {
            AddPartitionsToTxnRequest::default().with_transactions(vec![verified])
        }),
        row("AddOffsetsToTxn", &[WRITES_TRANSACTIONS, READS_GROUP], 3, offsets.with_producer_id(NOBODY)),
        row("TxnOffsetCommit", &[WRITES_TRANSACTIONS, READS_GROUP, READS_TOPIC], 3, commit.clone()),
        row("TxnOffsetCommit that joins", &[WRITES_TRANSACTIONS, READS_GROUP, READS_TOPIC], 5, commit),
        row("EndTxn", &[WRITES_TRANSACTIONS], 4, {
            EndTxnRequest::default().with_transactional_id(id()).with_producer_id(NOBODY)
        }),
        row("WriteTxnMarkers", &[(Alter, Cluster)], 1, mark.clone()),
        row("WriteTxnMarkers of a broker", &[(ClusterAction, Cluster)], 1, mark),
        row("DescribeTransactions", &[DESCRIBES_TRANSACTIONS], 0, {
            DescribeTransactionsRequest::default().with_transactional_ids(vec![id()])
        }),
        row("ListTransactions", &[DESCRIBES_TRANSACTIONS], 0, ListTransactionsRequest::default()),
    ]
}
