//! Shapes of the requests that describe the cluster. Transcribed from Kafka 4.3's message schemas.

use crate::shape::Kind::{Fixed, FixedList, List, Optional, Text, TextList};
use crate::shape::{LAST, Shape, field};

/// ApiVersions, key 18.
pub const API_VERSIONS: Shape = Shape {
    api: "ApiVersions",
    flexible_from: 3,
    fields: &[field("client_software_name", 3, LAST, Text), field("client_software_version", 3, LAST, Text)],
};

/// Metadata, key 3.
pub const METADATA: Shape = Shape {
    api: "Metadata",
    flexible_from: 9,
    fields: &[
        field(
            "topics",
            0,
            LAST,
            List(&[field("topic_id", 10, LAST, Fixed(16)), field("name", 0, LAST, Text)]),
        ),
        field("allow_auto_topic_creation", 4, LAST, Fixed(1)),
        field("include_cluster_authorized_operations", 8, 10, Fixed(1)),
        field("include_topic_authorized_operations", 8, LAST, Fixed(1)),
    ],
};

/// DescribeCluster, key 60.
pub const DESCRIBE_CLUSTER: Shape = Shape {
    api: "DescribeCluster",
    flexible_from: 0,
    fields: &[
        field("include_cluster_authorized_operations", 0, LAST, Fixed(1)),
        field("endpoint_type", 1, LAST, Fixed(1)),
        field("include_fenced_brokers", 2, LAST, Fixed(1)),
    ],
};

/// DescribeAcls, key 29.
pub const DESCRIBE_ACLS: Shape = Shape {
    api: "DescribeAcls",
    flexible_from: 2,
    fields: &[
        field("resource_type_filter", 0, LAST, Fixed(1)),
        field("resource_name_filter", 0, LAST, Text),
        field("pattern_type_filter", 1, LAST, Fixed(1)),
        field("principal_filter", 0, LAST, Text),
        field("host_filter", 0, LAST, Text),
        field("operation", 0, LAST, Fixed(1)),
        field("permission_type", 0, LAST, Fixed(1)),
    ],
};

/// CreateAcls, key 30.
pub const CREATE_ACLS: Shape = Shape {
    api: "CreateAcls",
    flexible_from: 2,
    fields: &[field(
        "creations",
        0,
        LAST,
        List(&[
            field("resource_type", 0, LAST, Fixed(1)),
            field("resource_name", 0, LAST, Text),
            field("resource_pattern_type", 1, LAST, Fixed(1)),
            field("principal", 0, LAST, Text),
            field("host", 0, LAST, Text),
            field("operation", 0, LAST, Fixed(1)),
            field("permission_type", 0, LAST, Fixed(1)),
        ]),
    )],
};

/// DeleteAcls, key 31.
pub const DELETE_ACLS: Shape = Shape {
    api: "DeleteAcls",
    flexible_from: 2,
    fields: &[field("filters", 0, LAST, List(DESCRIBE_ACLS.fields))],
};

/// DescribeClientQuotas, key 48.
pub const DESCRIBE_CLIENT_QUOTAS: Shape = Shape {
    api: "DescribeClientQuotas",
    flexible_from: 1,
    fields: &[
        field(
            "components",
            0,
            LAST,
            List(&[
                field("entity_type", 0, LAST, Text),
                field("match_type", 0, LAST, Fixed(1)),
                field("match", 0, LAST, Text),
            ]),
        ),
        field("strict", 0, LAST, Fixed(1)),
    ],
};

/// DescribeUserScramCredentials, key 50.
pub const DESCRIBE_USER_SCRAM_CREDENTIALS: Shape = Shape {
    api: "DescribeUserScramCredentials",
    flexible_from: 0,
    fields: &[field("users", 0, LAST, List(&[field("name", 0, LAST, Text)]))],
};

/// DescribeQuorum, key 55.
pub const DESCRIBE_QUORUM: Shape = Shape {
    api: "DescribeQuorum",
    flexible_from: 0,
    fields: &[field(
        "topics",
        0,
        LAST,
        List(&[
            field("topic_name", 0, LAST, Text),
            field("partitions", 0, LAST, List(&[field("partition_index", 0, LAST, Fixed(4))])),
        ]),
    )],
};

