//! Shapes of the responses about records and offsets. Transcribed from Kafka's message schemas.

use crate::shape::Kind::{Blob, Fixed, FixedList, List, Struct, Text};
use crate::shape::{LAST, Shape, field, tagged};

/// Of Produce, key 0.
pub const PRODUCE: Shape = Shape {
    api: "Produce",
    flexible_from: 9,
    fields: &[
        field(
            "responses",
            0,
            LAST,
            List(&[
                field("name", 0, LAST, Text),
                field(
                    "partition_responses",
                    0,
                    LAST,
                    List(&[
                        field("index", 0, LAST, Fixed(4)),
                        field("error_code", 0, LAST, Fixed(2)),
                        field("base_offset", 0, LAST, Fixed(8)),
                        field("log_append_time_ms", 2, LAST, Fixed(8)),
                        field("log_start_offset", 5, LAST, Fixed(8)),
                        field(
                            "record_errors",
                            8,
                            LAST,
                            List(&[
                                field("batch_index", 8, LAST, Fixed(4)),
                                field("batch_index_error_message", 8, LAST, Text),
                            ]),
                        ),
                        field("error_message", 8, LAST, Text),
                        tagged(
                            0,
                            "current_leader",
                            10,
                            LAST,
                            Struct(&[
                                field("leader_id", 10, LAST, Fixed(4)),
                                field("leader_epoch", 10, LAST, Fixed(4)),
                            ]),
                        ),
                    ]),
                ),
            ]),
        ),
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        tagged(
            0,
            "node_endpoints",
            10,
            LAST,
            List(&[
                field("node_id", 10, LAST, Fixed(4)),
                field("host", 10, LAST, Text),
                field("port", 10, LAST, Fixed(4)),
                field("rack", 10, LAST, Text),
            ]),
        ),
    ],
};

/// Of Fetch, key 1.
pub const FETCH: Shape = Shape {
    api: "Fetch",
    flexible_from: 12,
    fields: &[
        field("throttle_time_ms", 1, LAST, Fixed(4)),
        field("error_code", 7, LAST, Fixed(2)),
        field("session_id", 7, LAST, Fixed(4)),
        field(
            "responses",
            0,
            LAST,
            List(&[
                field("topic", 0, 12, Text),
                field("topic_id", 13, LAST, Fixed(16)),
                field(
                    "partitions",
                    0,
                    LAST,
                    List(&[
                        field("partition_index", 0, LAST, Fixed(4)),
                        field("error_code", 0, LAST, Fixed(2)),
                        field("high_watermark", 0, LAST, Fixed(8)),
                        field("last_stable_offset", 4, LAST, Fixed(8)),
                        field("log_start_offset", 5, LAST, Fixed(8)),
                        tagged(
                            0,
                            "diverging_epoch",
                            12,
                            LAST,
                            Struct(&[
                                field("epoch", 12, LAST, Fixed(4)),
                                field("end_offset", 12, LAST, Fixed(8)),
                            ]),
                        ),
                        tagged(
                            1,
                            "current_leader",
                            12,
                            LAST,
                            Struct(&[
                                field("leader_id", 12, LAST, Fixed(4)),
                                field("leader_epoch", 12, LAST, Fixed(4)),
                            ]),
                        ),
                        tagged(
                            2,
                            "snapshot_id",
                            12,
                            LAST,
                            Struct(&[
                                field("end_offset", 0, LAST, Fixed(8)),
                                field("epoch", 0, LAST, Fixed(4)),
                            ]),
                        ),
                        field(
                            "aborted_transactions",
                            4,
                            LAST,
                            List(&[
                                field("producer_id", 4, LAST, Fixed(8)),
                                field("first_offset", 4, LAST, Fixed(8)),
                            ]),
                        ),
                        field("preferred_read_replica", 11, LAST, Fixed(4)),
                        field("records", 0, LAST, Blob),
                    ]),
                ),
            ]),
        ),
        tagged(
            0,
            "node_endpoints",
            16,
            LAST,
            List(&[
                field("node_id", 16, LAST, Fixed(4)),
                field("host", 16, LAST, Text),
                field("port", 16, LAST, Fixed(4)),
                field("rack", 16, LAST, Text),
            ]),
        ),
    ],
};

/// Of ListOffsets, key 2.
pub const LIST_OFFSETS: Shape = Shape {
    api: "ListOffsets",
    flexible_from: 6,
    fields: &[
        field("throttle_time_ms", 2, LAST, Fixed(4)),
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
                        field("old_style_offsets", 0, 0, FixedList(8)),
                        field("timestamp", 1, LAST, Fixed(8)),
                        field("offset", 1, LAST, Fixed(8)),
                        field("leader_epoch", 4, LAST, Fixed(4)),
                    ]),
                ),
            ]),
        ),
    ],
};

/// Of InitProducerId, key 22.
pub const INIT_PRODUCER_ID: Shape = Shape {
    api: "InitProducerId",
    flexible_from: 2,
    fields: &[
        field("throttle_time_ms", 0, LAST, Fixed(4)),
        field("error_code", 0, LAST, Fixed(2)),
        field("producer_id", 0, LAST, Fixed(8)),
        field("producer_epoch", 0, LAST, Fixed(2)),
    ],
};

/// Of DeleteRecords, key 21.
pub const DELETE_RECORDS: Shape = Shape {
    api: "DeleteRecords",
    flexible_from: 2,
    fields: &[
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
                        field("low_watermark", 0, LAST, Fixed(8)),
                        field("error_code", 0, LAST, Fixed(2)),
                    ]),
                ),
            ]),
        ),
    ],
};
