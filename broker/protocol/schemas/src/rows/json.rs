//! Reads the declared members of a JSON object. Other members are skipped, and a value is never rounded to fit an exact type.

use std::borrow::Cow;
use std::collections::HashMap;
use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use chrono::{DateTime, NaiveDate, NaiveDateTime};
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::types::{Field, Primitive, Type};
use super::value::{Budget, Value};
use crate::{Result, SchemaError};

/// The declared members of an object.
pub(super) struct Object {
    members: Vec<(String, Node)>,
    positions: HashMap<String, usize>,
}

/// How to read a value.
struct Node {
    /// The names of the enclosing members, for errors.
    path: String,
    kind: Kind,
}

enum Kind {
    Primitive(Primitive),
    Object(Object),
    List(Box<Node>),
    Map(Box<Node>),
}

/// A key or string that is copied only if it has escapes.
#[derive(Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl Object {
    pub(super) fn new(fields: &[Field]) -> Self {
        Self::below("", fields)
    }

    fn below(parent: &str, fields: &[Field]) -> Self {
        let member =
            |field: &Field| (field.name.clone(), Node::new(format!("{parent}{}", field.name), &field.kind));
        let positions = fields.iter().enumerate().map(|(position, field)| (field.name.clone(), position));
        Self { members: fields.iter().map(member).collect(), positions: positions.collect() }
    }

    pub(super) fn decode<'a>(&self, text: &'a str, budget: &mut Budget) -> Result<Vec<Value<'a>>> {
        // Some Windows programs begin their text with a byte order mark.
        let mut json = serde_json::Deserializer::from_str(text.trim_start_matches('\u{feff}'));
        let failed = |error: serde_json::Error| {
            SchemaError::new(if error.is_data() {
                error.to_string()
            } else {
                format!("the value is not valid JSON: {error}")
            })
        };
        let row = json.deserialize_map(Root { object: self, budget }).map_err(failed)?;
        json.end().map_err(failed)?;
        Ok(row)
    }

    fn read<'a, A: MapAccess<'a>>(
        &self,
        mut members: A,
        budget: &mut Budget,
    ) -> Result<Vec<Value<'a>>, A::Error> {
        let mut values = budget.nulls(self.members.len()).map_err(de::Error::custom)?;
        // Members usually follow the order of their declaration.
        let mut expected = 0;
        while let Some(Text(key)) = members.next_key()? {
            let is_expected = self.members.get(expected).is_some_and(|(name, _)| *name == key);
            let position = if is_expected { Some(expected) } else { self.positions.get(&*key).copied() };
            let Some(position) = position else {
                members.next_value::<IgnoredAny>()?;
                continue;
            };
            values[position] = members.next_value_seed(Seed { node: &self.members[position].1, budget })?;
            expected = position + 1;
        }
        Ok(values)
    }
}

impl Node {
    fn new(path: String, kind: &Type) -> Self {
        let kind = match kind {
            Type::Null => Kind::Primitive(Primitive::String),
            Type::Primitive(primitive) => Kind::Primitive(*primitive),
            Type::Struct(fields) => Kind::Object(Object::below(&format!("{path}."), fields)),
            Type::List(element) => Kind::List(Box::new(Self::new(path.clone(), element))),
            Type::Map(_, value) => Kind::Map(Box::new(Self::new(path.clone(), value))),
        };
        Self { path, kind }
    }
}

struct Root<'s> {
    object: &'s Object,
    budget: &'s mut Budget,
}

impl<'a> Visitor<'a> for Root<'_> {
    type Value = Vec<Value<'a>>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(self, members: A) -> Result<Self::Value, A::Error> {
        self.object.read(members, self.budget)
    }
}

struct Seed<'s> {
    node: &'s Node,
    budget: &'s mut Budget,
}

impl<'a> DeserializeSeed<'a> for Seed<'_> {
    type Value = Value<'a>;

    fn deserialize<D: Deserializer<'a>>(self, json: D) -> Result<Value<'a>, D::Error> {
        let Self { node, budget } = self;
        let value = match node.kind {
            Kind::Primitive(kind) => {
                let unfit = || {
                    de::Error::custom(format_args!(
                        "the value of '{}' does not fit the type {kind}",
                        node.path
                    ))
                };
                primitive(kind, <&RawValue>::deserialize(json)?.get()).ok_or_else(unfit)?
            }
            _ => json.deserialize_any(Seed { node, budget })?,
        };
        budget.count(value).map_err(de::Error::custom)
    }
}

