//! Options of the group coordinator.

use std::sync::Arc;

use aquifer_group_configs::GroupOptions;
use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, kafka, options};
use aquifer_record::Compression;

/// How long a new member may wait in its first rebalance, regardless of its session timeout (Kafka's
/// `NewMemberJoinTimeoutMs`). It is long because the other members may be slow to rejoin.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;

const MS_PER_MINUTE: i64 = 60_000;

options! {
    /// Limits of groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct GroupConfig {
        /// How long committed offsets are kept after their group becomes empty. For a consumer that commits without joining a group, and for
        /// topics that a group no longer subscribes to, the time counts from the last commit.
        pub offsets_retention_minutes: i64 = kafka("offsets.retention.minutes", POSITIVE).default("10080"),
        /// Interval between checks for expired offsets.
        pub offsets_retention_check_interval_ms: i64 =
            kafka("offsets.retention.check.interval.ms", MILLIS).default("600000"),
        /// Compression codec for records in `__consumer_offsets`: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd. A group with thousands of
        /// members may need compression to stay within that topic's `max.message.bytes`.
        pub offsets_topic_compression_codec: i16 =
            kafka("offsets.topic.compression.codec", Kind::Int { min: 0, max: 4 }).default("0"),
        /// Maximum size of the metadata string in an offset commit, in bytes.
        pub offset_metadata_max_bytes: usize = kafka("offset.metadata.max.bytes", NATURAL).default("4096"),
        /// Maximum time that an offset commit waits for its records to become durable before it fails with a retriable error. It also
        /// applies to other group requests that wait for the log, except JoinGroup and SyncGroup.
        pub offsets_commit_timeout_ms: u64 = kafka("offsets.commit.timeout.ms", POSITIVE).default("5000"),
        /// How long the coordinator waits for more members to join an empty group before the first rebalance completes.
        pub initial_rebalance_delay_ms: i64 = kafka("group.initial.rebalance.delay.ms", NATURAL).default("3000"),
        /// Minimum session timeout that a group member can request.
        pub min_session_timeout_ms: i32 = kafka("group.min.session.timeout.ms", NATURAL).default("6000"),
        /// Maximum session timeout that a group member can request.
        pub max_session_timeout_ms: i32 = kafka("group.max.session.timeout.ms", NATURAL).default("1800000"),
        /// Maximum number of members in a group.
        pub max_size: usize = kafka("group.max.size", POSITIVE).default("2147483647"),
    } and {
        /// The options of consumer, share and streams groups.
        pub options: Arc<GroupOptions> = Arc::default(),
    }
}

impl GroupConfig {
    pub(crate) fn compression(&self) -> Compression {
        Compression::from_code(self.offsets_topic_compression_codec).expect("the option has the same bounds")
    }

    /// How long the offsets of an empty group are kept.
    pub(crate) fn offsets_retention_ms(&self) -> i64 {
        self.offsets_retention_minutes * MS_PER_MINUTE
    }
}
