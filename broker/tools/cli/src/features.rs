//! The part of `aquifer cluster status` about feature levels, which an upgrade does not raise.

use std::fmt;

use aquifer_kafka_client::Feature;
use serde::Serialize;

/// Only Aquifer has this feature.
const AQUIFER_VERSION: &str = "aquifer.version";

/// The features that are below the level that the broker supports. They are no fault, because they keep a rollback possible.
#[derive(Debug, Default, Serialize)]
pub(crate) struct LowFeatures {
    low_features: Vec<LowFeature>,
    /// Absent if no feature is low.
    raise_features_command: Option<String>,
}

#[derive(Debug, Serialize)]
struct LowFeature {
    name: String,
    level: i16,
    supported: i16,
}

impl LowFeatures {
    /// `flags` connect to any live broker.
    pub(crate) fn new(features: Vec<Feature>, flags: &str) -> Self {
        // In Apache Kafka, some features require a migration before they can be raised.
        let is_aquifer = features.iter().any(|feature| feature.name == AQUIFER_VERSION);
        let low_features: Vec<_> = features
            .into_iter()
            .filter(|feature| is_aquifer && feature.level < feature.supported)
            .map(|Feature { name, level, supported }| LowFeature { name, level, supported })
            .collect();
        let command = format!("aquifer feature upgrade --all {flags}");
        Self { raise_features_command: (!low_features.is_empty()).then_some(command), low_features }
    }
}

/// Nothing if no feature is low. Otherwise each line begins with a line break.
impl fmt::Display for LowFeatures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(command) = &self.raise_features_command else { return Ok(()) };
        let levels: Vec<_> = self
            .low_features
            .iter()
            .map(|it| format!("{} {} of {}", it.name, it.level, it.supported))
            .collect();
        write!(formatter, "\nfeatures below the supported level: {}", levels.join(", "))?;
        write!(
            formatter,
            "\nraise them when all nodes are upgraded and you no longer need to roll back:\n  {command}"
        )
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn low(levels: &[(&str, i16, i16)]) -> LowFeatures {
        let feature = |&(name, level, supported): &(&str, i16, i16)| Feature {
            name: name.to_owned(),
            level,
            supported,
        };
        LowFeatures::new(levels.iter().map(feature).collect(), "--bootstrap-server a:9092")
    }

    #[test]
    fn low_features_are_shown_with_the_command_that_raises_them() {
        let low = low(&[(AQUIFER_VERSION, 5, 9), ("share.version", 0, 2), ("transaction.version", 2, 2)]);
        let command = "aquifer feature upgrade --all --bootstrap-server a:9092";
        let (text, json) = (low.to_string(), json!(low));
        assert!(
            text.contains(": aquifer.version 5 of 9, share.version 0 of 2\n") && text.ends_with(command),
            "{text}"
        );
        assert_eq!(json["raise_features_command"], command);
        assert_eq!(json["low_features"][1], json!({"name": "share.version", "level": 0, "supported": 2}));
    }

    #[test]
    fn nothing_is_shown_at_the_highest_levels_or_for_kafka() {
        for low in [low(&[(AQUIFER_VERSION, 9, 9)]), low(&[("kraft.version", 0, 1)])] {
            assert_eq!(low.to_string(), "");
            assert_eq!(json!(low), json!({"low_features": [], "raise_features_command": null}));
        }
    }
}
