//! Protobuf messages as rows. The values borrow from the record, which the library's dynamic messages cannot do.
//!
//! | Protobuf | Column |
//! |---|---|
//! | `uint32`, `uint64` | A long, and a decimal with 20 digits |
//! | An enum | The name of its value, or the digits of an unknown one |
//! | `Timestamp`, `google.type.Date` | A timestamp, and a date |
//! | A wrapper, such as `Int32Value` | The wrapped type |
//! | `Struct`, `Value`, `ListValue`, or a message inside itself | JSON text |
//! | `confluent.type.Decimal`, whose scale can vary | Text |

mod plan;

use std::borrow::Cow;

use chrono::NaiveDate;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, key_len, skip_field};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};

use self::plan::Planner;
use super::types::Field;
use super::utf8;
use super::value::{Budget, Value};
use crate::avro::array;
use crate::envelope::take;
use crate::output::Output;
use crate::schema::MAX_PAYLOAD_BYTES;
use crate::{Result, SchemaError, logical, protobuf};

/// How to read a message type.
pub(super) struct Message {
    fields: Vec<Member>,
    /// The position in `fields` for each number, sorted by number.
    positions: Vec<(u32, usize)>,
}

struct Member {
    element: Element,
    label: Label,
    /// The positions of the other fields of its `oneof`.
    rivals: Vec<usize>,
}

#[derive(Clone, Copy, PartialEq)]
enum Label {
    /// An absent field is null.
    Optional,
    /// An absent field has the default value of its type.
    Implicit,
    Repeated,
    Map,
}

enum Element {
    /// Any kind except a message.
    Scalar(Kind),
    Message(Message, Meaning),
    Json(MessageDescriptor),
}

/// The value that the fields of a message stand for.
#[derive(Clone, Copy)]
enum Meaning {
    Struct,
    Timestamp,
    Date,
    Wrapper,
    Decimal,
}

impl Message {
    pub(super) fn plan(descriptor: &MessageDescriptor) -> Result<(Vec<Field>, Self)> {
        Planner::default().message(descriptor, 0)
    }

    pub(super) fn decode<'a>(&self, mut input: &'a [u8], budget: &mut Budget) -> Result<Vec<Value<'a>>> {
        let mut values = budget.nulls(self.fields.len())?;
        while !input.is_empty() {
            let (number, wire_type) = decode_key(&mut input).map_err(SchemaError::new)?;
            let wire = Wire::read(number, wire_type, &mut input)?;
            let Ok(found) = self.positions.binary_search_by_key(&number, |(number, _)| *number) else {
                continue;
            };
            let position = self.positions[found].1;
            let member = &self.fields[position];
            member.rivals.iter().for_each(|rival| values[*rival] = Value::Null);
            member.add(&mut values[position], wire, budget)?;
        }
        for (member, value) in self.fields.iter().zip(&mut values) {
            *value = member.finish(std::mem::take(value), budget)?;
        }
        Ok(values)
    }
}

/// One occurrence of a field.
#[derive(Clone, Copy)]
enum Wire<'a> {
    Varint(u64),
    Fixed32([u8; 4]),
    Fixed64([u8; 8]),
    /// The content of a length-delimited field, or of a group.
    Bytes(&'a [u8]),
}

impl<'a> Wire<'a> {
    fn read(number: u32, wire_type: WireType, input: &mut &'a [u8]) -> Result<Self> {
        Ok(match wire_type {
            WireType::Varint => Self::Varint(decode_varint(input).map_err(SchemaError::new)?),
            WireType::ThirtyTwoBit => Self::Fixed32(array(take(input, 4)?)?),
            WireType::SixtyFourBit => Self::Fixed64(array(take(input, 8)?)?),
            WireType::LengthDelimited => {
                let length = decode_varint(input).map_err(SchemaError::new)?;
                Self::Bytes(take(input, usize::try_from(length).unwrap_or(usize::MAX))?)
            }
            WireType::StartGroup | WireType::EndGroup => {
                let group = *input;
                skip_field(wire_type, number, input, DecodeContext::default()).map_err(SchemaError::new)?;
                Self::Bytes(&group[..group.len() - input.len() - key_len(number)])
            }
        })
    }
}

