use std::fmt::Write as _;

use serde::Serialize;

/// Texts are truncated to this many bytes, because clients can choose long names.
const MAX_TEXT: usize = 1000;

/// The category of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// A login was rejected.
    Login,
    /// An operation was denied.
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
