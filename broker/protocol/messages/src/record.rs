//! The framing of coordinator records: a key begins with its record type, and a value begins with its version.

use bytes::{BufMut, Bytes};

use crate::codec::{Format, Malformed, Wire};

/// Keys have one version, which is not flexible.
const KEY_FORMAT: Format = Format { version: 0, flexible: false };

/// The key of a coordinator record.
pub trait RecordKey: Sized {
    /// The record type, with which the encoded key begins.
    const TYPE: i16;

    /// Encodes the record type and the key.
    ///
    /// # Panics
    /// If a string is longer than 32 767 bytes. Coordinators reject such ids when they receive them.
    fn encode(&self) -> Bytes;

    /// Decodes a key whose [`record_type`] is [`Self::TYPE`].
    fn decode(bytes: &[u8]) -> Result<Self, RecordError>;
}

/// The value of a coordinator record.
pub trait RecordValue: Sized {
    /// Encodes the value in its newest version.
    fn encode(&self) -> Bytes;

    /// Decodes a value. The result shares no memory with `bytes`.
    fn decode(bytes: &[u8]) -> Result<Self, RecordError>;
}

/// A coordinator record that cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes do not match the schema.
    #[error("the {name} is malformed: {problem}")]
    Malformed {
        /// The name of the schema.
        name: &'static str,
        /// The first mismatch.
        problem: Malformed,
    },
    /// A newer release has written the value.
    #[error("the {name} has version {version}, which is newer than this release can read")]
    UnknownVersion {
        /// The name of the schema.
        name: &'static str,
        /// The version of the value.
        version: i16,
    },
}

/// The record type of an encoded key.
pub fn record_type(key: &[u8]) -> Result<i16, RecordError> {
    split_prefix("record key", key).map(|(record_type, _)| record_type)
}

pub(crate) fn encode_key(record_type: i16, key: &impl Wire) -> Bytes {
    encode(record_type, key, KEY_FORMAT)
}

pub(crate) fn encode_value(version: i16, value: &impl Wire) -> Bytes {
    encode(version, value, Format { version, flexible: true })
}

pub(crate) fn decode_key<K: Wire>(name: &'static str, bytes: &[u8]) -> Result<K, RecordError> {
    decode(name, split_prefix(name, bytes)?.1, KEY_FORMAT)
}

pub(crate) fn decode_value<V: Wire>(name: &'static str, newest: i16, bytes: &[u8]) -> Result<V, RecordError> {
    let (version, body) = split_prefix(name, bytes)?;
    if !(0..=newest).contains(&version) {
        return Err(RecordError::UnknownVersion { name, version });
    }
    decode(name, body, Format { version, flexible: true })
}

fn encode(prefix: i16, body: &impl Wire, format: Format) -> Bytes {
    let mut out = prefix.to_be_bytes().to_vec();
    body.put(&mut |bytes| out.put_slice(bytes), format).expect("ids were bounded when they were accepted");
    out.into()
}

fn decode<T: Wire>(name: &'static str, body: &[u8], format: Format) -> Result<T, RecordError> {
    T::get(&mut Bytes::copy_from_slice(body), format)
        .map_err(|problem| RecordError::Malformed { name, problem })
}

fn split_prefix<'a>(name: &'static str, bytes: &'a [u8]) -> Result<(i16, &'a [u8]), RecordError> {
    let truncated = RecordError::Malformed { name, problem: Malformed::Truncated };
    let (prefix, body) = bytes.split_first_chunk().ok_or(truncated)?;
    Ok((i16::from_be_bytes(*prefix), body))
}
