//! A compiled schema of any format.

use std::sync::Arc;

use serde::de::IgnoredAny;

use crate::avro::Avro;
use crate::envelope::Envelope;
use crate::protobuf::Protobuf;
use crate::{Result, SchemaError};

/// The largest Avro or Protobuf payload. A decoded Protobuf message needs many times its size in memory.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 1 << 20;
/// The parsers recurse once for each opening bracket at most, whichever brackets they regard as comments or strings.
const MAX_BRACKETS: usize = 10_000;
/// Enough for [`MAX_BRACKETS`] levels. Only the pages that a parser touches use memory.
const COMPILER_STACK_BYTES: usize = 256 << 20;

/// A schema as the registry returns it.
#[derive(Clone, Debug, Default)]
pub struct Source {
    /// The registry omits the type of Avro schemas.
    pub format: Option<String>,
    /// The definition of the schema.
    pub text: String,
    /// The name and text of all direct and indirect references.
    pub references: Vec<(String, String)>,
}

impl Source {
    pub(crate) fn texts(&self) -> impl Iterator<Item = &String> {
        self.references.iter().map(|(_, text)| text).chain([&self.text])
    }

    /// The size of the schema and all its references.
    pub fn bytes(&self) -> usize {
        self.texts().map(String::len).sum()
    }
}

/// A schema that decodes records.
pub struct Schema(pub(crate) Format);

pub(crate) enum Format {
    Avro(Arc<Avro>),
    Protobuf(Protobuf),
    /// The payload is JSON already, and is not validated against the schema.
    Json,
}

/// A decoded key or value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// `Avro`, `Protobuf` or `JSON Schema`.
    pub format: &'static str,
    /// The full name of the record or message type, if it has one.
    pub name: Option<String>,
    /// The content as JSON.
    pub json: String,
}

impl Schema {
    /// Blocks while a thread with a large stack compiles the schema.
    ///
    /// # Errors
    /// The schema is invalid, has an unsupported type, or exceeds a limit.
    pub fn compile(source: &Source) -> Result<Self> {
        let compile: fn(&Source) -> Result<Format> = match source.format.as_deref().unwrap_or("AVRO") {
            "AVRO" => |source| Avro::compile(source).map(|avro| Format::Avro(Arc::new(avro))),
            "PROTOBUF" => |source| Protobuf::compile(source).map(Format::Protobuf),
            "JSON" => return Ok(Self(Format::Json)),
            other => {
                return Err(SchemaError::new(format!("the schema type '{other}' is not supported")));
            }
        };
        if source.texts().map(|text| text.matches(['{', '[', '<']).count()).sum::<usize>() > MAX_BRACKETS {
            return Err(SchemaError::new(format!(
                "the schema has more than {MAX_BRACKETS} opening brackets"
            )));
        }
        std::thread::scope(|scope| {
            let builder = std::thread::Builder::new().name("schema".into()).stack_size(COMPILER_STACK_BYTES);
            let thread = builder.spawn_scoped(scope, || compile(source)).map_err(SchemaError::new)?;
            thread.join().map_err(|_| SchemaError::new("the schema parser failed"))?.map(Self)
        })
    }

    /// Decodes a key or value that refers to this schema.
    ///
    /// # Errors
    /// The payload does not conform to the schema, or exceeds a limit.
    pub fn decode(&self, envelope: &Envelope<'_>) -> Result<Decoded> {
        let (format, (name, json)) = match &self.0 {
            Format::Json => {
                let text = str::from_utf8(envelope.body).map_err(SchemaError::new)?;
                serde_json::from_str::<IgnoredAny>(text).map_err(SchemaError::new)?;
                ("JSON Schema", (None, text.to_owned()))
            }
            _ if envelope.body.len() > MAX_PAYLOAD_BYTES => {
                let limit = MAX_PAYLOAD_BYTES >> 20;
                return Err(SchemaError::new(format!("payloads larger than {limit} MiB are not decoded")));
            }
            Format::Avro(avro) => ("Avro", avro.decode(envelope.body)?),
            Format::Protobuf(protobuf) => ("Protobuf", protobuf.decode(envelope)?),
        };
        Ok(Decoded { format, name, json })
    }
}
