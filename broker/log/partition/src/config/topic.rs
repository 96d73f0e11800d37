//! The topic configs that a partition uses, parsed once per change.

use aquifer_image::retention::Retention;
use aquifer_image::{Cleanup, ERASE_DELAY_CONFIG, SHARE_STATE_TOPIC, is_internal};
use aquifer_options::entries;
use aquifer_record::{
    Compression, CreateTimeBounds, MAX_DECOMPRESSED_BYTES, Rules, TargetCompression, TimestampType,
};
use aquifer_stream::MergePolicy;

use super::definition::{Definition, MAX_ERASE_DELAY_MS, MIN_ERASE_DELAY_MS};
use super::effective::ConfigSources;

/// The configs that determine when compaction removes records.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionRules {
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// `min.compaction.lag.ms`.
    pub min_lag_ms: i64,
    /// `max.compaction.lag.ms`.
    pub max_lag_ms: i64,
    /// `min.cleanable.dirty.ratio`.
    pub min_dirty_ratio: f64,
    /// `internal.segment.bytes` if it is set, else `segment.bytes`.
    pub segment_bytes: u64,
    /// `segment.ms`.
    pub segment_ms: i64,
    /// The topic's erasure deadline. With one, no rewrite is deferred, and compacted tombstones expire without further records.
    pub deadline: Option<Deadline>,
}

/// The reason why a compacted topic has an erasure deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deadline {
    /// It has `max.compaction.lag.ms`.
    Implied,
    /// It has `erase.max.delay.ms`. A tombstone then expires even if it is the last record of its partition.
    Configured,
}

/// The configs of a topic that its partitions act upon.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// The validation rules for produced batches.
    pub rules: Rules,
    /// `cleanup.policy` has `compact`.
    pub compact: bool,
    /// The compaction settings, which apply if `compact` is set.
    pub compaction: CompactionRules,
    /// `cleanup.policy` has `delete`.
    pub delete: bool,
    /// `retention.ms` and `retention.bytes`.
    pub retention: Retention,
    /// `min.insync.replicas`.
    pub min_insync_replicas: i32,
    /// `erase.max.delay.ms`, if it is set.
    pub erase_delay_ms: Option<i64>,
}

impl TopicConfig {
    /// Parses the effective configs. Values are validated when they are set; a value that still fails to
    /// parse is replaced by the default.
    pub fn new(sources: &ConfigSources<'_>) -> Self {
        let policy = text(sources, "cleanup.policy");
        let compact = entries(&policy).any(|entry| entry == "compact");
        let timestamp_type = match text(sources, "message.timestamp.type").as_str() {
            "LogAppendTime" => TimestampType::LogAppendTime,
            _ => TimestampType::CreateTime,
        };
        let rules = Rules {
            max_message_bytes: usize::try_from(number(sources, "max.message.bytes")).unwrap_or(0),
            compacted: compact,
            timestamp_type,
            create_time: CreateTimeBounds {
                before_max_ms: number(sources, "message.timestamp.before.max.ms"),
                after_max_ms: number(sources, "message.timestamp.after.max.ms"),
            },
            compression: target_compression(sources),
            decompress_limit: usize::try_from(number(sources, "max.decompressed.message.bytes"))
                .map_or(MAX_DECOMPRESSED_BYTES, |bytes| bytes.min(MAX_DECOMPRESSED_BYTES)),
        };
        let limit = |value: i64| (value >= 0).then_some(value);
        let retention = Retention {
            ms: limit(number(sources, "retention.ms")),
            bytes: limit(number(sources, "retention.bytes")).map(i64::unsigned_abs),
        };
        let min_insync_replicas = i32::try_from(number(sources, "min.insync.replicas")).unwrap_or(1);
        let delete = entries(&policy).any(|entry| entry == "delete");
        let ratio = text(sources, "min.cleanable.dirty.ratio");
        let erase_delay_ms = text(sources, ERASE_DELAY_CONFIG).parse::<i64>().ok();
        let max_lag_ms = number(sources, "max.compaction.lag.ms");
        let implied = (max_lag_ms < i64::MAX).then_some(Deadline::Implied);
        let compaction = CompactionRules {
            delete_retention_ms: number(sources, "delete.retention.ms"),
            min_lag_ms: number(sources, "min.compaction.lag.ms"),
            max_lag_ms,
            min_dirty_ratio: ratio.parse().unwrap_or(0.5),
            segment_bytes: text(sources, "internal.segment.bytes")
                .parse()
                .unwrap_or_else(|_| number(sources, "segment.bytes").unsigned_abs()),
            segment_ms: number(sources, "segment.ms"),
            deadline: erase_delay_ms.map(|_| Deadline::Configured).or(implied).filter(|_| compact),
        };
        Self { rules, compact, compaction, delete, retention, min_insync_replicas, erase_delay_ms }
    }

