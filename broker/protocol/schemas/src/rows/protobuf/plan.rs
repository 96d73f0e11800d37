//! Derives the fields of a row, and how to read them, from a message type.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::{Element, Label, Meaning, Member, Message};
use crate::rows::types::{Expansion, Field, Primitive, Type};
use crate::{Result, SchemaError};

#[derive(Default)]
pub(super) struct Planner {
    expansion: Expansion,
    /// The messages that contain the current field.
    enclosing: Vec<MessageDescriptor>,
}

impl Planner {
    pub(super) fn message(
        &mut self,
        descriptor: &MessageDescriptor,
        depth: usize,
    ) -> Result<(Vec<Field>, Message)> {
        let declared: Vec<_> = descriptor.fields().collect();
        let mut positions: Vec<_> = declared.iter().map(FieldDescriptor::number).zip(0..).collect();
        positions.sort_unstable();
        self.enclosing.push(descriptor.clone());
        let planned: Result<_> = declared.iter().map(|field| self.field(field, &declared, depth)).collect();
        self.enclosing.pop();
        let (fields, members) = planned?;
        Ok((fields, Message { fields: members, positions }))
    }

    fn field(
        &mut self,
        field: &FieldDescriptor,
        siblings: &[FieldDescriptor],
        depth: usize,
    ) -> Result<(Field, Member)> {
        let parent = field.parent_message();
        let label = match field {
            _ if field.is_map() => Label::Map,
            _ if field.is_list() => Label::Repeated,
            _ if field.supports_presence() && !parent.is_map_entry() => Label::Optional,
            _ => Label::Implicit,
        };
        let (kind, element) = self.element(field.kind(), depth + usize::from(label == Label::Repeated))?;
        let kind = match (label, kind) {
            (Label::Repeated, element) => Type::List(Box::new(element)),
            (Label::Map, entry) => map_of(entry)
                .ok_or_else(|| SchemaError::new(format!("{} is not a valid map", field.full_name())))?,
            (_, kind) => kind,
        };
        let oneof = field.containing_oneof();
        let is_rival =
            |other: &FieldDescriptor| oneof.is_some() && other != field && other.containing_oneof() == oneof;
        let rivals =
            siblings.iter().enumerate().filter(|(_, other)| is_rival(other)).map(|(position, _)| position);
        let origin = Some(format!("{}#{}", parent.full_name(), field.number()));
        Ok((
            Field { origin, ..Field::new(field.name(), kind) },
            Member { element, label, rivals: rivals.collect() },
        ))
    }

    fn element(&mut self, kind: Kind, depth: usize) -> Result<(Type, Element)> {
        self.expansion.add(depth)?;
        let primitive = match &kind {
            Kind::Message(descriptor) => return self.nested(descriptor, depth),
            Kind::Bool => Primitive::Boolean,
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Primitive::Int,
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => Primitive::Long,
            Kind::Uint64 | Kind::Fixed64 => Primitive::Decimal { precision: 20, scale: 0 },
            Kind::Float => Primitive::Float,
            Kind::Double => Primitive::Double,
            Kind::String | Kind::Enum(_) => Primitive::String,
            Kind::Bytes => Primitive::Binary,
        };
        Ok((primitive.into(), Element::Scalar(kind)))
    }

    fn nested(&mut self, descriptor: &MessageDescriptor, depth: usize) -> Result<(Type, Element)> {
        let file = descriptor.parent_file();
        if file.name() == "google/protobuf/struct.proto" || self.enclosing.contains(descriptor) {
            return Ok((Primitive::String.into(), Element::Json(descriptor.clone())));
        }
        let (mut fields, message) = self.message(descriptor, depth + 1)?;
        let (kind, meaning) = match descriptor.full_name() {
            "google.protobuf.Timestamp" => (Primitive::Timestamptz.into(), Meaning::Timestamp),
            "google.type.Date" => (Primitive::Date.into(), Meaning::Date),
            "confluent.type.Decimal" => (Primitive::String.into(), Meaning::Decimal),
            _ if file.name() == "google/protobuf/wrappers.proto" && fields.len() == 1 => {
                (fields.remove(0).kind, Meaning::Wrapper)
            }
            _ => (Type::Struct(fields), Meaning::Struct),
        };
        Ok((kind, Element::Message(message, meaning)))
    }
}

/// The type of a map whose entries have this type.
fn map_of(entry: Type) -> Option<Type> {
    let Type::Struct(fields) = entry else { return None };
    let [key, value] = fields.try_into().ok()?;
    let Type::Primitive(key) = key.kind else { return None };
    Some(Type::Map(key, Box::new(value.kind)))
}
