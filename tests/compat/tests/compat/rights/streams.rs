//! Requests of streams groups. None of them creates a group.

use kafka_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use kafka_protocol::messages::{
    GroupId, StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest,
    StreamsGroupTopologyDescriptionUpdateRequest,
};

use super::row::Operation::{Describe, Read};
use super::row::Resource::{Group, Topic};
use super::row::{Right, Row, row, text};
use super::topics::topic;

const READS_GROUP: Right = (Read, Group("gone"));

pub(crate) fn rows() -> Vec<Row> {
    let heartbeat = StreamsGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("gone")))
        .with_member_id(text("nobody"))
        .with_member_epoch(1);
    // The topics are authorized before a topology in a later heartbeat is rejected.
    let subtopology =
        Subtopology::default().with_subtopology_id(text("0")).with_source_topics(vec![topic("t")]);
    let topology = Some(Topology::default().with_epoch(0).with_subtopologies(vec![subtopology]));
    let with_topology = heartbeat.clone().with_topology(topology);
    let describe = StreamsGroupDescribeRequest::default().with_group_ids(vec![GroupId(text("gone"))]);
    let update = StreamsGroupTopologyDescriptionUpdateRequest::default()
        .with_group_id(GroupId(text("gone")))
        .with_member_id(text("nobody"));
    vec![
        row("StreamsGroupHeartbeat", &[READS_GROUP], 1, heartbeat),
        row(
            "StreamsGroupHeartbeat with a topology",
            &[READS_GROUP, (Describe, Topic("t"))],
            1,
            with_topology,
        ),
        row("StreamsGroupDescribe", &[(Describe, Group("gone"))], 1, describe),
        row("StreamsGroupTopologyDescriptionUpdate", &[READS_GROUP], 0, update),
    ]
}
