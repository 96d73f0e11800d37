//! Avro values as rows.
//!
//! | Avro | Column |
//! |---|---|
//! | A union of `null` and one type | That type |
//! | Another union | A struct with one field for each member |
//! | A record inside itself | JSON text |
//! | An enum, a UUID, a time of day, or a decimal with more than 38 digits | Text |

use std::sync::Arc;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, UuidSchema};

use super::VALUE_FIELD;
use super::types::{Expansion, Field, Primitive, Type};
use super::value::{Budget, Value};
use crate::avro::{self, Avro, RecordField, array, blocks, bytes, chosen, string};
use crate::envelope::{take, zigzag};
use crate::output::Output;
use crate::{Result, SchemaError};

/// How to read the values of a schema.
pub(super) struct Root {
    avro: Arc<Avro>,
    node: Node,
    /// The number of the row's fields, if the value is a struct. Any other value is the only field.
    struct_fields: Option<usize>,
}

enum Node {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    String,
    /// Bytes of a fixed size, or with their size in front.
    Bytes(Option<usize>),
    Decimal {
        size: Option<usize>,
        precision: u8,
    },
    /// A timestamp with this many digits after the seconds.
    Timestamp(u32),
    /// The symbols of the type at this index.
    Enum(usize),
    /// The type at this index, as the console shows it.
    Text(usize),
    Record(Vec<Node>),
    Array(Box<Node>),
    Map(Box<Node>),
    /// A union with at most one member that is not `null`.
    Optional(Vec<Node>),
    /// Each member fills the struct's field at its own position.
    Union(Vec<Node>),
}

impl Root {
    pub(super) fn plan(avro: Arc<Avro>) -> Result<(Vec<Field>, Self)> {
        let mut planner = Planner { avro: &avro, expansion: Expansion::default(), enclosing: Vec::new() };
        let (kind, node) = planner.node(avro.root, None, 0)?;
        let (struct_fields, fields) = match kind {
            Type::Struct(fields) => (Some(fields.len()), fields),
            other => (None, vec![Field::new(VALUE_FIELD, other)]),
        };
        Ok((fields, Self { avro, node, struct_fields }))
    }

    pub(super) fn decode<'a>(&'a self, mut input: &'a [u8], budget: &mut Budget) -> Result<Vec<Value<'a>>> {
        // Confluent's serializers write a value of the schema "bytes" without its length.
        if matches!(self.node, Node::Bytes(None)) {
            return Ok(vec![Value::binary(input)]);
        }
        let value = self.read(&self.node, &mut input, budget)?;
        if !input.is_empty() {
            return Err(SchemaError::new(format!(
                "{} bytes remain after the end of the Avro value",
                input.len()
            )));
        }
        match (value, self.struct_fields) {
            (Value::Struct(fields), _) => Ok(fields),
            (_, Some(count)) => budget.nulls(count),
            (value, None) => Ok(vec![value]),
        }
    }

    fn read<'a>(&'a self, node: &'a Node, input: &mut &'a [u8], budget: &mut Budget) -> Result<Value<'a>> {
        let value = match node {
            Node::Null => Value::Null,
            Node::Boolean => Value::Boolean(take(input, 1)?[0] != 0),
            Node::Int => {
                Value::Integer(i32::try_from(zigzag(input)?).map_err(|_| out_of_range("an int"))?.into())
            }
            Node::Long => Value::Integer(zigzag(input)?),
            Node::Float => Value::Real(f32::from_le_bytes(array(take(input, 4)?)?).into()),
            Node::Double => Value::Real(f64::from_le_bytes(array(take(input, 8)?)?)),
            Node::String => Value::text(string(input)?),
            Node::Bytes(size) => Value::binary(sized(input, *size)?),
            Node::Decimal { size, precision } => Value::decimal(signed(sized(input, *size)?)?, *precision)?,
            Node::Timestamp(digits) => Value::Integer(microseconds(zigzag(input)?, *digits)?),
            Node::Enum(index) => Value::text(chosen(self.symbols(*index), input)?.as_str()),
            Node::Text(index) => {
                let mut output = Output::default();
                self.avro.value(*index, input, &mut output, 0)?;
                Value::text(output.finish_unquoted())
            }
            Node::Record(fields) => {
                let mut values = Vec::with_capacity(fields.len());
                for field in fields {
                    values.push(self.read(field, input, budget)?);
                }
                Value::Struct(values)
            }
            Node::Array(element) => {
                let mut values = Vec::new();
                blocks(input, |input| self.read(element, input, budget).map(|value| values.push(value)))?;
                Value::List(values)
            }
            Node::Map(value) => {
                let mut entries = Vec::new();
                blocks(input, |input| {
                    let key = budget.count(Value::text(string(input)?))?;
                    self.read(value, input, budget).map(|value| entries.push((key, value)))
                })?;
                Value::map(entries)
            }
            Node::Optional(members) => return self.read(chosen(members, input)?, input, budget),
            Node::Union(members) => {
                let member = chosen(members, input)?;
                if matches!(member, Node::Null) {
                    return budget.count(Value::Null);
                }
                let mut values = budget.nulls(members.len())?;
                let position = members.element_offset(member).expect("it was chosen from them");
                values[position] = self.read(member, input, budget)?;
                Value::Struct(values)
            }
        };
        budget.count(value)
    }

    fn symbols(&self, index: usize) -> &[String] {
        match &self.avro.types[index] {
            avro::Type::Leaf(leaf) if let Schema::Enum(choices) = &**leaf => &choices.symbols,
            _ => &[],
        }
    }
}