impl Member {
    /// Adds an occurrence to the field's value so far.
    fn add<'a>(&self, value: &mut Value<'a>, wire: Wire<'a>, budget: &mut Budget) -> Result<()> {
        if matches!(self.label, Label::Optional | Label::Implicit) {
            match (&self.element, value, wire) {
                (Element::Scalar(_), value, _) => *value = self.element.read(wire, budget)?,
                // The occurrences of a message are merged, which is the same as decoding their concatenation.
                (_, Value::Bytes(earlier), Wire::Bytes(bytes)) => earlier.to_mut().extend_from_slice(bytes),
                (_, value, Wire::Bytes(bytes)) => *value = Value::binary(bytes),
                _ => return Err(wrong_wire_type()),
            }
            return Ok(());
        }
        let mut elements =
            if let Value::List(elements) = std::mem::take(value) { elements } else { Vec::new() };
        match (self.element.packed_type(), wire) {
            (Some(wire_type), Wire::Bytes(mut packed)) => {
                while !packed.is_empty() {
                    elements.push(self.element.read(Wire::read(0, wire_type, &mut packed)?, budget)?);
                }
            }
            _ => elements.push(self.element.read(wire, budget)?),
        }
        *value = Value::List(elements);
        Ok(())
    }

    /// The field's value after its last occurrence.
    fn finish<'a>(&self, value: Value<'a>, budget: &mut Budget) -> Result<Value<'a>> {
        let is_scalar = matches!(self.element, Element::Scalar(_));
        Ok(match (self.label, value) {
            (Label::Repeated, Value::Null) => Value::List(Vec::new()),
            (Label::Map, Value::Null) => Value::Map(Vec::new()),
            (Label::Map, Value::List(entries)) => {
                Value::map(entries.into_iter().filter_map(key_and_value).collect())
            }
            (Label::Implicit, Value::Null) => self.element.read(self.element.zero(), budget)?,
            (_, Value::Bytes(Cow::Borrowed(bytes))) if !is_scalar => {
                self.element.read(Wire::Bytes(bytes), budget)?
            }
            (_, Value::Bytes(Cow::Owned(bytes))) if !is_scalar => {
                self.element.read(Wire::Bytes(&bytes), budget)?.into_owned()
            }
            (_, value) => value,
        })
    }
}

impl Element {
    fn read<'a>(&self, wire: Wire<'a>, budget: &mut Budget) -> Result<Value<'a>> {
        let value = match (self, wire) {
            (Self::Scalar(kind), _) => scalar(kind, wire)?,
            (Self::Message(message, meaning), Wire::Bytes(bytes)) => {
                meaning.value(message.decode(bytes, budget)?)?
            }
            (Self::Json(descriptor), Wire::Bytes(bytes)) => Value::text(json(descriptor, bytes)?),
            _ => return Err(wrong_wire_type()),
        };
        budget.count(value)
    }

    /// The encoding of the type's default value.
    fn zero(&self) -> Wire<'static> {
        match self {
            Self::Scalar(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => Wire::Fixed32([0; 4]),
            Self::Scalar(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => Wire::Fixed64([0; 8]),
            Self::Scalar(Kind::String | Kind::Bytes) | Self::Message(..) | Self::Json(_) => Wire::Bytes(&[]),
            Self::Scalar(_) => Wire::Varint(0),
        }
    }

    /// The wire type of the elements of a packed field, if the type can be packed.
    fn packed_type(&self) -> Option<WireType> {
        match self.zero() {
            Wire::Varint(_) => Some(WireType::Varint),
            Wire::Fixed32(_) => Some(WireType::ThirtyTwoBit),
            Wire::Fixed64(_) => Some(WireType::SixtyFourBit),
            Wire::Bytes(_) => None,
        }
    }
}

