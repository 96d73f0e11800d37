//! Shapes of the responses about consumer groups. Transcribed from Kafka's message schemas.

use crate::shape::Kind::{Blob, Fixed, FixedList, List, Struct, Text, TextList};
use crate::shape::{LAST, NEVER, Shape, field};

/// Of ListGroups, key 16.
pub const LIST_GROUPS: Shape = Shape {
    api: "ListGroups",
    flexible_from: 3,
    fields: &[
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field(
            "groups",
            0,
            LAST,
            List(&[
                field("group_id", 0, LAST, Text),
                field("protocol_type", 0, LAST, Text),
                field("group_state", 4, LAST, Text),
                field("group_type", 5, LAST, Text),
            ]),
        ),
    ],
};

/// Of DescribeGroups, key 15.
pub const DESCRIBE_GROUPS: Shape = Shape {
    api: "DescribeGroups",
    flexible_from: 5,
    fields: &[
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        field(
            "groups",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("group_id", 0, LAST, Text),
                field("group_state", 0, LAST, Text),
                field("protocol_type", 0, LAST, Text),
                field("protocol_data", 0, LAST, Text),
                field(
                    "members",
                    0,
                    LAST,
                    List(&[
                        field("member_id", 0, LAST, Text),
                        field("group_instance_id", 4, LAST, Text),
                        field("client_id", 0, LAST, Text),
                        field("client_host", 0, LAST, Text),
                        field("member_metadata", 0, LAST, Blob),
                        field("member_assignment", 0, LAST, Blob),
                    ]),
                ),
                field("authorized_operations", 3, LAST, Fixed(4)),
            ]),
        ),
    ],
};

/// Of ConsumerGroupDescribe, key 69.
pub const CONSUMER_GROUP_DESCRIBE: Shape = Shape {
    api: "ConsumerGroupDescribe",
    flexible_from: 0,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "groups",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field("group_id", 0, LAST, Text),
                field("group_state", 0, LAST, Text),
                field("group_epoch", 0, LAST, Fixed(4)),
                field("assignment_epoch", 0, LAST, Fixed(4)),
                field("assignor_name", 0, LAST, Text),
                field(
                    "members",
                    0,
                    LAST,
                    List(&[
                        field("member_id", 0, LAST, Text),
                        field("instance_id", 0, LAST, Text),
                        field("rack_id", 0, LAST, Text),
                        field("member_epoch", 0, LAST, Fixed(4)),
                        field("client_id", 0, LAST, Text),
                        field("client_host", 0, LAST, Text),
                        field("subscribed_topic_names", 0, LAST, TextList),
                        field("subscribed_topic_regex", 0, LAST, Text),
                        field(
                            "assignment",
                            0,
                            LAST,
                            Struct(&[field(
                                "topic_partitions",
                                0,
                                LAST,
                                List(&[
                                    field("topic_id", 0, LAST, Fixed(16)),
                                    field("topic_name", 0, LAST, Text),
                                    field("partitions", 0, LAST, FixedList(4)),
                                ]),
                            )]),
                        ),
                        field(
                            "target_assignment",
                            0,
                            LAST,
                            Struct(&[field(
                                "topic_partitions",
                                0,
                                LAST,
                                List(&[
                                    field("topic_id", 0, LAST, Fixed(16)),
                                    field("topic_name", 0, LAST, Text),
                                    field("partitions", 0, LAST, FixedList(4)),
                                ]),
                            )]),
                        ),
                    ]),
                ),
                field("authorized_operations", 0, LAST, Fixed(4)),
            ]),
        ),
    ],
};

/// Of OffsetFetch, key 9.
pub const OFFSET_FETCH: Shape = Shape {
    api: "OffsetFetch",
    flexible_from: 6,
    fields: &[
        field("throttle_time_ms", 3, LAST, Fixed(4)),
        field(
            "topics",
            0,
            7,
            List(&[
                field("name", 0, 7, Text),
                field(
                    "partitions",
                    0,
                    7,
                    List(&[
                        field("partition_index", 0, 7, Fixed(4)),
                        field("committed_offset", 0, 7, Fixed(8)),
                        field("committed_leader_epoch", 5, 7, Fixed(4)),
                        field("metadata", 0, 7, Text),
                        field("error_code", 0, 7, Fixed(2)),
                    ]),
                ),
            ]),
        ),
        field("error_code", 2, 7, Fixed(2)),
        field(
            "groups",
            8,
            LAST,
            List(&[
                field("group_id", 8, LAST, Text),
                field(
                    "topics",
                    8,
                    LAST,
                    List(&[
                        field("name", 8, LAST, Text),
                        field(
                            "partitions",
                            8,
                            LAST,
                            List(&[
                                field("partition_index", 8, LAST, Fixed(4)),
                                field("committed_offset", 8, LAST, Fixed(8)),
                                field("committed_leader_epoch", 8, LAST, Fixed(4)),
                                field("metadata", 8, LAST, Text),
                                field("error_code", 8, LAST, Fixed(2)),
                            ]),
                        ),
                    ]),
                ),
                field("error_code", 8, LAST, Fixed(2)),
            ]),
        ),
    ],
};

/// Of OffsetCommit, key 8.
pub const OFFSET_COMMIT: Shape = Shape {
    api: "OffsetCommit",
    flexible_from: 8,
    fields: &[
        field("throttle_time_ms", 3, LAST, Fixed(4)),
        field(
            "topics",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field(
                    "partitions",
                    0,
                    LAST,
                    List(&[
                        field("partition_index", 0, LAST, Fixed(4)),
                        field("error_code", 0, LAST, Fixed(2)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of OffsetDelete, key 47.
pub const OFFSET_DELETE: Shape = Shape {
    api: "OffsetDelete",
    flexible_from: NEVER,
    fields: &[
        field("error_code", 0, LAST, Fixed(2)),
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "topics",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field(
                    "partitions",
                    0,
                    LAST,
                    List(&[
                        field("partition_index", 0, LAST, Fixed(4)),
                        field("error_code", 0, LAST, Fixed(2)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of DeleteGroups, key 42.
pub const DELETE_GROUPS: Shape = Shape {
    api: "DeleteGroups",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "results",
            0,
            LAST,
            List(&[field("group_id", 0, LAST, Text), field("error_code", 0, LAST, Fixed(2))]),
        ),
    ],
};

/// What a member of a consumer group was given to read. A part of DescribeGroups that other clients write, behind its version.
pub const CONSUMER_PROTOCOL_ASSIGNMENT: Shape = Shape {
    api: "ConsumerProtocolAssignment",
    flexible_from: NEVER,
    fields: &[
        field(
            "assigned_partitions",
            0,
            LAST,
            List(&[field("topic", 0, LAST, Text), field("partitions", 0, LAST, FixedList(4))]),
        ),
        field("user_data", 0, LAST, Blob),
    ],
};
