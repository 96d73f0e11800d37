//! Requests of streams groups. None of them creates a group.

use aquifer_messages::apis::streams_group_heartbeat_request::{Subtopology, Topology};
use aquifer_messages::apis::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
};

use super::row::Operation::{Describe, Read};
use super::row::Resource::{Group, Topic};
use super::row::{Right, Row, row, text};

const READS_GROUP: Right = (Read, Group("gone"));

pub(crate) fn rows() -> Vec<Row> {
    let heartbeat = StreamsGroupHeartbeatRequest {
        group_id: text("gone"),
        member_id: text("nobody"),
        member_epoch: 1,
        ..Default::default()
    };
    // The topics are authorized before a topology in a later heartbeat is rejected.
    let subtopology =
        Subtopology { subtopology_id: text("0"), source_topics: vec![text("t")], ..Default::default() };
    let topology = Some(Topology { epoch: 0, subtopologies: vec![subtopology] });
    let with_topology = StreamsGroupHeartbeatRequest { topology, ..heartbeat.clone() };
    let describe = StreamsGroupDescribeRequest { group_ids: vec![text("gone")], ..Default::default() };
    let update = StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: text("gone"),
        member_id: text("nobody"),
        ..Default::default()
    };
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
