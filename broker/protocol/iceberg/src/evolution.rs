//! Fits a table's columns to the fields of its records.
//!
//! | The schema | The table |
//! |---|---|
//! | adds a field | adds a column, which is null in earlier rows |
//! | lacks a field | keeps the column, which is null in these rows |
//! | renames a field, by an Avro alias or under the same Protobuf number | renames the column |
//! | widens an int, a float or the precision of a decimal | widens the column |
//! | has a type whose values all fit the column | is unchanged |
//! | has any other type | is [`Incompatible`] |

use std::collections::{BTreeMap, BTreeSet};

use aquifer_schemas::rows::{Field, MAX_COLUMNS, Primitive, Type};
use serde::{Deserialize, Serialize};

use crate::column::{Column, ColumnType};
use crate::row;

/// Parquet has no empty groups, so a record without fields gets this column, which is always true.
const PRESENT: &str = "_present";
/// Top-level names that a column, the partition field or a metadata column of Iceberg has already. Such a field gets an underscore.
const RESERVED: [&str; 9] = [
    "_kafka",
    "_kafka_day",
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];
/// The names and origins that a column remembers.
const MAX_KEYS: usize = 32;
/// A table keeps the columns of former schemas, so it can have more columns than one schema.
const MAX_TABLE_COLUMNS: usize = 2 * MAX_COLUMNS;

/// The columns of a table, and the fields that have filled them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    pub(crate) columns: Vec<Column>,
    pub(crate) last_id: i32,
    pub(crate) identities: Identities,
}

/// For the id of a column, what identifies its field apart from the column's name.
pub(crate) type Identities = BTreeMap<i32, Identity>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    aliases: Vec<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    origins: Vec<String>,
}

/// Why the records of a schema do not fit a table.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the field '{field}' {reason}")]
pub struct Incompatible {
    field: String,
    reason: String,
}

/// Where each column takes its values from, for the records of one schema. It is valid until the columns change.
#[derive(Clone, Debug)]
pub struct Binding(pub(crate) Vec<Child>);

/// The source of a column of a struct.
#[derive(Clone, Debug)]
pub(crate) struct Child {
    /// The position of its field. `None` if the column is null, or is [`PRESENT`].
    pub(crate) field: Option<usize>,
    pub(crate) source: Source,
}

#[derive(Clone, Debug)]
pub(crate) struct Source {
    /// The primitive columns that it fills.
    pub(crate) leaves: usize,
    pub(crate) shape: Shape,
}

#[derive(Clone, Debug)]
pub(crate) enum Shape {
    /// A primitive column, or any column that is always null.
    Value,
    Present,
    Struct(Vec<Child>),
    List(Box<Source>),
    /// The key is one primitive column, and this is the value.
    Map(Box<Source>),
}

/// The layout of a new table, which has only `_kafka`.
impl Default for Layout {
    fn default() -> Self {
        let empty = Self { columns: Vec::new(), last_id: 0, identities: Identities::new() };
        empty.absorb(&[], false).expect("an empty table has no conflicts").0
    }
}

impl Layout {
    /// The top-level columns, starting with `_kafka`.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the layout that also takes records with these fields. Only the newest schema `may_rename` columns, because records of
    /// older ones can follow.
    ///
    /// # Errors
    /// A field conflicts with a column or another field, or the table would have too many columns.
    pub fn absorb(&self, fields: &[Field], may_rename: bool) -> Result<(Self, Binding), Incompatible> {
        let Self { mut columns, last_id, identities } = self.clone();
        let mut evolution = Evolution { last_id, identities, may_rename };
        let fields: Vec<_> = [row::kafka_field()].into_iter().chain(fields.iter().map(unreserved)).collect();
        let children = evolution.fit_struct("", &mut columns, &Vec::from_iter(&fields))?;
        Ok((
            Self { columns, last_id: evolution.last_id, identities: evolution.identities },
            Binding(children),
        ))
    }
}

struct Evolution {
    last_id: i32,
    identities: Identities,
    may_rename: bool,
}

