//! Shapes of the responses about topics and configurations. Transcribed from Kafka's message schemas.

use crate::shape::Kind::{Fixed, List, Text};
use crate::shape::{LAST, Shape, field, tagged};

/// Of CreateTopics, key 19.
pub const CREATE_TOPICS: Shape = Shape {
    api: "CreateTopics",
    flexible_from: 5,
    fields: &[
        field("throttle_time_ms", 2, LAST, Fixed(4)),
        field(
            "topics",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field("topic_id", 7, LAST, Fixed(16)),
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 1, LAST, Text),
                tagged(0, "topic_config_error_code", 5, LAST, Fixed(2)),
                field("num_partitions", 5, LAST, Fixed(4)),
                field("replication_factor", 5, LAST, Fixed(2)),
                field(
                    "configs",
                    5,
                    LAST,
                    List(&[
                        field("name", 5, LAST, Text),
                        field("value", 5, LAST, Text),
                        field("read_only", 5, LAST, Fixed(1)),
                        field("config_source", 5, LAST, Fixed(1)),
                        field("is_sensitive", 5, LAST, Fixed(1)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of DeleteTopics, key 20.
pub const DELETE_TOPICS: Shape = Shape {
    api: "DeleteTopics",
    flexible_from: 4,
    fields: &[
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        field(
            "responses",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field("topic_id", 6, LAST, Fixed(16)),
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 5, LAST, Text),
            ]),
        ),
    ],
};

/// Of CreatePartitions, key 37.
pub const CREATE_PARTITIONS: Shape = Shape {
    api: "CreatePartitions",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "results",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
            ]),
        ),
    ],
};

/// Of DescribeConfigs, key 32.
pub const DESCRIBE_CONFIGS: Shape = Shape {
    api: "DescribeConfigs",
    flexible_from: 4,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "results",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field("resource_type", 0, LAST, Fixed(1)),
                field("resource_name", 0, LAST, Text),
                field(
                    "configs",
                    0,
                    LAST,
                    List(&[
                        field("name", 0, LAST, Text),
                        field("value", 0, LAST, Text),
                        field("read_only", 0, LAST, Fixed(1)),
                        field("is_default", 0, 0, Fixed(1)),
                        field("config_source", 1, LAST, Fixed(1)),
                        field("is_sensitive", 0, LAST, Fixed(1)),
                        field(
                            "synonyms",
                            1,
                            LAST,
                            List(&[
                                field("name", 1, LAST, Text),
                                field("value", 1, LAST, Text),
                                field("source", 1, LAST, Fixed(1)),
                            ]),
                        ),
                        field("config_type", 3, LAST, Fixed(1)),
                        field("documentation", 3, LAST, Text),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of IncrementalAlterConfigs, key 44.
pub const INCREMENTAL_ALTER_CONFIGS: Shape = Shape {
    api: "IncrementalAlterConfigs",
    flexible_from: 1,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "responses",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field("resource_type", 0, LAST, Fixed(1)),
                field("resource_name", 0, LAST, Text),
            ]),
        ),
    ],
};