/// UpdateFeatures, key 57.
pub const UPDATE_FEATURES: Shape = Shape {
    api: "UpdateFeatures",
    flexible_from: 0,
    fields: &[
        field("timeout_ms", 0, LAST, Fixed(4)),
        field(
            "feature_updates",
            0,
            LAST,
            List(&[
                field("feature", 0, LAST, Text),
                field("max_version_level", 0, LAST, Fixed(2)),
                field("allow_downgrade", 0, 0, Fixed(1)),
                field("upgrade_type", 1, LAST, Fixed(1)),
            ]),
        ),
        field("validate_only", 1, LAST, Fixed(1)),
    ],
};

/// DescribeProducers, key 61.
pub const DESCRIBE_PRODUCERS: Shape = Shape {
    api: "DescribeProducers",
    flexible_from: 0,
    fields: &[field(
        "topics",
        0,
        LAST,
        List(&[field("name", 0, LAST, Text), field("partition_indexes", 0, LAST, FixedList(4))]),
    )],
};

/// UnregisterBroker, key 64.
pub const UNREGISTER_BROKER: Shape =
    Shape { api: "UnregisterBroker", flexible_from: 0, fields: &[field("broker_id", 0, LAST, Fixed(4))] };

/// ListConfigResources, key 74.
pub const LIST_CONFIG_RESOURCES: Shape = Shape {
    api: "ListConfigResources",
    flexible_from: 0,
    fields: &[field("resource_types", 1, LAST, FixedList(1))],
};

/// DescribeTopicPartitions, key 75.
pub const DESCRIBE_TOPIC_PARTITIONS: Shape = Shape {
    api: "DescribeTopicPartitions",
    flexible_from: 0,
    fields: &[
        field("topics", 0, LAST, List(&[field("name", 0, LAST, Text)])),
        field("response_partition_limit", 0, LAST, Fixed(4)),
        field(
            "cursor",
            0,
            LAST,
            Optional(&[field("topic_name", 0, LAST, Text), field("partition_index", 0, LAST, Fixed(4))]),
        ),
    ],
};

/// AlterReplicaLogDirs, key 34.
pub const ALTER_REPLICA_LOG_DIRS: Shape = Shape {
    api: "AlterReplicaLogDirs",
    flexible_from: 2,
    fields: &[field(
        "dirs",
        0,
        LAST,
        List(&[
            field("path", 0, LAST, Text),
            field(
                "topics",
                0,
                LAST,
                List(&[field("name", 0, LAST, Text), field("partitions", 0, LAST, FixedList(4))]),
            ),
        ]),
    )],
};

/// DescribeLogDirs, key 35.
pub const DESCRIBE_LOG_DIRS: Shape = Shape {
    api: "DescribeLogDirs",
    flexible_from: 2,
    fields: &[field(
        "topics",
        0,
        LAST,
        List(&[field("topic", 0, LAST, Text), field("partitions", 0, LAST, FixedList(4))]),
    )],
};

/// FindCoordinator, key 10.
pub const FIND_COORDINATOR: Shape = Shape {
    api: "FindCoordinator",
    flexible_from: 3,
    fields: &[
        field("key", 0, 3, Text),
        field("key_type", 1, LAST, Fixed(1)),
        field("coordinator_keys", 4, LAST, TextList),
    ],
};

/// AlterPartitionReassignments, key 45.
pub const ALTER_PARTITION_REASSIGNMENTS: Shape = Shape {
    api: "AlterPartitionReassignments",
    flexible_from: 0,
    fields: &[
        field("timeout_ms", 0, LAST, Fixed(4)),
        field("allow_replication_factor_change", 1, LAST, Fixed(1)),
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
                    ]),
                ),
            ]),
        ),
    ],
};

/// ElectLeaders, key 43.
pub const ELECT_LEADERS: Shape = Shape {
    api: "ElectLeaders",
    flexible_from: 2,
    fields: &[
        field("election_type", 1, LAST, Fixed(1)),
        field(
            "topic_partitions",
            0,
            LAST,
            List(&[field("topic", 0, LAST, Text), field("partitions", 0, LAST, FixedList(4))]),
        ),
        field("timeout_ms", 0, LAST, Fixed(4)),
    ],
};

/// ListPartitionReassignments, key 46.
pub const LIST_PARTITION_REASSIGNMENTS: Shape = Shape {
    api: "ListPartitionReassignments",
    flexible_from: 0,
    fields: &[
        field("timeout_ms", 0, LAST, Fixed(4)),
        field(
            "topics",
            0,
            LAST,
            List(&[field("name", 0, LAST, Text), field("partition_indexes", 0, LAST, FixedList(4))]),
        ),
    ],
};
