//! The encodings of Kafka's primitive types, lists and tagged fields.

use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

/// Why bytes cannot be decoded, or a value cannot be encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The bytes end inside a field, or a count exceeds the remaining bytes.
    #[error("the message ends inside a field")]
    Truncated,
    /// A field that is not nullable has a negative length.
    #[error("a field that is not nullable is null")]
    Null,
    /// A string is not UTF-8.
    #[error("a string is not valid UTF-8")]
    NotUtf8,
    /// A length does not fit into its length field.
    #[error("a length exceeds the limit of its encoding")]
    TooLong,
}

pub(crate) type Result<T> = std::result::Result<T, Malformed>;

/// The version of a message, and whether that version has compact lengths and tagged fields.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Format {
    pub(crate) version: i16,
    pub(crate) flexible: bool,
}

/// Receives encoded bytes.
pub(crate) type Sink<'a> = dyn FnMut(&[u8]) + 'a;

/// A type with a Kafka encoding.
pub(crate) trait Wire: Sized {
    fn put(&self, out: &mut Sink<'_>, format: Format) -> Result<()>;

    fn get(input: &mut Bytes, format: Format) -> Result<Self>;

    /// Writes the value of a tagged field.
    fn put_tagged(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
        self.put(out, format)
    }
}

/// Marks the generated structs. A nullable struct follows a presence byte, whereas other nullable types use their length.
pub(crate) trait Struct: Wire {}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Wire for $integer {
            fn put(&self, out: &mut Sink<'_>, _: Format) -> Result<()> {
                out(&self.to_be_bytes());
                Ok(())
            }

            fn get(input: &mut Bytes, _: Format) -> Result<Self> {
                array(input).map(Self::from_be_bytes)
            }
        }
    )*};
}
integers!(i8, i16, u16, i32, i64);

impl Wire for Uuid {
    fn put(&self, out: &mut Sink<'_>, _: Format) -> Result<()> {
        out(self.as_bytes());
        Ok(())
    }

    fn get(input: &mut Bytes, _: Format) -> Result<Self> {
        array(input).map(Self::from_bytes)
    }
}

/// A type whose encoding begins with its length.
trait Sequence: Sized {
    /// Whether the length has 16 bits instead of 32 in versions that are not flexible.
    const SHORT: bool;

    fn length(&self) -> usize;

    fn put_content(&self, out: &mut Sink<'_>, format: Format) -> Result<()>;

    /// Reads `length` bytes or elements. The input has at least that many bytes.
    fn get_content(input: &mut Bytes, length: usize, format: Format) -> Result<Self>;
}

fn put_sequence<S: Sequence>(value: Option<&S>, out: &mut Sink<'_>, format: Format) -> Result<()> {
    let length = value.map_or(Ok(-1), |value| i32::try_from(value.length())).or(Err(Malformed::TooLong))?;
    if format.flexible {
        put_varint(length.cast_unsigned().wrapping_add(1), out);
    } else if S::SHORT {
        i16::try_from(length).or(Err(Malformed::TooLong))?.put(out, format)?;
    } else {
        length.put(out, format)?;
    }
    value.map_or(Ok(()), |value| value.put_content(out, format))
}

fn get_sequence<S: Sequence>(input: &mut Bytes, format: Format) -> Result<Option<S>> {
    let length = if format.flexible {
        i64::from(get_varint(input)?) - 1
    } else if S::SHORT {
        i16::get(input, format)?.into()
    } else {
        i32::get(input, format)?.into()
    };
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    // Every element has at least one byte, so a count cannot claim memory that the input does not justify.
    if length > input.len() {
        return Err(Malformed::Truncated);
    }
    S::get_content(input, length, format).map(Some)
}

macro_rules! sequences {
    ($($(<$element:ident>)? for $sequence:ty),*) => {$(
        impl$(<$element: Wire>)? Wire for $sequence {
            fn put(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
                put_sequence(Some(self), out, format)
            }

            fn get(input: &mut Bytes, format: Format) -> Result<Self> {
                get_sequence(input, format)?.ok_or(Malformed::Null)
            }
        }

        impl$(<$element: Wire>)? Wire for Option<$sequence> {
            fn put(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
                put_sequence(self.as_ref(), out, format)
            }

            fn get(input: &mut Bytes, format: Format) -> Result<Self> {
                get_sequence(input, format)
            }
        }
    )*};
}
sequences!(for Bytes, for String, <T> for Vec<T>);

macro_rules! byte_sequence {
    ($sequence:ty, short: $short:literal, $as_bytes:expr, $from_bytes:expr) => {
        impl Sequence for $sequence {
            const SHORT: bool = $short;

            fn length(&self) -> usize {
                self.len()
            }

            fn put_content(&self, out: &mut Sink<'_>, _: Format) -> Result<()> {
                out($as_bytes(self));
                Ok(())
            }

            fn get_content(input: &mut Bytes, length: usize, _: Format) -> Result<Self> {
                $from_bytes(input.split_to(length)).ok_or(Malformed::NotUtf8)
            }
        }
    };
}
byte_sequence!(Bytes, short: false, Bytes::as_ref, Some);
byte_sequence!(String, short: true, str::as_bytes, |bytes: Bytes| String::from_utf8(bytes.to_vec()).ok());

impl<T: Wire> Sequence for Vec<T> {
    const SHORT: bool = false;

