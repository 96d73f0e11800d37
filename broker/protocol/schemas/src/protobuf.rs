//! Decodes Protobuf messages. The library's JSON mapping is used only for well-known types, because it follows `Any` to any depth.

use std::collections::HashMap;

use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value,
};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

use crate::envelope::{Envelope, natural};
use crate::output::{Output, deeper};
use crate::protobuf_cost::{MAX_NAME_BYTES, name_bytes};
use crate::schema::Source;
use crate::{Result, SchemaError};

/// The file name under which the schema itself is compiled.
const ROOT: &str = "registered-schema.proto";

/// Files that Confluent's registry provides itself, so that schemas import them without a reference. Only the fields are declared.
const BUILT_IN: [(&str, &str); 6] = [
    (
        "confluent/meta.proto",
        r#"package confluent; import "google/protobuf/descriptor.proto";
        message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; }
        extend google.protobuf.FileOptions { Meta file_meta = 1088; }
        extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
        extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
        extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
        extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }"#,
    ),
    (
        "confluent/type/decimal.proto",
        "package confluent.type; message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }",
    ),
    (
        "google/type/date.proto",
        "package google.type; message Date { int32 year = 1; int32 month = 2; int32 day = 3; }",
    ),
    (
        "google/type/timeofday.proto",
        "package google.type; message TimeOfDay { int32 hours = 1; int32 minutes = 2; int32 seconds = 3; int32 nanos = 4; }",
    ),
    (
        "google/type/money.proto",
        "package google.type; message Money { string currency_code = 1; int64 units = 2; int32 nanos = 3; }",
    ),
    (
        "google/type/latlng.proto",
        "package google.type; message LatLng { double latitude = 1; double longitude = 2; }",
    ),
];

pub(crate) struct Protobuf(FileDescriptor);

/// The schema and its references by file name. An import never reads the file system.
struct Files(HashMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        File::from_source(name, self.0.get(name).ok_or_else(|| protox::Error::file_not_found(name))?)
    }
}

impl Protobuf {
    pub(crate) fn compile(source: &Source) -> Result<Self> {
        if source.texts().map(|text| name_bytes(text)).sum::<Result<usize>>()? > MAX_NAME_BYTES {
            let limit = MAX_NAME_BYTES >> 20;
            return Err(SchemaError::new(format!("the full names of its elements exceed {limit} MiB")));
        }
        let built_in = BUILT_IN.map(|(name, text)| (name.to_owned(), format!("syntax = \"proto3\"; {text}")));
        let mut files = HashMap::from(built_in);
        files.extend(source.references.iter().cloned());
        files.insert(ROOT.to_owned(), source.text.clone());
        let mut resolver = ChainFileResolver::new();
        resolver.add(GoogleFileResolver::new());
        resolver.add(Files(files));
        let mut compiler = Compiler::with_file_resolver(resolver);
        compiler.open_file(ROOT).map_err(SchemaError::new)?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT);
        file.map(Self).ok_or_else(|| SchemaError::new("the schema defines no file"))
    }

    /// The name of the message type, and the message as JSON.
    pub(crate) fn decode(&self, envelope: &Envelope<'_>) -> Result<(Option<String>, String)> {
        let mut body = envelope.body;
        let descriptor = match envelope.header_rest {
            Some(mut indexes) => self.message_type(&mut indexes)?,
            None => self.message_type(&mut body)?,
        };
        let name = descriptor.full_name().to_owned();
        let mut output = Output::default();
        message(&DynamicMessage::decode(descriptor, body).map_err(SchemaError::new)?, &mut output, 0)?;
        Ok((Some(name), output.finish()))
    }

    /// Follows the message indexes: a count, then the position of the type at each level. A count of 0 selects the first type.
    fn message_type(&self, input: &mut &[u8]) -> Result<MessageDescriptor> {
        let unknown = || SchemaError::new("the message indexes refer to no message type of the schema");
        let count = natural(input)?;
        let first = if count == 0 { 0 } else { natural(input)? };
        let mut found = self.0.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            // The types that the compiler generates for map fields do not appear in the schema's text.
            let child = found.child_messages().filter(|it| !it.is_map_entry()).nth(natural(input)?);
            found = child.ok_or_else(unknown)?;
        }
        Ok(found)
    }
}

fn message(message: &DynamicMessage, output: &mut Output, depth: usize) -> Result<()> {
    let (descriptor, depth) = (message.descriptor(), deeper(depth)?);
    // Only the library's own files can have this prefix and a well-known name.
    let file = descriptor.parent_file();
    match file.name().strip_prefix("google/protobuf/").unwrap_or_default() {
        "timestamp.proto" | "duration.proto" | "struct.proto" | "wrappers.proto" | "field_mask.proto" => {
            // A value outside the range of its type is shown field by field.
            if let Ok(json) = serde_json::to_string(message) {
                return output.raw(&json);
            }
        }
        "any.proto" => {
            if let Some(inner) = unpacked(message) {
                output.raw("{")?;
                output.key("@type")?;
                output.string(inner.descriptor().full_name())?;
                output.key("value")?;
                // Each level holds a copy of the bytes, so it counts as several levels.
                self::message(&inner, output, depth + 20)?;
                return output.raw("}");
            }
        }
        _ => {}
    }
    output.raw("{")?;
    for (field, content) in message.fields() {
        output.key(field.name())?;
        value(content, &field.kind(), output, depth)?;
    }
    for (extension, content) in message.extensions() {
        output.key(&format!("[{}]", extension.full_name()))?;
        value(content, &extension.kind(), output, depth)?;
    }
    let unknown = message.unknown_fields().count();
    if unknown > 0 {
        output.key("@unknown_fields")?;
        output.plain(unknown)?;
    }
    output.raw("}")
}

/// The content of an `Any`, if the schema defines its type.
fn unpacked(any: &DynamicMessage) -> Option<DynamicMessage> {
    let (url, bytes) = (any.get_field_by_number(1)?, any.get_field_by_number(2)?);
    let descriptor = any.descriptor().parent_pool().get_message_by_name(url.as_str()?.rsplit('/').next()?)?;
    DynamicMessage::decode(descriptor, bytes.as_bytes()?.clone()).ok()
}

fn value(content: &Value, kind: &Kind, output: &mut Output, depth: usize) -> Result<()> {
    match content {
        Value::Bool(flag) => output.plain(flag),
        Value::I32(number) => output.plain(number),
        Value::I64(number) => output.plain(number),
        Value::U32(number) => output.plain(number),
        Value::U64(number) => output.plain(number),
        Value::F32(number) => output.float(*number),
        Value::F64(number) => output.float(*number),
        Value::String(text) => output.string(text),
        Value::Bytes(bytes) => output.bytes(bytes),
        Value::EnumNumber(number) => match kind.as_enum().and_then(|known| known.get_value(*number)) {
            Some(known) => output.string(known.name()),
            None => output.plain(number),
        },
        Value::Message(inner) => message(inner, output, depth),
        Value::List(items) => {
            output.raw("[")?;
            for item in items {
                output.element()?;
                value(item, kind, output, depth)?;
            }
            output.raw("]")
        }
        Value::Map(entries) => {
            let kind = kind.as_message().map_or(Kind::Bytes, |entry| entry.map_entry_value_field().kind());
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_by_key(|(key, _)| *key);
            output.raw("{")?;
            for (key, item) in entries {
                output.key(&key_text(key))?;
                value(item, &kind, output, depth)?;
            }
            output.raw("}")
        }
    }
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
