//! The catalog's access tokens. A token is a user's name and password, encrypted with a key that all brokers share.
//!
//! Any broker can therefore log in as the user, as the console does. A new password, a deleted user and a changed ACL apply immediately,
//! and no broker stores tokens.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SystemRandom, generate};
use serde::{Deserialize, Serialize};

/// Distinguishes these tokens from those of an identity provider.
pub(super) const PREFIX: &str = "aquifer-";

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Credentials {
    pub(super) user: String,
    pub(super) password: String,
}

pub(super) fn new_key() -> Option<[u8; 32]> {
    Some(generate(&SystemRandom::new()).ok()?.expose())
}

/// Fails only without a random number generator.
pub(super) fn seal(key: &[u8; 32], credentials: &Credentials, expires_ms: i64) -> Option<String> {
    let nonce: [u8; NONCE_LEN] = generate(&SystemRandom::new()).ok()?.expose();
    let mut content = serde_json::to_vec(&(credentials, expires_ms)).ok()?;
    cipher(key)?
        .seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::empty(), &mut content)
        .ok()?;
    Some(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode([&nonce[..], &content].concat())))
}

/// The credentials and the expiry time, if this cluster has issued the token.
pub(super) fn open(key: &[u8; 32], token: &str) -> Option<(Credentials, i64)> {
    let mut sealed = URL_SAFE_NO_PAD.decode(token.strip_prefix(PREFIX)?).ok()?;
    let (nonce, content) = sealed.split_first_chunk_mut::<NONCE_LEN>()?;
    serde_json::from_slice(
        cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), content).ok()?,
    )
    .ok()
}

fn cipher(key: &[u8; 32]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_opens_only_unchanged_and_with_its_key() {
        let (key, credentials) =
            (new_key().unwrap(), Credentials { user: "ann".to_owned(), password: "hush".to_owned() });
        let token = seal(&key, &credentials, 7).unwrap();
        assert!(
            open(&key, &token)
                .is_some_and(|(opened, expires_ms)| opened.password == "hush" && expires_ms == 7)
        );
        assert_ne!(token, seal(&key, &credentials, 7).unwrap());
        assert!(open(&new_key().unwrap(), &token).is_none());
        assert!(open(&key, &token[..token.len() - 4]).is_none() && open(&key, PREFIX).is_none());
    }
}