impl<'a> Visitor<'a> for Seed<'_> {
    type Value = Value<'a>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = if matches!(self.node.kind, Kind::List(_)) { "an array" } else { "an object" };
        write!(formatter, "{what} for '{}'", self.node.path)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value<'a>, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut elements: A) -> Result<Value<'a>, A::Error> {
        let Kind::List(node) = &self.node.kind else {
            return Err(de::Error::invalid_type(de::Unexpected::Seq, &self));
        };
        let mut values = Vec::new();
        while let Some(value) = elements.next_element_seed(Seed { node, budget: self.budget })? {
            values.push(value);
        }
        Ok(Value::List(values))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut members: A) -> Result<Value<'a>, A::Error> {
        let node = match &self.node.kind {
            Kind::Object(object) => return object.read(members, self.budget).map(Value::Struct),
            Kind::Map(node) => node,
            _ => return Err(de::Error::invalid_type(de::Unexpected::Map, &self)),
        };
        let mut entries = Vec::new();
        while let Some(Text(key)) = members.next_key()? {
            let key = self.budget.count(Value::text(key)).map_err(de::Error::custom)?;
            entries.push((key, members.next_value_seed(Seed { node, budget: self.budget })?));
        }
        Ok(Value::map(entries))
    }
}

/// Converts the JSON text of one value. Numbers and booleans may be quoted, and a string column takes other values as JSON text.
fn primitive(kind: Primitive, json: &str) -> Option<Value<'_>> {
    let quoted = json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
    let text = match quoted {
        None if json == "null" => return Some(Value::Null),
        None => Cow::Borrowed(json),
        Some(plain) if !plain.contains('\\') => Cow::Borrowed(plain),
        Some(_) => serde_json::from_str::<Text<'_>>(json).ok()?.0,
    };
    Some(match kind {
        Primitive::String => Value::text(text),
        Primitive::Binary => Value::Bytes(quoted.and_then(|_| STANDARD.decode(&*text).ok())?.into()),
        Primitive::Boolean => Value::Boolean(text.parse().ok()?),
        Primitive::Int => Value::Integer(i32::try_from(integer(&text)?).ok()?.into()),
        Primitive::Long => Value::Integer(integer(&text)?),
        Primitive::Float => real(text.parse::<f32>().ok()?.into(), quoted.is_some())?,
        Primitive::Double => real(text.parse().ok()?, quoted.is_some())?,
        Primitive::Decimal { precision, scale } => Value::decimal(digits(&text, scale)?, precision).ok()?,
        Primitive::Date if quoted.is_some() => {
            Value::Integer(text.parse::<NaiveDate>().ok()?.to_epoch_days().into())
        }
        Primitive::Date => Value::Integer(text.parse::<i32>().ok()?.into()),
        Primitive::Timestamp | Primitive::Timestamptz => Value::Integer(microseconds(&text)?),
    })
}

fn integer(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| digits(text, 0)?.try_into().ok())
}

/// Only a string can name infinity. A number that becomes infinite is too large for its type.
fn real(number: f64, is_quoted: bool) -> Option<Value<'static>> {
    (number.is_finite() || is_quoted).then_some(Value::Real(number))
}

/// A number times 10 to the power of `scale`, if that is an integer. For example, `1.5e1` with the scale 2 is 1500.
fn digits(text: &str, scale: u8) -> Option<i128> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let fraction = fraction.trim_end_matches('0');
    let number: i128 = [whole, fraction].concat().parse().ok()?;
    if number == 0 {
        return Some(0);
    }
    let shift =
        i64::from(exponent.parse::<i32>().ok()?) + i64::from(scale) - i64::try_from(fraction.len()).ok()?;
    let factor = 10_i128.checked_pow(shift.unsigned_abs().try_into().ok()?)?;
    if shift >= 0 { number.checked_mul(factor) } else { (number % factor == 0).then(|| number / factor) }
}

/// Milliseconds since 1970, or an ISO 8601 time. A time without an offset is in UTC.
fn microseconds(text: &str) -> Option<i64> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time.timestamp_micros());
    }
    if let Some(microseconds) = digits(text, 3) {
        return microseconds.try_into().ok();
    }
    let with_offset = text.parse::<DateTime<chrono::FixedOffset>>().map(|time| time.naive_utc());
    let time = with_offset.or_else(|_| text.replacen(' ', "T", 1).parse::<NaiveDateTime>());
    Some(time.ok()?.and_utc().timestamp_micros())
}
