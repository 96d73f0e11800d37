//! Options and configs of streams groups (KIP-1071).

use aquifer_image::Image;
use aquifer_options::{Kind, NATURAL, POSITIVE, Update, entries, kafka, long, options};

use crate::GroupOptions;
use crate::keys;
use crate::overrides::Overrides;

options! {
    /// The broker's options for streams groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct StreamsOptions {
        /// Time without a heartbeat after which a member is removed from a streams group. The group config `streams.session.timeout.ms`
        /// overrides it.
        pub session_timeout_ms: i32 = kafka("group.streams.session.timeout.ms", POSITIVE).default("45000"),
        /// Minimum session timeout of a streams group.
        pub min_session_timeout_ms: i32 = kafka("group.streams.min.session.timeout.ms", POSITIVE).default("45000"),
        /// Maximum session timeout of a streams group.
        pub max_session_timeout_ms: i32 = kafka("group.streams.max.session.timeout.ms", POSITIVE).default("60000"),
        /// Interval at which the members of a streams group send heartbeats. The group config `streams.heartbeat.interval.ms`
        /// overrides it.
        pub heartbeat_interval_ms: i32 = kafka("group.streams.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Minimum heartbeat interval of a streams group.
        pub min_heartbeat_interval_ms: i32 = kafka("group.streams.min.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Maximum heartbeat interval of a streams group.
        pub max_heartbeat_interval_ms: i32 = kafka("group.streams.max.heartbeat.interval.ms", POSITIVE).default("15000"),
        /// Minimum time between two computations of a streams group's assignment. The group config `streams.assignment.interval.ms`
        /// overrides it.
        pub assignment_interval_ms: i32 =
            kafka("group.streams.assignment.interval.ms", NATURAL).default("1000").update(Update::ClusterWide),
        /// Minimum assignment interval of a streams group.
        pub min_assignment_interval_ms: i32 = kafka("group.streams.min.assignment.interval.ms", NATURAL).default("0"),
        /// Maximum assignment interval of a streams group.
        pub max_assignment_interval_ms: i32 = kafka("group.streams.max.assignment.interval.ms", NATURAL).default("15000"),
        /// Maximum number of members in a streams group.
        pub max_size: usize = kafka("group.streams.max.size", POSITIVE).default("2147483647"),
        /// Task assignors of streams groups. Only `sticky` exists. Custom Java classes cannot be loaded, and are skipped with a warning.
        pub assignors: Vec<String> = kafka("group.streams.assignors", Kind::List).default("sticky"),
        /// How long the coordinator waits for more members to join an empty streams group before it assigns tasks. The group config
        /// `streams.initial.rebalance.delay.ms` overrides it.
        pub initial_rebalance_delay_ms: i32 = kafka("group.streams.initial.rebalance.delay.ms", NATURAL).default("3000"),
        /// Number of standby replicas of each stateful task. The group config `streams.num.standby.replicas` overrides it.
        pub num_standby_replicas: i32 = kafka("group.streams.num.standby.replicas", NATURAL).default("0"),
        /// Maximum number of standby replicas that a streams group can set.
        pub max_standby_replicas: i32 = kafka("group.streams.max.standby.replicas", NATURAL).default("2"),
        /// Keys of the client tags that the members of a streams group are expected to report for rack-aware assignment. The group
        /// config `streams.rack.aware.assignment.tags` overrides it.
        pub rack_aware_assignment_tags: Vec<String> = kafka("group.streams.rack.aware.assignment.tags", Kind::List).default(""),
        /// Interval at which the members of a streams group report the changelog offsets of their tasks. The group config
        /// `streams.task.offset.interval.ms` overrides it.
        pub task_offset_interval_ms: i32 = kafka("group.streams.task.offset.interval.ms", POSITIVE).default("60000"),
        /// Minimum task offset interval of a streams group.
        pub min_task_offset_interval_ms: i32 = kafka("group.streams.min.task.offset.interval.ms", POSITIVE).default("15000"),
        /// Maximum number of warm-up tasks in a streams group. The group config `streams.num.warmup.replicas` overrides it.
        pub num_warmup_replicas: i32 = kafka("group.streams.num.warmup.replicas", NATURAL).default("2"),
        /// Maximum number of warm-up tasks that a streams group can set.
        pub max_warmup_replicas: i32 = kafka("group.streams.max.warmup.replicas", NATURAL).default("20"),
        /// Changelog lag, in records, up to which a task counts as caught up. The group config `streams.acceptable.recovery.lag`
        /// overrides it.
        pub acceptable_recovery_lag: i64 = kafka("group.streams.acceptable.recovery.lag", long(0)).default("10000"),
    }
}

/// The effective settings of one streams group. `streams.assignor.name` has no field, because `sticky` is its only valid value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StreamsSettings {
    /// `streams.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `streams.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `streams.assignment.interval.ms`
    pub assignment_interval_ms: i32,
    /// `group.streams.max.size`
    pub max_size: usize,
    /// `streams.initial.rebalance.delay.ms`
    pub initial_rebalance_delay_ms: i32,
    /// `streams.num.standby.replicas`
    pub num_standby_replicas: i32,
    /// `streams.rack.aware.assignment.tags`
    pub rack_aware_assignment_tags: Vec<String>,
    /// `streams.task.offset.interval.ms`
    pub task_offset_interval_ms: i32,
    /// `streams.num.warmup.replicas`
    pub num_warmup_replicas: i32,
    /// `streams.acceptable.recovery.lag`
    pub acceptable_recovery_lag: i64,
}

impl GroupOptions {
    /// The effective settings of a streams group, which need not exist.
    pub fn streams_group(&self, image: &Image, group_id: &str) -> StreamsSettings {
        let (options, overrides) = (&self.streams, Overrides::new(self, image, group_id));
        StreamsSettings {
            session_timeout_ms: overrides.number(&keys::STREAMS_SESSION_TIMEOUT),
            heartbeat_interval_ms: overrides.number(&keys::STREAMS_HEARTBEAT_INTERVAL),
            assignment_interval_ms: overrides.number(&keys::STREAMS_ASSIGNMENT_INTERVAL),
            max_size: options.max_size,
            initial_rebalance_delay_ms: overrides.number(&keys::STREAMS_INITIAL_REBALANCE_DELAY),
            num_standby_replicas: overrides.number(&keys::STREAMS_NUM_STANDBY_REPLICAS),
            rack_aware_assignment_tags: match overrides.text(&keys::STREAMS_RACK_AWARE_TAGS) {
                Some(tags) => entries(tags).map(str::to_owned).collect(),
                None => options.rack_aware_assignment_tags.clone(),
            },
            task_offset_interval_ms: overrides.number(&keys::STREAMS_TASK_OFFSET_INTERVAL),
            num_warmup_replicas: overrides.number(&keys::STREAMS_NUM_WARMUP_REPLICAS),
            acceptable_recovery_lag: overrides.number(&keys::STREAMS_ACCEPTABLE_RECOVERY_LAG),
        }
    }
}
