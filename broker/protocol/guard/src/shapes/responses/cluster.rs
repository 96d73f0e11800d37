//! Shapes of the responses about the cluster, its nodes and its quorum. Transcribed from Kafka's message schemas.

use crate::shape::Kind::{Fixed, FixedList, List, Text};
use crate::shape::{LAST, Shape, field, tagged};

/// Of ApiVersions, key 18.
pub const API_VERSIONS: Shape = Shape {
    api: "ApiVersions",
    flexible_from: 3,
    fields: &[
        field("error_code", 0, LAST, Fixed(2)),
        field(
            "api_keys",
            0,
            LAST,
            List(&[
                field("api_key", 0, LAST, Fixed(2)),
                field("min_version", 0, LAST, Fixed(2)),
                field("max_version", 0, LAST, Fixed(2)),
            ]),
        ),
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        tagged(
            0,
            "supported_features",
            3,
            LAST,
            List(&[
                field("name", 3, LAST, Text),
                field("min_version", 3, LAST, Fixed(2)),
                field("max_version", 3, LAST, Fixed(2)),
            ]),
        ),
        tagged(1, "finalized_features_epoch", 3, LAST, Fixed(8)),
        tagged(
            2,
            "finalized_features",
            3,
            LAST,
            List(&[
                field("name", 3, LAST, Text),
                field("max_version_level", 3, LAST, Fixed(2)),
                field("min_version_level", 3, LAST, Fixed(2)),
            ]),
        ),
        tagged(3, "zk_migration_ready", 3, LAST, Fixed(1)),
    ],
};

/// Of Metadata, key 3.
pub const METADATA: Shape = Shape {
    api: "Metadata",
    flexible_from: 9,
    fields: &[
        field("throttle_time_ms", 3, LAST, Fixed(4)),
        field(
            "brokers",
            0,
            LAST,
            List(&[
                field("node_id", 0, LAST, Fixed(4)),
                field("host", 0, LAST, Text),
                field("port", 0, LAST, Fixed(4)),
                field("rack", 1, LAST, Text),
            ]),
        ),
        field("cluster_id", 2, LAST, Text),
        field("controller_id", 1, LAST, Fixed(4)),
        field(
            "topics",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("name", 0, LAST, Text),
                field("topic_id", 10, LAST, Fixed(16)),
                field("is_internal", 1, LAST, Fixed(1)),
                field(
                    "partitions",
                    0,
                    LAST,
                    List(&[
                        field("error_code", 0, LAST, Fixed(2)),
                        field("partition_index", 0, LAST, Fixed(4)),
                        field("leader_id", 0, LAST, Fixed(4)),
                        field("leader_epoch", 7, LAST, Fixed(4)),
                        field("replica_nodes", 0, LAST, FixedList(4)),
                        field("isr_nodes", 0, LAST, FixedList(4)),
                        field("offline_replicas", 5, LAST, FixedList(4)),
                    ]),
                ),
                field("topic_authorized_operations", 8, LAST, Fixed(4)),
            ]),
        ),
        field("cluster_authorized_operations", 8, 10, Fixed(4)),
    ],
};

/// Of DescribeCluster, key 60.
pub const DESCRIBE_CLUSTER: Shape = Shape {
    api: "DescribeCluster",
    flexible_from: 0,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
        field("endpoint_type", 1, LAST, Fixed(1)),
        field("cluster_id", 0, LAST, Text),
        field("controller_id", 0, LAST, Fixed(4)),
        field(
            "brokers",
            0,
            LAST,
            List(&[
                field("broker_id", 0, LAST, Fixed(4)),
                field("host", 0, LAST, Text),
                field("port", 0, LAST, Fixed(4)),
                field("rack", 0, LAST, Text),
                field("is_fenced", 2, LAST, Fixed(1)),
            ]),
        ),
        field("cluster_authorized_operations", 0, LAST, Fixed(4)),
    ],
};