impl Evolution {
    fn fit_struct(
        &mut self,
        parent: &str,
        columns: &mut Vec<Column>,
        fields: &[&Field],
    ) -> Result<Vec<Child>, Incompatible> {
        let mut matches = self.find_columns(columns, fields);
        // A rename can free the name that an earlier field wants.
        let mut has_renamed = true;
        while std::mem::take(&mut has_renamed) {
            for (field, position) in fields.iter().zip(&matches) {
                has_renamed |= position.is_some_and(|position| self.rename(columns, position, field));
            }
        }
        for (field, position) in fields.iter().zip(&mut matches).filter(|(field, _)| field.kind != Type::Null)
        {
            if position.is_none() {
                *position = Some(columns.len());
                columns.push(self.new_column(&column_name(&field.name), &field.kind));
            }
        }
        if columns.is_empty() {
            columns.push(self.new_column(PRESENT, &Primitive::Boolean.into()));
        }
        check_names(parent, columns)?;

        let mut children: Vec<_> = columns.iter().map(without_field).collect();
        for (index, (field, position)) in fields.iter().zip(matches).enumerate() {
            let Some(position) = position else { continue };
            let column = &mut columns[position];
            self.remember(column, field);
            let source = self.fit(&format!("{parent}{}", field.name), column, &field.kind)?;
            children[position] = Child { field: Some(index), source };
        }
        Ok(children)
    }

    /// The position of each field's column. An origin takes precedence over a name, and a name over an alias.
    fn find_columns(&self, columns: &[Column], fields: &[&Field]) -> Vec<Option<usize>> {
        let (mut by_origin, mut by_name, mut by_alias) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        for (position, column) in columns.iter().enumerate() {
            by_name.insert(column.name.as_str(), position);
            if let Some(identity) = self.identities.get(&column.id) {
                by_origin.extend(identity.origins.iter().map(|origin| (origin.as_str(), position)));
                by_alias.extend(identity.aliases.iter().map(|alias| (alias.as_str(), position)));
            }
        }
        let with_origin = |field: &Field| by_origin.get(field.origin.as_deref()?).copied();
        let with_name = |field: &Field| by_name.get(column_name(&field.name).as_str()).copied();
        let with_alias = |field: &Field| {
            // A Protobuf field that takes a former name under another number is a new field.
            if field.origin.is_some() {
                return None;
            }
            let mut names = field.aliases.iter().chain([&field.name]).map(|name| column_name(name));
            names.find_map(|name| by_name.get(name.as_str()).or(by_alias.get(name.as_str())).copied())
        };
        let (mut matches, mut taken) = (vec![None; fields.len()], BTreeSet::new());
        let mut apply = |rule: &dyn Fn(&Field) -> Option<usize>| {
            for (field, found) in fields.iter().zip(&mut matches) {
                let needs_column = found.is_none() && field.kind != Type::Null;
                if needs_column
                    && let Some(position) = rule(field).filter(|position| !taken.contains(position))
                {
                    taken.insert(position);
                    *found = Some(position);
                }
            }
        };
        apply(&with_origin);
        apply(&with_name);
        apply(&with_alias);
        matches
    }

    /// Returns whether the column has got the name of its field.
    fn rename(&mut self, columns: &mut [Column], position: usize, field: &Field) -> bool {
        let (name, id) = (column_name(&field.name), columns[position].id);
        if !self.may_rename || columns[position].name == name {
            return false;
        }
        let is_taken =
            columns.iter().any(|other| other.id != id && other.name.to_lowercase() == name.to_lowercase());
        let is_former = self.identities.get(&id).is_some_and(|identity| identity.aliases.contains(&name));
        if is_taken || is_former {
            return false;
        }
        let former = std::mem::replace(&mut columns[position].name, name);
        add_key(&mut self.identities.entry(id).or_default().aliases, former);
        true
    }

    fn remember(&mut self, column: &Column, field: &Field) {
        for alias in
            field.aliases.iter().map(|alias| column_name(alias)).filter(|alias| *alias != column.name)
        {
            add_key(&mut self.identities.entry(column.id).or_default().aliases, alias);
        }
        if let Some(origin) = &field.origin {
            add_key(&mut self.identities.entry(column.id).or_default().origins, origin.clone());
        }
    }

    /// A struct is created empty, and gets its columns from [`fit`](Self::fit).
    fn new_column(&mut self, name: &str, kind: &Type) -> Column {
        self.last_id += 1;
        let id = self.last_id;
        let kind = match kind {
            Type::Null => ColumnType::Primitive(Primitive::String),
            Type::Primitive(primitive) => ColumnType::Primitive(*primitive),
            Type::Struct(_) => ColumnType::Struct(Vec::new()),
            Type::List(element) => ColumnType::List(Box::new(self.new_column(Column::ELEMENT, element))),
            Type::Map(key, value) => ColumnType::Map(
                Box::new(self.new_column(Column::KEY, &(*key).into())),
                Box::new(self.new_column(Column::VALUE, value)),
            ),
        };
        Column::new(id, name, kind)
    }

