use std::collections::BTreeMap;
use std::time::Duration;

use aquifer_options::{Invalid, Kind, MILLIS, Options, Secret, kafka, options};
use aquifer_sasl::{JaasError, LoginModule, ScramMechanism, parse_jaas};
use aquifer_tls::{ClientTls, TlsError, TlsOptions};

const PROTOCOLS: Kind = Kind::Choice(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]);

options! {
    /// How a client connects and how long it waits.
    #[derive(Clone, Debug)]
    pub struct ClientOptions {
        /// Brokers for the initial connection, as `host:port`.
        pub bootstrap_servers: Vec<String> = kafka("bootstrap.servers", Kind::List),
        /// Name of this client in the brokers' logs and quotas.
        pub client_id: String = kafka("client.id", Kind::Text).default("aquifer"),
        /// Whether to use TLS and SASL.
        pub security_protocol: String = kafka("security.protocol", PROTOCOLS).default("PLAINTEXT"),
        /// The SASL mechanism.
        pub mechanism: String = kafka("sasl.mechanism", Kind::Text).default("GSSAPI"),
        /// A JAAS login module with the user name and password.
        pub jaas: Option<Secret> = kafka("sasl.jaas.config", Kind::Secret),
        /// An empty value disables verification of the broker's host name.
        pub verify_name: Option<String> =
            kafka("ssl.endpoint.identification.algorithm", Kind::Text).default("https"),
        /// Whether consumers skip the records of open and aborted transactions.
        pub isolation_level: String =
            kafka("isolation.level", Kind::Choice(&["read_uncommitted", "read_committed"])).default("read_uncommitted"),
        /// Maximum time to wait for one response.
        pub request_timeout: Duration = kafka("request.timeout.ms", MILLIS).default("30000"),
        /// Maximum time for a call, including retries.
        pub api_timeout: Duration = kafka("default.api.timeout.ms", MILLIS).default("60000"),
        /// Delay before the first retry. It doubles with each retry.
        pub retry_backoff: Duration = kafka("retry.backoff.ms", MILLIS).default("100"),
        /// Maximum delay between retries.
        pub retry_backoff_max: Duration = kafka("retry.backoff.max.ms", MILLIS).default("1000"),
    }
}

/// What a client was configured with.
#[derive(Clone, Debug, Default)]
pub struct ClientConfig {
    /// What all connections need.
    pub options: ClientOptions,
    /// Certificates, for `security.protocol` SSL and SASL_SSL.
    pub tls: TlsOptions,
    /// User and password, where somebody types them. They go before those of `sasl.jaas.config`.
    pub typed: Option<(String, Secret)>,
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or used.
    #[error("{path}: {reason}")]
    File {
        /// Which.
        path: String,
        /// Why not, and where.
        reason: String,
    },
    /// A value does not fit.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// `sasl.jaas.config` cannot be read.
    #[error("sasl.jaas.config: {0}")]
    Jaas(#[from] JaasError),
    /// There is no user or no password to log in with.
    #[error(
        "sasl.jaas.config is missing or has no username and password; set it to \
         org.apache.kafka.common.security.scram.ScramLoginModule required username=\"…\" password=\"…\";"
    )]
    NoLogin,
    /// A way to log in that this client has not.
    #[error("sasl.mechanism is {0}, but this client supports only PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512")]
    Mechanism(String),
    /// Certificates.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The SASL mechanism and credentials of a user.
#[derive(Clone, Debug)]
pub(crate) struct SaslCredentials {
    pub(crate) mechanism: Mechanism,
    pub(crate) user: String,
    pub(crate) password: Secret,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mechanism {
    Plain,
    Scram(ScramMechanism),
}

impl Mechanism {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::Scram(mechanism) => mechanism.name(),
        }
    }
}

impl ClientConfig {
    /// Reads options by their names.
    ///
    /// # Errors
    /// A value does not fit.
    pub fn from_texts(texts: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        Ok(Self { options: ClientOptions::read(texts)?, tls: TlsOptions::read(texts)?, typed: None })
    }

    /// TLS, if the brokers expect it.
    pub(crate) fn client_tls(&self) -> Result<Option<ClientTls>, ConfigError> {
        if !self.options.security_protocol.ends_with("SSL") {
            return Ok(None);
        }
        Ok(Some(ClientTls::load(&self.tls, self.options.verify_name.is_some())?))
    }

    /// The login, if the brokers expect one.
    pub(crate) fn login(&self) -> Result<Option<SaslCredentials>, ConfigError> {
        if !self.options.security_protocol.starts_with("SASL") {
            return Ok(None);
        }
        let name = &self.options.mechanism;
        let scram = || ScramMechanism::named(name).map(Mechanism::Scram);
        let mechanism = (name == "PLAIN").then_some(Mechanism::Plain).or_else(scram);
        let mechanism = mechanism.ok_or_else(|| ConfigError::Mechanism(name.clone()))?;
        if let Some((user, password)) = self.typed.clone() {
            return Ok(Some(SaslCredentials { mechanism, user, password }));
        }
        let text = self.options.jaas.as_ref().ok_or(ConfigError::NoLogin)?;
        let take = |module: &mut LoginModule, name: &str| module.options.remove(name);
        let mut modules = parse_jaas(text.reveal())?;
        let found = modules
            .iter_mut()
            .find_map(|module| Some((take(module, "username")?, Secret::new(take(module, "password")?))));
        let (user, password) = found.ok_or(ConfigError::NoLogin)?;
        Ok(Some(SaslCredentials { mechanism, user, password }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(lines: &[(&str, &str)]) -> ClientConfig {
        let texts = lines.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        ClientConfig::from_texts(&texts).expect("valid")
    }

    #[test]
    fn what_is_missing_for_a_login_is_told() {
        assert!(config(&[]).login().expect("none is needed").is_none());
        let secured = ("security.protocol", "SASL_SSL");
        let plain = ("sasl.mechanism", "PLAIN");
        let error = |lines: &[_]| config(lines).login().expect_err("unusable").to_string();
        assert!(error(&[secured]).contains("GSSAPI"));
        assert!(error(&[secured, plain]).contains("sasl.jaas.config is missing"));
        assert!(error(&[secured, plain, ("sasl.jaas.config", "A required;")]).contains("username"));
        assert!(error(&[secured, plain, ("sasl.jaas.config", "A")]).contains("login module 1"));
    }

    #[test]
    fn an_empty_algorithm_means_that_names_are_not_looked_at() {
        let name = "ssl.endpoint.identification.algorithm";
        assert!(config(&[]).options.verify_name.is_some());
        assert!(config(&[(name, "")]).options.verify_name.is_none());
    }
}
