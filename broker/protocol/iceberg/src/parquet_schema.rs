//! The Parquet schema of a table's columns, as Iceberg's specification maps the types.

use std::sync::Arc;

use aquifer_schemas::rows::Primitive;
use parquet::basic::{LogicalType, Repetition, TimeUnit, Type as Physical};
use parquet::schema::types::{SchemaDescriptor, Type, TypePtr};

use crate::Result;
use crate::column::{Column, ColumnType};

pub(crate) fn describe(columns: &[Column]) -> Result<SchemaDescriptor> {
    let root = Type::group_type_builder("table").with_fields(optional(columns)?).build()?;
    Ok(SchemaDescriptor::new(Arc::new(root)))
}

fn optional(columns: &[Column]) -> Result<Vec<TypePtr>> {
    columns.iter().map(|column| field(column, Repetition::OPTIONAL)).collect()
}

fn field(column: &Column, repetition: Repetition) -> Result<TypePtr> {
    let repeated = |name, fields| -> Result<_> {
        Ok(vec![Arc::new(
            Type::group_type_builder(name)
                .with_repetition(Repetition::REPEATED)
                .with_fields(fields)
                .build()?,
        )])
    };
    let (logical, fields) = match &column.kind {
        ColumnType::Primitive(primitive) => return leaf(column, *primitive, repetition),
        ColumnType::Struct(columns) => (None, optional(columns)?),
        ColumnType::List(element) => {
            (Some(LogicalType::List), repeated("list", vec![field(element, Repetition::OPTIONAL)?])?)
        }
        ColumnType::Map(key, value) => {
            let entry = vec![field(key, Repetition::REQUIRED)?, field(value, Repetition::OPTIONAL)?];
            (Some(LogicalType::Map), repeated("key_value", entry)?)
        }
    };
    let group = Type::group_type_builder(&column.name).with_id(Some(column.id)).with_repetition(repetition);
    Ok(Arc::new(group.with_logical_type(logical).with_fields(fields).build()?))
}

fn leaf(column: &Column, primitive: Primitive, repetition: Repetition) -> Result<TypePtr> {
    let typed =
        |physical, logical| Type::primitive_type_builder(&column.name, physical).with_logical_type(logical);
    let builder = match primitive {
        Primitive::Boolean => typed(Physical::BOOLEAN, None),
        Primitive::Int => typed(Physical::INT32, None),
        Primitive::Long => typed(Physical::INT64, None),
        Primitive::Float => typed(Physical::FLOAT, None),
        Primitive::Double => typed(Physical::DOUBLE, None),
        Primitive::Date => typed(Physical::INT32, Some(LogicalType::Date)),
        Primitive::Timestamp => typed(Physical::INT64, Some(LogicalType::timestamp(false, TimeUnit::MICROS))),
        Primitive::Timestamptz => {
            typed(Physical::INT64, Some(LogicalType::timestamp(true, TimeUnit::MICROS)))
        }
        Primitive::String => typed(Physical::BYTE_ARRAY, Some(LogicalType::String)),
        Primitive::Binary => typed(Physical::BYTE_ARRAY, None),
        Primitive::Decimal { precision, scale } => {
            let logical = Some(LogicalType::decimal(scale.into(), precision.into()));
            let builder = match precision {
                ..=9 => typed(Physical::INT32, logical),
                10..=18 => typed(Physical::INT64, logical),
                _ => typed(Physical::FIXED_LEN_BYTE_ARRAY, logical).with_length(decimal_bytes(precision)),
            };
            builder.with_precision(precision.into()).with_scale(scale.into())
        }
    };
    Ok(Arc::new(builder.with_id(Some(column.id)).with_repetition(repetition).build()?))
}

/// The fewest bytes that hold `precision` digits and a sign.
fn decimal_bytes(precision: u8) -> i32 {
    let bits = 10_u128.pow(precision.into()).ilog2() + 2;
    bits.div_ceil(8).cast_signed()
}