    /// The configs of the topic `name`. Retention or compaction of `__share_group_state` would lose acknowledgements, so that topic
    /// ignores its `cleanup.policy`. No internal topic has an erasure deadline.
    pub(crate) fn of_topic(name: &str, sources: &ConfigSources<'_>) -> Self {
        let mut config = Self::new(sources);
        if is_internal(name) {
            (config.erase_delay_ms, config.compaction.deadline) = (None, None);
        }
        if name == SHARE_STATE_TOPIC { Self { compact: false, delete: false, ..config } } else { config }
    }

    /// Whether removed records must leave all storage within a given time.
    pub fn has_erasure_deadline(&self) -> bool {
        self.erase_delay_ms.is_some() || self.compaction.deadline.is_some()
    }

    /// The rules by which the topic loses records.
    pub fn cleanup(&self) -> Cleanup {
        let Retention { ms: retention_ms, bytes: retention_bytes } = self.retention;
        Cleanup { retention_ms, retention_bytes, has_retention: self.delete, is_compacted: self.compact }
    }

    /// How the topic's ranges may be merged. Compaction judges a range by its newest record, so a range must not span much of any time
    /// limit that compaction has to respect.
    pub fn merge_policy(&self, removal_delay_ms: i64) -> MergePolicy {
        let CompactionRules { min_lag_ms, max_lag_ms, segment_ms, .. } = self.compaction;
        let min_lag_span_ms = if min_lag_ms > 0 { min_lag_ms / 2 } else { i64::MAX };
        // Kafka deletes a segment soon after its compaction.
        let implied_ms =
            self.compaction.deadline.map(|_| implied_erase_delay_ms(max_lag_ms / 10, removal_delay_ms));
        MergePolicy {
            erase_delay_ms: self.erase_delay_ms.or(implied_ms),
            max_compaction_lag_ms: self.compact.then_some(max_lag_ms),
            retention: if self.delete { self.retention } else { Retention::default() },
            uncompacted_span_ms: self.compact.then_some(segment_ms.min(max_lag_ms / 4).min(min_lag_span_ms)),
        }
    }
}

/// The delay of an erasure for which no operator has chosen one. It is long enough to leave `store.delete.delay.ms` in force.
pub fn implied_erase_delay_ms(wanted_ms: i64, removal_delay_ms: i64) -> i64 {
    removal_delay_ms.saturating_mul(8).max(wanted_ms).clamp(MIN_ERASE_DELAY_MS, MAX_ERASE_DELAY_MS)
}

fn target_compression(sources: &ConfigSources<'_>) -> TargetCompression {
    let level = |name| i32::try_from(number(sources, name)).ok().filter(|level| *level != -1);
    match text(sources, "compression.type").as_str() {
        "uncompressed" => TargetCompression::Codec(Compression::None, None),
        "gzip" => TargetCompression::Codec(Compression::Gzip, level("compression.gzip.level")),
        "snappy" => TargetCompression::Codec(Compression::Snappy, None),
        "lz4" => TargetCompression::Codec(Compression::Lz4, level("compression.lz4.level")),
        "zstd" => TargetCompression::Codec(Compression::Zstd, level("compression.zstd.level")),
        _ => TargetCompression::Producer,
    }
}

