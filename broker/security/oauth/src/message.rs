//! Parses the client's first message (RFC 7628): `n,a=USER,^Aauth=Bearer TOKEN^Aname=value^A^A`, where `^A` is the byte 1.

/// Separates the key-value pairs of a message.
pub(crate) const SEPARATOR: char = '\x01';

/// A client's first message.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FirstMessage<'a> {
    /// The authorization id, if the client sends one.
    pub(crate) identity: Option<String>,
    /// The unverified token.
    pub(crate) token: &'a str,
}

impl<'a> FirstMessage<'a> {
    /// Returns `None` if the message is malformed. Pairs other than `auth` are extensions, which are ignored.
    pub(crate) fn parse(message: &'a [u8]) -> Option<Self> {
        let message = std::str::from_utf8(message).ok()?;
        let (identity, pairs) = message.strip_prefix("n,")?.split_once(',')?;
        let identity = match identity {
            "" => None,
            identity => Some(unescape(identity.strip_prefix("a=")?)?),
        };
        let pairs = pairs.strip_prefix(SEPARATOR)?.strip_suffix(SEPARATOR)?.strip_suffix(SEPARATOR)?;
        let mut token = None;
        for pair in pairs.split(SEPARATOR) {
            let (name, value) = pair.split_once('=')?;
            if name.is_empty() || !name.bytes().all(|letter| letter.is_ascii_alphabetic()) {
                return None;
            }
            if name == "auth" && token.replace(value).is_some() {
                return None;
            }
        }
        let (scheme, token) = token?.split_once(' ')?;
        let token = token.trim_start_matches(' ');
        (scheme.eq_ignore_ascii_case("bearer") && is_token(token)).then_some(Self { identity, token })
    }
}

/// Whether `text` has the syntax of a bearer token (RFC 6750).
pub(crate) fn is_token(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|letter| letter.is_ascii_alphanumeric() || b"-_~+/.=".contains(&letter))
}

/// A name in which `=2C` is a comma and `=3D` an equals sign.
fn unescape(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut text = parts.next()?.to_owned();
    for part in parts {
        let (letter, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return None,
        };
        text.push(letter);
        text.push_str(rest);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_has_a_token_and_an_optional_identity() {
        let plain = FirstMessage::parse(b"n,,\x01auth=Bearer a.b.c\x01\x01").expect("it is well formed");
        assert_eq!(plain, FirstMessage { identity: None, token: "a.b.c" });
        let full = FirstMessage::parse(b"n,a=a=2Cnn,\x01trace=x=1\x01auth=bearer  a-_.b=\x01\x01");
        assert_eq!(full, Some(FirstMessage { identity: Some("a,nn".to_owned()), token: "a-_.b=" }));
    }

    #[test]
    fn malformed_messages_are_rejected() {
        for wrong in [
            &b""[..],
            b"n,,",
            b"n,,\x01\x01",
            b"y,,\x01auth=Bearer a\x01\x01",
            b"n,b=x,\x01auth=Bearer a\x01\x01",
            b"n,,\x01auth=Bearer a\x01",
            b"n,,\x01auth=Basic a\x01\x01",
            b"n,,\x01auth=Bearer \x01\x01",
            b"n,,\x01auth=Bearer a b\x01\x01",
            b"n,,\x01auth=Bearer a\x01auth=Bearer b\x01\x01",
            b"n,,\x01trace=1\x01\x01",
            b"n,,\x01auth=Bearer \xff\x01\x01",
        ] {
            assert_eq!(FirstMessage::parse(wrong), None, "{wrong:?}");
        }
    }
}
