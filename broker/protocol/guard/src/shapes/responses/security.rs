//! Shapes of the responses about logins, ACLs, credentials and quotas. Transcribed from Kafka's message schemas.

use crate::shape::Kind::{Blob, Fixed, List, Text, TextList};
use crate::shape::{LAST, NEVER, Shape, field};

/// Of SaslHandshake, key 17.
pub const SASL_HANDSHAKE: Shape = Shape {
    api: "SaslHandshake",
    flexible_from: NEVER,
    fields: &[field("error_code", 0, LAST, Fixed(2)), field("mechanisms", 0, LAST, TextList)],
};

/// Of SaslAuthenticate, key 36.
pub const SASL_AUTHENTICATE: Shape = Shape {
    api: "SaslAuthenticate",
    flexible_from: 2,
    fields: &[
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
        field("auth_bytes", 0, LAST, Blob),
        field("session_lifetime_ms", 1, LAST, Fixed(8)),
    ],
};

/// Of DescribeAcls, key 29.
pub const DESCRIBE_ACLS: Shape = Shape {
    api: "DescribeAcls",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
        field(
            "resources",
            0,
            LAST,
            List(&[
                field("resource_type", 0, LAST, Fixed(1)),
                field("resource_name", 0, LAST, Text),
                field("pattern_type", 1, LAST, Fixed(1)),
                field(
                    "acls",
                    0,
                    LAST,
                    List(&[
                        field("principal", 0, LAST, Text),
                        field("host", 0, LAST, Text),
                        field("operation", 0, LAST, Fixed(1)),
                        field("permission_type", 0, LAST, Fixed(1)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of CreateAcls, key 30.
pub const CREATE_ACLS: Shape = Shape {
    api: "CreateAcls",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "results",
            0,
            LAST,
            List(&[field("error_code", 0, LAST, Fixed(2)), field("error_message", 0, LAST, Text)]),
        ),
    ],
};

/// Of DeleteAcls, key 31.
pub const DELETE_ACLS: Shape = Shape {
    api: "DeleteAcls",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "filter_results",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field(
                    "matching_acls",
                    0,
                    LAST,
                    List(&[
                        field("error_code", 0, LAST, Fixed(2)),
                        field("error_message", 0, LAST, Text),
                        field("resource_type", 0, LAST, Fixed(1)),
                        field("resource_name", 0, LAST, Text),
                        field("pattern_type", 1, LAST, Fixed(1)),
                        field("principal", 0, LAST, Text),
                        field("host", 0, LAST, Text),
                        field("operation", 0, LAST, Fixed(1)),
                        field("permission_type", 0, LAST, Fixed(1)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of DescribeUserScramCredentials, key 50.
pub const DESCRIBE_USER_SCRAM_CREDENTIALS: Shape = Shape {
    api: "DescribeUserScramCredentials",
    flexible_from: 0,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
        field(
            "results",
            0,
            LAST,
            List(&[
                field("user", 0, LAST, Text),
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field(
                    "credential_infos",
                    0,
                    LAST,
                    List(&[field("mechanism", 0, LAST, Fixed(1)), field("iterations", 0, LAST, Fixed(4))]),
                ),
            ]),
        ),
    ],
};

/// Of AlterUserScramCredentials, key 51.
pub const ALTER_USER_SCRAM_CREDENTIALS: Shape = Shape {
    api: "AlterUserScramCredentials",
    flexible_from: 0,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "results",
            0,
            LAST,
            List(&[
                field("user", 0, LAST, Text),
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
            ]),
        ),
    ],
};

/// Of DescribeClientQuotas, key 48.
pub const DESCRIBE_CLIENT_QUOTAS: Shape = Shape {
    api: "DescribeClientQuotas",
    flexible_from: 1,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("error_message", 0, LAST, Text),
        field(
            "entries",
            0,
            LAST,
            List(&[
                field(
                    "entity",
                    0,
                    LAST,
                    List(&[field("entity_type", 0, LAST, Text), field("entity_name", 0, LAST, Text)]),
                ),
                field(
                    "values",
                    0,
                    LAST,
                    List(&[field("key", 0, LAST, Text), field("value", 0, LAST, Fixed(8))]),
                ),
            ]),
        ),
    ],
};

/// Of AlterClientQuotas, key 49.
pub const ALTER_CLIENT_QUOTAS: Shape = Shape {
    api: "AlterClientQuotas",
    flexible_from: 1,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field(
            "entries",
            0,
            LAST,
            List(&[
                field("error_code", 0, LAST, Fixed(2)),
                field("error_message", 0, LAST, Text),
                field(
                    "entity",
                    0,
                    LAST,
                    List(&[field("entity_type", 0, LAST, Text), field("entity_name", 0, LAST, Text)]),
                ),
            ]),
        ),
    ],
};