/// Of DescribeQuorum, key 55.
pub const DESCRIBE_QUORUM: Shape = Shape {
    api: "DescribeQuorum",
    flexible_from: 0,
    fields: &[
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 2, LAST, Text),
        field(
            "topics",
            0,
            LAST,
            List(&[
                field("topic_name", 0, LAST, Text),
                field(
                    "partitions",
                    0,
                    LAST,
                    List(&[
                        field("partition_index", 0, LAST, Fixed(4)),
                        field("error_code", 0, LAST, Fixed(2)),
                        field("error_message", 2, LAST, Text),
                        field("leader_id", 0, LAST, Fixed(4)),
                        field("leader_epoch", 0, LAST, Fixed(4)),
                        field("high_watermark", 0, LAST, Fixed(8)),
                        field(
                            "current_voters",
                            0,
                            LAST,
                            List(&[
                                field("replica_id", 0, LAST, Fixed(4)),
                                field("replica_directory_id", 2, LAST, Fixed(16)),
                                field("log_end_offset", 0, LAST, Fixed(8)),
                                field("last_fetch_timestamp", 1, LAST, Fixed(8)),
                                field("last_caught_up_timestamp", 1, LAST, Fixed(8)),
                            ]),
                        ),
                        field(
                            "observers",
                            0,
                            LAST,
                            List(&[
                                field("replica_id", 0, LAST, Fixed(4)),
                                field("replica_directory_id", 2, LAST, Fixed(16)),
                                field("log_end_offset", 0, LAST, Fixed(8)),
                                field("last_fetch_timestamp", 1, LAST, Fixed(8)),
                                field("last_caught_up_timestamp", 1, LAST, Fixed(8)),
                            ]),
                        ),
                    ]),
                ),
            ]),
        ),
        field(
            "nodes",
            2,
            LAST,
            List(&[
                field("node_id", 2, LAST, Fixed(4)),
                field(
                    "listeners",
                    2,
                    LAST,
                    List(&[
                        field("name", 2, LAST, Text),
                        field("host", 2, LAST, Text),
                        field("port", 2, LAST, Fixed(2)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of FindCoordinator, key 10.
pub const FIND_COORDINATOR: Shape = Shape {
    api: "FindCoordinator",
    flexible_from: 3,
    fields: &[
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        field("error_code", 0, 3, Fixed(2)),
        field("error_message", 1, 3, Text),
        field("node_id", 0, 3, Fixed(4)),
        field("host", 0, 3, Text),
        field("port", 0, 3, Fixed(4)),
        field(
            "coordinators",
            4,
            LAST,
            List(&[
                field("key", 4, LAST, Text),
                field("node_id", 4, LAST, Fixed(4)),
                field("host", 4, LAST, Text),
                field("port", 4, LAST, Fixed(4)),
                field("error_code", 4, LAST, Fixed(2)),
                field("error_message", 4, LAST, Text),
            ]),
        ),
    ],
};

/// Of DescribeLogDirs, key 35.
pub const DESCRIBE_LOG_DIRS: Shape = Shape {
    api: "DescribeLogDirs",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 3, LAST, Fixed(2)),
        field(
            "results",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("log_dir", 0, LAST, Text),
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
                                field("partition_size", 0, LAST, Fixed(8)),
                                field("offset_lag", 0, LAST, Fixed(8)),
                                field("is_future_key", 0, LAST, Fixed(1)),
                            ]),
                        ),
                    ]),
                ),
                field("total_bytes", 4, LAST, Fixed(8)),
                field("usable_bytes", 4, LAST, Fixed(8)),
            ]),
        ),
    ],
};

/// Of ListPartitionReassignments, key 46.
pub const LIST_PARTITION_REASSIGNMENTS: Shape = Shape {
    api: "ListPartitionReassignments",
    flexible_from: 0,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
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
                        field("replicas", 0, LAST, FixedList(4)),
                        field("adding_replicas", 0, LAST, FixedList(4)),
                        field("removing_replicas", 0, LAST, FixedList(4)),
                    ]),
                ),
            ]),
        ),
    ],
};
