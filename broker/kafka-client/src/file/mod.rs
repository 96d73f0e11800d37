//! The file of `--command-config`, written for Kafka's Java tools or for kcat.
//!
//! Such a file is often shared with applications, so most unknown options only cause a warning. One that concerns
//! security is an error: without it, the client might trust other brokers or send a password unprotected.

mod librdkafka;
mod schema_registry;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use aquifer_options::properties::{PROVIDERS, ProviderOption, Providers, unexpanded_variable};
use aquifer_options::{Options, Spec};
use aquifer_tls::{JAVA_TLS_OPTIONS, TlsOptions};

pub use self::schema_registry::SchemaRegistryOptions;
use crate::config::{ClientConfig, ClientOptions, ConfigError};
use crate::login::{LoginOptions, is_builtin_class, is_used_by};

type Texts = BTreeMap<String, String>;

/// An unknown option with one of these prefixes is an error.
const SECURITY: [&str; 5] = ["ssl.", "sasl.", "security.", "enable.ssl.", "config.providers."];

/// Prefixes of security options that restrict nothing in this client: those of brokers, and those that tune how
/// other clients obtain their credentials.
const UNUSED: [&str; 13] = [
    "sasl.client.callback.handler.class",
    "sasl.enabled.mechanisms",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.mechanism.controller.protocol",
    "sasl.mechanism.inter.broker.protocol",
    "sasl.oauthbearer.",
    "sasl.server.",
    "security.inter.broker.protocol",
    "ssl.allow.",
    "ssl.client.auth",
    "ssl.principal.mapping.rules",
    "ssl.protocol",
];

/// A name that differs from a security option in at most this many characters is a misspelling of it.
const MAX_TYPOS: usize = 2;

/// A client's configuration file.
#[derive(Debug, Default)]
pub struct ClientFile {
    /// The client configuration.
    pub config: ClientConfig,
    /// Which of its options have no effect.
    pub warnings: Vec<String>,
    /// The options of a schema registry, if the file has any. An error in them concerns only the commands that use the registry.
    pub schema_registry: Option<Result<SchemaRegistryOptions, String>>,
}

impl ClientFile {
    /// Reads the file. `environment` has the variables for Kafka's environment provider.
    ///
    /// # Errors
    /// The file cannot be read, a value is invalid, or a security option cannot be honoured.
    pub fn read(path: &Path, environment: &BTreeMap<String, String>) -> Result<Self, ConfigError> {
        let failed = |reason: String| ConfigError::File { path: path.display().to_string(), reason };
        let bytes = fs::read(path).map_err(|error| failed(error.to_string()))?;
        let mut file = Self::parse(&bytes, environment).map_err(failed)?;
        for warning in &mut file.warnings {
            *warning = format!("{}: {warning}", path.display());
        }
        Ok(file)
    }

    /// The options in a file's contents, with unresolved placeholders.
    ///
    /// # Errors
    /// The contents are in neither format.
    pub fn decode(bytes: &[u8]) -> Result<BTreeMap<String, String>, String> {
        if let Some(texts) = librdkafka::read(bytes) {
            return Ok(texts);
        }
        let properties = aquifer_options::properties::read(bytes).map_err(|error| error.to_string())?;
        Ok(properties.into_iter().map(|property| (property.name, property.value)).collect())
    }

    /// The contents of a file with these options, in the format that their names imply.
    ///
    /// # Errors
    /// That format cannot represent one of the options.
    pub fn encode(options: &BTreeMap<String, String>) -> Result<String, String> {
        let is_raw = librdkafka::is_format_of(options);
        let line = |(name, value): (&String, &String)| match is_raw {
            true => format!("{name}={value}\n"),
            false => format!("{name}={}\n", aquifer_options::properties::escape(value)),
        };
        let text: String = options.iter().map(line).collect();
        match Self::decode(text.as_bytes()).is_ok_and(|decoded| decoded == *options) {
            true => Ok(text),
            false => Err("an option cannot be stored: a name is malformed, or a value in a file with librdkafka's option \
                          names has line breaks or surrounding spaces"
                .to_owned()),
        }
    }

    /// The value of an option for display. Secrets are hidden, and so are the values of unknown options, which may be secrets.
    pub fn redacted(name: &str, value: &str) -> String {
        let is_class = name == PROVIDERS || name.ends_with(".class");
        match specs().find(|spec| spec.name == name) {
            Some(spec) => spec.redacted(value),
            None if is_class || librdkafka::is_public(name) => value.to_owned(),
            None if schema_registry::is_public(name, value) => value.to_owned(),
            None => "(hidden)".to_owned(),
        }
    }

