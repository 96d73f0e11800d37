//! Decodes Protobuf messages. The library's JSON mapping is used only for well-known types, because it follows `Any` to any depth.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::{
    DynamicMessage, FileDescriptor, Kind, MapKey, MessageDescriptor, ReflectMessage as _, Value,
};
use protox::Compiler;
use protox::file::{ChainFileResolver, File, FileResolver, GoogleFileResolver};

use crate::envelope::{Envelope, natural};
use crate::output::{Output, deeper};
use crate::protobuf_cost::{MAX_NAME_BYTES, name_bytes};
use crate::protobuf_imports::built_in;
use crate::schema::Source;
use crate::{Result, SchemaError};

/// The file name under which the schema itself is compiled.
const ROOT: &str = "registered-schema.proto";

pub(crate) struct Protobuf {
    /// The file to which message indexes refer.
    file: FileDescriptor,
    /// The full names of its types that have no `message` declaration. Message indexes do not count them.
    generated: HashSet<String>,
}

/// The schema and its references by file name. An import never reads the file system.
#[derive(Clone)]
struct Files(HashMap<String, String>);

impl FileResolver for Files {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        let text = self.0.get(name).cloned().or_else(|| built_in(name));
        File::from_source(name, &text.ok_or_else(|| protox::Error::file_not_found(name))?)
    }
}

impl Protobuf {
    pub(crate) fn compile(source: &Source) -> Result<Self> {
        if source.texts().map(|text| name_bytes(text)).sum::<Result<usize>>()? > MAX_NAME_BYTES {
            let limit = MAX_NAME_BYTES >> 20;
            return Err(SchemaError::new(format!("the full names of its elements exceed {limit} MiB")));
        }
        let root = (ROOT.to_owned(), source.text.clone());
        let files = Files(source.references.iter().cloned().chain([root]).collect());
        let mut resolver = ChainFileResolver::new();
        resolver.add(GoogleFileResolver::new());
        resolver.add(files.clone());
        let mut compiler = Compiler::with_file_resolver(resolver);
        compiler.open_file(ROOT).map_err(SchemaError::new)?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT);
        let mut file = file.ok_or_else(|| SchemaError::new("the schema defines no file"))?;
        while let Some(imported) = reexported(&file) {
            file = imported;
        }
        let mut generated = HashSet::new();
        if let Ok(parsed) = files.open_file(file.name()) {
            for (parsed, compiled) in parsed.file_descriptor_proto().message_type.iter().zip(file.messages())
            {
                find_generated(parsed, compiled.full_name(), &mut generated);
            }
        }
        Ok(Self { file, generated })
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
    pub(crate) fn message_type(&self, input: &mut &[u8]) -> Result<MessageDescriptor> {
        let unknown = || SchemaError::new("the message indexes refer to no message type of the schema");
        let count = natural(input)?;
        let first = if count == 0 { 0 } else { natural(input)? };
        let mut found = self.file.messages().nth(first).ok_or_else(unknown)?;
        for _ in 1..count {
            let is_declared = |child: &MessageDescriptor| !self.generated.contains(child.full_name());
            let child = found.child_messages().filter(is_declared).nth(natural(input)?);
            found = child.ok_or_else(unknown)?;
        }
        Ok(found)
    }
}

/// A schema that consists of one `import public` stands for the imported file.
fn reexported(file: &FileDescriptor) -> Option<FileDescriptor> {
    let mut imports = file.public_dependencies();
    imports.next().filter(|_| imports.next().is_none() && file.messages().next().is_none())
}

/// Collects the types that the parser has generated for `map` and `group` fields. `parsed` must not be compiled: until then, an
/// `option map_entry` in the text is uninterpreted, which distinguishes a declared entry type from a generated one.
fn find_generated(parsed: &DescriptorProto, name: &str, found: &mut HashSet<String>) {
    let groups = parsed.field.iter().filter(|field| field.r#type() == Type::Group);
    found.extend(groups.map(|field| format!("{name}.{}", field.type_name())));
    for child in &parsed.nested_type {
        let name = format!("{name}.{}", child.name());
        find_generated(child, &name, found);
        if child.options.as_ref().is_some_and(|options| options.map_entry == Some(true)) {
            found.insert(name);
        }
    }
}

pub(crate) fn message(message: &DynamicMessage, output: &mut Output, depth: usize) -> Result<()> {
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
