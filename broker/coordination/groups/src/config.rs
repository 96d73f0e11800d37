//! What an operator may set about groups.

use aquifer_options::{Kind, MILLIS, NATURAL, POSITIVE, kafka, options};
use aquifer_record::Compression;

/// A new member that waits in its first rebalance is given up after this long, whatever its session timeout (Kafka's
/// `NewMemberJoinTimeoutMs`): clients may be slow to come back while they wait for the others.
pub(crate) const NEW_MEMBER_JOIN_TIMEOUT_MS: i64 = 5 * 60 * 1000;

const MS_PER_MINUTE: i64 = 60_000;

options! {
    /// Limits of groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct GroupConfig {
        /// Offsets of a group that has been empty for this long are removed.
        pub offsets_retention_minutes: i64 = kafka("offsets.retention.minutes", POSITIVE).default("10080"),
        /// How often expired offsets are looked for.
        pub offsets_retention_check_interval_ms: i64 =
            kafka("offsets.retention.check.interval.ms", MILLIS).default("600000"),
        /// How the records of groups and offsets are compressed: 0 not at all, 1 gzip, 2 snappy, 3 lz4, 4 zstd. Groups of thousands of
        /// members may need it to fit `max.message.bytes` of `__consumer_offsets`.
        pub offsets_topic_compression_codec: i16 =
            kafka("offsets.topic.compression.codec", Kind::Int { min: 0, max: 4 }).default("0"),
        /// The longest metadata string of an offset commit, in bytes.
        pub offset_metadata_max_bytes: usize = kafka("offset.metadata.max.bytes", NATURAL).default("4096"),
        /// How long an offset commit, or another answer about a group except to JoinGroup and SyncGroup, may wait until
        /// what it tells of is durable; then it is refused with an error that clients retry.
        pub offsets_commit_timeout_ms: u64 = kafka("offsets.commit.timeout.ms", POSITIVE).default("5000"),
        /// How long the first rebalance of a group waits for more members.
        pub initial_rebalance_delay_ms: i64 = kafka("group.initial.rebalance.delay.ms", NATURAL).default("3000"),
        /// The shortest session timeout a member may ask for.
        pub min_session_timeout_ms: i32 = kafka("group.min.session.timeout.ms", NATURAL).default("6000"),
        /// The longest session timeout a member may ask for.
        pub max_session_timeout_ms: i32 = kafka("group.max.session.timeout.ms", NATURAL).default("1800000"),
        /// The most members of a group.
        pub max_size: usize = kafka("group.max.size", POSITIVE).default("2147483647"),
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
