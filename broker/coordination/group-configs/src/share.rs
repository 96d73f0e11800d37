//! Options and configs of share groups (KIP-932) and their dead-letter topics (KIP-1191).

use aquifer_image::Image;
use aquifer_options::{Kind, NATURAL, POSITIVE, Update, kafka, options};

use crate::keys;
use crate::overrides::Overrides;
use crate::{AutoOffsetReset, GroupOptions};

const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const TOPIC_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

const fn between(min: i64, max: i64) -> Kind {
    Kind::Int { min, max }
}

options! {
    /// The broker's options for share groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ShareOptions {
        /// Time without a heartbeat after which a member is removed from a share group. The group config `share.session.timeout.ms`
        /// overrides it.
        pub session_timeout_ms: i32 = kafka("group.share.session.timeout.ms", POSITIVE).default("45000"),
        /// Minimum session timeout of a share group.
        pub min_session_timeout_ms: i32 = kafka("group.share.min.session.timeout.ms", POSITIVE).default("45000"),
        /// Maximum session timeout of a share group.
        pub max_session_timeout_ms: i32 = kafka("group.share.max.session.timeout.ms", POSITIVE).default("60000"),
        /// Interval at which the members of a share group send heartbeats. The group config `share.heartbeat.interval.ms`
        /// overrides it.
        pub heartbeat_interval_ms: i32 = kafka("group.share.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Minimum heartbeat interval of a share group.
        pub min_heartbeat_interval_ms: i32 = kafka("group.share.min.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Maximum heartbeat interval of a share group.
        pub max_heartbeat_interval_ms: i32 = kafka("group.share.max.heartbeat.interval.ms", POSITIVE).default("15000"),
        /// Minimum time between two computations of a share group's assignment. The group config `share.assignment.interval.ms`
        /// overrides it.
        pub assignment_interval_ms: i32 =
            kafka("group.share.assignment.interval.ms", NATURAL).default("1000").update(Update::ClusterWide),
        /// Minimum assignment interval of a share group.
        pub min_assignment_interval_ms: i32 = kafka("group.share.min.assignment.interval.ms", NATURAL).default("0"),
        /// Maximum assignment interval of a share group.
        pub max_assignment_interval_ms: i32 = kafka("group.share.max.assignment.interval.ms", NATURAL).default("15000"),
        /// Maximum number of members in a share group.
        pub max_size: usize = kafka("group.share.max.size", between(1, 1000)).default("200"),
        /// The assignor of share groups. Only `simple` exists. A custom Java class cannot be loaded, and is skipped with a warning.
        pub assignors: Vec<String> = kafka("group.share.assignors", Kind::List).default("simple"),
        /// Time after which the group coordinator repeats an unfinished initialization of a share partition.
        pub initialize_retry_interval_ms: i32 = kafka("group.share.initialize.retry.interval.ms", POSITIVE).default("30000"),
        /// Number of delivery attempts after which a record is archived. The group config `share.delivery.count.limit` overrides it.
        pub delivery_count_limit: i16 = kafka("group.share.delivery.count.limit", between(2, 10)).default("5"),
        /// Minimum delivery count limit of a share group.
        pub min_delivery_count_limit: i16 = kafka("group.share.min.delivery.count.limit", between(2, 5)).default("2"),
        /// Maximum delivery count limit of a share group.
        pub max_delivery_count_limit: i16 = kafka("group.share.max.delivery.count.limit", between(5, 25)).default("10"),
        /// How long a member holds an acquired record before the record becomes available again. The group config
        /// `share.record.lock.duration.ms` overrides it.
        pub record_lock_duration_ms: i32 =
            kafka("group.share.record.lock.duration.ms", between(1000, 3_600_000)).default("30000"),
        /// Minimum record lock duration of a share group.
        pub min_record_lock_duration_ms: i32 =
            kafka("group.share.min.record.lock.duration.ms", between(1000, 30_000)).default("15000"),
        /// Maximum record lock duration of a share group.
        pub max_record_lock_duration_ms: i32 =
            kafka("group.share.max.record.lock.duration.ms", between(30_000, 3_600_000)).default("60000"),
        /// Maximum number of records in flight for each share group and partition. The group config
        /// `share.partition.max.record.locks` overrides it.
        pub partition_max_record_locks: i32 =
            kafka("group.share.partition.max.record.locks", between(100, 10_000)).default("2000"),
        /// Minimum limit on the records in flight that a share group can set.
        pub min_partition_max_record_locks: i32 =
            kafka("group.share.min.partition.max.record.locks", between(100, 2000)).default("100"),
        /// Maximum limit on the records in flight that a share group can set.
        pub max_partition_max_record_locks: i32 =
            kafka("group.share.max.partition.max.record.locks", between(2000, 10_000)).default("4000"),
        /// Maximum number of share sessions on a broker. It must be at least `group.share.max.size`.
        pub max_share_sessions: usize = kafka("group.share.max.share.sessions", POSITIVE).default("2000"),
        /// Whether a share group's dead-letter topic is created if it does not exist.
        pub dead_letter_auto_create: bool = kafka(AUTO_CREATE, Kind::Bool).default("false").update(Update::ClusterWide),
        /// Prefix that the name of a dead-letter topic must have. An empty prefix allows every name.
        pub dead_letter_topic_prefix: String = kafka(TOPIC_PREFIX, Kind::Text).default("dlq.").update(Update::ClusterWide),
    }
}

/// Which transactional records a share group delivers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IsolationLevel {
    /// All records up to the high watermark.
    ReadUncommitted,
    /// The records up to the last stable offset, except those of aborted transactions.
    ReadCommitted,
}