    fn length(&self) -> usize {
        self.len()
    }

    fn put_content(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
        self.iter().try_for_each(|element| element.put(out, format))
    }

    fn get_content(input: &mut Bytes, length: usize, format: Format) -> Result<Self> {
        let mut elements = Self::with_capacity(length);
        for _ in 0..length {
            elements.push(T::get(input, format)?);
        }
        Ok(elements)
    }
}

/// The presence byte of a null struct is -1, except in a tagged field, where it is 0.
impl<T: Struct> Wire for Option<T> {
    fn put(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
        self.as_ref().map_or(-1_i8, |_| 1).put(out, format)?;
        self.as_ref().map_or(Ok(()), |value| value.put(out, format))
    }

    fn get(input: &mut Bytes, format: Format) -> Result<Self> {
        (i8::get(input, format)? == 1).then(|| T::get(input, format)).transpose()
    }

    fn put_tagged(&self, out: &mut Sink<'_>, format: Format) -> Result<()> {
        if self.is_some() { self.put(out, format) } else { 0_i8.put(out, format) }
    }
}

/// The encoded tagged fields of one struct, in ascending order of their tags.
#[derive(Default)]
pub(crate) struct TaggedFields(Vec<(u32, Vec<u8>)>);

impl TaggedFields {
    pub(crate) fn add(&mut self, tag: u32, value: &impl Wire, format: Format) -> Result<()> {
        let mut encoded = Vec::new();
        value.put_tagged(&mut |bytes| encoded.put_slice(bytes), format)?;
        self.0.insert(self.0.partition_point(|(other, _)| *other < tag), (tag, encoded));
        Ok(())
    }

    pub(crate) fn put(self, out: &mut Sink<'_>, format: Format) -> Result<()> {
        if !format.flexible {
            return Ok(());
        }
        put_varint(self.0.len() as u32, out);
        for (tag, encoded) in self.0 {
            put_varint(tag, out);
            put_varint(u32::try_from(encoded.len()).or(Err(Malformed::TooLong))?, out);
            out(&encoded);
        }
        Ok(())
    }

    /// Passes each tagged field to `read`, which ignores the tags that it does not know.
    pub(crate) fn get(
        input: &mut Bytes,
        format: Format,
        read: &mut dyn FnMut(u32, &mut Bytes) -> Result<()>,
    ) -> Result<()> {
        let count = if format.flexible { get_varint(input)? } else { 0 };
        for _ in 0..count {
            let (tag, length) = (get_varint(input)?, get_varint(input)? as usize);
            if length > input.len() {
                return Err(Malformed::Truncated);
            }
            read(tag, &mut input.split_to(length))?;
        }
        Ok(())
    }
}

fn array<const N: usize>(input: &mut Bytes) -> Result<[u8; N]> {
    let bytes = *input.first_chunk().ok_or(Malformed::Truncated)?;
    input.advance(N);
    Ok(bytes)
}

fn put_varint(mut value: u32, out: &mut Sink<'_>) {
    while value >= 0x80 {
        out(&[value as u8 | 0x80]);
        value >>= 7;
    }
    out(&[value as u8]);
}

fn get_varint(input: &mut Bytes) -> Result<u32> {
    let mut value = 0_u64;
    for shift in [0, 7, 14, 21, 28] {
        let [byte] = array(input)?;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return u32::try_from(value).or(Err(Malformed::TooLong));
        }
    }
    Err(Malformed::TooLong)
}
