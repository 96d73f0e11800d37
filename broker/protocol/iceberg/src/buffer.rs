//! Splits rows into primitive columns, as Dremel and Parquet do.
//!
//! A *definition level* counts the enclosing columns that are not null, and two for a list or map with elements. A *repetition level*
//! is the depth of the list in which a value begins a new element, or 0 in a new row.

use aquifer_schemas::rows::Value;

use crate::evolution::{Binding, Child, Layout, Shape, Source};
use crate::leaf::Leaf;
use crate::row::Row;
use crate::{Result, parquet_schema};

/// The values and nulls of one row. A long list of null structs would otherwise take its length times the struct's columns.
const MAX_ROW_LEVELS: usize = 2_000_000;

/// The rows of a future row group.
pub struct RowBuffer {
    pub(crate) leaves: Vec<Leaf>,
    bytes: usize,
}

#[derive(Clone, Copy, Default)]
struct Position {
    definition: i16,
    repetition: i16,
    /// The number of enclosing lists and maps.
    depth: i16,
}

impl RowBuffer {
    /// An empty buffer.
    ///
    /// # Errors
    /// Parquet cannot represent a column.
    pub fn new(layout: &Layout) -> Result<Self> {
        let leaves = parquet_schema::describe(layout.columns())?
            .columns()
            .iter()
            .map(|column| Leaf::new(column))
            .collect();
        Ok(Self { leaves, bytes: 0 })
    }

    /// The memory that the rows take.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a row. The binding must be of the buffer's layout.
    pub fn push(&mut self, binding: &Binding, row: &Row<'_>) {
        let (kafka, values) = (row.kafka_value(), row.values());
        let field =
            |position: usize| position.checked_sub(1).map_or(Some(&kafka), |position| values.get(position));
        self.bytes += push_struct(&binding.0, field, &mut self.leaves, Position::default());
    }
}

impl Binding {
    /// Checks that a row with these values takes a bounded amount of memory in a [`RowBuffer`].
    ///
    /// # Errors
    /// The reason for the row's `_kafka.error`.
    pub fn check_size(&self, values: &[Value<'_>]) -> Result<(), String> {
        let field = |child: &Child| values.get(child.field?.checked_sub(1)?);
        let levels: usize =
            self.0.iter().filter_map(|child| Some(count_levels(&child.source, field(child)?))).sum();
        if levels > MAX_ROW_LEVELS {
            return Err(format!("the row has more than {MAX_ROW_LEVELS} values and nulls"));
        }
        Ok(())
    }
}

fn count_levels(source: &Source, value: &Value<'_>) -> usize {
    match (&source.shape, value) {
        (Shape::Struct(children), Value::Struct(fields)) => {
            let field = |child: &Child| child.field.map_or(&Value::Null, |position| &fields[position]);
            children.iter().map(|child| count_levels(&child.source, field(child))).sum()
        }
        (Shape::List(element), Value::List(values)) if !values.is_empty() => {
            values.iter().map(|value| count_levels(element, value)).sum()
        }
        (Shape::Map(entry), Value::Map(entries)) if !entries.is_empty() => {
            entries.iter().map(|(_, value)| 1 + count_levels(entry, value)).sum()
        }
        _ => source.leaves,
    }
}

/// This and the next functions return the memory that they have added to `leaves`.
fn push_struct<'a>(
    children: &[Child],
    field: impl Fn(usize) -> Option<&'a Value<'a>>,
    mut leaves: &mut [Leaf],
    at: Position,
) -> usize {
    let mut bytes = 0;
    for Child { field: position, source } in children {
        let own = leaves.split_off_mut(..source.leaves).expect("the binding is of the buffer's layout");
        bytes += push(source, position.and_then(&field).unwrap_or(&Value::Null), own, at);
    }
    bytes
}

fn push(source: &Source, value: &Value<'_>, leaves: &mut [Leaf], at: Position) -> usize {
    match (&source.shape, value) {
        (Shape::Present, _) => leaves[0].push(&Value::Boolean(true), at.repetition),
        (_, Value::Null) => push_missing(leaves, at.definition, at.repetition),
        (Shape::Struct(children), Value::Struct(fields)) => push_struct(
            children,
            |position| fields.get(position),
            leaves,
            Position { definition: at.definition + 1, ..at },
        ),
        (Shape::List(element), Value::List(values)) => {
            push_elements(values, leaves, at, |value, leaves, at| push(element, value, leaves, at))
        }
        (Shape::Map(entry), Value::Map(entries)) => {
            push_elements(entries, leaves, at, |(key, value), leaves, at| {
                leaves[0].push(key, at.repetition) + push(entry, value, &mut leaves[1..], at)
            })
        }
        _ => leaves[0].push(value, at.repetition),
    }
}

fn push_elements<T>(
    elements: &[T],
    leaves: &mut [Leaf],
    at: Position,
    push_one: impl Fn(&T, &mut [Leaf], Position) -> usize,
) -> usize {
    if elements.is_empty() {
        return push_missing(leaves, at.definition + 1, at.repetition);
    }
    let mut inside =
        Position { definition: at.definition + 2, repetition: at.repetition, depth: at.depth + 1 };
    let mut bytes = 0;
    for element in elements {
        bytes += push_one(element, leaves, inside);
        inside.repetition = inside.depth;
    }
    bytes
}

fn push_missing(leaves: &mut [Leaf], definition: i16, repetition: i16) -> usize {
    leaves.iter_mut().map(|leaf| leaf.push_levels(definition, repetition)).sum()
}
