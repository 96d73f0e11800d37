//! Decodes Avro's binary encoding. The library parses the schema; its decoder is not used because it cannot bound the work for one
//! record: a few bytes can announce billions of empty values.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, Name, UuidSchema};
use serde_json::Value;

use crate::envelope::{SchemaId, natural, take, zigzag};
use crate::output::{Output, deeper};
use crate::schema::Source;
use crate::{Result, SchemaError, avro_names, logical};

/// The longest name or namespace.
const MAX_NAME_BYTES: usize = 256;
/// The attributes of a field in which [`stripped`] passes information through the parser.
const ALIASES: &str = "aquifer.aliases";
const CONNECT_NAME: &str = "aquifer.connect.name";
/// The aliases of one field that are kept.
const MAX_ALIASES: usize = 16;

/// A schema as a flat list of types, so that named types are neither copied nor looked up for each value.
pub(crate) struct Avro {
    name: Option<String>,
    pub(crate) types: Vec<Type>,
    pub(crate) root: usize,
}

pub(crate) enum Type {
    /// A type that contains no other type.
    Leaf(Box<Schema>),
    Record(Name, Vec<RecordField>),
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
}

pub(crate) struct RecordField {
    pub(crate) name: String,
    pub(crate) kind: usize,
    pub(crate) aliases: Vec<String>,
    /// Kafka Connect's name for the field's type, such as `io.debezium.time.Date`.
    pub(crate) connect_name: Option<String>,
}

impl Avro {
    pub(crate) fn compile(source: &Source) -> Result<Self> {
        avro_names::accept_all();
        let references: Vec<_> =
            source.references.iter().map(|(_, text)| stripped(text)).collect::<Result<_>>()?;
        let (schema, others) =
            Schema::parse_str_with_list(&stripped(&source.text)?, &references).map_err(SchemaError::new)?;
        let mut builder = Builder::default();
        for other in &others {
            builder.add(other);
        }
        let root = builder.add(&schema);
        let types: Option<_> = builder.types.into_iter().collect();
        let types =
            types.ok_or_else(|| SchemaError::new("the schema uses a type that it does not define"))?;
        Ok(Self { name: schema.name().map(|name| name.fullname(None)), types, root })
    }

    /// The name of the type, and the record as JSON.
    pub(crate) fn decode(&self, mut input: &[u8]) -> Result<(Option<String>, String)> {
        let mut output = Output::default();
        // Confluent's serializers write a value of the schema "bytes" without its length.
        if matches!(&self.types[self.root], Type::Leaf(leaf) if matches!(**leaf, Schema::Bytes)) {
            output.bytes(std::mem::take(&mut input))?;
        } else {
            self.value(self.root, &mut input, &mut output, 0)?;
        }
        match input.len() {
            0 => Ok((self.name.clone(), output.finish())),
            left => Err(SchemaError::new(format!("{left} bytes remain after the end of the Avro value"))),
        }
    }

    pub(crate) fn value(
        &self,
        index: usize,
        input: &mut &[u8],
        output: &mut Output,
        depth: usize,
    ) -> Result<()> {
        let depth = deeper(depth)?;
        match &self.types[index] {
            Type::Leaf(schema) => leaf(schema, input, output),
            Type::Record(_, fields) => {
                output.raw("{")?;
                for field in fields {
                    output.key(&field.name)?;
                    self.value(field.kind, input, output, depth)?;
                }
                output.raw("}")
            }
            Type::Array(items) => {
                output.raw("[")?;
                blocks(input, |input| {
                    output.element()?;
                    self.value(*items, input, output, depth)
                })?;
                output.raw("]")
            }
            Type::Map(values) => {
                output.raw("{")?;
                blocks(input, |input| {
                    output.key(string(input)?)?;
                    self.value(*values, input, output, depth)
                })?;
                output.raw("}")
            }
            Type::Union(variants) => {
                let variant = *chosen(variants, input)?;
                self.value(variant, input, output, depth)
            }
        }
    }
}