/// The effective settings of one share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareSettings {
    /// `share.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `share.assignment.interval.ms`
    pub assignment_interval_ms: i32,
    /// `group.share.max.size`
    pub max_size: usize,
    /// `share.record.lock.duration.ms`
    pub record_lock_duration_ms: i32,
    /// `share.delivery.count.limit`
    pub delivery_count_limit: i16,
    /// `share.partition.max.record.locks`
    pub partition_max_record_locks: i32,
    /// `share.auto.offset.reset`
    pub auto_offset_reset: AutoOffsetReset,
    /// `share.isolation.level`
    pub isolation_level: IsolationLevel,
    /// `share.renew.acknowledge.enable`
    pub renew_acknowledge_enable: bool,
    /// `None` if the group has no dead-letter topic. The caller checks `share.version`.
    pub dead_letter: Option<DeadLetterSettings>,
}

/// The dead-letter topic of a share group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetterSettings {
    /// `errors.deadletterqueue.topic.name`, which is not empty.
    pub topic_name: String,
    /// `errors.deadletterqueue.copy.record.enable`
    pub copy_record_enable: bool,
    /// The broker's `errors.deadletterqueue.auto.create.topics.enable`.
    pub auto_create_topics_enable: bool,
    /// The broker's `errors.deadletterqueue.topic.name.prefix`. The caller checks that `topic_name` has it.
    pub topic_name_prefix: String,
}

impl GroupOptions {
    /// The effective settings of a share group, which need not exist.
    pub fn share_group(&self, image: &Image, group_id: &str) -> ShareSettings {
        let (options, overrides) = (&self.share, Overrides::new(self, image, group_id));
        ShareSettings {
            session_timeout_ms: overrides.number(&keys::SHARE_SESSION_TIMEOUT),
            heartbeat_interval_ms: overrides.number(&keys::SHARE_HEARTBEAT_INTERVAL),
            assignment_interval_ms: overrides.number(&keys::SHARE_ASSIGNMENT_INTERVAL),
            max_size: options.max_size,
            record_lock_duration_ms: overrides.number(&keys::SHARE_RECORD_LOCK_DURATION),
            delivery_count_limit: overrides.number(&keys::SHARE_DELIVERY_COUNT_LIMIT),
            partition_max_record_locks: overrides.number(&keys::SHARE_PARTITION_MAX_RECORD_LOCKS),
            auto_offset_reset: overrides
                .text(&keys::SHARE_AUTO_OFFSET_RESET)
                .and_then(AutoOffsetReset::parse)
                .unwrap_or(AutoOffsetReset::Latest),
            isolation_level: match overrides.text(&keys::SHARE_ISOLATION_LEVEL) {
                Some("read_committed") => IsolationLevel::ReadCommitted,
                _ => IsolationLevel::ReadUncommitted,
            },
            renew_acknowledge_enable: overrides.text(&keys::SHARE_RENEW_ACKNOWLEDGE).is_none_or(is_true),
            dead_letter: dead_letter(options, &overrides),
        }
    }
}

fn dead_letter(options: &ShareOptions, overrides: &Overrides<'_>) -> Option<DeadLetterSettings> {
    let topic_name = overrides.text(&keys::DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())?;
    Some(DeadLetterSettings {
        topic_name: topic_name.to_owned(),
        copy_record_enable: overrides.text(&keys::DEAD_LETTER_COPY_RECORD).is_some_and(is_true),
        auto_create_topics_enable: overrides
            .of_broker(AUTO_CREATE)
            .map_or(options.dead_letter_auto_create, is_true),
        topic_name_prefix: overrides
            .of_broker(TOPIC_PREFIX)
            .unwrap_or(&options.dead_letter_topic_prefix)
            .to_owned(),
    })
}

fn is_true(text: &str) -> bool {
    text.eq_ignore_ascii_case("true")
}
