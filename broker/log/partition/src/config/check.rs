//! Validation of the config values that users set.

use std::collections::BTreeMap;

use super::definition::Definition;

/// A value that a config cannot take. (INVALID_CONFIG)
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    /// Kafka has no such topic config.
    #[error("Unknown topic config name: {name}")]
    Unknown {
        /// The unknown name.
        name: String,
    },
    /// The value is invalid for the config.
    #[error("Invalid value {value} for configuration {name}: {expected}")]
    Value {
        /// The config.
        name: String,
        /// The rejected value.
        value: String,
        /// A description of the valid values.
        expected: String,
    },
    /// The maximum compaction lag is less than the minimum.
    #[error("conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})")]
    CompactionLag {
        /// `min.compaction.lag.ms`
        least: i64,
        /// `max.compaction.lag.ms`
        most: i64,
    },
    /// The configs of the topic's table are unusable, for the given reason.
    #[error("{0}")]
    Table(String),
}

impl Definition {
    /// Validates a value, and returns the normalized form that is stored and shown. For example, ` TRUE`
    /// becomes `true`.
    ///
    /// # Errors
    /// The config cannot be set to this value. The error describes the valid values.
    pub fn check(&self, value: &str) -> Result<String, InvalidConfig> {
        let checked = self.option.kind.check(value).map(|value| value.to_string());
        checked.map_err(|expected| InvalidConfig::Value {
            name: self.option.name.to_owned(),
            value: value.to_owned(),
            expected,
        })
    }

    /// Normalizes a stored value for display. An invalid value is returned unchanged.
    pub(super) fn shown(&self, value: &str) -> String {
        self.check(value).unwrap_or_else(|_| value.trim().to_owned())
    }
}

/// Validates a topic's configs as they would be after a change, first individually and then in combination.
/// `effective` returns the value of a config that the topic does not set.
pub fn check_topic_configs<'a>(
    configs: impl IntoIterator<Item = (&'a str, &'a str)>,
    effective: impl Fn(&Definition) -> String,
) -> Result<(), InvalidConfig> {
    let mut set = BTreeMap::new();
    for (name, value) in configs {
        let definition =
            Definition::named(name).ok_or_else(|| InvalidConfig::Unknown { name: name.to_owned() })?;
        set.insert(definition.option.name, definition.check(value)?);
    }
    let number = |name: &'static str| {
        let definition = Definition::named(name).expect("named by this file");
        let value = set.get(name).cloned().unwrap_or_else(|| effective(definition));
        value.parse::<i64>().unwrap_or_default()
    };
    // `local.retention.*` is not checked, because Kafka compares it only if tiered storage is enabled.
    let (least, most) = (number("min.compaction.lag.ms"), number("max.compaction.lag.ms"));
    if least > most { Err(InvalidConfig::CompactionLag { least, most }) } else { Ok(()) }
}
