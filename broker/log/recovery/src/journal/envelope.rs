//! The outer format of a journal object, and its encryption.
//!
//! ```text
//!   "AQJ" | 0 | content
//!   "AQJ" | 1 | salt, 16 bytes | content, encrypted with AES-256-GCM | tag, 16 bytes
//! ```
//!
//! The key is derived from the passphrase and the salt with PBKDF2-HMAC-SHA256. Each object has a key of its own, so the nonce is
//! constant. The object's key in the store is authenticated too.

use std::num::NonZeroU32;

use aquifer_options::Secret;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::pbkdf2;

const PLAIN: &[u8; 4] = b"AQJ\0";
const ENCRYPTED: &[u8; 4] = b"AQJ\x01";
const ITERATIONS: NonZeroU32 = NonZeroU32::new(100_000).expect("it is not 0");

type Salt = [u8; 16];

pub(super) fn seal(mut content: Vec<u8>, key: &str, secret: Option<&Secret>, salt: Salt) -> Vec<u8> {
    let Some(secret) = secret else { return [&PLAIN[..], &content].concat() };
    let sealed = cipher(secret, &salt).seal_in_place_append_tag(nonce(), Aad::from(key), &mut content);
    sealed.expect("an image is far smaller than the limit of AES-GCM");
    [&ENCRYPTED[..], &salt, &content].concat()
}

pub(super) fn open(stored: &[u8], key: &str, secret: Option<&Secret>) -> Result<Vec<u8>, String> {
    if let Some(content) = stored.strip_prefix(PLAIN) {
        return Ok(content.to_vec());
    }
    let encrypted = stored.strip_prefix(ENCRYPTED).and_then(<[u8]>::split_first_chunk);
    let (salt, sealed) = encrypted.ok_or("it is damaged, or was written by a later release")?;
    let secret = secret.ok_or("it is encrypted; set store.journal.secret to the cluster's passphrase")?;
    let mut content = sealed.to_vec();
    let opened = cipher(secret, salt).open_in_place(nonce(), Aad::from(key), &mut content);
    let length = opened.map_err(|_| "store.journal.secret is wrong, or the object is damaged")?.len();
    content.truncate(length);
    Ok(content)
}

fn cipher(secret: &Secret, salt: &Salt) -> LessSafeKey {
    let mut key = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, ITERATIONS, salt, secret.reveal().as_bytes(), &mut key);
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &key).expect("the key has 256 bits"))
}

fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; 12])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_encrypted_point_opens_only_with_its_passphrase_and_under_its_key() {
        let (secret, content) = (Secret::new("correct horse"), b"the keys of alice".to_vec());
        let sealed = seal(content.clone(), "a", Some(&secret), [7; 16]);
        assert!(!sealed.windows(5).any(|window| window == b"alice"));
        assert_eq!(open(&sealed, "a", Some(&secret)), Ok(content));
        assert!(open(&sealed, "a", None).unwrap_err().contains("set store.journal.secret"));
        assert!(open(&sealed, "a", Some(&Secret::new("wrong"))).unwrap_err().contains("is wrong"));
        assert!(open(&sealed, "b", Some(&secret)).is_err());
        assert!(open(&sealed[..10], "a", Some(&secret)).is_err());
    }

    #[test]
    fn a_point_from_before_the_passphrase_was_set_still_opens() {
        let plain = seal(vec![1, 2, 3], "a", None, [0; 16]);
        assert_eq!(open(&plain, "a", Some(&Secret::new("new"))), Ok(vec![1, 2, 3]));
    }
}
