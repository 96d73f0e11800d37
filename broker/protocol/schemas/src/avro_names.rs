//! Disables the Avro parser's validation of names. Confluent's deserializers accept any name in a registered schema, and names do not
//! affect the binary encoding.

use apache_avro::validator::{
    self, EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator, SchemaNamespaceValidator,
};
use apache_avro::{AvroResult, Schema};

struct AnyName;

/// Must precede every use of the parser. The validators are global, and the library rejects all but the first of each kind.
pub(crate) fn accept_all() {
    validator::set_schema_name_validator(Box::new(AnyName)).ok();
    validator::set_schema_namespace_validator(Box::new(AnyName)).ok();
    validator::set_enum_symbol_name_validator(Box::new(AnyName)).ok();
    validator::set_record_field_name_validator(Box::new(AnyName)).ok();
}

/// Parses one of Aquifer's own schemas. Other crates must not call the library's parser, which would fix its default validators.
///
/// # Errors
/// The schema is invalid.
pub fn parse_avro_schema(text: &str) -> AvroResult<Schema> {
    accept_all();
    Schema::parse_str(text)
}

impl SchemaNameValidator for AnyName {
    /// Returns the position at which the name follows its namespace.
    fn validate(&self, full_name: &str) -> AvroResult<usize> {
        Ok(full_name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}
