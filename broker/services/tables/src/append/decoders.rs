//! Finds the decoder for a record's value, and the columns that it fills.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use aquifer_iceberg::{Binding, Content, Incompatible, Layout};
use aquifer_record::Record;
use aquifer_schema_registry::Registry;
use aquifer_schemas::rows::{RowDecoder, parse_columns};
use aquifer_schemas::{Envelope, Schema, SchemaId, VALUE_HEADER};

use crate::error::Result;
use crate::turn::{Turn, Version};

/// The schemas and message types that a pass keeps prepared. Binary data can name another one in each record.
const MAX_PREPARED: usize = 200;
/// A record with this many headers is undecodable, and its row has only these.
pub(super) const TOO_MANY_HEADERS: usize = 10_000;
const NO_SCHEMA_ID: &str = "the value does not refer to a schema of the registry";

/// The decoders of one pass.
pub(super) struct Decoders<'a> {
    layout: Layout,
    /// Fills only `_kafka`.
    without_value: Binding,
    /// The decoder of all values. `None` if each value names its schema.
    fixed: Option<Bound>,
    registry: Option<Registry>,
    /// `table.columns`
    declared: &'a str,
    /// An error is the reason for the rows of these records.
    schemas: BTreeMap<SchemaId, Result<Known, String>>,
    prepared: usize,
    newest_schema: i32,
    accepted_schemas: BTreeSet<String>,
}

struct Known {
    schema: Arc<Schema>,
    /// By the bytes that select a message type.
    variants: BTreeMap<Vec<u8>, Result<Bound, String>>,
}

struct Bound {
    decoder: RowDecoder,
    binding: Binding,
}

/// What must be [prepared](Decoders::prepare) before a record can be decoded.
pub(super) enum Need {
    Schema(SchemaId),
    Variant(SchemaId, Arc<Schema>, Vec<u8>),
}

/// Why a record cannot be converted in this pass.
pub(super) enum Obstacle {
    /// Its schema changes the columns, and the pass already has rows.
    NewColumns,
    Registry(String),
    /// The registry works, but neither provides this schema nor denies that it exists.
    Withheld(SchemaId, String),
    Incompatible(SchemaId, Incompatible),
}

impl<'a> Decoders<'a> {
    pub(super) fn new(turn: &'a Turn<'_>, version: &Version) -> Result<Self> {
        let (format, declared) = (&*turn.settings.format, &*turn.settings.columns);
        let decoder = match format {
            "registry" => None,
            "json" => Some(json_decoder(declared)?),
            "bytes" => Some(RowDecoder::bytes()),
            _ => Some(RowDecoder::text()),
        };
        let (mut layout, mut fixed) = (version.metadata.layout()?, None);
        if let Some(decoder) = decoder {
            let (evolved, binding) = layout.absorb(decoder.fields(), false).map_err(|reason| {
                format!(
                    "table.value.format or table.columns does not fit the table: {reason}; correct the config, or build the table again \
                     with `aquifer table drop`"
                )
            })?;
            (layout, fixed) = (evolved, Some(Bound { decoder, binding }));
        }
        Ok(Self {
            without_value: without_value(&layout),
            layout,
            fixed,
            registry: turn
                .broker
                .parts
                .registry
                .as_ref()
                .map(|registry| registry.for_caller(turn.table.id.as_u128())),
            declared,
            schemas: BTreeMap::new(),
            prepared: 0,
            newest_schema: version.progress.newest_schema,
            accepted_schemas: version.progress.accepted_schemas.clone(),
        })
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Makes the columns of this pass the schema of a version.
    pub(super) fn record_in(&self, version: &mut Version) {
        version.metadata.set_layout(&self.layout);
        version.progress.newest_schema = self.newest_schema;
    }

    pub(super) fn decode<'r>(&'r self, record: &'r Record) -> Result<(&'r Binding, Content<'r>), Need> {
        if record.headers.len() >= TOO_MANY_HEADERS {
            let (bytes, reason) = (
                record.value.as_deref().unwrap_or_default(),
                format!("the record has {TOO_MANY_HEADERS} or more headers"),
            );
            return Ok((&self.without_value, Content::Undecodable { bytes, reason }));
        }
        let Some(bytes) = record.value.as_deref() else {
            return Ok((&self.without_value, Content::Tombstone));
        };
        let decoded = self.find(record, bytes)?.and_then(|(Bound { decoder, binding }, payload)| {
            let values = decoder.decode(payload).map_err(|error| error.to_string())?;
            binding.check_size(&values)?;
            Ok((binding, Content::Decoded(values)))
        });
        Ok(decoded.unwrap_or_else(|reason| (&self.without_value, Content::Undecodable { bytes, reason })))
    }

