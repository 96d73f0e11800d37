//! The dynamic configs of a group, with the broker options that supply their defaults and bounds.

use aquifer_options::{Kind, NATURAL, POSITIVE, Spec, int, kafka, long};

use crate::GroupOptions;

/// A dynamic config of a group.
#[derive(Debug, Clone, Copy)]
pub struct GroupKey {
    /// Its name, type, default and documentation.
    pub spec: Spec,
    /// The broker option that applies if the group does not set the config.
    pub synonym: Option<&'static str>,
    /// Whether Kafka leaves the config out of its documentation and of DescribeConfigs.
    pub is_internal: bool,
    /// The synonym, if it is a number.
    pub(crate) value: Option<BrokerNumber>,
    pub(crate) min: Option<BrokerNumber>,
    pub(crate) max: Option<BrokerNumber>,
}

/// A numeric option of the broker.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BrokerNumber {
    pub(crate) name: &'static str,
    pub(crate) get: Getter,
}

type Getter = fn(&GroupOptions) -> i64;

const fn key(name: &'static str, kind: Kind) -> GroupKey {
    GroupKey { spec: kafka(name, kind), synonym: None, is_internal: false, value: None, min: None, max: None }
}

const fn assignor_offload(name: &'static str, option: &'static str) -> GroupKey {
    let key = key(name, Kind::Bool).default("true").synonym(option).internal();
    GroupKey { spec: key.spec.idle("the coordinator's threads are not configurable"), ..key }
}

impl GroupKey {
    /// The config with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.spec.name == name)
    }

    /// The config with this name.
    ///
    /// # Errors
    /// A message for the client. It suggests the configs that correspond to a broker option or a client option of this name.
    pub fn require(name: &str) -> Result<&'static Self, String> {
        Self::find(name).ok_or_else(|| {
            let suffix = format!(".{}", name.strip_prefix("group.").unwrap_or(name));
            let similar = KEYS.iter().filter(|key| {
                !key.is_internal
                    && (key.synonym == Some(name) || format!(".{}", key.spec.name).ends_with(&suffix))
            });
            let similar: Vec<_> = similar.map(|key| key.spec.name).collect();
            match similar.is_empty() {
                true => format!("Unknown group config name: {name}"),
                false => format!("Unknown group config name: {name}. Did you mean {}?", similar.join(" or ")),
            }
        })
    }

    const fn default(self, text: &'static str) -> Self {
        Self { spec: self.spec.default(text), ..self }
    }

    const fn doc(self, text: &'static str) -> Self {
        Self { spec: self.spec.doc(text), ..self }
    }

    const fn synonym(self, name: &'static str) -> Self {
        Self { synonym: Some(name), ..self }
    }

    const fn number(self, name: &'static str, get: Getter) -> Self {
        Self { value: Some(BrokerNumber { name, get }), ..self.synonym(name) }
    }

    const fn at_least(self, name: &'static str, get: Getter) -> Self {
        Self { min: Some(BrokerNumber { name, get }), ..self }
    }

    const fn at_most(self, name: &'static str, get: Getter) -> Self {
        Self { max: Some(BrokerNumber { name, get }), ..self }
    }

    const fn internal(self) -> Self {
        Self { is_internal: true, ..self }
    }

    /// Checks a number against the broker's bounds.
    ///
    /// # Errors
    /// The bound that the number violates, to follow "expected".
    pub(crate) fn check_bounds(&self, options: &GroupOptions, number: i64) -> Result<(), String> {
        if let Some(min) = self.min.filter(|min| number < (min.get)(options)) {
            return Err(format!("at least {} ('{}')", (min.get)(options), min.name));
        }
        if let Some(max) = self.max.filter(|max| number > (max.get)(options)) {
            return Err(format!("at most {} ('{}')", (max.get)(options), max.name));
        }
        Ok(())
    }
}

pub(crate) const CONSUMER_SESSION_TIMEOUT: GroupKey = key("consumer.session.timeout.ms", POSITIVE)
    .default("45000")
    .doc("Time without a heartbeat after which a member is removed from the group.")
    .number("group.consumer.session.timeout.ms", |options| options.consumer.session_timeout_ms.into())
    .at_least("group.consumer.min.session.timeout.ms", |options| {
        options.consumer.min_session_timeout_ms.into()
    })
    .at_most("group.consumer.max.session.timeout.ms", |options| {
        options.consumer.max_session_timeout_ms.into()
    });