fn text(sources: &ConfigSources<'_>, name: &str) -> String {
    sources.value(defined(name))
}

fn number(sources: &ConfigSources<'_>, name: &str) -> i64 {
    let definition = defined(name);
    let default = || definition.default().parse().expect("defaults parse; a test looks at all of them");
    sources.value(definition).parse().unwrap_or_else(|_| default())
}

fn defined(name: &str) -> &'static Definition {
    Definition::named(name)
        .expect("only names of the table are asked for; a test opens a topic with all of them")
}

#[cfg(test)]
mod tests {
    use super::super::*;
    use super::*;
    use aquifer_image::{Configs, Image};
    use aquifer_types::NodeId;

    fn parsed(options: &[(&str, &str)], own: &[(&str, &str)]) -> TopicConfig {
        let owned = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let image = Image::new();
        let options: BrokerOptions = owned(options).into_iter().collect();
        let own: Configs = owned(own).into_iter().collect();
        TopicConfig::new(&ConfigSources::new(&image, NodeId(1), &options, Some(&own)))
    }

    #[test]
    fn the_table_is_sorted_and_its_defaults_fit_their_own_bounds() {
        assert!(TOPIC_CONFIGS.windows(2).all(|pair| pair[0].option.name < pair[1].option.name));
        for definition in TOPIC_CONFIGS.iter().filter(|definition| definition.option.default.is_some()) {
            assert_eq!(definition.check(definition.default()).as_deref(), Ok(definition.default()));
        }
    }

    #[test]
    fn a_topic_without_configs_has_kafkas_defaults() {
        let config = parsed(&[], &[]);
        assert_eq!(config.rules.max_message_bytes, 1_048_588);
        assert_eq!(config.rules.create_time.after_max_ms, 3_600_000);
        assert_eq!(config.retention, Retention { ms: Some(604_800_000), bytes: None });
        assert_eq!((config.compact, config.delete, config.min_insync_replicas), (false, true, 1));
        assert_eq!(config.rules.compression, TargetCompression::Producer);
    }

    #[test]
    fn the_topics_own_value_wins_over_the_brokers_and_units_are_converted() {
        let hours = [("log.retention.hours", "2")];
        assert_eq!(parsed(&hours, &[]).retention.ms, Some(7_200_000));
        let both = [("log.retention.hours", "2"), ("log.retention.minutes", "3")];
        assert_eq!(parsed(&both, &[]).retention.ms, Some(180_000));
        assert_eq!(parsed(&both, &[("retention.ms", "5")]).retention.ms, Some(5));
        assert_eq!(parsed(&[("log.retention.hours", "-1")], &[]).retention.ms, None);
    }

    #[test]
    fn the_internal_segment_size_overrides_the_public_one() {
        let public = ("segment.bytes", "2097152");
        assert_eq!(parsed(&[], &[public]).compaction.segment_bytes, 2_097_152);
        assert_eq!(
            parsed(&[], &[public, ("internal.segment.bytes", "2000")]).compaction.segment_bytes,
            2_000
        );
    }

    #[test]
    fn an_empty_cleanup_policy_disables_compaction_and_deletion() {
        let config = parsed(&[], &[("cleanup.policy", "")]);
        assert_eq!((config.compact, config.delete), (false, false));
    }

