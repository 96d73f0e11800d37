//! The types of fields, and the limits on a schema's size.

use std::fmt;

use crate::{Result, SchemaError};

/// The maximum number of columns, including all nested ones.
pub const MAX_COLUMNS: usize = 2_000;
/// The maximum nesting of structs, lists and maps.
pub const MAX_DEPTH: usize = 20;
/// The most digits that Iceberg's decimals have.
pub(super) const MAX_PRECISION: u8 = 38;

/// A type that contains no other type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Primitive {
    /// `true` or `false`.
    Boolean,
    /// A signed 32-bit integer.
    Int,
    /// A signed 64-bit integer.
    Long,
    /// A 32-bit floating-point number.
    Float,
    /// A 64-bit floating-point number.
    Double,
    /// An integer, divided by a power of 10.
    Decimal {
        /// The number of digits.
        precision: u8,
        /// The number of digits after the point.
        scale: u8,
    },
    /// Days since 1970.
    Date,
    /// Microseconds since 1970, without a time zone.
    Timestamp,
    /// Microseconds since 1970 in UTC.
    Timestamptz,
    /// UTF-8 text.
    String,
    /// Any bytes.
    Binary,
}

/// The type of a field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    /// The field is always null.
    Null,
    /// A single value.
    Primitive(Primitive),
    /// Named fields.
    Struct(Vec<Field>),
    /// Elements of one type.
    List(Box<Type>),
    /// Keys, which are never null, and their values.
    Map(Primitive, Box<Type>),
}

/// A field of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Field {
    /// Its name.
    pub name: String,
    /// Its type.
    pub kind: Type,
    /// Its names in other versions of an Avro schema.
    pub aliases: Vec<String>,
    /// What identifies it regardless of its name: the message type and the number of a Protobuf field.
    pub origin: Option<String>,
}

impl Field {
    /// A field that is identified by its name.
    pub fn new(name: &str, kind: impl Into<Type>) -> Self {
        Self { name: name.to_owned(), kind: kind.into(), aliases: Vec::new(), origin: None }
    }
}

impl From<Primitive> for Type {
    fn from(primitive: Primitive) -> Self {
        Self::Primitive(primitive)
    }
}

impl Primitive {
    /// A decimal type, if Iceberg has it.
    pub(super) fn decimal(precision: usize, scale: usize) -> Option<Self> {
        let (precision, scale) = (u8::try_from(precision).ok()?, u8::try_from(scale).ok()?);
        ((1..=MAX_PRECISION).contains(&precision) && scale <= precision)
            .then_some(Self::Decimal { precision, scale })
    }

    /// The type with Iceberg's name for it, or with a common SQL name.
    pub fn named(name: &str) -> Option<Self> {
        Some(match name {
            "boolean" | "bool" => Self::Boolean,
            "int" | "integer" => Self::Int,
            "long" | "bigint" => Self::Long,
            "float" | "real" => Self::Float,
            "double" => Self::Double,
            "date" => Self::Date,
            "timestamp" => Self::Timestamp,
            "timestamptz" => Self::Timestamptz,
            "string" | "varchar" => Self::String,
            "binary" | "varbinary" => Self::Binary,
            _ => {
                let (precision, scale) = name.strip_prefix("decimal(")?.strip_suffix(')')?.split_once(',')?;
                Self::decimal(precision.trim().parse().ok()?, scale.trim().parse().ok()?)?
            }
        })
    }
}

/// Iceberg's name of the type.
impl fmt::Display for Primitive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Boolean => "boolean",
            Self::Int => "int",
            Self::Long => "long",
            Self::Float => "float",
            Self::Double => "double",
            Self::Decimal { precision, scale } => return write!(formatter, "decimal({precision}, {scale})"),
            Self::Date => "date",
            Self::Timestamp => "timestamp",
            Self::Timestamptz => "timestamptz",
            Self::String => "string",
            Self::Binary => "binary",
        })
    }
}

/// Counts the columns while a schema is expanded. A type that is used twice at each level would otherwise take exponential time.
#[derive(Default)]
pub(super) struct Expansion {
    columns: usize,
}

impl Expansion {
    /// Adds a column that is nested in `depth` others.
    pub(super) fn add(&mut self, depth: usize) -> Result<()> {
        self.columns += 1;
        if self.columns > MAX_COLUMNS {
            return Err(SchemaError::new(format!(
                "the schema has more than {MAX_COLUMNS} columns, including nested ones"
            )));
        }
        if depth > MAX_DEPTH {
            return Err(SchemaError::new(format!("the schema is nested more than {MAX_DEPTH} levels deep")));
        }
        Ok(())
    }
}
