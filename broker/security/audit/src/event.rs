use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use serde::Serialize;

/// Texts are truncated to this many bytes, because clients can choose long names.
const MAX_TEXT: usize = 1000;

/// The actions that enclose the events of one process, if accesses are recorded or lines are chained.
pub(crate) const START: &str = "Start";
pub(crate) const STOP: &str = "Stop";

/// The category of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A client logged in, or was rejected.
    Login,
    /// Records were read or written, or an operation was denied.
    Access,
    /// A change of the cluster was made or attempted.
    Change,
}

/// The user and the client that caused an event.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Actor {
    /// The principal, such as `User:ann`. For a rejected login, the name that the client claimed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The client's address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The listener that accepted the connection.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub listener: String,
    /// The client id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_id: String,
}

/// One line of the audit log, without its timestamp.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Event {
    /// The category of an event.
    #[serde(rename = "event")]
    pub kind: Kind,
    /// The user and the client that caused an event.
    #[serde(flatten)]
    pub actor: Actor,
    /// The action, such as `CreateTopics` or `Write`.
    pub action: String,
    /// The affected resource, such as `topic:orders`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// The details of the change. They never contain a secret.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub details: String,
    /// Why the action failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl Event {
    /// A refused login.
    pub fn refused_login(actor: Actor, reason: String) -> Self {
        let (action, resource, details) = ("Login".to_owned(), String::new(), String::new());
        Self { kind: Kind::Login, actor, action, resource, details, error: Some(reason) }
    }

    /// The completion of an erasure, for the records that a topic had lost until `removed_ms`.
    pub fn erased(topic: &str, removed_ms: i64, deadline_ms: i64) -> Self {
        let details = format!(
            "no copy remains of any record that was removed until {}; the deadline was {}",
            timestamp(removed_ms),
            timestamp(deadline_ms)
        );
        Self { details, ..Self::of_node("Erase", format!("topic:{topic}")) }
    }

    /// A change that no client has requested.
    pub(crate) fn of_node(action: &str, resource: String) -> Self {
        let (actor, action) = (Actor::default(), action.to_owned());
        Self { kind: Kind::Change, actor, action, resource, details: String::new(), error: None }
    }

    /// The memory that it takes.
    pub(crate) fn bytes(&self) -> usize {
        let Actor { user, address, listener, client_id } = &self.actor;
        let texts = [user, address, listener, client_id, &self.action, &self.resource, &self.details];
        size_of::<Self>() + texts.into_iter().chain(&self.error).map(String::capacity).sum::<usize>()
    }

    /// Truncates long texts.
    pub(crate) fn shortened(mut self) -> Self {
        let Actor { user, address: _, listener: _, client_id } = &mut self.actor;
        let texts = [user, client_id, &mut self.action, &mut self.resource, &mut self.details];
        for text in texts.into_iter().chain(&mut self.error) {
            shorten(text);
        }
        self
    }
}

/// A time in milliseconds since 1970, in the format of the log.
pub(crate) fn timestamp(ms: i64) -> impl std::fmt::Display {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(u64::try_from(ms).unwrap_or(0)))
}

fn shorten(text: &mut String) {
    if text.len() > MAX_TEXT {
        let bytes = text.len();
        text.truncate(text.floor_char_boundary(MAX_TEXT));
        let _ = write!(text, "… ({bytes} bytes)");
        text.shrink_to_fit();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_texts_are_cut_between_characters() {
        let mut text = "é".repeat(MAX_TEXT);
        shorten(&mut text);
        assert!(text.ends_with("é… (2000 bytes)"), "{text}");
        let mut short = "short".to_owned();
        shorten(&mut short);
        assert_eq!(short, "short");
    }
}
