//! Options and configs of consumer groups (KIP-848).

use aquifer_image::Image;
use aquifer_options::{FromValue, Kind, NATURAL, POSITIVE, Update, Value, int, kafka, options};

use crate::GroupOptions;
use crate::keys;
use crate::overrides::Overrides;

options! {
    /// The broker's options for consumer groups.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct ConsumerOptions {
        /// Time without a heartbeat after which a member is removed from a consumer group. The group config `consumer.session.timeout.ms`
        /// overrides it.
        pub session_timeout_ms: i32 = kafka("group.consumer.session.timeout.ms", POSITIVE).default("45000"),
        /// Minimum session timeout of a consumer group.
        pub min_session_timeout_ms: i32 = kafka("group.consumer.min.session.timeout.ms", POSITIVE).default("45000"),
        /// Maximum session timeout of a consumer group.
        pub max_session_timeout_ms: i32 = kafka("group.consumer.max.session.timeout.ms", POSITIVE).default("60000"),
        /// Interval at which the members of a consumer group send heartbeats. The group config `consumer.heartbeat.interval.ms`
        /// overrides it.
        pub heartbeat_interval_ms: i32 = kafka("group.consumer.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Minimum heartbeat interval of a consumer group.
        pub min_heartbeat_interval_ms: i32 = kafka("group.consumer.min.heartbeat.interval.ms", POSITIVE).default("5000"),
        /// Maximum heartbeat interval of a consumer group.
        pub max_heartbeat_interval_ms: i32 = kafka("group.consumer.max.heartbeat.interval.ms", POSITIVE).default("15000"),
        /// Minimum time between two computations of a consumer group's assignment. The group config `consumer.assignment.interval.ms`
        /// overrides it.
        pub assignment_interval_ms: i32 =
            kafka("group.consumer.assignment.interval.ms", NATURAL).default("1000").update(Update::ClusterWide),
        /// Minimum assignment interval of a consumer group.
        pub min_assignment_interval_ms: i32 = kafka("group.consumer.min.assignment.interval.ms", NATURAL).default("0"),
        /// Maximum assignment interval of a consumer group.
        pub max_assignment_interval_ms: i32 = kafka("group.consumer.max.assignment.interval.ms", NATURAL).default("15000"),
        /// Maximum number of members in a consumer group.
        pub max_size: usize = kafka("group.consumer.max.size", POSITIVE).default("2147483647"),
        /// Assignors that members can select with `group.remote.assignor`: `uniform` and `range`. The first one is the default. Custom
        /// Java classes cannot be loaded, and are skipped with a warning.
        pub assignors: Vec<String> = kafka("group.consumer.assignors", Kind::List).default("uniform,range"),
        /// Whether a group that has members can change between the classic and the consumer protocol: `bidirectional`, `upgrade`
        /// (only to the consumer protocol), `downgrade` (only to the classic protocol) or `disabled`.
        pub migration_policy: MigrationPolicy = kafka("group.consumer.migration.policy", Kind::Text).default("bidirectional"),
        /// Interval at which subscribed regular expressions are resolved again, so that changed ACLs take effect.
        pub regex_refresh_interval_ms: i32 = kafka("group.consumer.regex.refresh.interval.ms", int(10_000)).default("600000"),
    }
}

/// The conversions between classic groups and consumer groups that are allowed while a group has members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MigrationPolicy {
    /// Both directions.
    Bidirectional,
    /// Only from a classic group to a consumer group.
    Upgrade,
    /// Only from a consumer group to a classic group.
    Downgrade,
    /// Neither direction.
    Disabled,
}

impl MigrationPolicy {
    /// Whether a classic group that has members may become a consumer group.
    pub fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    /// Whether a consumer group that has members may become a classic group.
    pub fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

impl FromValue for MigrationPolicy {
    /// Kafka ignores the case of this option.
    fn from_value(value: Option<Value>) -> Result<Self, String> {
        match String::from_value(value)?.to_ascii_lowercase().as_str() {
            "bidirectional" => Ok(Self::Bidirectional),
            "upgrade" => Ok(Self::Upgrade),
            "downgrade" => Ok(Self::Downgrade),
            "disabled" => Ok(Self::Disabled),
            _ => Err("one of bidirectional, upgrade, downgrade, disabled".to_owned()),
        }
    }
}

/// The effective settings of one consumer group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerSettings {
    /// `consumer.session.timeout.ms`
    pub session_timeout_ms: i32,
    /// `consumer.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `consumer.assignment.interval.ms`
    pub assignment_interval_ms: i32,
    /// `group.consumer.max.size`
    pub max_size: usize,
}

impl GroupOptions {
    /// The effective settings of a consumer group, which need not exist.
    pub fn consumer_group(&self, image: &Image, group_id: &str) -> ConsumerSettings {
        let (options, overrides) = (&self.consumer, Overrides::new(self, image, group_id));
        ConsumerSettings {
            session_timeout_ms: overrides.number(&keys::CONSUMER_SESSION_TIMEOUT),
            heartbeat_interval_ms: overrides.number(&keys::CONSUMER_HEARTBEAT_INTERVAL),
            assignment_interval_ms: overrides.number(&keys::CONSUMER_ASSIGNMENT_INTERVAL),
            max_size: options.max_size,
        }
    }
}