struct Planner<'a> {
    avro: &'a Avro,
    expansion: Expansion,
    /// The records that contain the current type.
    enclosing: Vec<usize>,
}

impl Planner<'_> {
    fn node(&mut self, index: usize, connect_name: Option<&str>, depth: usize) -> Result<(Type, Node)> {
        let avro = self.avro;
        if !matches!(avro.types[index], avro::Type::Union(_)) {
            self.expansion.add(depth)?;
        }
        Ok(match &avro.types[index] {
            avro::Type::Leaf(schema) => leaf(schema, index, connect_name),
            avro::Type::Record(..) if self.enclosing.contains(&index) => {
                (Primitive::String.into(), Node::Text(index))
            }
            avro::Type::Record(_, fields) => {
                self.enclosing.push(index);
                let planned: Result<_> = fields.iter().map(|field| self.field(field, depth + 1)).collect();
                self.enclosing.pop();
                let (fields, nodes) = planned?;
                (Type::Struct(fields), Node::Record(nodes))
            }
            avro::Type::Array(element) => {
                let (kind, node) = self.node(*element, None, depth + 1)?;
                (Type::List(Box::new(kind)), Node::Array(Box::new(node)))
            }
            avro::Type::Map(value) => {
                let (kind, node) = self.node(*value, None, depth + 1)?;
                (Type::Map(Primitive::String, Box::new(kind)), Node::Map(Box::new(node)))
            }
            avro::Type::Union(members) => self.union(members, connect_name, depth)?,
        })
    }

    fn field(&mut self, field: &RecordField, depth: usize) -> Result<(Field, Node)> {
        let (kind, node) = self.node(field.kind, field.connect_name.as_deref(), depth)?;
        Ok((Field { aliases: field.aliases.clone(), ..Field::new(&field.name, kind) }, node))
    }

    fn union(&mut self, members: &[usize], connect_name: Option<&str>, depth: usize) -> Result<(Type, Node)> {
        let avro = self.avro;
        let is_null = |index: usize| matches!(&avro.types[index], avro::Type::Leaf(leaf) if matches!(**leaf, Schema::Null));
        let is_optional = members.iter().filter(|member| !is_null(**member)).count() <= 1;
        let (connect_name, depth) = if is_optional { (connect_name, depth) } else { (None, depth + 1) };
        let planned = members.iter().map(|&member| match is_null(member) {
            true => Ok((Type::Null, Node::Null)),
            false => self.node(member, connect_name, depth),
        });
        let (kinds, nodes): (Vec<_>, _) = planned.collect::<Result<_>>()?;
        if is_optional {
            let kind = kinds.into_iter().find(|kind| *kind != Type::Null);
            return Ok((kind.unwrap_or(Type::Null), Node::Optional(nodes)));
        }
        let names: Vec<_> = members
            .iter()
            .zip(&kinds)
            .map(|(member, kind)| member_names(&avro.types[*member], kind))
            .collect();
        let field = |(kind, (short, full)): (Type, &(String, String))| {
            let is_ambiguous =
                names.iter().filter(|(other, _)| other.eq_ignore_ascii_case(short)).count() > 1;
            Field::new(if is_ambiguous { full } else { short }, kind)
        };
        Ok((Type::Struct(kinds.into_iter().zip(&names).map(field).collect()), Node::Union(nodes)))
    }
}

