//! Shapes of the requests about logins and credentials. Transcribed from Kafka 4.3's message schemas.

use crate::shape::Kind::{Blob, Fixed, List, Text};
use crate::shape::{Field, LAST, NEVER, Shape, field};

/// SaslHandshake, key 17.
pub const SASL_HANDSHAKE: Shape =
    Shape { api: "SaslHandshake", flexible_from: NEVER, fields: &[field("mechanism", 0, LAST, Text)] };

/// SaslAuthenticate, key 36.
pub const SASL_AUTHENTICATE: Shape =
    Shape { api: "SaslAuthenticate", flexible_from: 2, fields: &[field("auth_bytes", 0, LAST, Blob)] };

/// AlterClientQuotas, key 49.
pub const ALTER_CLIENT_QUOTAS: Shape = Shape {
    api: "AlterClientQuotas",
    flexible_from: 1,
    fields: &[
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
                    "ops",
                    0,
                    LAST,
                    List(&[
                        field("key", 0, LAST, Text),
                        field("value", 0, LAST, Fixed(8)),
                        field("remove", 0, LAST, Fixed(1)),
                    ]),
                ),
            ]),
        ),
        field("validate_only", 0, LAST, Fixed(1)),
    ],
};

/// AlterUserScramCredentials, key 51.
pub const ALTER_USER_SCRAM_CREDENTIALS: Shape = Shape {
    api: "AlterUserScramCredentials",
    flexible_from: 0,
    fields: &[
        field(
            "deletions",
            0,
            LAST,
            List(&[field("name", 0, LAST, Text), field("mechanism", 0, LAST, Fixed(1))]),
        ),
        field(
            "upsertions",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field("mechanism", 0, LAST, Fixed(1)),
                field("iterations", 0, LAST, Fixed(4)),
                field("salt", 0, LAST, Blob),
                field("salted_password", 0, LAST, Blob),
            ]),
        ),
    ],
};

const PRINCIPAL: &[Field] = &[field("principal_type", 0, LAST, Text), field("principal_name", 0, LAST, Text)];

/// CreateDelegationToken, key 38.
pub const CREATE_DELEGATION_TOKEN: Shape = Shape {
    api: "CreateDelegationToken",
    flexible_from: 2,
    fields: &[
        field("owner_principal_type", 3, LAST, Text),
        field("owner_principal_name", 3, LAST, Text),
        field("renewers", 0, LAST, List(PRINCIPAL)),
        field("max_lifetime_ms", 0, LAST, Fixed(8)),
    ],
};

/// RenewDelegationToken, key 39.
pub const RENEW_DELEGATION_TOKEN: Shape = Shape {
    api: "RenewDelegationToken",
    flexible_from: 2,
    fields: &[field("hmac", 0, LAST, Blob), field("renew_period_ms", 0, LAST, Fixed(8))],
};

/// ExpireDelegationToken, key 40.
pub const EXPIRE_DELEGATION_TOKEN: Shape = Shape {
    api: "ExpireDelegationToken",
    flexible_from: 2,
    fields: &[field("hmac", 0, LAST, Blob), field("expiry_time_period_ms", 0, LAST, Fixed(8))],
};

/// DescribeDelegationToken, key 41.
pub const DESCRIBE_DELEGATION_TOKEN: Shape = Shape {
    api: "DescribeDelegationToken",
    flexible_from: 2,
    fields: &[field("owners", 0, LAST, List(PRINCIPAL))],
};
