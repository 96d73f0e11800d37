//! Decoded values, and the limit on their size.

use std::borrow::Cow;

use crate::{Result, SchemaError};

/// The maximum size of an encoded value, and of its decoded form in memory.
pub const MAX_ROW_BYTES: usize = 16 << 20;

/// A decoded value, which borrows from the record and from its schema where it can.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Value<'a> {
    /// The absence of a value of any type.
    #[default]
    Null,
    /// A boolean.
    Boolean(bool),
    /// An integer, a date or a timestamp, within the range of its type.
    Integer(i64),
    /// A float or a double.
    Real(f64),
    /// The digits of a decimal, within its precision.
    Decimal(i128),
    /// Binary data, or valid UTF-8.
    Bytes(Cow<'a, [u8]>),
    /// One value for each field.
    Struct(Vec<Value<'a>>),
    /// The elements of a list.
    List(Vec<Value<'a>>),
    /// Entries with distinct keys.
    Map(Vec<(Value<'a>, Value<'a>)>),
}

impl<'a> Value<'a> {
    /// A string.
    pub fn text(text: impl Into<Cow<'a, str>>) -> Self {
        Self::Bytes(match text.into() {
            Cow::Borrowed(text) => text.as_bytes().into(),
            Cow::Owned(text) => text.into_bytes().into(),
        })
    }

    /// Binary data.
    pub fn binary(bytes: &'a [u8]) -> Self {
        Self::Bytes(bytes.into())
    }

    /// A map, in which the last entry with a key wins. Query engines fail on repeated keys.
    pub(super) fn map(mut entries: Vec<(Self, Self)>) -> Self {
        entries.reverse();
        entries.sort_by(|(one, _), (other, _)| one.key_order().cmp(&other.key_order()));
        entries.dedup_by(|(later, _), (earlier, _)| later == earlier);
        Self::Map(entries)
    }

    pub(super) fn decimal(digits: i128, precision: u8) -> Result<Self> {
        if digits.unsigned_abs() >= 10_u128.pow(precision.into()) {
            return Err(SchemaError::new(format!("a decimal has more than {precision} digits")));
        }
        Ok(Self::Decimal(digits))
    }

    pub(super) fn into_owned(self) -> Value<'static> {
        let all = |values: Vec<Self>| values.into_iter().map(Self::into_owned).collect();
        match self {
            Self::Null => Value::Null,
            Self::Boolean(flag) => Value::Boolean(flag),
            Self::Integer(number) => Value::Integer(number),
            Self::Real(number) => Value::Real(number),
            Self::Decimal(digits) => Value::Decimal(digits),
            Self::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Self::Struct(fields) => Value::Struct(all(fields)),
            Self::List(elements) => Value::List(all(elements)),
            Self::Map(entries) => Value::Map(
                entries.into_iter().map(|(key, value)| (key.into_owned(), value.into_owned())).collect(),
            ),
        }
    }

    fn key_order(&self) -> (i128, &[u8]) {
        match self {
            Self::Boolean(flag) => ((*flag).into(), &[]),
            Self::Integer(number) => ((*number).into(), &[]),
            Self::Decimal(digits) => (*digits, &[]),
            Self::Bytes(bytes) => (0, bytes),
            _ => (0, &[]),
        }
    }
}

/// The memory that the values of one record have taken. A few bytes can announce billions of empty values.
#[derive(Default)]
pub(super) struct Budget {
    bytes: usize,
}

impl Budget {
    /// Accounts for a value that has been decoded, apart from the values that it contains.
    pub(super) fn count<'a>(&mut self, value: Value<'a>) -> Result<Value<'a>> {
        let content = if let Value::Bytes(bytes) = &value { bytes.len() } else { 0 };
        self.spend(size_of::<Value<'_>>() + content)?;
        Ok(value)
    }

    /// Returns the fields of a struct, all of them null.
    pub(super) fn nulls<'a>(&mut self, count: usize) -> Result<Vec<Value<'a>>> {
        self.spend(size_of::<Value<'_>>() * count)?;
        Ok(vec![Value::Null; count])
    }

    fn spend(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > MAX_ROW_BYTES { Err(too_large()) } else { Ok(()) }
    }
}

pub(super) fn too_large() -> SchemaError {
    SchemaError::new(format!("the decoded record is larger than {} MiB", MAX_ROW_BYTES >> 20))
}
