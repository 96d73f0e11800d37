//! An access token as a client sees it, and the message that presents it to a broker.

use aquifer_options::Secret;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use crate::message::{SEPARATOR, is_token};
use crate::rules::moment_ms;

/// A bearer token. Its claims are not verified: only a broker's acceptance of the token proves them.
#[derive(Clone, Debug)]
pub struct AccessToken(Secret);

impl AccessToken {
    /// Returns `None` if `text` is not a bearer token. Surrounding white space and the prefix `Bearer ` are removed.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.trim();
        let text = text.strip_prefix("Bearer ").unwrap_or(text);
        is_token(text).then(|| Self(Secret::new(text)))
    }

    /// The value of a text claim, if the token is a JWT.
    pub fn claim(&self, name: &str) -> Option<String> {
        Some(self.claims()?.get(name)?.as_str()?.trim().to_owned())
    }

    /// When the token expires, in milliseconds since 1970, if it is a JWT.
    pub fn expires_ms(&self) -> Option<i64> {
        moment_ms(self.claims()?.get("exp")?)
    }

    fn claims(&self) -> Option<Value> {
        let payload = self.0.reveal().split('.').nth(1)?.trim_end_matches('=');
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(payload).ok()?).ok()
    }

    /// The client's first SASL message (RFC 7628).
    pub fn first_message(&self, extensions: &Extensions) -> String {
        format!("n,,{SEPARATOR}auth=Bearer {}{SEPARATOR}{}{SEPARATOR}", self.0.reveal(), extensions.0)
    }
}

/// SASL extensions that accompany a token, in their encoded form.
#[derive(Clone, Debug, Default)]
pub struct Extensions(String);

impl Extensions {
    /// Adds an extension.
    ///
    /// # Errors
    /// RFC 7628 does not allow the name or the value.
    pub fn add(&mut self, name: &str, value: &str) -> Result<(), String> {
        let is_name =
            !name.is_empty() && name != "auth" && name.bytes().all(|letter| letter.is_ascii_alphabetic());
        if !is_name || value.is_empty() || !value.bytes().all(|letter| (b' '..=b'~').contains(&letter)) {
            return Err(format!(
                "the SASL extension '{name}' is invalid; use only letters in its name, and printable ASCII in its value"
            ));
        }
        self.0.push_str(&format!("{name}={value}{SEPARATOR}"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::message::FirstMessage;
    use crate::testing::Provider;

    #[test]
    fn a_broker_can_parse_the_first_message() {
        let text = Provider::new("key").sign(&json!({"sub": "ann", "exp": 7}));
        let token = AccessToken::parse(&format!("Bearer {text}\n")).expect("a token");
        assert_eq!((token.claim("sub").as_deref(), token.expires_ms()), (Some("ann"), Some(7000)));
        assert!(!format!("{token:?}").contains(&text));
        let mut extensions = Extensions::default();
        extensions.add("cluster", "a b").expect("valid");
        let message = token.first_message(&extensions);
        assert_eq!(
            FirstMessage::parse(message.as_bytes()),
            Some(FirstMessage { identity: None, token: &text })
        );
    }

    #[test]
    fn text_that_would_alter_the_message_is_rejected() {
        assert!(AccessToken::parse("a\x01b=c").is_none() && AccessToken::parse(" ").is_none());
        for (name, value) in [("auth", "x"), ("a1", "x"), ("a", "x\x01"), ("a", "")] {
            assert!(Extensions::default().add(name, value).is_err(), "{name}");
        }
    }
}
