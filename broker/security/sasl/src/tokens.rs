//! Derives the HMACs and the SCRAM credentials of delegation tokens.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::hmac;

use crate::{ScramCredential, ScramMechanism};

/// The secret that all brokers share. Each token's HMAC is derived from it and the token's id, so no HMAC is stored.
pub struct TokenSecret(hmac::Key);

impl fmt::Debug for TokenSecret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("TokenSecret(…)")
    }
}

impl TokenSecret {
    /// From `delegation.token.secret.key`.
    pub fn new(secret: &str) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA512, secret.as_bytes()))
    }

    /// The token's HMAC, which its owner uses to log in.
    pub fn hmac(&self, id: &str) -> Vec<u8> {
        hmac::sign(&self.0, id.as_bytes()).as_ref().to_vec()
    }

    /// Whether `hmac` belongs to the token `id`.
    pub fn is_of(&self, id: &str, hmac: &[u8]) -> bool {
        hmac::verify(&self.0, id.as_bytes(), hmac).is_ok()
    }

    /// Derives the token's SCRAM credential, which takes milliseconds. The password is the HMAC in base64.
    pub fn credential(&self, mechanism: ScramMechanism, id: &str) -> ScramCredential {
        // The salt must be the same for every broker and every login, and must not reveal the token's HMAC.
        let salt = hmac::sign(&self.0, format!("salt {id}").as_bytes()).as_ref()[..16].to_vec();
        let iterations = const { NonZeroU32::new(ScramMechanism::MIN_ITERATIONS).expect("it is not zero") };
        ScramCredential::from_password(mechanism, salt, iterations, &STANDARD.encode(self.hmac(id)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tokens_secret_is_its_hmac() {
        let secret = TokenSecret::new("key");
        let hmac = secret.hmac("The quick brown fox jumps over the lazy dog");
        assert_eq!(hmac[..8], [0xb4, 0x2a, 0xf0, 0x90, 0x57, 0xba, 0xc1, 0xe2]);
        assert!(secret.is_of("The quick brown fox jumps over the lazy dog", &hmac));
        assert!(!secret.is_of("another", &hmac));
        assert!(!format!("{secret:?}").contains("key"));
    }
}