/// Removes what decoding does not need. The parser would evaluate default values, including recursive and invalid ones, and it copies
/// the namespace into every name and alias. It also drops the attributes of primitive types.
fn stripped(text: &str) -> Result<String> {
    fn strip(value: &mut Value) -> Result<()> {
        match value {
            Value::Object(object) => {
                object.remove("default");
                let aliases = object.remove("aliases").map(|aliases| (ALIASES.to_owned(), aliases));
                let connect_name = object
                    .get("type")
                    .and_then(connect_name)
                    .map(|name| (CONNECT_NAME.to_owned(), name.into()));
                object.extend(aliases.into_iter().chain(connect_name));
                let names = ["name", "namespace"].map(|key| object.get(key).and_then(Value::as_str));
                if names.into_iter().flatten().any(|name| name.len() > MAX_NAME_BYTES) {
                    return Err(SchemaError::new(format!("a name is longer than {MAX_NAME_BYTES} bytes")));
                }
                object.values_mut().try_for_each(strip)
            }
            Value::Array(values) => values.iter_mut().try_for_each(strip),
            _ => Ok(()),
        }
    }
    let mut value = serde_json::from_str(text).map_err(SchemaError::new)?;
    strip(&mut value)?;
    Ok(value.to_string())
}

/// Kafka Connect's name for a type, or for a member of a union.
fn connect_name(kind: &Value) -> Option<&str> {
    let members = kind.as_array().map_or(std::slice::from_ref(kind), Vec::as_slice);
    members.iter().find_map(|member| member["connect.name"].as_str())
}

#[derive(Default)]
struct Builder {
    /// A named type is `None` from its first mention until its definition.
    types: Vec<Option<Type>>,
    names: HashMap<Name, usize>,
}

impl Builder {
    fn add(&mut self, schema: &Schema) -> usize {
        let name = match schema {
            Schema::Decimal(decimal) => match &decimal.inner {
                InnerDecimalSchema::Fixed(fixed) => Some(&fixed.name),
                InnerDecimalSchema::Bytes => None,
            },
            Schema::Uuid(UuidSchema::Fixed(fixed)) | Schema::Duration(fixed) => Some(&fixed.name),
            other => other.name(),
        };
        let next = self.types.len();
        let index = name.map_or(next, |name| *self.names.entry(name.clone()).or_insert(next));
        if index == next {
            self.types.push(None);
        }
        let defined = match schema {
            Schema::Ref { .. } => return index,
            Schema::Record(record) => Type::Record(
                record.name.clone(),
                record.fields.iter().map(|field| self.field(field)).collect(),
            ),
            Schema::Array(array) => Type::Array(self.add(&array.items)),
            Schema::Map(map) => Type::Map(self.add(&map.types)),
            Schema::Union(union) => Type::Union(union.variants().iter().map(|it| self.add(it)).collect()),
            leaf => Type::Leaf(Box::new(leaf.clone())),
        };
        self.types[index] = Some(defined);
        index
    }

    fn field(&mut self, field: &apache_avro::schema::RecordField) -> RecordField {
        let aliases = field.custom_attributes.get(ALIASES).and_then(Value::as_array).into_iter().flatten();
        let aliases = aliases.filter_map(Value::as_str).filter(|alias| alias.len() <= MAX_NAME_BYTES);
        RecordField {
            name: field.name.clone(),
            kind: self.add(&field.schema),
            aliases: aliases.take(MAX_ALIASES).map(str::to_owned).collect(),
            connect_name: field
                .custom_attributes
                .get(CONNECT_NAME)
                .and_then(Value::as_str)
                .map(str::to_owned),
        }
    }
}

/// Calls `item` for each element of an array or map.
pub(crate) fn blocks<'a>(
    input: &mut &'a [u8],
    mut item: impl FnMut(&mut &'a [u8]) -> Result<()>,
) -> Result<()> {
    loop {
        let count = zigzag(input)?;
        if count == 0 {
            return Ok(());
        }
        if count < 0 {
            // The size of the block, which only serves readers that skip it.
            zigzag(input)?;
        }
        (0..count.unsigned_abs()).try_for_each(|_| item(input))?;
    }
}