/// The short and the full name of a union's member: the name of a named type, and otherwise the name of its column's type.
fn member_names(member: &avro::Type, kind: &Type) -> (String, String) {
    let name = match member {
        avro::Type::Record(name, _) => Some(name),
        avro::Type::Leaf(schema) => schema.name(),
        _ => None,
    };
    if let Some(name) = name {
        return (name.name().to_owned(), name.fullname(None));
    }
    let short = match kind {
        Type::Primitive(Primitive::Decimal { .. }) => "decimal".to_owned(),
        Type::Primitive(primitive) => primitive.to_string(),
        Type::List(_) => "array".to_owned(),
        Type::Map(..) => "map".to_owned(),
        Type::Null | Type::Struct(_) => "null".to_owned(),
    };
    let full = match member {
        avro::Type::Leaf(schema) => {
            format!("{:?}", apache_avro::schema::SchemaKind::from(&**schema)).to_lowercase()
        }
        _ => short.clone(),
    };
    (short, full)
}

fn leaf(schema: &Schema, index: usize, connect_name: Option<&str>) -> (Type, Node) {
    // Debezium marks its dates and timestamps only with these names.
    let debezium = connect_name.and_then(|name| name.strip_prefix("io.debezium.time."));
    let (primitive, node) = match (schema, debezium) {
        (Schema::Null, _) => return (Type::Null, Node::Null),
        (Schema::Date, _) | (Schema::Int, Some("Date")) => (Primitive::Date, Node::Int),
        (Schema::LocalTimestampMillis, _) | (Schema::Long, Some("Timestamp")) => {
            (Primitive::Timestamp, Node::Timestamp(3))
        }
        (Schema::LocalTimestampMicros, _) | (Schema::Long, Some("MicroTimestamp")) => {
            (Primitive::Timestamp, Node::Timestamp(6))
        }
        (Schema::LocalTimestampNanos, _) | (Schema::Long, Some("NanoTimestamp")) => {
            (Primitive::Timestamp, Node::Timestamp(9))
        }
        (Schema::TimestampMillis, _) => (Primitive::Timestamptz, Node::Timestamp(3)),
        (Schema::TimestampMicros, _) => (Primitive::Timestamptz, Node::Timestamp(6)),
        (Schema::TimestampNanos, _) => (Primitive::Timestamptz, Node::Timestamp(9)),
        (Schema::Boolean, _) => (Primitive::Boolean, Node::Boolean),
        (Schema::Int, _) => (Primitive::Int, Node::Int),
        (Schema::Long, _) => (Primitive::Long, Node::Long),
        (Schema::Float, _) => (Primitive::Float, Node::Float),
        (Schema::Double, _) => (Primitive::Double, Node::Double),
        (Schema::String | Schema::Uuid(UuidSchema::String), _) => (Primitive::String, Node::String),
        (Schema::Bytes, _) => (Primitive::Binary, Node::Bytes(None)),
        (Schema::Fixed(fixed), _) => (Primitive::Binary, Node::Bytes(Some(fixed.size))),
        (Schema::Enum(_), _) => (Primitive::String, Node::Enum(index)),
        (Schema::Decimal(decimal), _)
            if let Some(kind @ Primitive::Decimal { precision, .. }) =
                Primitive::decimal(decimal.precision.get(), decimal.scale) =>
        {
            let size = match &decimal.inner {
                InnerDecimalSchema::Bytes => None,
                InnerDecimalSchema::Fixed(fixed) => Some(fixed.size),
            };
            (kind, Node::Decimal { size, precision })
        }
        _ => (Primitive::String, Node::Text(index)),
    };
    (primitive.into(), node)
}

fn sized<'a>(input: &mut &'a [u8], size: Option<usize>) -> Result<&'a [u8]> {
    match size {
        Some(size) => take(input, size),
        None => bytes(input),
    }
}

/// A big-endian integer in two's complement.
fn signed(bytes: &[u8]) -> Result<i128> {
    let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
    let number =
        bytes.iter().try_fold(sign, |number: i128, byte| Some(number.checked_mul(256)? | i128::from(*byte)));
    number.ok_or_else(|| out_of_range("a decimal"))
}

fn microseconds(time: i64, digits: u32) -> Result<i64> {
    match digits.checked_sub(6) {
        Some(surplus) => Ok(time.div_euclid(10_i64.pow(surplus))),
        None => time.checked_mul(10_i64.pow(6 - digits)).ok_or_else(|| out_of_range("a timestamp")),
    }
}

fn out_of_range(what: &str) -> SchemaError {
    SchemaError::new(format!("{what} is out of range"))
}