    /// Interprets the contents of a file.
    ///
    /// # Errors
    /// A value is invalid, or a security option cannot be honoured.
    pub fn parse(bytes: &[u8], environment: &BTreeMap<String, String>) -> Result<Self, String> {
        let mut written = Self::decode(bytes)?;
        let schema_registry = schema_registry::take(&mut written, environment);
        let (mut texts, mut ignored) = select(&written, environment)?;
        let typed = librdkafka::translate(&mut texts, &mut ignored)?;
        if let Some(protocol) = texts.get_mut("security.protocol") {
            protocol.make_ascii_uppercase();
        }
        let config = ClientConfig::from_texts(&texts).map_err(|error| error.to_string())?;
        let config = ClientConfig { typed, ..config };

        let protocol = &config.options.security_protocol;
        ignored.extend(texts.into_keys().filter(|name| !is_used_by(&config.options.mechanism, name)));
        let mut warnings = Vec::new();
        for (prefix, needed) in [("ssl.", "SSL"), ("sasl.", "SASL")] {
            if !protocol.contains(needed) && written.keys().any(|name| name.starts_with(prefix)) {
                warnings.push(format!(
                    "{prefix}* is not used for brokers, because security.protocol is {protocol}"
                ));
            }
        }
        if !ignored.is_empty() {
            warnings.push(format!("these options have no effect on this command: {}", ignored.join(", ")));
        }
        Ok(Self { config, warnings, schema_registry })
    }
}

/// The options that this client reads.
fn specs() -> impl Iterator<Item = &'static Spec> {
    let tls = TlsOptions::OPTIONS.iter().filter(|spec| !is_unused(spec.name));
    ClientOptions::OPTIONS.iter().chain(LoginOptions::OPTIONS).chain(tls)
}

fn is_unused(name: &str) -> bool {
    UNUSED.iter().any(|unused| name == *unused || unused.ends_with('.') && name.starts_with(unused))
}

/// The options in use, with their placeholders resolved, and the names of the others.
fn select(written: &Texts, environment: &Texts) -> Result<(Texts, Vec<String>), String> {
    let providers = Providers::new(written.iter().map(|(name, value)| (&**name, &**value)), environment);
    let (mut texts, mut ignored) = (Texts::new(), Vec::new());
    for (name, value) in written {
        let spec = specs().find(|spec| spec.name == name);
        if spec.is_some() || librdkafka::is_translated(name) {
            let is_secret = spec.is_some_and(Spec::is_secret) || name == librdkafka::PASSWORD;
            if is_secret && unexpanded_variable(value) {
                return Err(format!(
                    "{name} contains a ${{VARIABLE}}, which is not expanded; write ${{env:VARIABLE}} and set {PROVIDERS}"
                ));
            }
            texts.insert(name.clone(), providers.resolve(value).map_err(|error| format!("{name}: {error}"))?);
        } else if name != PROVIDERS && ProviderOption::of(name).is_none() && !is_builtin_class(name, value) {
            check_ignorable(name, value)?;
            // A line of a pasted key is not a name to print.
            let is_name =
                name.chars().all(|letter| matches!(letter, 'a'..='z' | '0'..='9' | '.' | '_' | '-'));
            ignored.push(if is_name { name.clone() } else { "(malformed name)".to_owned() });
        }
    }
    ignored.dedup();
    Ok((texts, ignored))
}

fn check_ignorable(name: &str, value: &str) -> Result<(), String> {
    if let Some(spec) = JAVA_TLS_OPTIONS.iter().find(|spec| spec.name == name) {
        return spec
            .refusal(value)
            .map_or(Ok(()), |reason| Err(format!("{name} cannot be honoured: {reason}")));
    }
    if is_unused(name) {
        return Ok(());
    }
    let is_security = |name: &str| SECURITY.iter().any(|prefix| name.starts_with(prefix));
    // Upper case and `_` come from the names of environment variables.
    let normal = name.to_lowercase().replace('_', ".");
    let mut known = specs().map(|spec| spec.name).filter(|known| is_security(known));
    match known.find(|known| strsim::damerau_levenshtein(&normal, known) <= MAX_TYPOS) {
        Some(known) => Err(format!("unknown option '{name}'; did you mean '{known}'?")),
        None if is_security(name) => Err(format!(
            "the security option '{name}' is not supported and would have no effect; correct or remove it"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
