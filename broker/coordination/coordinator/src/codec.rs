//! Kafka's primitive encodings, with bounds checks.

use bytes::Bytes;
use thiserror::Error;
use uuid::Uuid;

/// A record of a coordinator's topic that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum SchemaError {
    /// The bytes end inside a field.
    #[error("the {what} is truncated: it ends inside a field after {have} bytes")]
    Truncated {
        /// The record's name.
        what: &'static str,
        /// The record's size in bytes.
        have: usize,
    },
    /// A non-nullable field has a negative length, a string is not UTF-8, or a number has an undefined value.
    #[error("the {what} has an invalid value at byte {at}")]
    Invalid {
        /// The record's name.
        what: &'static str,
        /// The byte position of the error.
        at: usize,
    },
    /// Written by a newer Kafka or Aquifer.
    #[error("the {what} has version {version}, which is newer than this release can read")]
    UnknownVersion {
        /// The record's name.
        what: &'static str,
        /// The version at the start of the record.
        version: i16,
    },
}

/// Reads consecutive fields, with bounds checks.
#[derive(Debug)]
pub struct Reader<'a> {
    what: &'static str,
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    /// `what` names the record in errors.
    pub fn new(what: &'static str, bytes: &'a [u8]) -> Self {
        Self { what, bytes, at: 0 }
    }

    /// The error for a value whose `version` is newer than this release supports.
    pub fn unknown_version(&self, version: i16) -> SchemaError {
        SchemaError::UnknownVersion { what: self.what, version }
    }

    /// An `int8`.
    pub fn int8(&mut self) -> Result<i8, SchemaError> {
        Ok(i8::from_be_bytes(self.array()?))
    }

    /// An `int16`.
    pub fn int16(&mut self) -> Result<i16, SchemaError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    /// An `int32`.
    pub fn int32(&mut self) -> Result<i32, SchemaError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    /// An `int64`.
    pub fn int64(&mut self) -> Result<i64, SchemaError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    /// A `string`.
    pub fn string(&mut self) -> Result<String, SchemaError> {
        self.nullable_string()?.ok_or_else(|| self.invalid())
    }

    /// A nullable `string`.
    pub fn nullable_string(&mut self) -> Result<Option<String>, SchemaError> {
        let length = self.int16()?;
        self.text(i64::from(length))
    }

    /// `bytes`, copied so that they do not keep their batch in memory.
    pub fn byte_array(&mut self) -> Result<Bytes, SchemaError> {
        let length = self.int32()?;
        let length = usize::try_from(length).map_err(|_| self.invalid())?;
        Ok(Bytes::copy_from_slice(self.take(length)?))
    }

    /// Length plus one as an unsigned varint; 0 is null.
    pub fn compact_nullable_string(&mut self) -> Result<Option<String>, SchemaError> {
        let length = self.unsigned_varint()?;
        self.text(i64::from(length) - 1)
    }

    /// A compact `string`.
    pub fn compact_string(&mut self) -> Result<String, SchemaError> {
        self.compact_nullable_string()?.ok_or_else(|| self.invalid())
    }

    /// Compact `bytes`, copied too.
    pub fn compact_byte_array(&mut self) -> Result<Bytes, SchemaError> {
        let length = self.unsigned_varint()?.checked_sub(1).ok_or_else(|| self.invalid())?;
        Ok(Bytes::copy_from_slice(self.take(length as usize)?))
    }

    /// Reads an array length. It cannot exceed the remaining bytes, because each element takes at least one
    /// byte.
    pub fn count(&mut self) -> Result<usize, SchemaError> {
        let count = self.int32()?;
        let count = usize::try_from(count).map_err(|_| self.invalid())?;
        self.bounded(count)
    }

    /// The length of a nullable array.
    pub fn nullable_count(&mut self) -> Result<Option<usize>, SchemaError> {
        let count = self.int32()?;
        usize::try_from(count).ok().map(|count| self.bounded(count)).transpose()
    }

    /// The length of a compact array.
    pub fn compact_count(&mut self) -> Result<usize, SchemaError> {
        let count = self.unsigned_varint()?.checked_sub(1).ok_or_else(|| self.invalid())?;
        self.bounded(count as usize)
    }

    /// A `uuid`.
    pub fn uuid(&mut self) -> Result<Uuid, SchemaError> {
        Ok(Uuid::from_bytes(self.array()?))
    }

    /// Hands each tagged field to `field`, which reads those that it knows.
    pub fn tagged_fields(
        &mut self,
        mut field: impl FnMut(u32, &mut Reader<'a>) -> Result<(), SchemaError>,
    ) -> Result<(), SchemaError> {
        for _ in 0..self.unsigned_varint()? {
            let tag = self.unsigned_varint()?;
            let length = self.unsigned_varint()?;
            field(tag, &mut Reader::new(self.what, self.take(length as usize)?))?;
        }
        Ok(())
    }

    /// Skips all tagged fields.
    pub fn skip_tagged_fields(&mut self) -> Result<(), SchemaError> {
        self.tagged_fields(|_, _| Ok(()))
    }

    /// The length of a nullable compact array.
    pub fn compact_nullable_count(&mut self) -> Result<Option<usize>, SchemaError> {
        let Some(count) = self.unsigned_varint()?.checked_sub(1) else { return Ok(None) };
        self.bounded(count as usize).map(Some)
    }

    fn bounded(&self, count: usize) -> Result<usize, SchemaError> {
        if count > self.bytes.len() - self.at { Err(self.truncated()) } else { Ok(count) }
    }

    fn unsigned_varint(&mut self) -> Result<u32, SchemaError> {
        let mut value = 0_u32;
        for shift in (0..35).step_by(7) {
            let [byte] = self.array()?;
            let bits = u32::from(byte & 0x7f);
            if shift == 28 && bits > 0x0f {
                return Err(self.invalid());
            }
            value |= bits << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(self.invalid())
    }

    /// A negative length is null.
    fn text(&mut self, length: i64) -> Result<Option<String>, SchemaError> {
        let Ok(length) = usize::try_from(length) else { return Ok(None) };
        let at = self.at;
        let bytes = self.take(length)?;
        let text = std::str::from_utf8(bytes).map_err(|_| SchemaError::Invalid { what: self.what, at })?;
        Ok(Some(text.to_owned()))
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], SchemaError> {
        let bytes = self.take(N)?;
        Ok(bytes.try_into().expect("take returns exactly N bytes"))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], SchemaError> {
        let rest = &self.bytes[self.at..];
        let bytes = rest.get(..length).ok_or_else(|| self.truncated())?;
        self.at += length;
        Ok(bytes)
    }

    /// The error for a field with a value that it cannot have.
    pub fn invalid(&self) -> SchemaError {
        SchemaError::Invalid { what: self.what, at: self.at }
    }

    fn truncated(&self) -> SchemaError {
        SchemaError::Truncated { what: self.what, have: self.bytes.len() }
    }
}

/// Writes fields one after another.
#[derive(Debug, Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// An `int8`.
    pub fn int8(&mut self, value: i8) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// An `int16`.
    pub fn int16(&mut self, value: i16) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// An `int32`.
    pub fn int32(&mut self, value: i32) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// An `int64`.
    pub fn int64(&mut self, value: i64) {
        self.0.extend_from_slice(&value.to_be_bytes());
    }

    /// A `string`.
    pub fn string(&mut self, text: &str) {
        // Every string comes from a request, possibly with a UUID appended, and its length was validated on
        // arrival.
        let length = i16::try_from(text.len()).expect("texts were bounded when they were accepted");
        self.int16(length);
        self.0.extend_from_slice(text.as_bytes());
    }

    /// A `uuid`.
    pub fn uuid(&mut self, value: Uuid) {
        self.0.extend_from_slice(value.as_bytes());
    }

    /// A compact `string`.
    pub fn compact_string(&mut self, text: &str) {
        self.unsigned_varint(text.len() + 1);
        self.0.extend_from_slice(text.as_bytes());
    }

    /// The count of a compact array; `None` for one that is null.
    pub fn compact_count(&mut self, count: Option<usize>) {
        self.unsigned_varint(count.map_or(0, |count| count + 1));
    }

    /// The tagged fields of a struct, by tag.
    pub fn tagged_fields(
        &mut self,
        fields: impl IntoIterator<Item = (u32, Self), IntoIter: ExactSizeIterator>,
    ) {
        let fields = fields.into_iter();
        self.unsigned_varint(fields.len());
        for (tag, field) in fields {
            self.unsigned_varint(tag as usize);
            self.unsigned_varint(field.0.len());
            self.0.extend_from_slice(&field.0);
        }
    }

    fn unsigned_varint(&mut self, value: usize) {
        let mut left = u32::try_from(value).expect("a request is shorter than 2 GiB");
        while left >= 0x80 {
            self.0.push((left & 0x7f) as u8 | 0x80);
            left >>= 7;
        }
        self.0.push(left as u8);
    }

    /// A nullable `string`.
    pub fn nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.string(text),
            None => self.int16(-1),
        }
    }

    /// `bytes`.
    pub fn byte_array(&mut self, bytes: &[u8]) {
        self.count(bytes.len());
        self.0.extend_from_slice(bytes);
    }

    /// The count of an array.
    pub fn count(&mut self, count: usize) {
        self.int32(i32::try_from(count).expect("a request is shorter than 2 GiB"));
    }

    /// The encoded bytes.
    pub fn finish(self) -> Bytes {
        Bytes::from(self.0)
    }
}