pub(crate) fn chosen<'a, T>(choices: &'a [T], input: &mut &[u8]) -> Result<&'a T> {
    choices.get(natural(input)?).ok_or_else(|| SchemaError::new("a union or enum index is out of range"))
}

pub(crate) fn bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = natural(input)?;
    take(input, length)
}

pub(crate) fn string<'a>(input: &mut &'a [u8]) -> Result<&'a str> {
    str::from_utf8(bytes(input)?).map_err(|_| SchemaError::new("a string is not valid UTF-8"))
}

pub(crate) fn array<const N: usize>(mut input: &[u8]) -> Result<[u8; N]> {
    take(&mut input, N)?.try_into().map_err(SchemaError::new)
}

fn uuid(bytes: &[u8]) -> Result<String> {
    Ok(SchemaId::Guid(u128::from_be_bytes(array(bytes)?)).to_string())
}

fn leaf(schema: &Schema, input: &mut &[u8], output: &mut Output) -> Result<()> {
    match schema {
        Schema::Null => output.raw("null"),
        Schema::Boolean => output.plain(take(input, 1)?[0] != 0),
        Schema::Int | Schema::Long => output.plain(zigzag(input)?),
        Schema::Float => output.float(f32::from_le_bytes(array(take(input, 4)?)?)),
        Schema::Double => output.float(f64::from_le_bytes(array(take(input, 8)?)?)),
        Schema::Bytes => output.bytes(bytes(input)?),
        Schema::String | Schema::Uuid(UuidSchema::String) => output.string(string(input)?),
        Schema::Enum(choices) => output.string(chosen(&choices.symbols, input)?),
        Schema::Fixed(fixed) => output.bytes(take(input, fixed.size)?),
        Schema::Decimal(decimal) => {
            let digits = match &decimal.inner {
                InnerDecimalSchema::Bytes => bytes(input)?,
                InnerDecimalSchema::Fixed(fixed) => take(input, fixed.size)?,
            };
            output.raw(&logical::decimal(digits, i64::try_from(decimal.scale).unwrap_or(i64::MAX))?)
        }
        Schema::BigDecimal => {
            let mut inner = bytes(input)?;
            output.raw(&logical::decimal(bytes(&mut inner)?, zigzag(&mut inner)?)?)
        }
        Schema::Uuid(UuidSchema::Bytes) => output.string(&uuid(bytes(input)?)?),
        Schema::Uuid(UuidSchema::Fixed(fixed)) => output.string(&uuid(take(input, fixed.size)?)?),
        Schema::Duration(_) => {
            output.raw("{")?;
            for unit in ["months", "days", "milliseconds"] {
                output.key(unit)?;
                output.plain(u32::from_le_bytes(array(take(input, 4)?)?))?;
            }
            output.raw("}")
        }
        other => output.string(&temporal(other, zigzag(input)?)?),
    }
}

fn temporal(schema: &Schema, value: i64) -> Result<String> {
    Ok(match schema {
        Schema::Date => logical::date(value),
        Schema::TimeMillis => logical::time(value, 3),
        Schema::TimeMicros => logical::time(value, 6),
        Schema::TimestampMillis => logical::timestamp(value, 3, "Z"),
        Schema::TimestampMicros => logical::timestamp(value, 6, "Z"),
        Schema::TimestampNanos => logical::timestamp(value, 9, "Z"),
        Schema::LocalTimestampMillis => logical::timestamp(value, 3, ""),
        Schema::LocalTimestampMicros => logical::timestamp(value, 6, ""),
        Schema::LocalTimestampNanos => logical::timestamp(value, 9, ""),
        _ => return Err(SchemaError::new("the schema has an unsupported Avro type")),
    })
}