pub(crate) const CONSUMER_HEARTBEAT_INTERVAL: GroupKey = key("consumer.heartbeat.interval.ms", POSITIVE)
    .default("5000")
    .doc("Interval at which the members send heartbeats.")
    .number("group.consumer.heartbeat.interval.ms", |options| options.consumer.heartbeat_interval_ms.into())
    .at_least("group.consumer.min.heartbeat.interval.ms", |options| {
        options.consumer.min_heartbeat_interval_ms.into()
    })
    .at_most("group.consumer.max.heartbeat.interval.ms", |options| {
        options.consumer.max_heartbeat_interval_ms.into()
    });

pub(crate) const CONSUMER_ASSIGNMENT_INTERVAL: GroupKey = key("consumer.assignment.interval.ms", NATURAL)
    .default("1000")
    .doc("Minimum time between two computations of the assignment.")
    .number("group.consumer.assignment.interval.ms", |options| options.consumer.assignment_interval_ms.into())
    .at_least("group.consumer.min.assignment.interval.ms", |options| {
        options.consumer.min_assignment_interval_ms.into()
    })
    .at_most("group.consumer.max.assignment.interval.ms", |options| {
        options.consumer.max_assignment_interval_ms.into()
    });

pub(crate) const CONSUMER_ASSIGNOR_OFFLOAD: GroupKey =
    assignor_offload("consumer.assignor.offload.enable", "group.consumer.assignor.offload.enable");

pub(crate) const SHARE_SESSION_TIMEOUT: GroupKey = key("share.session.timeout.ms", POSITIVE)
    .default("45000")
    .doc("Time without a heartbeat after which a member is removed from the group.")
    .number("group.share.session.timeout.ms", |options| options.share.session_timeout_ms.into())
    .at_least("group.share.min.session.timeout.ms", |options| options.share.min_session_timeout_ms.into())
    .at_most("group.share.max.session.timeout.ms", |options| options.share.max_session_timeout_ms.into());

pub(crate) const SHARE_HEARTBEAT_INTERVAL: GroupKey = key("share.heartbeat.interval.ms", POSITIVE)
    .default("5000")
    .doc("Interval at which the members send heartbeats.")
    .number("group.share.heartbeat.interval.ms", |options| options.share.heartbeat_interval_ms.into())
    .at_least("group.share.min.heartbeat.interval.ms", |options| {
        options.share.min_heartbeat_interval_ms.into()
    })
    .at_most("group.share.max.heartbeat.interval.ms", |options| {
        options.share.max_heartbeat_interval_ms.into()
    });

pub(crate) const SHARE_ASSIGNMENT_INTERVAL: GroupKey = key("share.assignment.interval.ms", NATURAL)
    .default("1000")
    .doc("Minimum time between two computations of the assignment.")
    .number("group.share.assignment.interval.ms", |options| options.share.assignment_interval_ms.into())
    .at_least("group.share.min.assignment.interval.ms", |options| {
        options.share.min_assignment_interval_ms.into()
    })
    .at_most("group.share.max.assignment.interval.ms", |options| {
        options.share.max_assignment_interval_ms.into()
    });

pub(crate) const SHARE_ASSIGNOR_OFFLOAD: GroupKey =
    assignor_offload("share.assignor.offload.enable", "group.share.assignor.offload.enable");

pub(crate) const SHARE_RECORD_LOCK_DURATION: GroupKey = key("share.record.lock.duration.ms", int(1000))
    .default("30000")
    .doc("How long a member holds an acquired record before the record becomes available again.")
    .number("group.share.record.lock.duration.ms", |options| options.share.record_lock_duration_ms.into())
    .at_least("group.share.min.record.lock.duration.ms", |options| {
        options.share.min_record_lock_duration_ms.into()
    })
    .at_most("group.share.max.record.lock.duration.ms", |options| {
        options.share.max_record_lock_duration_ms.into()
    });

pub(crate) const SHARE_DELIVERY_COUNT_LIMIT: GroupKey = key("share.delivery.count.limit", int(2))
    .default("5")
    .doc("Number of delivery attempts after which a record is archived.")
    .number("group.share.delivery.count.limit", |options| options.share.delivery_count_limit.into())
    .at_least("group.share.min.delivery.count.limit", |options| options.share.min_delivery_count_limit.into())
    .at_most("group.share.max.delivery.count.limit", |options| options.share.max_delivery_count_limit.into());

