//! Conversion between a version that `kafka-protocol` lacks and a neighbouring version that it has.
//!
//! The conversion follows the layout: it copies the fields that both versions have, drops the fields that the target version lacks,
//! and fills in the fields that the source version lacks. Tagged fields are dropped.

use bytes::{BufMut, BytesMut};

use crate::shape::{Field, Kind, Shape};
use crate::varint;

/// The ACL pattern type `LITERAL`, the only type that version 0 of the ACL APIs knows.
const LITERAL: u8 = 3;
/// The config source `DEFAULT_CONFIG`.
const DEFAULT_CONFIG: u8 = 5;

/// Why a body cannot be converted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ConvertError {
    /// The body does not match its layout, or a length does not fit the target version.
    #[error("the body has an invalid length")]
    Length,
    /// The target version has a field whose value is unknown, or the field's type is not supported.
    #[error("the field {0} cannot be converted")]
    Field(&'static str),
}

/// Converts a request or response body from version `from` to version `to`. The result is at most twice as large as `body`.
pub fn convert(shape: &Shape, from: i16, to: i16, body: &[u8]) -> Result<BytesMut, ConvertError> {
    let version = |number| Version { number, flexible: number >= shape.flexible_from };
    let out = BytesMut::with_capacity(body.len() + 16);
    let mut converter = Converter { from: version(from), to: version(to), rest: body, out };
    converter.fields(shape.fields)?;
    Ok(converter.out)
}

#[derive(Clone, Copy)]
struct Version {
    number: i16,
    flexible: bool,
}

/// The size of a length in versions that are not flexible.
#[derive(Clone, Copy)]
enum Width {
    Short,
    Int,
}

struct Converter<'a> {
    from: Version,
    to: Version,
    rest: &'a [u8],
    out: BytesMut,
}

impl<'a> Converter<'a> {
    fn fields(&mut self, fields: &[Field]) -> Result<(), ConvertError> {
        for field in fields.iter().filter(|field| field.tag.is_none()) {
            match (field.is_in(self.from.number), field.is_in(self.to.number)) {
                (true, true) => self.value(field)?,
                (true, false) => {
                    let kept = self.out.len();
                    self.value(field)?;
                    self.out.truncate(kept);
                }
                (false, true) => self.fill(field)?,
                (false, false) => {}
            }
        }
        if self.from.flexible {
            for _ in 0..self.uvarint()? {
                let (_tag, size) = (self.uvarint()?, self.uvarint()?);
                self.take(size)?;
            }
        }
        if self.to.flexible {
            self.out.put_u8(0);
        }
        Ok(())
    }

    /// Writes a field that the source version lacks.
    fn fill(&mut self, field: &Field) -> Result<(), ConvertError> {
        match field.name {
            "validate_only" | "include_synonyms" => self.out.put_u8(0),
            "current_leader_epoch" => self.out.put_i32(-1),
            "pattern_type_filter" | "resource_pattern_type" => self.out.put_u8(LITERAL),
            // The next field of the source is `config_source`, which replaced this field.
            "is_default" => self.out.put_u8(u8::from(self.rest.first() == Some(&DEFAULT_CONFIG))),
            name => return Err(ConvertError::Field(name)),
        }
        Ok(())
    }

    fn value(&mut self, field: &Field) -> Result<(), ConvertError> {
        match field.kind {
            Kind::Fixed(size) => self.copy(size),
            Kind::Text => self.sized(Width::Short, 1),
            Kind::Blob => self.sized(Width::Int, 1),
            Kind::FixedList(size) => self.sized(Width::Int, size),
            Kind::TextList => (0..self.length(Width::Int)?).try_for_each(|_| self.sized(Width::Short, 1)),
            Kind::List(fields) => (0..self.length(Width::Int)?).try_for_each(|_| self.fields(fields)),
            Kind::Struct(fields) => self.fields(fields),
            Kind::Optional(_) => Err(ConvertError::Field(field.name)),
        }
    }

    /// Converts a length, and copies that many elements of `size` bytes.
    fn sized(&mut self, width: Width, size: usize) -> Result<(), ConvertError> {
        let count = self.length(width)?;
        self.copy(count.saturating_mul(size))
    }

    /// Converts a length and returns it. Null stays null, and is returned as 0.
    fn length(&mut self, width: Width) -> Result<usize, ConvertError> {
        let length = match (self.from.flexible, width) {
            (true, _) => i64::try_from(self.uvarint()?).map_err(|_| ConvertError::Length)? - 1,
            (false, Width::Short) => i16::from_be_bytes(self.array()?).into(),
            (false, Width::Int) => i32::from_be_bytes(self.array()?).into(),
        };
        let compact = usize::try_from(length + 1).map_err(|_| ConvertError::Length)?;
        match (self.to.flexible, width) {
            (true, _) => self.put_uvarint(compact),
            (false, Width::Short) => self.out.put_i16(length.try_into().map_err(|_| ConvertError::Length)?),
            (false, Width::Int) => self.out.put_i32(length.try_into().map_err(|_| ConvertError::Length)?),
        }
        Ok(compact.saturating_sub(1))
    }

    fn uvarint(&mut self) -> Result<usize, ConvertError> {
        Ok(varint::read(|| self.array().map(|[byte]| byte), ConvertError::Length)? as usize)
    }

    fn put_uvarint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.out.put_u8((value & 0x7f) as u8 | 0x80);
            value >>= 7;
        }
        self.out.put_u8(value as u8);
    }

    fn copy(&mut self, size: usize) -> Result<(), ConvertError> {
        let bytes = self.take(size)?;
        self.out.put_slice(bytes);
        Ok(())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], ConvertError> {
        self.take(N)?.try_into().map_err(|_| ConvertError::Length)
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8], ConvertError> {
        let (taken, rest) = self.rest.split_at_checked(size).ok_or(ConvertError::Length)?;
        self.rest = rest;
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shapes;

    #[test]
    fn null_stays_null_and_missing_fields_get_their_defaults() {
        let old = b"\x02\xff\xff\0\x01p\xff\xff\x01\x01";
        let new = b"\x02\xff\xff\x03\0\x01p\xff\xff\x01\x01";
        assert_eq!(convert(&shapes::DESCRIBE_ACLS, 0, 1, old).as_deref(), Ok(&new[..]));
        let flexible = b"\x02\0\x03\x02p\0\x01\x01\0";
        assert_eq!(convert(&shapes::DESCRIBE_ACLS, 0, 2, old).as_deref(), Ok(&flexible[..]));
        assert_eq!(convert(&shapes::DESCRIBE_ACLS, 2, 0, flexible).as_deref(), Ok(&old[..]));
        for end in 0..old.len() {
            assert_eq!(convert(&shapes::DESCRIBE_ACLS, 0, 1, &old[..end]), Err(ConvertError::Length));
        }
    }

    #[test]
    fn a_field_without_a_known_default_is_an_error() {
        let converted = convert(&shapes::OFFSET_FOR_LEADER_EPOCH, 2, 3, &[0; 4]);
        assert_eq!(converted, Err(ConvertError::Field("replica_id")));
    }
}
