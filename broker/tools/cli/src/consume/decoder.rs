//! Decodes keys and values with a schema registry.
//!
//! | Situation | Result |
//! |---|---|
//! | The bytes refer to no schema | They are printed unchanged. |
//! | The schema is unknown, or does not fit the bytes | They are printed unchanged with a warning, and the command fails at its end. |
//! | The registry is unavailable, or rejects the credentials | The command fails before it prints or commits the record. |

use std::io::IsTerminal as _;

use aquifer_kafka_client::{ConsumedRecord, SchemaRegistryOptions};
use aquifer_schema_registry::{Registry, RegistryConfig};
use aquifer_schemas::{Envelope, KEY_HEADER, VALUE_HEADER};
use clap::{Args, ValueEnum};

use crate::connect::ConfiguredRegistry;
use crate::output::{note, warn};
use crate::{Outcome, OutputFormat};

/// Further failures are only counted.
const MAX_WARNINGS: usize = 10;
const WITHOUT_DECODING: &str = "to print the records without decoding them, use --decode=none";

#[derive(Debug, Args)]
pub(super) struct DecodeArgs {
    /// Decode Avro, Protobuf and JSON Schema records to JSON, with the registry in schema.registry.url of the profile or the
    /// --command-config file. Default: all for text on a terminal if that option is set, and otherwise none.
    #[arg(long, value_enum, value_name = "PART", num_args = 0..=1, require_equals = true, default_missing_value = "all")]
    decode: Option<Parts>,
    /// URL of a Confluent-compatible schema registry. Implies --decode.
    #[arg(long, short = 'r', value_name = "URL")]
    schema_registry: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Parts {
    All,
    Key,
    Value,
    None,
}

/// The JSON text of a record's key and value, if they were decoded.
#[derive(Default)]
pub(super) struct Decoded {
    pub(super) key: Option<String>,
    pub(super) value: Option<String>,
}

pub(super) struct Decoder {
    /// `None` if nothing is decoded.
    registry: Option<Registry>,
    parts: Parts,
    /// Printed once, for the first value that refers to a schema but is not decoded.
    advice: Option<&'static str>,
    failures: usize,
}

impl DecodeArgs {
    pub(super) fn decoder(
        &self,
        configured: ConfiguredRegistry,
        format: OutputFormat,
    ) -> Result<Decoder, String> {
        let is_terminal = std::io::stdout().is_terminal();
        let has_url = matches!(&configured, Some(Ok(options)) if options.url.is_some());
        // Applications share their file with this command, so the file alone must not change the output for a script.
        let is_default = has_url && is_terminal && format == OutputFormat::Text;
        let is_implied = is_default || self.schema_registry.is_some();
        let parts = self.decode.unwrap_or(if is_implied { Parts::All } else { Parts::None });
        if parts != Parts::None {
            let registry = registry(self.options(configured.transpose()?.unwrap_or_default()));
            let registry = registry.map_err(|error| format!("{error}\n{WITHOUT_DECODING}"))?;
            return Ok(Decoder { registry: Some(registry), parts, advice: None, failures: 0 });
        }
        let advice = match (self.decode, configured) {
            (None, Some(_)) => Some("add --decode"),
            (None, None) if is_terminal => Some("add --schema-registry URL"),
            _ => None,
        };
        Ok(Decoder { registry: None, parts, advice, failures: 0 })
    }

    /// The credentials for one registry are not sent to another.
    fn options(&self, configured: SchemaRegistryOptions) -> SchemaRegistryOptions {
        let Some(url) = &self.schema_registry else { return configured };
        let is_other = |known: &String| known.trim_end_matches('/') != url.trim_end_matches('/');
        if configured.url.as_ref().is_some_and(is_other) {
            warn(
                "--schema-registry differs from schema.registry.url, so the configured credentials and CA are not used",
            );
            return SchemaRegistryOptions { url: Some(url.clone()), ..SchemaRegistryOptions::default() };
        }
        SchemaRegistryOptions { url: Some(url.clone()), ..configured }
    }
}

/// A client of the registry that has not connected yet.
pub(crate) fn registry(options: SchemaRegistryOptions) -> Result<Registry, String> {
    let SchemaRegistryOptions { url, user_info, truststore } = options;
    let url = url.ok_or("decoding requires --schema-registry URL, or schema.registry.url in the profile or the --command-config file")?;
    let unusable = |reason: &dyn std::fmt::Display| format!("cannot use the schema registry: {reason}");
    if url.contains(',') || !url.contains("://") {
        return Err(unusable(&"expected one URL, such as https://registry.example.com:8081"));
    }
    if user_info.as_ref().is_some_and(|info| !info.reveal().contains(':')) {
        return Err(unusable(&"basic.auth.user.info must have the form USER:PASSWORD"));
    }
    if truststore.is_some() && !url.starts_with("https://") {
        return Err(unusable(&"a CA is configured, but the URL does not start with https://"));
    }
    Registry::new(&RegistryConfig { url, user_info, option_prefix: "", truststore })
        .map_err(|error| unusable(&error))
}

impl Decoder {
    pub(super) async fn decode(&mut self, topic: &str, record: &ConsumedRecord) -> Result<Decoded, String> {
        let mut decoded = Decoded::default();
        if matches!(self.parts, Parts::All | Parts::Key) {
            decoded.key =
                self.part(topic, record, "key", envelope(record, record.key.as_deref(), KEY_HEADER)).await?;
        }
        let value = envelope(record, record.value.as_deref(), VALUE_HEADER);
        if matches!(self.parts, Parts::All | Parts::Value) {
            decoded.value = self.part(topic, record, "value", value).await?;
        } else if value.is_some()
            && let Some(advice) = self.advice.take()
        {
            note(&format!(
                "aquifer: topic '{topic}' seems to use a schema registry; to decode its records, {advice}"
            ));
        }
        Ok(decoded)
    }

    async fn part(
        &mut self,
        topic: &str,
        record: &ConsumedRecord,
        part: &str,
        envelope: Option<Envelope<'_>>,
    ) -> Result<Option<String>, String> {
        let (Some(registry), Some(envelope)) = (&self.registry, envelope) else { return Ok(None) };
        let error = match registry.schema(envelope.id).await.and_then(|schema| schema.decode(&envelope)) {
            Ok(decoded) => return Ok(Some(decoded.json)),
            Err(error) => error,
        };
        let place = format!("{topic}-{}, offset {}", record.partition, record.offset);
        let failure = format!("{place}: cannot decode the {part} with schema {}: {error}", envelope.id);
        if registry.has_outage() {
            return Err(format!("{failure}\n{WITHOUT_DECODING}"));
        }
        self.failures += 1;
        if self.failures <= MAX_WARNINGS {
            warn(&failure);
        } else if self.failures == MAX_WARNINGS + 1 {
            warn("further keys and values that cannot be decoded are only counted");
        }
        Ok(None)
    }

    /// Fails if a key or value could not be decoded.
    pub(super) fn outcome(&self) -> Outcome {
        match self.failures {
            0 => Ok(()),
            count => Err(format!(
                "{count} of the keys and values could not be decoded, and the output has their original bytes"
            )
            .into()),
        }
    }
}

fn envelope<'a>(record: &'a ConsumedRecord, bytes: Option<&'a [u8]>, header: &str) -> Option<Envelope<'a>> {
    Envelope::parse(bytes?, record.last_header(header))
}