pub(crate) const SHARE_PARTITION_MAX_RECORD_LOCKS: GroupKey =
    key("share.partition.max.record.locks", int(100))
        .default("2000")
        .doc("Maximum number of records in flight for each partition.")
        .number("group.share.partition.max.record.locks", |options| {
            options.share.partition_max_record_locks.into()
        })
        .at_least("group.share.min.partition.max.record.locks", |options| {
            options.share.min_partition_max_record_locks.into()
        })
        .at_most("group.share.max.partition.max.record.locks", |options| {
            options.share.max_partition_max_record_locks.into()
        });

pub(crate) const SHARE_AUTO_OFFSET_RESET: GroupKey = key("share.auto.offset.reset", Kind::Text)
    .default("latest")
    .doc("Where the group starts in a new partition: `earliest`, `latest`, or `by_duration:PT1H`.");

pub(crate) const SHARE_ISOLATION_LEVEL: GroupKey =
    key("share.isolation.level", Kind::Choice(&["read_committed", "read_uncommitted"]))
        .default("read_uncommitted")
        .doc("With `read_committed`, the group delivers no records of open or aborted transactions.");

pub(crate) const SHARE_RENEW_ACKNOWLEDGE: GroupKey = key("share.renew.acknowledge.enable", Kind::Bool)
    .default("true")
    .doc("Whether members may renew the locks of their acquired records.");

pub(crate) const STREAMS_SESSION_TIMEOUT: GroupKey = key("streams.session.timeout.ms", POSITIVE)
    .default("45000")
    .doc("Time without a heartbeat after which a member is removed from the group.")
    .number("group.streams.session.timeout.ms", |options| options.streams.session_timeout_ms.into())
    .at_least("group.streams.min.session.timeout.ms", |options| options.streams.min_session_timeout_ms.into())
    .at_most("group.streams.max.session.timeout.ms", |options| options.streams.max_session_timeout_ms.into());

pub(crate) const STREAMS_HEARTBEAT_INTERVAL: GroupKey = key("streams.heartbeat.interval.ms", POSITIVE)
    .default("5000")
    .doc("Interval at which the members send heartbeats.")
    .number("group.streams.heartbeat.interval.ms", |options| options.streams.heartbeat_interval_ms.into())
    .at_least("group.streams.min.heartbeat.interval.ms", |options| {
        options.streams.min_heartbeat_interval_ms.into()
    })
    .at_most("group.streams.max.heartbeat.interval.ms", |options| {
        options.streams.max_heartbeat_interval_ms.into()
    });

pub(crate) const STREAMS_ASSIGNMENT_INTERVAL: GroupKey = key("streams.assignment.interval.ms", NATURAL)
    .default("1000")
    .doc("Minimum time between two computations of the assignment.")
    .number("group.streams.assignment.interval.ms", |options| options.streams.assignment_interval_ms.into())
    .at_least("group.streams.min.assignment.interval.ms", |options| {
        options.streams.min_assignment_interval_ms.into()
    })
    .at_most("group.streams.max.assignment.interval.ms", |options| {
        options.streams.max_assignment_interval_ms.into()
    });

pub(crate) const STREAMS_ASSIGNOR_OFFLOAD: GroupKey =
    assignor_offload("streams.assignor.offload.enable", "group.streams.assignor.offload.enable");

pub(crate) const STREAMS_NUM_STANDBY_REPLICAS: GroupKey = key("streams.num.standby.replicas", NATURAL)
    .default("0")
    .doc("Number of standby replicas of each stateful task.")
    .number("group.streams.num.standby.replicas", |options| options.streams.num_standby_replicas.into())
    .at_most("group.streams.max.standby.replicas", |options| options.streams.max_standby_replicas.into());

pub(crate) const STREAMS_INITIAL_REBALANCE_DELAY: GroupKey =
    key("streams.initial.rebalance.delay.ms", NATURAL)
        .default("3000")
        .doc("How long the coordinator waits for more members before it assigns the first tasks.")
        .number("group.streams.initial.rebalance.delay.ms", |options| {
            options.streams.initial_rebalance_delay_ms.into()
        });