    fn fit(&mut self, path: &str, column: &mut Column, kind: &Type) -> Result<Source, Incompatible> {
        if usize::try_from(column.id).is_ok_and(|id| id > MAX_TABLE_COLUMNS) {
            return Err(incompatible(
                path,
                format!("would give the table more than {MAX_TABLE_COLUMNS} columns"),
            ));
        }
        let shape = match (&mut column.kind, kind) {
            (_, Type::Null) => Shape::Value,
            (ColumnType::Primitive(present), Type::Primitive(new))
                if let Some(common) = widened(*present, *new) =>
            {
                *present = common;
                Shape::Value
            }
            (ColumnType::Struct(columns), Type::Struct(fields)) => {
                Shape::Struct(self.fit_struct(&format!("{path}."), columns, &Vec::from_iter(fields))?)
            }
            (ColumnType::List(element), Type::List(kind)) => {
                Shape::List(Box::new(self.fit(path, element, kind)?))
            }
            (ColumnType::Map(key, value), Type::Map(key_kind, kind))
                if key.kind == ColumnType::Primitive(*key_kind) =>
            {
                Shape::Map(Box::new(self.fit(path, value, kind)?))
            }
            (present, _) => {
                return Err(incompatible(
                    path,
                    format!("is {}, but its column is {}", outline(kind), outline_of_column(present)),
                ));
            }
        };
        Ok(Source { leaves: column.leaves(), shape })
    }
}

/// The type of a column that must also hold the values of `new`, if Iceberg allows that change.
fn widened(present: Primitive, new: Primitive) -> Option<Primitive> {
    use Primitive::{Binary, Decimal, Double, Float, Int, Long, String};
    match (present, new) {
        _ if present == new => Some(present),
        (Int, Long) | (Float, Double) => Some(new),
        (Long | Double, Int) | (Double, Float) | (Binary, String) => Some(present),
        (Decimal { precision, scale }, Decimal { precision: other, scale: other_scale })
            if scale == other_scale =>
        {
            Some(Decimal { precision: precision.max(other), scale })
        }
        _ => None,
    }
}

/// Iceberg addresses nested columns with dots, so a name must not contain one.
fn column_name(field: &str) -> String {
    if field.is_empty() { "_".to_owned() } else { field.replace('.', "_") }
}

fn unreserved(field: &Field) -> Field {
    let is_reserved = RESERVED.iter().any(|name| name.eq_ignore_ascii_case(&column_name(&field.name)));
    Field { name: format!("{}{}", field.name, if is_reserved { "_" } else { "" }), ..field.clone() }
}

fn check_names(parent: &str, columns: &[Column]) -> Result<(), Incompatible> {
    let mut seen = BTreeMap::new();
    for column in columns {
        if let Some(other) = seen.insert(column.name.to_lowercase(), &column.name) {
            let reason = format!(
                "conflicts with the column '{parent}{other}', whose name is equal or differs only in case"
            );
            return Err(incompatible(&format!("{parent}{}", column.name), reason));
        }
    }
    Ok(())
}

fn without_field(column: &Column) -> Child {
    let is_present = column.name == PRESENT && column.kind == ColumnType::Primitive(Primitive::Boolean);
    let shape = if is_present { Shape::Present } else { Shape::Value };
    Child { field: None, source: Source { leaves: column.leaves(), shape } }
}

fn add_key(keys: &mut Vec<String>, key: String) {
    if !keys.contains(&key) && keys.len() < MAX_KEYS {
        keys.push(key);
    }
}

fn outline(kind: &Type) -> String {
    match kind {
        Type::Primitive(primitive) => format!("of type {primitive}"),
        Type::Null | Type::Struct(_) => "a struct".to_owned(),
        Type::List(_) => "a list".to_owned(),
        Type::Map(key, _) => format!("a map with {key} keys"),
    }
}

fn outline_of_column(kind: &ColumnType) -> String {
    match kind {
        ColumnType::Primitive(primitive) => format!("of type {primitive}"),
        ColumnType::Struct(_) => "a struct".to_owned(),
        ColumnType::List(_) => "a list".to_owned(),
        ColumnType::Map(key, _) => format!("a map with {} keys", key.kind),
    }
}

fn incompatible(field: &str, reason: String) -> Incompatible {
    Incompatible { field: field.to_owned(), reason }
}
