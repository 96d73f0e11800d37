//! A record as a row: the struct `_kafka`, and the columns of its value.

use std::ops::RangeInclusive;

use aquifer_schemas::rows::{Field, Primitive, Type, Value};

use crate::column::Column;

const KAFKA: &str = "_kafka";
const TIMESTAMP: &str = "timestamp";
const DAY_MS: i64 = 86_400_000;
/// From 1970 to the end of the year 9999, which is as far as all query engines go. Kafka uses -1 for a missing timestamp.
const VALID_MS: RangeInclusive<i64> = 0..=253_402_300_799_999;

/// A partition of a table: the days since 1970, in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Day(pub i32);

impl Day {
    /// The day of a timestamp, if the timestamp is valid.
    pub fn of(timestamp_ms: i64) -> Option<Self> {
        VALID_MS.contains(&timestamp_ms).then_some(Self((timestamp_ms / DAY_MS) as i32))
    }

    /// The first millisecond after the day.
    pub fn end_ms(self) -> i64 {
        (i64::from(self.0) + 1) * DAY_MS
    }
}

/// One record.
#[derive(Debug)]
pub struct Row<'a> {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// Its timestamp.
    pub timestamp_ms: i64,
    /// Its key.
    pub key: Option<&'a [u8]>,
    /// The key and the value of each header.
    pub headers: Vec<(&'a [u8], Option<&'a [u8]>)>,
    /// Its value.
    pub content: Content<'a>,
}

/// The value of a record.
#[derive(Debug)]
pub enum Content<'a> {
    /// The value is null.
    Tombstone,
    /// One value for each field of the binding.
    Decoded(Vec<Value<'a>>),
    /// The value cannot be decoded.
    Undecodable {
        /// The value.
        bytes: &'a [u8],
        /// The error.
        reason: String,
    },
}

/// The fields are in the order of [`Row::kafka_value`].
pub(crate) fn kafka_field() -> Field {
    let header =
        Type::Struct(vec![Field::new("key", Primitive::String), Field::new("value", Primitive::Binary)]);
    let fields = vec![
        Field::new("partition", Primitive::Int),
        Field::new("offset", Primitive::Long),
        Field::new(TIMESTAMP, Primitive::Timestamptz),
        Field::new("key", Primitive::Binary),
        Field::new("headers", Type::List(Box::new(header))),
        Field::new("tombstone", Primitive::Boolean),
        Field::new("error", Primitive::String),
        Field::new("raw_value", Primitive::Binary),
    ];
    Field::new(KAFKA, Type::Struct(fields))
}

/// The id of `_kafka.timestamp`.
pub(crate) fn timestamp_id(columns: &[Column]) -> Option<i32> {
    let kafka = columns.iter().find(|column| column.name == KAFKA)?;
    kafka.children().into_iter().find(|column| column.name == TIMESTAMP).map(|column| column.id)
}

impl Row<'_> {
    pub(crate) fn kafka_value(&self) -> Value<'_> {
        let timestamp =
            Day::of(self.timestamp_ms).map_or(Value::Null, |_| Value::Integer(self.timestamp_ms * 1_000));
        let headers = self.headers.iter().map(|(key, value)| {
            Value::Struct(vec![
                Value::text(String::from_utf8_lossy(key)),
                value.map_or(Value::Null, Value::binary),
            ])
        });
        let (error, raw_value) = match &self.content {
            Content::Undecodable { bytes, reason } => (Value::text(reason.as_str()), Value::binary(bytes)),
            Content::Tombstone | Content::Decoded(_) => (Value::Null, Value::Null),
        };
        Value::Struct(vec![
            Value::Integer(self.partition.into()),
            Value::Integer(self.offset),
            timestamp,
            self.key.map_or(Value::Null, Value::binary),
            Value::List(headers.collect()),
            Value::Boolean(matches!(self.content, Content::Tombstone)),
            error,
            raw_value,
        ])
    }

    pub(crate) fn values(&self) -> &[Value<'_>] {
        match &self.content {
            Content::Decoded(values) => values,
            Content::Tombstone | Content::Undecodable { .. } => &[],
        }
    }
}
