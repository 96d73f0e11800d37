//! Shapes of the requests about transactions. Transcribed from Kafka 4.3's message schemas.

use crate::shape::Kind::{Fixed, FixedList, List, Text, TextList};
use crate::shape::{LAST, Shape, field};

/// AddPartitionsToTxn, key 24.
pub const ADD_PARTITIONS_TO_TXN: Shape = Shape {
    api: "AddPartitionsToTxn",
    flexible_from: 3,
    fields: &[
        field(
            "transactions",
            4,
            LAST,
            List(&[
                field("transactional_id", 4, LAST, Text),
                field("producer_id", 4, LAST, Fixed(8)),
                field("producer_epoch", 4, LAST, Fixed(2)),
                field("verify_only", 4, LAST, Fixed(1)),
                field(
                    "topics",
                    4,
                    LAST,
                    List(&[field("name", 4, LAST, Text), field("partitions", 4, LAST, FixedList(4))]),
                ),
            ]),
        ),
        field("v3_and_below_transactional_id", 0, 3, Text),
        field("v3_and_below_producer_id", 0, 3, Fixed(8)),
        field("v3_and_below_producer_epoch", 0, 3, Fixed(2)),
        field(
            "v3_and_below_topics",
            0,
            3,
            List(&[field("name", 0, LAST, Text), field("partitions", 0, LAST, FixedList(4))]),
        ),
    ],
};

/// AddOffsetsToTxn, key 25.
pub const ADD_OFFSETS_TO_TXN: Shape = Shape {
    api: "AddOffsetsToTxn",
    flexible_from: 3,
    fields: &[
        field("transactional_id", 0, LAST, Text),
        field("producer_id", 0, LAST, Fixed(8)),
        field("producer_epoch", 0, LAST, Fixed(2)),
        field("group_id", 0, LAST, Text),
    ],
};

/// EndTxn, key 26.
pub const END_TXN: Shape = Shape {
    api: "EndTxn",
    flexible_from: 3,
    fields: &[
        field("transactional_id", 0, LAST, Text),
        field("producer_id", 0, LAST, Fixed(8)),
        field("producer_epoch", 0, LAST, Fixed(2)),
        field("committed", 0, LAST, Fixed(1)),
    ],
};

/// WriteTxnMarkers, key 27.
pub const WRITE_TXN_MARKERS: Shape = Shape {
    api: "WriteTxnMarkers",
    flexible_from: 1,
    fields: &[field(
        "markers",
        1,
        LAST,
        List(&[
            field("producer_id", 1, LAST, Fixed(8)),
            field("producer_epoch", 1, LAST, Fixed(2)),
            field("transaction_result", 1, LAST, Fixed(1)),
            field(
                "topics",
                1,
                LAST,
                List(&[field("name", 1, LAST, Text), field("partition_indexes", 1, LAST, FixedList(4))]),
            ),
            field("coordinator_epoch", 1, LAST, Fixed(4)),
            field("transaction_version", 2, LAST, Fixed(1)),
        ]),
    )],
};

/// TxnOffsetCommit, key 28.
pub const TXN_OFFSET_COMMIT: Shape = Shape {
    api: "TxnOffsetCommit",
    flexible_from: 3,
    fields: &[
        field("transactional_id", 0, LAST, Text),
        field("group_id", 0, LAST, Text),
        field("producer_id", 0, LAST, Fixed(8)),
        field("producer_epoch", 0, LAST, Fixed(2)),
        field("generation_id", 3, LAST, Fixed(4)),
        field("member_id", 3, LAST, Text),
        field("group_instance_id", 3, LAST, Text),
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
                        field("committed_offset", 0, LAST, Fixed(8)),
                        field("committed_leader_epoch", 2, LAST, Fixed(4)),
                        field("committed_metadata", 0, LAST, Text),
                    ]),
                ),
            ]),
        ),
    ],
};

/// DescribeTransactions, key 65.
pub const DESCRIBE_TRANSACTIONS: Shape = Shape {
    api: "DescribeTransactions",
    flexible_from: 0,
    fields: &[field("transactional_ids", 0, LAST, TextList)],
};

/// ListTransactions, key 66.
pub const LIST_TRANSACTIONS: Shape = Shape {
    api: "ListTransactions",
    flexible_from: 0,
    fields: &[
        field("state_filters", 0, LAST, TextList),
        field("producer_id_filters", 0, LAST, FixedList(8)),
        field("duration_filter", 1, LAST, Fixed(8)),
        field("transactional_id_pattern", 2, LAST, Text),
    ],
};