pub(crate) const STREAMS_TASK_OFFSET_INTERVAL: GroupKey = key("streams.task.offset.interval.ms", POSITIVE)
    .default("60000")
    .doc("Interval at which members report the changelog offsets of their tasks.")
    .number("group.streams.task.offset.interval.ms", |options| options.streams.task_offset_interval_ms.into())
    .at_least("group.streams.min.task.offset.interval.ms", |options| {
        options.streams.min_task_offset_interval_ms.into()
    })
    .internal();

pub(crate) const STREAMS_NUM_WARMUP_REPLICAS: GroupKey = key("streams.num.warmup.replicas", NATURAL)
    .default("2")
    .doc("Maximum number of warm-up tasks.")
    .number("group.streams.num.warmup.replicas", |options| options.streams.num_warmup_replicas.into())
    .at_most("group.streams.max.warmup.replicas", |options| options.streams.max_warmup_replicas.into())
    .internal();

pub(crate) const STREAMS_ACCEPTABLE_RECOVERY_LAG: GroupKey = key("streams.acceptable.recovery.lag", long(0))
    .default("10000")
    .doc("Changelog lag, in records, up to which a task counts as caught up.")
    .number("group.streams.acceptable.recovery.lag", |options| options.streams.acceptable_recovery_lag)
    .internal();

pub(crate) const STREAMS_RACK_AWARE_TAGS: GroupKey = key("streams.rack.aware.assignment.tags", Kind::List)
    .default("")
    .doc("Keys of the client tags that members report for rack-aware assignment.")
    .synonym("group.streams.rack.aware.assignment.tags");

pub(crate) const STREAMS_ASSIGNOR_NAME: GroupKey = key("streams.assignor.name", Kind::Choice(&["sticky"]))
    .doc("The task assignor of the group.")
    .synonym("group.streams.assignors");

pub(crate) const DEAD_LETTER_TOPIC: GroupKey = key("errors.deadletterqueue.topic.name", Kind::Text)
    .default("")
    .doc("The topic that receives the records that a share group rejects or fails to deliver.");

pub(crate) const DEAD_LETTER_COPY_RECORD: GroupKey =
    key("errors.deadletterqueue.copy.record.enable", Kind::Bool)
        .default("false")
        .doc("Whether a dead letter contains the key and the value of the original record.");

/// All dynamic configs of a group.
pub const KEYS: &[GroupKey] = &[
    CONSUMER_SESSION_TIMEOUT,
    CONSUMER_HEARTBEAT_INTERVAL,
    CONSUMER_ASSIGNMENT_INTERVAL,
    CONSUMER_ASSIGNOR_OFFLOAD,
    SHARE_SESSION_TIMEOUT,
    SHARE_HEARTBEAT_INTERVAL,
    SHARE_ASSIGNMENT_INTERVAL,
    SHARE_ASSIGNOR_OFFLOAD,
    SHARE_RECORD_LOCK_DURATION,
    SHARE_DELIVERY_COUNT_LIMIT,
    SHARE_PARTITION_MAX_RECORD_LOCKS,
    SHARE_AUTO_OFFSET_RESET,
    SHARE_ISOLATION_LEVEL,
    SHARE_RENEW_ACKNOWLEDGE,
    STREAMS_SESSION_TIMEOUT,
    STREAMS_HEARTBEAT_INTERVAL,
    STREAMS_ASSIGNMENT_INTERVAL,
    STREAMS_ASSIGNOR_OFFLOAD,
    STREAMS_NUM_STANDBY_REPLICAS,
    STREAMS_INITIAL_REBALANCE_DELAY,
    STREAMS_TASK_OFFSET_INTERVAL,
    STREAMS_NUM_WARMUP_REPLICAS,
    STREAMS_ACCEPTABLE_RECOVERY_LAG,
    STREAMS_RACK_AWARE_TAGS,
    STREAMS_ASSIGNOR_NAME,
    DEAD_LETTER_TOPIC,
    DEAD_LETTER_COPY_RECORD,
];

/// The session timeout of each kind of group, with the heartbeat interval that must be shorter.
pub(crate) const SESSIONS: [(GroupKey, GroupKey); 3] = [
    (CONSUMER_SESSION_TIMEOUT, CONSUMER_HEARTBEAT_INTERVAL),
    (SHARE_SESSION_TIMEOUT, SHARE_HEARTBEAT_INTERVAL),
    (STREAMS_SESSION_TIMEOUT, STREAMS_HEARTBEAT_INTERVAL),
];
