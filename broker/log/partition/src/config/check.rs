//! Checking the values that users give.

use std::collections::BTreeMap;

use super::definition::Definition;

/// A value that a config cannot take. (INVALID_CONFIG)
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidConfig {
    /// Kafka has no such topic config.
    #[error("Unknown topic config name: {name}")]
    Unknown {
        /// As given.
        name: String,
    },
    /// The value does not fit.
    #[error("Invalid value {value} for configuration {name}: {expected}")]
    Value {
        /// The config.
        name: String,
        /// As given.
        value: String,
        /// What would fit.
        expected: String,
    },
    /// Records would have to be compacted before they may be.
    #[error("conflict topic config setting min.compaction.lag.ms ({least}) > max.compaction.lag.ms ({most})")]
    CompactionLag {
        /// `min.compaction.lag.ms`
        least: i64,
        /// `max.compaction.lag.ms`
        most: i64,
    },
}

impl Definition {
    /// The value as it is stored and shown: ` TRUE` is `true`.
    ///
    /// # Errors
    /// It may not be set; says what would fit.
    pub fn check(&self, value: &str) -> Result<String, InvalidConfig> {
        let checked = self.option.kind.check(value).map(|value| value.to_string());
        checked.map_err(|expected| InvalidConfig::Value {
            name: self.option.name.to_owned(),
            value: value.to_owned(),
            expected,
        })
    }

    /// A value that was stored once, as it is shown. One that does not fit is shown as it is.
    pub(super) fn shown(&self, value: &str) -> String {
        self.check(value).unwrap_or_else(|_| value.trim().to_owned())
    }
}

/// Checks what a topic's own configs would be after a change: each alone, then together, with `effective` giving the
/// value of those that the topic does not set.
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
    // Of `local.retention.*` nothing is asked: Kafka compares it only where there is tiered storage.
    let (least, most) = (number("min.compaction.lag.ms"), number("max.compaction.lag.ms"));
    if least > most { Err(InvalidConfig::CompactionLag { least, most }) } else { Ok(()) }
}
