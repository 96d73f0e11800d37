//! Requests of share groups.

use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DeleteShareGroupStateRequest,
    DescribeShareGroupOffsetsRequest, GroupId, InitializeShareGroupStateRequest, ReadShareGroupStateRequest,
    ReadShareGroupStateSummaryRequest, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupDescribeRequest,
    ShareGroupHeartbeatRequest, WriteShareGroupStateRequest, alter_share_group_offsets_request as alter,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic,
    delete_share_group_state_request as delete, describe_share_group_offsets_request as describe,
    initialize_share_group_state_request as initialize, read_share_group_state_request as read,
    read_share_group_state_summary_request as summary, share_acknowledge_request as acknowledge,
    share_fetch_request as fetch, write_share_group_state_request as write,
};
use uuid::Uuid;

use super::row::Operation::{ClusterAction, Delete, Describe, Read};
use super::row::Resource::{Cluster, Group, Topic};
use super::row::{Right, Row, row, text};
use super::topics::topic;

const GROUP: &str = "shared";
const READS_GROUP: Right = (Read, Group(GROUP));
const DESCRIBES_GROUP: Right = (Describe, Group(GROUP));
const READS_TOPIC: Right = (Read, Topic("t"));
const DESCRIBES_TOPIC: Right = (Describe, Topic("t"));

/// A partition that does not exist, so that an authorized fetch needs no initialized state.
const ABSENT: i32 = 7;

/// The requests of share consumers. `topic_id` is the id of the topic `t`.
pub(crate) fn rows_of_consumers(topic_id: Uuid) -> Vec<Row> {
    let heartbeat = ShareGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text(GROUP)))
        .with_member_id(text("nobody"))
        .with_member_epoch(1)
        .with_subscribed_topic_names(Some(vec![topic("t")]));
    let (group_id, member_id) = (Some(GroupId(text(GROUP))), Some(text("member")));
    let partitions = vec![fetch::FetchPartition::default().with_partition_index(ABSENT)];
    let fetch = ShareFetchRequest::default()
        .with_group_id(group_id.clone())
        .with_member_id(member_id.clone())
        .with_max_records(1)
        .with_batch_size(1)
        .with_topics(vec![fetch::FetchTopic::default().with_topic_id(topic_id).with_partitions(partitions)]);
    let accept = acknowledge::AcknowledgementBatch::default().with_acknowledge_types(vec![1]);
    let partitions = vec![
        acknowledge::AcknowledgePartition::default()
            .with_partition_index(ABSENT)
            .with_acknowledgement_batches(vec![accept]),
    ];
    // The first request that may read the group uses this epoch of the fetch's session.
    let acknowledge = ShareAcknowledgeRequest::default()
        .with_group_id(group_id)
        .with_member_id(member_id)
        .with_share_session_epoch(1)
        .with_topics(vec![
            acknowledge::AcknowledgeTopic::default().with_topic_id(topic_id).with_partitions(partitions),
        ]);
    vec![
        row("ShareGroupHeartbeat", &[READS_GROUP, DESCRIBES_TOPIC], 1, heartbeat),
        row("ShareFetch", &[READS_GROUP, READS_TOPIC], 2, fetch),
        row("ShareAcknowledge", &[READS_GROUP, READS_TOPIC], 2, acknowledge),
    ]
}

/// The requests of administrators. The first authorized request creates the group.
pub(crate) fn rows_of_administrators() -> Vec<Row> {
    let group = || GroupId(text(GROUP));
    let altered = alter::AlterShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic("t"))
        .with_partitions(vec![alter::AlterShareGroupOffsetsRequestPartition::default()]);
    let described = describe::DescribeShareGroupOffsetsRequestTopic::default()
        .with_topic_name(topic("t"))
        .with_partitions(vec![0]);
    let described = describe::DescribeShareGroupOffsetsRequestGroup::default()
        .with_group_id(group())
        .with_topics(Some(vec![described]));
    let deleted = DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(topic("t"));
    vec![
        row("AlterShareGroupOffsets", &[READS_GROUP, READS_TOPIC], 0, {
            AlterShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![altered])
        }),
        row("ShareGroupDescribe", &[DESCRIBES_GROUP], 1, {
            let request = ShareGroupDescribeRequest::default().with_group_ids(vec![group()]);
            request.with_include_authorized_operations(true)
        }),
        row("DescribeShareGroupOffsets", &[DESCRIBES_GROUP, DESCRIBES_TOPIC], 1, {
            DescribeShareGroupOffsetsRequest::default().with_groups(vec![described])
        }),
        row("DeleteShareGroupOffsets", &[(Delete, Group(GROUP)), READS_TOPIC], 0, {
            DeleteShareGroupOffsetsRequest::default().with_group_id(group()).with_topics(vec![deleted])
        }),
    ]
}

/// The requests with which brokers store the state of partition 0 of `t`.
pub(crate) fn rows_of_brokers(topic_id: Uuid) -> Vec<Row> {
    const BROKER: &[Right] = &[(ClusterAction, Cluster)];
    let group = || text("state");
    let initialized = initialize::InitializeStateData::default().with_topic_id(topic_id);
    let initialized = initialized.with_partitions(vec![Default::default()]);
    let read =
        read::ReadStateData::default().with_topic_id(topic_id).with_partitions(vec![Default::default()]);
    let written =
        write::WriteStateData::default().with_topic_id(topic_id).with_partitions(vec![Default::default()]);
    let summarized = summary::ReadStateSummaryData::default()
        .with_topic_id(topic_id)
        .with_partitions(vec![Default::default()]);
    let deleted = delete::DeleteStateData::default().with_topic_id(topic_id);
    let deleted = deleted.with_partitions(vec![Default::default()]);
    vec![
        row("InitializeShareGroupState", BROKER, 0, {
            InitializeShareGroupStateRequest::default().with_group_id(group()).with_topics(vec![initialized])
        }),
        row("ReadShareGroupState", BROKER, 0, {
            ReadShareGroupStateRequest::default().with_group_id(group()).with_topics(vec![read])
        }),
        row("WriteShareGroupState", BROKER, 1, {
            WriteShareGroupStateRequest::default().with_group_id(group()).with_topics(vec![written])
        }),
        row("ReadShareGroupStateSummary", BROKER, 1, {
            ReadShareGroupStateSummaryRequest::default().with_group_id(group()).with_topics(vec![summarized])
        }),
        row("DeleteShareGroupState", BROKER, 0, {
            DeleteShareGroupStateRequest::default().with_group_id(group()).with_topics(vec![deleted])
        }),
        row("FindCoordinator of a share partition", BROKER, 6, {
            super::groups::to_find("state:AAAAAAAAAAAAAAAAAAAAAQ:0", 2)
        }),
    ]
}
