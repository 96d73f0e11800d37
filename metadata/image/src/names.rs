//! Kafka's rules for topic names.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The name under which [`AlterConfigs`](crate::AlterConfigs) changes a topic's replication factor. It is not stored among the
/// topic's configs.
pub const REPLICATION_FACTOR_CONFIG: &str = "replication.factor";

/// Longest topic name.
pub const MAX_TOPIC_NAME_LEN: usize = 249;

/// The topic of the share coordinator.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";

/// The topic of the transaction coordinator.
pub(crate) const TRANSACTION_STATE_TOPIC: &str = "__transaction_state";

/// Topics that brokers write themselves.
pub const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", TRANSACTION_STATE_TOPIC, SHARE_STATE_TOPIC];

/// Whether a topic is one of the [`INTERNAL_TOPICS`].
pub fn is_internal(topic_name: &str) -> bool {
    INTERNAL_TOPICS.contains(&topic_name)
}

/// A text that cannot name a topic.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[error("topic name `{name}` is illegal: {reason}")]
pub struct InvalidTopicName {
    /// The name, truncated for use in messages.
    pub name: String,
    /// Which rule it breaks.
    pub reason: String,
}

/// Checks a name against Kafka's rules.
pub fn check_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    let reason = if name.is_empty() {
        "it is empty"
    } else if name == "." || name == ".." {
        "`.` and `..` are not allowed"
    } else if name.len() > MAX_TOPIC_NAME_LEN {
        "it is longer than 249 characters"
    } else if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
        "only ASCII letters, digits, `.`, `_` and `-` are allowed"
    } else {
        return Ok(());
    };
    let name = name.chars().take(MAX_TOPIC_NAME_LEN).collect();
    Err(InvalidTopicName { name, reason: reason.to_owned() })
}

/// The key for collision checks, in which `.` and `_` are equivalent.
pub(crate) fn canonical(name: &str) -> Arc<str> {
    name.replace('.', "_").into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_own_examples() {
        for good in ["valid", "TOPIC", "nAmEs", "ar6", "VaL1d", "_0-9_.", "...", &"a".repeat(249)] {
            assert_eq!(check_topic_name(good), Ok(()), "{good}");
        }
        for bad in ["", "foo bar", "..", ".", "foo:bar", "foo=bar", "ü", "a\0", &"a".repeat(250)] {
            assert!(check_topic_name(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_message_names_the_rule() {
        let error = check_topic_name("my topic").unwrap_err();
        assert_eq!(
            error.to_string(),
            "topic name `my topic` is illegal: only ASCII letters, digits, `.`, `_` and `-` are allowed"
        );
    }
}