impl Meaning {
    fn value(self, mut fields: Vec<Value<'_>>) -> Result<Value<'_>> {
        let invalid = |name| SchemaError::new(format!("a {name} is incomplete or out of range"));
        match (self, &mut fields[..]) {
            (Self::Struct, _) => Ok(Value::Struct(fields)),
            (Self::Wrapper, [value]) => Ok(std::mem::take(value)),
            (Self::Timestamp, [Value::Integer(seconds), Value::Integer(nanos)]) => {
                let microseconds =
                    seconds.checked_mul(1_000_000).and_then(|whole| whole.checked_add(*nanos / 1_000));
                microseconds.map(Value::Integer).ok_or_else(|| invalid("google.protobuf.Timestamp"))
            }
            (Self::Date, [Value::Integer(0), Value::Integer(0), Value::Integer(0)]) => Ok(Value::Null),
            (Self::Date, [Value::Integer(year), Value::Integer(month), Value::Integer(day)]) => {
                let date = NaiveDate::from_ymd_opt(*year as i32, *month as u32, *day as u32);
                date.map(|date| Value::Integer(date.to_epoch_days().into()))
                    .ok_or_else(|| invalid("google.type.Date"))
            }
            (Self::Decimal, [Value::Bytes(digits), _, Value::Integer(scale)]) => {
                logical::decimal(digits, *scale).map(Value::text)
            }
            _ => Err(invalid("message of a well-known type")),
        }
    }
}

/// Integers are truncated to their declared width, as Protobuf's own parsers do.
fn scalar<'a>(kind: &Kind, wire: Wire<'a>) -> Result<Value<'a>> {
    let unzigzag = |number: u64| (number >> 1).cast_signed() ^ -(number & 1).cast_signed();
    Ok(match (kind, wire) {
        (Kind::Bool, Wire::Varint(number)) => Value::Boolean(number != 0),
        (Kind::Int32, Wire::Varint(number)) => Value::Integer((number as i32).into()),
        (Kind::Int64, Wire::Varint(number)) => Value::Integer(number.cast_signed()),
        (Kind::Uint32, Wire::Varint(number)) => Value::Integer((number as u32).into()),
        (Kind::Uint64, Wire::Varint(number)) => Value::Decimal(number.into()),
        (Kind::Sint32, Wire::Varint(number)) => Value::Integer(unzigzag((number as u32).into())),
        (Kind::Sint64, Wire::Varint(number)) => Value::Integer(unzigzag(number)),
        (Kind::Enum(known), Wire::Varint(number)) => Value::text(match known.get_value(number as i32) {
            Some(value) => value.name().to_owned(),
            None => (number as i32).to_string(),
        }),
        (Kind::Fixed32, Wire::Fixed32(bytes)) => Value::Integer(u32::from_le_bytes(bytes).into()),
        (Kind::Sfixed32, Wire::Fixed32(bytes)) => Value::Integer(i32::from_le_bytes(bytes).into()),
        (Kind::Float, Wire::Fixed32(bytes)) => Value::Real(f32::from_le_bytes(bytes).into()),
        (Kind::Fixed64, Wire::Fixed64(bytes)) => Value::Decimal(u64::from_le_bytes(bytes).into()),
        (Kind::Sfixed64, Wire::Fixed64(bytes)) => Value::Integer(i64::from_le_bytes(bytes)),
        (Kind::Double, Wire::Fixed64(bytes)) => Value::Real(f64::from_le_bytes(bytes)),
        (Kind::String, Wire::Bytes(bytes)) => Value::text(utf8(bytes)?),
        (Kind::Bytes, Wire::Bytes(bytes)) => Value::binary(bytes),
        _ => return Err(wrong_wire_type()),
    })
}

fn key_and_value(entry: Value<'_>) -> Option<(Value<'_>, Value<'_>)> {
    let Value::Struct(fields) = entry else { return None };
    let [key, value] = fields.try_into().ok()?;
    Some((key, value))
}

fn json(descriptor: &MessageDescriptor, bytes: &[u8]) -> Result<String> {
    if bytes.len() > MAX_PAYLOAD_BYTES {
        let (name, limit) = (descriptor.full_name(), MAX_PAYLOAD_BYTES >> 20);
        return Err(SchemaError::new(format!(
            "a {name}, which becomes JSON text, is larger than {limit} MiB"
        )));
    }
    let mut output = Output::default();
    protobuf::message(
        &DynamicMessage::decode(descriptor.clone(), bytes).map_err(SchemaError::new)?,
        &mut output,
        0,
    )?;
    Ok(output.finish())
}

fn wrong_wire_type() -> SchemaError {
    SchemaError::new("a field has another wire type than its schema declares")
}
