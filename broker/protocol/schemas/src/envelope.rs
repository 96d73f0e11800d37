//! Confluent's wire format.
//!
//! ```text
//!   0x00 | id (4 bytes)    | message indexes (Protobuf only) | payload
//!   0x01 | GUID (16 bytes) | message indexes (Protobuf only) | payload
//! ```
//!
//! A serializer can put everything before the payload into a record header instead.

use std::fmt;

use crate::{Result, SchemaError};

/// The record header that identifies the schema of the key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The record header that identifies the schema of the value.
pub const VALUE_HEADER: &str = "__value_schema_id";

/// How a record refers to its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The id within one registry.
    Number(i32),
    /// The globally unique id.
    Guid(u128),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(id) => write!(formatter, "{id}"),
            Self::Guid(guid) => {
                let hex = format!("{guid:032x}");
                let groups = [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]];
                formatter.write_str(&groups.join("-"))
            }
        }
    }
}

/// A key or value that refers to a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    /// The schema that the producer used.
    pub id: SchemaId,
    /// The bytes after the id, if the id is in a record header.
    pub(crate) header_rest: Option<&'a [u8]>,
    pub(crate) body: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Recognises the wire format. `header` is the value of [`KEY_HEADER`] or [`VALUE_HEADER`], which takes precedence.
    pub fn parse(data: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        match header.and_then(split_id) {
            Some((id, rest)) => Some(Self { id, header_rest: Some(rest), body: data }),
            None => split_id(data).map(|(id, body)| Self { id, header_rest: None, body }),
        }
    }
}

fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (0, rest) => {
            let (id, rest) = rest.split_first_chunk()?;
            // Ids start at 1, so small big-endian integers are not mistaken for the wire format.
            Some(i32::from_be_bytes(*id)).filter(|id| *id > 0).map(|id| (SchemaId::Number(id), rest))
        }
        (1, rest) => {
            rest.split_first_chunk().map(|(guid, rest)| (SchemaId::Guid(u128::from_be_bytes(*guid)), rest))
        }
        _ => None,
    }
}

/// Removes `length` bytes from the start of `input`.
pub(crate) fn take<'a>(input: &mut &'a [u8], length: usize) -> Result<&'a [u8]> {
    input.split_off(..length).ok_or_else(|| SchemaError::new("the data ends in the middle of a value"))
}

/// Reads a variable-length integer in zigzag encoding, as Avro and the message indexes use it.
pub(crate) fn zigzag(input: &mut &[u8]) -> Result<i64> {
    let mut value = 0_u64;
    for shift in (0..64).step_by(7) {
        let byte = take(input, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok((value >> 1).cast_signed() ^ -(value & 1).cast_signed());
        }
    }
    Err(SchemaError::new("an integer is longer than 64 bits"))
}

/// Reads a length or an index.
pub(crate) fn natural(input: &mut &[u8]) -> Result<usize> {
    usize::try_from(zigzag(input)?).map_err(|_| SchemaError::new("a length or an index is negative"))
}
