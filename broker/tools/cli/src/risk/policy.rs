//! The options that decide which records a topic keeps, and the values that a topic inherits from a broker.

use aquifer_kafka_client::{ConfigEntry, ConfigSource};
use aquifer_options::units::{HOUR, MINUTE};

use super::Threat;

/// A topic option with its broker options, in order of precedence. Each has the factor that converts its unit.
pub(super) struct Setting {
    pub(super) name: &'static str,
    pub(super) of_brokers: &'static [(&'static str, u64)],
}

pub(super) const SETTINGS: [Setting; 3] = [
    Setting { name: "cleanup.policy", of_brokers: &[("log.cleanup.policy", 1)] },
    Setting {
        name: "retention.ms",
        of_brokers: &[
            ("log.retention.ms", 1),
            ("log.retention.minutes", MINUTE),
            ("log.retention.hours", HOUR),
        ],
    },
    Setting { name: "retention.bytes", of_brokers: &[("log.retention.bytes", 1)] },
];

/// The values of [`SETTINGS`]. `None` is unknown.
pub(super) type Values = [Option<String>; 3];

impl Setting {
    /// The value for a topic without an override, given all values of a broker's options.
    pub(super) fn inherited(&self, broker: &[ConfigEntry]) -> Option<String> {
        let candidates = broker.iter().filter_map(|entry| {
            let rank = self.of_brokers.iter().position(|(name, _)| *name == entry.name)?;
            Some((entry.source?, rank, entry.value.as_ref()?))
        });
        let (_, rank, value) = candidates.min()?;
        Some(match value.trim().parse::<u64>() {
            Ok(number) => number.saturating_mul(self.of_brokers[rank].1).to_string(),
            // A list, or -1 in any unit.
            Err(_) => value.clone(),
        })
    }
}

/// Sets or deletes the value that a broker's option has at one level.
pub(super) fn alter(broker: &mut Vec<ConfigEntry>, level: ConfigSource, name: &str, value: Option<&String>) {
    broker.retain(|entry| entry.name != name || entry.source != Some(level));
    broker.push(ConfigEntry {
        name: name.to_owned(),
        value: value.cloned(),
        source: Some(level),
        read_only: false,
    });
}

impl Threat {
    /// The records that only `after` lets a broker delete. `None` if a value is unknown or invalid.
    pub(super) fn of_change(before: &Values, after: &Values) -> Option<Self> {
        let (before, after) = (Self::of_values(before)?, Self::of_values(after)?);
        let lowered =
            |before: Option<i64>, after: Option<i64>| after.filter(|new| before.is_none_or(|old| *new < old));
        Some(Self {
            is_total: after.is_total && !before.is_total,
            max_age_ms: lowered(before.max_age_ms, after.max_age_ms),
            max_bytes: lowered(before.max_bytes, after.max_bytes),
        })
    }

    fn of_values([policy, ms, bytes]: &Values) -> Option<Self> {
        let policy = policy.as_ref()?;
        let has = |wanted: &str| policy.split(',').any(|word| word.trim().eq_ignore_ascii_case(wanted));
        // Compaction can remove any record, and the offsets do not show which.
        let mut threat = Self { is_total: has("compact"), ..Self::default() };
        if has("delete") {
            let [ms, bytes] = [ms, bytes].map(|value| value.as_ref()?.trim().parse::<i64>().ok());
            threat.max_age_ms = Some(ms?).filter(|limit| *limit >= 0);
            threat.max_bytes = Some(bytes?).filter(|limit| *limit >= 0);
        }
        Some(threat)
    }

    /// The records that either threat includes.
    pub(super) fn with(self, other: Self) -> Self {
        Self {
            is_total: self.is_total || other.is_total,
            max_age_ms: self.max_age_ms.into_iter().chain(other.max_age_ms).min(),
            max_bytes: self.max_bytes.into_iter().chain(other.max_bytes).min(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lower_limit_or_an_added_policy_is_a_threat() {
        let values = |text: &str| {
            let mut words = text.split(' ').map(str::to_owned);
            [words.next(), words.next(), words.next()]
        };
        let threat = |is_total, max_age_ms, max_bytes| Some(Threat { is_total, max_age_ms, max_bytes });
        for (before, after, expected) in [
            ("delete 9 -1", "delete 7 100", threat(false, Some(7), Some(100))),
            ("delete 7 100", "delete 9 -1", threat(false, None, None)),
            ("compact 9 -1", "compact 7 -1", threat(false, None, None)),
            ("compact 9 -1", "compact,delete 9 -1", threat(false, Some(9), None)),
            ("delete 9 -1", "compact 9 -1", threat(true, None, None)),
            ("delete 9 -1", " 7 -1", threat(false, None, None)),
            ("delete 9 -1", "delete 9", None),
        ] {
            assert_eq!(Threat::of_change(&values(before), &values(after)), expected, "{before} to {after}");
        }
    }

    #[test]
    fn a_topic_inherits_the_most_specific_value_in_its_own_unit() {
        let mut broker = Vec::new();
        for (level, name, value, expected) in [
            (ConfigSource::Default, "log.retention.hours", Some("168"), "604800000"),
            (ConfigSource::File, "log.retention.minutes", Some("-1"), "-1"),
            (ConfigSource::Broker, "log.retention.ms", Some("5"), "5"),
            (ConfigSource::AllBrokers, "log.retention.ms", Some("7"), "5"),
            (ConfigSource::Broker, "log.retention.ms", None, "7"),
        ] {
            alter(&mut broker, level, name, value.map(str::to_owned).as_ref());
            assert_eq!(SETTINGS[1].inherited(&broker).as_deref(), Some(expected));
        }
    }
}