    #[test]
    fn describing_a_config_names_every_source() {
        let image = Image::new();
        let options: BrokerOptions = [("log.retention.hours".to_owned(), "2".to_owned())].into();
        let own: Configs = [("retention.ms".to_owned(), "5".to_owned())].into_iter().collect();
        let sources = ConfigSources::new(&image, NodeId(1), &options, Some(&own));
        let effective = sources.describe(Definition::named("retention.ms").unwrap());
        assert_eq!((effective.value.as_str(), effective.source), ("5", ConfigSource::Topic));
        let names = |effective: &EffectiveConfig| -> Vec<(String, String)> {
            effective.synonyms.iter().map(|s| (s.name.clone(), s.value.clone())).collect()
        };
        let pairs = |pairs: &[(&str, &str)]| -> Vec<(String, String)> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        assert_eq!(names(&effective), pairs(&[("retention.ms", "5")]));
        let options: BrokerOptions =
            pairs(&[("log.retention.hours", "2"), ("log.retention.ms", "9")]).into_iter().collect();
        let sources = ConfigSources::new(&image, NodeId(1), &options, None);
        let effective = sources.describe(Definition::named("retention.ms").unwrap());
        let all = [("log.retention.ms", "9"), ("log.retention.hours", "2"), ("log.retention.hours", "168")];
        assert_eq!(names(&effective), pairs(&all));
    }

    #[test]
    fn a_default_in_hours_does_not_make_topics_look_configured() {
        let (image, options) = (Image::new(), [("log.retention.hours".to_owned(), "2".to_owned())].into());
        let sources = ConfigSources::new(&image, NodeId(1), &options, None);
        let effective = sources.describe(Definition::named("retention.ms").unwrap());
        assert_eq!((effective.value.as_str(), effective.source), ("7200000", ConfigSource::StaticBroker));
        assert_eq!(effective.described_source(), ConfigSource::Default);
    }

    #[test]
    fn values_are_shown_as_kafka_shows_them() {
        for (name, typed, shown) in [
            ("retention.ms", " 77 ", "77"),
            ("preallocate", "TRUE", "true"),
            ("cleanup.policy", "compact, delete", "compact,delete"),
            ("min.cleanable.dirty.ratio", ".5", "0.5"),
            ("segment.bytes", "+2097152", "2097152"),
        ] {
            let own: Configs = [(name.to_owned(), typed.to_owned())].into_iter().collect();
            let (image, options) = (Image::new(), BrokerOptions::new());
            let sources = ConfigSources::new(&image, NodeId(1), &options, Some(&own));
            assert_eq!(sources.value(Definition::named(name).unwrap()), shown);
        }
    }

    #[test]
    fn invalid_values_are_rejected_with_the_config_name_and_the_value() {
        let check = |name: &str, value: &str| {
            Definition::named(name).unwrap().check(value).map_err(|e| e.to_string())
        };
        for (name, value) in [
            ("retention.ms", "-2"),
            ("retention.ms", "a week"),
            ("cleanup.policy", "compress"),
            ("compression.type", "none"),
            ("compression.gzip.level", "0"),
            ("compression.zstd.level", "23"),
            ("segment.bytes", "1000"),
            ("preallocate", "yes"),
            ("min.cleanable.dirty.ratio", "1.5"),
            ("max.message.bytes", "4294967296"),
            ("leader.replication.throttled.replicas", "1"),
        ] {
            let refused = check(name, value).unwrap_err();
            assert!(refused.contains(name) && refused.contains(value), "{refused}");
        }
        for (name, value) in [
            ("cleanup.policy", "compact, delete"),
            ("cleanup.policy", ""),
            ("leader.replication.throttled.replicas", "0:1,1:2"),
        ] {
            assert!(check(name, value).is_ok(), "{name}={value}");
        }
        assert!(Definition::named("retention.msec").is_none());
    }

    #[test]
    fn configs_that_contradict_each_other_are_refused_together() {
        let check = |own: &[(&'static str, &'static str)]| {
            check_topic_configs(own.iter().copied(), |definition| definition.default().to_owned())
        };
        assert_eq!(check(&[("retention.ms", "1000"), ("max.message.bytes", "5")]), Ok(()));
        assert!(check(&[("min.compaction.lag.ms", "10"), ("max.compaction.lag.ms", "5")]).is_err());
        assert_eq!(check(&[("local.retention.ms", "604800001"), ("retention.ms", "100")]), Ok(()));
        assert!(matches!(check(&[("nonsense", "1")]), Err(InvalidConfig::Unknown { .. })));
    }
}
