//! Options of the share coordinator, which stores the delivery state of share groups.

use aquifer_options::{Kind, POSITIVE, kafka, options};

options! {
    /// The broker's options for `__share_group_state` and its coordinator.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ShareStateOptions {
        /// Number of partitions with which `__share_group_state` is created. It must not change afterwards.
        pub num_partitions: i32 = kafka("share.coordinator.state.topic.num.partitions", POSITIVE).default("50"),
        /// Replication factor that is reported for `__share_group_state`. It does not affect durability.
        pub replication_factor: i16 =
            kafka("share.coordinator.state.topic.replication.factor", Kind::Int { min: 1, max: i16::MAX as i64 }).default("3"),
        /// Compression codec for records in `__share_group_state`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd.
        pub compression_codec: i16 =
            kafka("share.coordinator.state.topic.compression.codec", Kind::Int { min: 0, max: 4 }).default("0"),
        /// Maximum time that a write of share state waits for its records to become durable before it fails with a retriable error.
        pub write_timeout_ms: u64 = kafka("share.coordinator.write.timeout.ms", POSITIVE).default("5000"),
    }
}
