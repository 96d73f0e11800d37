//! Java's own keystore format.
//!
//! ```text
//!   FEEDFEED | version | entries: tag, alias, date, ┬ 1: key, chain of certificates ┐ … | SHA-1
//!                                                   └ 2: one certificate            ┘
//! ```
//!
//! The digest covers the password, a constant and all preceding bytes. A key is XORed with a stream of SHA-1 digests that is
//! seeded with the password and 20 random bytes.

use ring::digest::{Context, SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::store::StoreError;

const MAGIC: u32 = 0xFEED_FEED;
const DIGEST_BYTES: usize = 20;

/// Keys with their chains, and certificates that are trusted.
#[derive(Default)]
pub(crate) struct Jks<'a> {
    pub(crate) keys: Vec<KeyEntry<'a>>,
    pub(crate) trusted: Vec<Vec<u8>>,
}

pub(crate) struct KeyEntry<'a> {
    /// For [`decrypt`]: each key may have a password of its own.
    pub(crate) encrypted_key: &'a [u8],
    pub(crate) chain: Vec<Vec<u8>>,
}

/// Reads a keystore. The password only protects its integrity; as in Java, that check is skipped without one.
pub(crate) fn read<'a>(bytes: &'a [u8], password: Option<&str>) -> Result<Jks<'a>, StoreError> {
    let (body, digest) =
        bytes.split_at_checked(bytes.len().saturating_sub(DIGEST_BYTES)).ok_or(StoreError::Malformed)?;
    let mut rest = Reader(body);
    if rest.u32()? != MAGIC {
        return Err(StoreError::OtherFormat { expected: "JKS" });
    }
    if let Some(password) = password {
        let mut expected = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
        expected.update(&utf16(password));
        expected.update(b"Mighty Aphrodite");
        expected.update(body);
        if expected.finish().as_ref() != digest {
            return Err(StoreError::Password);
        }
    }
    let version = rest.u32()?;
    let mut store = Jks::default();
    for _ in 0..rest.u32()? {
        let tag = rest.u32()?;
        let alias_bytes = rest.u16()?;
        rest.take(alias_bytes)?;
        rest.take(8)?;
        match tag {
            1 => {
                let key_bytes = rest.u32()?;
                let encrypted_key = rest.take(key_bytes as usize)?;
                let certificates = rest.u32()?;
                let chain = (0..certificates).map(|_| rest.certificate(version)).collect::<Result<_, _>>()?;
                store.keys.push(KeyEntry { encrypted_key, chain });
            }
            2 => store.trusted.push(rest.certificate(version)?),
            _ => return Err(StoreError::Malformed),
        }
    }
    Ok(store)
}

/// The key of an EncryptedPrivateKeyInfo with Sun's own algorithm.
pub(crate) fn decrypt(info: &[u8], password: &str) -> Result<Vec<u8>, StoreError> {
    let mut outer = Reader(Reader(info).der(0x30)?);
    outer.der(0x30)?;
    let protected = outer.der(0x04)?;
    let middle = protected.len().checked_sub(2 * DIGEST_BYTES).ok_or(StoreError::Malformed)?;
    let (salt, rest) = protected.split_at(DIGEST_BYTES);
    let (hidden, check) = rest.split_at(middle);
    let password = utf16(password);
    let mut stream = salt.to_vec();
    let mut key = Vec::with_capacity(middle);
    for block in hidden.chunks(DIGEST_BYTES) {
        stream =
            digest(&SHA1_FOR_LEGACY_USE_ONLY, &[&password, stream.as_slice()].concat()).as_ref().to_vec();
        key.extend(block.iter().zip(&stream).map(|(hidden, stream)| hidden ^ stream));
    }
    let right = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[password, key.clone()].concat());
    if right.as_ref() == check { Ok(key) } else { Err(StoreError::KeyPassword) }
}

fn utf16(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8], StoreError> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or(StoreError::Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn u32(&mut self) -> Result<u32, StoreError> {
        let bytes = self.take(4)?;
        Ok(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    }

    fn u16(&mut self) -> Result<usize, StoreError> {
        let bytes = self.take(2)?;
        Ok(usize::from(u16::from_be_bytes([bytes[0], bytes[1]])))
    }

    fn certificate(&mut self, version: u32) -> Result<Vec<u8>, StoreError> {
        if version >= 2 {
            let kind_bytes = self.u16()?;
            self.take(kind_bytes)?;
        }
        let bytes = self.u32()?;
        Ok(self.take(bytes as usize)?.to_vec())
    }

    /// The content of the next DER value, which must have that tag.
    fn der(&mut self, tag: u8) -> Result<&'a [u8], StoreError> {
        let head = self.take(2)?;
        if head[0] != tag {
            return Err(StoreError::Malformed);
        }
        let length = match head[1] {
            short @ 0..=0x7f => usize::from(short),
            long @ 0x81..=0x84 => {
                let bytes = self.take(usize::from(long & 0x7f))?;
                bytes.iter().fold(0, |length, byte| length << 8 | usize::from(*byte))
            }
            _ => return Err(StoreError::Malformed),
        };
        self.take(length)
    }
}