    /// The decoder and its payload. The inner error is the reason for an undecodable row.
    fn find<'r>(
        &'r self,
        record: &'r Record,
        value: &'r [u8],
    ) -> Result<Result<(&'r Bound, &'r [u8]), String>, Need> {
        if let Some(fixed) = &self.fixed {
            return Ok(Ok((fixed, value)));
        }
        let header = record
            .headers
            .iter()
            .rfind(|header| header.key == VALUE_HEADER)
            .and_then(|header| header.value.as_deref());
        let Some(envelope) = Envelope::parse(value, header) else { return Ok(Err(NO_SCHEMA_ID.to_owned())) };
        let id = envelope.id;
        let failed = |reason: &dyn std::fmt::Display| Ok(Err(format!("schema {id}: {reason}")));
        let known = match self.schemas.get(&id).ok_or(Need::Schema(id))? {
            Ok(known) => known,
            Err(reason) => return failed(reason),
        };
        let (selector, payload) = match known.schema.split(&envelope) {
            Ok(parts) => parts,
            Err(error) => return failed(&error),
        };
        match known.variants.get(selector) {
            Some(Ok(bound)) => Ok(Ok((bound, payload))),
            Some(Err(reason)) => failed(reason),
            None => Err(Need::Variant(id, Arc::clone(&known.schema), selector.to_vec())),
        }
    }

    pub(super) async fn prepare(&mut self, need: Need, has_rows: bool) -> Result<(), Obstacle> {
        if self.prepared >= MAX_PREPARED {
            self.forget_schemas();
        }
        self.prepared += 1;
        match need {
            Need::Schema(id) => {
                let unset = || {
                    Obstacle::Registry(
                        "the owner has no console.schema.registry.url; set it on all brokers".to_owned(),
                    )
                };
                let registry = self.registry.as_ref().ok_or_else(unset)?;
                let is_accepted = self.accepted_schemas.contains(&id.to_string());
                let known = match registry.schema(id).await {
                    Ok(schema) => Ok(Known { schema, variants: BTreeMap::new() }),
                    Err(error) if error.is_transient() && registry.has_outage() => {
                        return Err(Obstacle::Registry(error.to_string()));
                    }
                    Err(error) if error.is_transient() && !is_accepted => {
                        return Err(Obstacle::Withheld(id, error.to_string()));
                    }
                    Err(error) => Err(error.to_string()),
                };
                self.schemas.insert(id, known);
            }
            Need::Variant(id, schema, selector) => {
                let bound = match self.decoder_of(&schema, &selector) {
                    Ok(decoder) => self.bind(id, decoder, has_rows)?,
                    Err(reason) => Err(reason),
                };
                if let Ok(known) =
                    self.schemas.entry(id).or_insert(Ok(Known { schema, variants: BTreeMap::new() }))
                {
                    known.variants.insert(selector, bound);
                }
            }
        }
        Ok(())
    }

    /// The payloads of a JSON Schema fill the declared columns, or else one column with their text.
    fn decoder_of(&self, schema: &Schema, selector: &[u8]) -> Result<RowDecoder, String> {
        match schema.row_decoder(selector).map_err(|error| error.to_string())? {
            Some(decoder) => Ok(decoder),
            None if self.declared.is_empty() => Ok(RowDecoder::text()),
            None => json_decoder(self.declared),
        }
    }

    fn bind(
        &mut self,
        id: SchemaId,
        decoder: RowDecoder,
        has_rows: bool,
    ) -> Result<Result<Bound, String>, Obstacle> {
        let number = match id {
            SchemaId::Number(number) => number,
            // These ids have no order.
            SchemaId::Guid(_) => self.newest_schema,
        };
        let (layout, binding) = match self.layout.absorb(decoder.fields(), number >= self.newest_schema) {
            Ok(absorbed) => absorbed,
            Err(reason) if self.accepted_schemas.contains(&id.to_string()) => {
                return Ok(Err(reason.to_string()));
            }
            Err(reason) => return Err(Obstacle::Incompatible(id, reason)),
        };
        if layout.columns() != self.layout.columns() {
            if has_rows {
                return Err(Obstacle::NewColumns);
            }
            self.without_value = without_value(&layout);
            self.forget_schemas();
        }
        self.layout = layout;
        self.newest_schema = self.newest_schema.max(number);
        Ok(Ok(Bound { decoder, binding }))
    }

    fn forget_schemas(&mut self) {
        self.schemas.clear();
        self.prepared = 0;
    }
}

fn json_decoder(columns: &str) -> Result<RowDecoder, String> {
    parse_columns(columns).map(RowDecoder::json).map_err(|error| format!("table.columns is invalid: {error}"))
}

fn without_value(layout: &Layout) -> Binding {
    layout.absorb(&[], false).expect("no field can conflict with a column").1
}
