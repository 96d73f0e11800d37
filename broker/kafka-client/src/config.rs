use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_kerberos::ClientCredentials;
use aquifer_oauth::AccessToken;
use aquifer_options::{Invalid, Kind, MILLIS, Options, Secret, kafka, options};
use aquifer_sasl::JaasError;
use aquifer_tls::{ClientTls, TlsError, TlsOptions};

use crate::login::{LoginOptions, SaslCredentials};
use crate::raw::Dialer;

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
        /// A JAAS login module with the credentials.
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

/// The configuration of a client.
#[derive(Clone, Debug, Default)]
pub struct ClientConfig {
    /// The options for all connections.
    pub options: ClientOptions,
    /// Certificates, for `security.protocol` SSL and SASL_SSL.
    pub tls: TlsOptions,
    /// A user name and a password that were entered interactively. They take precedence over `sasl.jaas.config`.
    pub typed: Option<(String, Secret)>,
    /// The options of GSSAPI and OAUTHBEARER.
    pub login: LoginOptions,
    /// Credentials that take precedence over all configured ones.
    pub obtained: Option<Obtained>,
    /// Replaces TCP and TLS.
    pub dialer: Option<Arc<dyn Dialer>>,
}

/// Credentials that the caller has obtained itself.
#[derive(Clone, Debug)]
pub enum Obtained {
    /// A Kerberos ticket.
    Ticket {
        /// The service name of the brokers.
        service: String,
        /// The ticket.
        credentials: Arc<ClientCredentials>,
    },
    /// An OAuth token.
    Token(AccessToken),
}

/// Why a configuration cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read or used.
    #[error("{path}: {reason}")]
    File {
        /// The path of the file.
        path: String,
        /// The cause, and its position in the file.
        reason: String,
    },
    /// The options, variables and profiles do not select exactly one cluster.
    #[error("{0}")]
    Selection(String),
    /// A value is invalid.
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
    /// The SASL mechanism is not supported.
    #[error(
        "sasl.mechanism is {0}, but this client supports only PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, GSSAPI and OAUTHBEARER"
    )]
    Mechanism(String),
    /// The Kerberos or OAuth credentials are incomplete or unusable.
    #[error("{0}")]
    Credentials(String),
    /// The TLS configuration is unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl ClientConfig {
    /// Reads options by their names.
    ///
    /// # Errors
    /// A value is invalid.
    pub fn from_texts(texts: &BTreeMap<String, String>) -> Result<Self, Invalid> {
        let login = LoginOptions::read(texts)?;
        Ok(Self { login, ..Self::new(ClientOptions::read(texts)?, TlsOptions::read(texts)?) })
    }

    /// A configuration without credentials other than those in `options`.
    pub fn new(options: ClientOptions, tls: TlsOptions) -> Self {
        Self { options, tls, ..Self::default() }
    }

    /// The same configuration for a user who has a Kerberos ticket. `service` is the service name of the brokers.
    pub fn with_ticket(&self, service: &str, credentials: ClientCredentials) -> Self {
        let ticket = Obtained::Ticket { service: service.to_owned(), credentials: Arc::new(credentials) };
        Self { obtained: Some(ticket), ..self.clone() }
    }

    /// The same configuration for a user who has an OAuth token.
    pub fn with_token(&self, token: AccessToken) -> Self {
        Self { obtained: Some(Obtained::Token(token)), ..self.clone() }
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
        SaslCredentials::of(self).map(Some)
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
    fn missing_and_invalid_login_options_are_reported() {
        assert!(config(&[]).login().expect("none is needed").is_none());
        let secured = ("security.protocol", "SASL_SSL");
        let plain = ("sasl.mechanism", "PLAIN");
        let error = |lines: &[_]| config(lines).login().expect_err("unusable").to_string();
        let scram = ("sasl.jaas.config", "ScramLoginModule required username=a password=b;");
        assert!(error(&[secured, scram]).contains("sasl.mechanism is GSSAPI"));
        assert!(error(&[secured, ("sasl.mechanism", "NTLM")]).contains("supports only"));
        assert!(error(&[secured, plain]).contains("sasl.jaas.config is missing"));
        assert!(error(&[secured, plain, ("sasl.jaas.config", "A required;")]).contains("username"));
        assert!(error(&[secured, plain, ("sasl.jaas.config", "A")]).contains("login module 1"));
    }

    #[test]
    fn an_empty_algorithm_disables_host_name_verification() {
        let name = "ssl.endpoint.identification.algorithm";
        assert!(config(&[]).options.verify_name.is_some());
        assert!(config(&[(name, "")]).options.verify_name.is_none());
    }
}
