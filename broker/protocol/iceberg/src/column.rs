//! The columns of a table, and their form in Iceberg's JSON.

use std::fmt;

use aquifer_schemas::rows::Primitive;
use serde::{Deserialize, Serialize};

/// A column, or a part of one. All are optional, except the keys of maps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "FieldJson", try_from = "FieldJson")]
pub struct Column {
    /// Identifies it in data files, whatever its name is.
    pub id: i32,
    /// Its name.
    pub name: String,
    /// Its type.
    pub kind: ColumnType,
}

/// The type of a [`Column`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// A single value.
    Primitive(Primitive),
    /// At least one column.
    Struct(Vec<Column>),
    /// A list with this element.
    List(Box<Column>),
    /// A map with this key and value.
    Map(Box<Column>, Box<Column>),
}

impl Column {
    pub(crate) const ELEMENT: &str = "element";
    pub(crate) const KEY: &str = "key";
    pub(crate) const VALUE: &str = "value";

    pub(crate) fn new(id: i32, name: &str, kind: ColumnType) -> Self {
        Self { id, name: name.to_owned(), kind }
    }

    /// The columns that it contains directly.
    pub(crate) fn children(&self) -> Vec<&Self> {
        match &self.kind {
            ColumnType::Primitive(_) => Vec::new(),
            ColumnType::Struct(columns) => columns.iter().collect(),
            ColumnType::List(element) => vec![element],
            ColumnType::Map(key, value) => vec![key, value],
        }
    }

    /// The number of its primitive columns, at any depth.
    pub(crate) fn leaves(&self) -> usize {
        self.children().into_iter().map(Self::leaves).sum::<usize>().max(1)
    }
}

/// The syntax of `table.columns`.
impl fmt::Display for ColumnType {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Primitive(primitive) => primitive.fmt(formatter),
            Self::Struct(columns) => {
                let columns: Vec<_> =
                    columns.iter().map(|column| format!("{} {}", column.name, column.kind)).collect();
                write!(formatter, "struct<{}>", columns.join(", "))
            }
            Self::List(element) => write!(formatter, "list<{}>", element.kind),
            Self::Map(key, value) => write!(formatter, "map<{}, {}>", key.kind, value.kind),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct FieldJson {
    id: i32,
    name: String,
    required: bool,
    #[serde(rename = "type")]
    kind: TypeJson,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum TypeJson {
    Primitive(String),
    Nested(Box<NestedJson>),
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "kebab-case", rename_all_fields = "kebab-case")]
enum NestedJson {
    Struct { fields: Vec<Column> },
    List { element_id: i32, element: TypeJson, element_required: bool },
    Map { key_id: i32, key: TypeJson, value_id: i32, value: TypeJson, value_required: bool },
}

impl From<Column> for FieldJson {
    fn from(Column { id, name, kind }: Column) -> Self {
        Self { id, name, required: false, kind: kind.into() }
    }
}

impl From<ColumnType> for TypeJson {
    fn from(kind: ColumnType) -> Self {
        Self::Nested(Box::new(match kind {
            ColumnType::Primitive(primitive) => return Self::Primitive(primitive.to_string()),
            ColumnType::Struct(fields) => NestedJson::Struct { fields },
            ColumnType::List(element) => NestedJson::List {
                element_id: element.id,
                element: element.kind.into(),
                element_required: false,
            },
            ColumnType::Map(key, value) => NestedJson::Map {
                key_id: key.id,
                key: key.kind.into(),
                value_id: value.id,
                value: value.kind.into(),
                value_required: false,
            },
        }))
    }
}

impl TryFrom<FieldJson> for Column {
    type Error = String;

    fn try_from(field: FieldJson) -> Result<Self, String> {
        column(field.id, &field.name, field.kind)
    }
}

fn column(id: i32, name: &str, kind: TypeJson) -> Result<Column, String> {
    let kind = match kind {
        TypeJson::Primitive(name) => {
            ColumnType::Primitive(Primitive::named(&name).ok_or_else(|| format!("unknown type '{name}'"))?)
        }
        TypeJson::Nested(nested) => match *nested {
            NestedJson::Struct { fields } => ColumnType::Struct(fields),
            NestedJson::List { element_id, element, .. } => {
                ColumnType::List(Box::new(column(element_id, Column::ELEMENT, element)?))
            }
            NestedJson::Map { key_id, key, value_id, value, .. } => ColumnType::Map(
                Box::new(column(key_id, Column::KEY, key)?),
                Box::new(column(value_id, Column::VALUE, value)?),
            ),
        },
    };
    Ok(Column::new(id, name, kind))
}
