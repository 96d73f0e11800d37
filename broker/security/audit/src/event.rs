use std::fmt::Write as _;

use serde::Serialize;

/// Bytes of a text that are kept. Clients choose their names, and some send long ones.
const MAX_TEXT: usize = 1000;

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Kind {
    /// Somebody wanted to log in and was refused.
    Login,
    /// Somebody was refused what he may not do.
    Access,
    /// Somebody changed the cluster, or tried to.
    Change,
}

/// Who did something, and from where.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize)]
pub struct Actor {
    /// The principal, such as `User:ann`. Of a refused login what the client said.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user: String,
    /// The client's address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// The listener that it came through.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub listener: String,
    /// What the client calls itself.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub client_id: String,
}

/// One line of the audit log, but for its time.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct Event {
    /// What it is about.
    #[serde(rename = "event")]
    pub kind: Kind,
    /// Who did it.
    #[serde(flatten)]
    pub actor: Actor,
    /// What was done, such as `CreateTopics` or `Write`.
    pub action: String,
    /// With what, such as `topic:orders`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource: String,
    /// What it was changed to. Never a secret.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub details: String,
    /// Why it was not done.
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

    /// The same with texts that are not too long.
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
