//! Avro's container file, with one uncompressed block.
//!
//! The library's writer rewrites the schema, which loses attributes that Iceberg needs, and omits `avro.codec`, which PyIceberg needs.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::{FormatError, Result};

const MAGIC: &[u8] = b"Obj\x01";
/// Readers search for the marker only to split a file, which they never do with these files.
const SYNC_MARKER: &[u8; 16] = b"aquifer-iceberg.";

/// The schema of a file's records.
pub(crate) struct AvroFile {
    text: String,
    schema: Schema,
}

impl AvroFile {
    pub(crate) fn new(schema: &serde_json::Value) -> Self {
        let text = schema.to_string();
        Self {
            schema: aquifer_schemas::parse_avro_schema(&text).expect("the schema is constant, and tested"),
            text,
        }
    }

    pub(crate) fn encode<T: Serialize>(
        &self,
        properties: &[(&str, String)],
        records: &[T],
    ) -> Result<Vec<u8>> {
        let mut block = Vec::new();
        let writer = GenericDatumWriter::builder(&self.schema).build()?;
        for record in records {
            writer.write_ser(&mut block, record)?;
        }
        let own = [("avro.schema", self.text.clone()), ("avro.codec", "null".to_owned())];
        let header = own
            .iter()
            .chain(properties)
            .map(|(name, value)| ((*name).to_owned(), Value::Bytes(value.clone().into())));
        let mut file = MAGIC.to_vec();
        put(&mut file, &header_schema(), Value::Map(HashMap::from_iter(header)))?;
        file.extend_from_slice(SYNC_MARKER);
        if !records.is_empty() {
            put(&mut file, &Schema::Long, Value::Long(records.len() as i64))?;
            put(&mut file, &Schema::Bytes, Value::Bytes(block))?;
            file.extend_from_slice(SYNC_MARKER);
        }
        Ok(file)
    }

    pub(crate) fn decode<T: DeserializeOwned>(&self, file: &[u8]) -> Result<Vec<T>> {
        let foreign =
            || FormatError::Unexpected("the Avro file is damaged, or was written by another program");
        let mut input = file.strip_prefix(MAGIC).ok_or_else(foreign)?;
        take(&mut input, &header_schema())?;
        input = input.strip_prefix(SYNC_MARKER).ok_or_else(foreign)?;
        if input.is_empty() {
            return Ok(Vec::new());
        }
        let (Value::Long(count), Value::Long(_)) =
            (take(&mut input, &Schema::Long)?, take(&mut input, &Schema::Long)?)
        else {
            return Err(foreign());
        };
        let reader = GenericDatumReader::builder(&self.schema).build()?;
        let records = (0..count).map(|_| reader.read_deser(&mut input)).collect::<Result<_, _>>()?;
        if input == SYNC_MARKER { Ok(records) } else { Err(foreign()) }
    }
}

fn header_schema() -> Schema {
    Schema::map(Schema::Bytes).build()
}

fn put(file: &mut Vec<u8>, schema: &Schema, value: Value) -> Result<()> {
    Ok(GenericDatumWriter::builder(schema).build()?.write_value(file, value).map(drop)?)
}

fn take(input: &mut &[u8], schema: &Schema) -> Result<Value> {
    Ok(GenericDatumReader::builder(schema).build()?.read_value(input)?)
}

/// A field of a record, with its Iceberg id.
pub(crate) fn required(id: i32, name: &str, kind: impl Serialize) -> serde_json::Value {
    json!({ "name": name, "type": kind, "field-id": id })
}

pub(crate) fn optional(id: i32, name: &str, kind: impl Serialize) -> serde_json::Value {
    json!({ "name": name, "type": ["null", kind], "default": null, "field-id": id })
}

pub(crate) fn record(name: &str, fields: &[serde_json::Value]) -> serde_json::Value {
    json!({ "type": "record", "name": name, "fields": fields })
}

pub(crate) fn list(element_id: i32, element: impl Serialize) -> serde_json::Value {
    json!({ "type": "array", "items": element, "element-id": element_id })
}
