//! Decodes record values into typed rows, for tables.
//!
//! A [`RowDecoder`] describes its [`Field`]s once, and then returns one [`Value`] for each field of a record. Avro, Protobuf and JSON
//! share these types, which are a subset of Iceberg's. Every value can be null.

mod avro;
mod declaration;
mod json;
mod protobuf;
#[cfg(test)]
mod tests;
mod types;
mod value;

use std::sync::Arc;

pub use self::declaration::parse_columns;
pub use self::types::{Field, MAX_COLUMNS, MAX_DEPTH, Primitive, Type};
use self::value::Budget;
pub use self::value::{MAX_ROW_BYTES, Value};
use crate::envelope::natural;
use crate::schema::Format;
use crate::{Envelope, Result, Schema, SchemaError};

/// The name of the only field of a value that is not a record.
const VALUE_FIELD: &str = "value";

/// Decodes the values of one format and one schema.
pub struct RowDecoder {
    fields: Vec<Field>,
    encoding: Encoding,
}

enum Encoding {
    Text,
    Bytes,
    Json(json::Object),
    Avro(avro::Root),
    Protobuf(protobuf::Message),
}

impl RowDecoder {
    /// One field with the value as UTF-8 text.
    pub fn text() -> Self {
        Self { fields: vec![Field::new(VALUE_FIELD, Primitive::String)], encoding: Encoding::Text }
    }

    /// One field with the value's bytes.
    pub fn bytes() -> Self {
        Self { fields: vec![Field::new(VALUE_FIELD, Primitive::Binary)], encoding: Encoding::Bytes }
    }

    /// These members of a JSON object. See [`parse_columns`].
    pub fn json(fields: Vec<Field>) -> Self {
        Self { encoding: Encoding::Json(json::Object::new(&fields)), fields }
    }

    /// The fields of every row.
    pub fn fields(&self) -> &[Field] {
        &self.fields
    }

    /// Returns one value for each field.
    ///
    /// # Errors
    /// The payload does not conform to the schema, or exceeds a limit.
    pub fn decode<'a>(&'a self, payload: &'a [u8]) -> Result<Vec<Value<'a>>> {
        let budget = &mut Budget::default();
        match &self.encoding {
            Encoding::Text => Ok(vec![Value::text(utf8(payload)?)]),
            Encoding::Bytes => Ok(vec![Value::binary(payload)]),
            _ if payload.len() > MAX_ROW_BYTES => Err(value::too_large()),
            Encoding::Json(object) => object.decode(utf8(payload)?, budget),
            Encoding::Avro(root) => root.decode(payload, budget),
            Encoding::Protobuf(message) => message.decode(payload, budget),
        }
    }
}

impl Schema {
    /// Splits a value into the bytes that select one of the schema's message types, and the payload. Only Protobuf has such a selector.
    ///
    /// # Errors
    /// The selector is truncated.
    pub fn split<'a>(&self, envelope: &Envelope<'a>) -> Result<(&'a [u8], &'a [u8])> {
        if !matches!(self.0, Format::Protobuf(_)) {
            return Ok((&[], envelope.body));
        }
        let start = envelope.header_rest.unwrap_or(envelope.body);
        let mut rest = start;
        let count = natural(&mut rest)?;
        if count > MAX_DEPTH {
            return Err(SchemaError::new("the record has too many message indexes"));
        }
        (0..count).try_for_each(|_| natural(&mut rest).map(drop))?;
        let selector = &start[..start.len() - rest.len()];
        Ok((selector, if envelope.header_rest.is_some() { envelope.body } else { rest }))
    }

    /// The decoder for the payloads that follow a [selector](Self::split). `None` for a JSON Schema, whose payloads are JSON text.
    ///
    /// # Errors
    /// The selector names no message type, or the fields exceed [`MAX_COLUMNS`] or [`MAX_DEPTH`].
    pub fn row_decoder(&self, mut selector: &[u8]) -> Result<Option<RowDecoder>> {
        let (fields, encoding) = match &self.0 {
            Format::Json => return Ok(None),
            Format::Avro(avro) => {
                let (fields, root) = avro::Root::plan(Arc::clone(avro))?;
                (fields, Encoding::Avro(root))
            }
            Format::Protobuf(file) => {
                let (fields, message) = protobuf::Message::plan(&file.message_type(&mut selector)?)?;
                (fields, Encoding::Protobuf(message))
            }
        };
        Ok(Some(RowDecoder { fields, encoding }))
    }
}

fn utf8(bytes: &[u8]) -> Result<&str> {
    str::from_utf8(bytes).map_err(|_| SchemaError::new("the value is not valid UTF-8"))
}
