//! The keys of an identity provider.

use jsonwebtoken::jwk::{Jwk, KeyOperations, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind, Header};
use serde::Deserialize;
use serde_json::Value;

/// Public keys that tokens may be signed with.
#[derive(Debug, Default)]
pub(crate) struct KeySet(Vec<Key>);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    key: DecodingKey,
}

/// A text that is not a JWKS.
#[derive(Debug, thiserror::Error)]
#[error("the content is not a JWKS: {0}")]
pub(crate) struct KeySetError(#[from] serde_json::Error);

impl KeySet {
    /// Reads a JWKS. Keys of kinds that are not known here, and keys for encryption, are left out.
    ///
    /// A set without keys is valid: the provider has withdrawn all of them.
    pub(crate) fn parse(text: &[u8]) -> Result<Self, KeySetError> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let document: Document = serde_json::from_slice(text)?;
        Ok(Self(document.keys.into_iter().filter_map(Key::of).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The candidate keys for a token with this header: the key that it names, or else all keys of the matching type.
    pub(crate) fn of(&self, header: &Header) -> impl Iterator<Item = &DecodingKey> {
        let (family, id) = (header.alg.family(), header.kid.as_deref());
        let fits =
            move |key: &&Key| key.key.family() == family && id.is_none_or(|id| key.id.as_deref() == Some(id));
        self.0.iter().filter(fits).map(|key| &key.key)
    }
}

impl Key {
    fn of(value: Value) -> Option<Self> {
        let jwk: Jwk = serde_json::from_value(value).ok()?;
        if jwk.common.public_key_use.as_ref().is_some_and(|used| *used != PublicKeyUse::Signature) {
            return None;
        }
        if jwk.common.key_operations.as_ref().is_some_and(|allowed| !allowed.contains(&KeyOperations::Verify))
        {
            return None;
        }
        let key = DecodingKey::from_jwk(&jwk).ok()?;
        let key = match key.kind() {
            DecodingKeyKind::RsaModulusExponent { n, e } => {
                DecodingKey::from_rsa_raw_components(without_leading_zeros(n), without_leading_zeros(e))
            }
            DecodingKeyKind::SecretOrDer(_) => key,
        };
        (key.family() != AlgorithmFamily::Hmac).then_some(Self { id: jwk.common.key_id, key })
    }
}

/// Providers written in Java often publish a sign byte, which `ring` rejects.
fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(key: &Value) -> KeySet {
        KeySet::parse(json!({"keys": [key]}).to_string().as_bytes()).expect("a JWKS")
    }

    #[test]
    fn leading_zeros_of_rsa_numbers_are_dropped() {
        let keys = parse(&json!({"kty": "RSA", "n": "AIAA", "e": "AAEAAQ"}));
        let DecodingKeyKind::RsaModulusExponent { n, e } = keys.0[0].key.kind() else { panic!("{keys:?}") };
        assert_eq!((n.as_slice(), e.as_slice()), (&[0x80, 0][..], &[1, 0, 1][..]));
    }

    #[test]
    fn key_ops_must_allow_verification() {
        let with =
            |operations: Value| parse(&json!({"kty": "RSA", "n": "gAA", "e": "AQAB", "key_ops": operations}));
        assert!(!with(json!(["sign", "verify"])).is_empty());
        assert!(with(json!(["encrypt"])).is_empty());
    }
}
