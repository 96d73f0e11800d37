//! SASL logins: the credentials that a configuration names, and the exchange of each mechanism.

mod kerberos;
mod oauth;
mod options;
mod password;

use std::time::Duration;

use aquifer_oauth::TokenSource;
use aquifer_sasl::{LoginModule, ScramMechanism, parse_jaas};
use bytes::Bytes;
use kafka_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;

use self::kerberos::KerberosLogin;
use self::oauth::OAuthLogin;
pub(crate) use self::options::{LoginOptions, is_builtin_class, is_used_by};
use self::password::PasswordLogin;
use crate::config::{ClientConfig, ConfigError, Obtained};
use crate::connection::Connection;
use crate::error::ClientError;

const GSSAPI: &str = "GSSAPI";
const OAUTHBEARER: &str = "OAUTHBEARER";
const PLAIN: &str = "PLAIN";

/// The SASL mechanism and the credentials of a client.
#[derive(Debug)]
pub(crate) enum SaslCredentials {
    Password(PasswordLogin),
    Kerberos(KerberosLogin),
    OAuth(OAuthLogin),
}

impl SaslCredentials {
    pub(crate) fn of(config: &ClientConfig) -> Result<Self, ConfigError> {
        match config.obtained.clone() {
            Some(Obtained::Ticket { service, credentials }) => {
                return Ok(Self::Kerberos(KerberosLogin::new(service, credentials)));
            }
            Some(Obtained::Token(token)) => {
                return Ok(Self::OAuth(OAuthLogin::new(TokenSource::fixed(token))));
            }
            None => {}
        }
        let jaas = config.options.jaas.as_ref().map(|text| parse_jaas(text.reveal())).transpose()?;
        let modules = jaas.unwrap_or_default();
        match config.options.mechanism.as_str() {
            GSSAPI => {
                let module = module_of(config, &modules, "Krb5LoginModule")?;
                KerberosLogin::of(&config.login, module).map(Self::Kerberos).map_err(ConfigError::Credentials)
            }
            OAUTHBEARER => {
                let module = module_of(config, &modules, "OAuthBearerLoginModule")?;
                OAuthLogin::of(&config.login, module).map(Self::OAuth).map_err(ConfigError::Credentials)
            }
            PLAIN => PasswordLogin::of(None, config, &modules).map(Self::Password),
            name => {
                let scram =
                    ScramMechanism::named(name).ok_or_else(|| ConfigError::Mechanism(name.to_owned()))?;
                PasswordLogin::of(Some(scram), config, &modules).map(Self::Password)
            }
        }
    }

    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::Password(login) => login.scram.map_or(PLAIN, ScramMechanism::name),
            Self::Kerberos(_) => GSSAPI,
            Self::OAuth(_) => OAUTHBEARER,
        }
    }
}

/// The login module of a mechanism without passwords. Credentials for another mechanism suggest that `sasl.mechanism` is wrong.
fn module_of<'a>(
    config: &ClientConfig,
    modules: &'a [LoginModule],
    class: &str,
) -> Result<Option<&'a LoginModule>, ConfigError> {
    let found = modules.iter().find(|module| module.class.ends_with(class));
    let conflict = match (&config.typed, found) {
        (Some(_), _) => "sasl.username and sasl.password are set".to_owned(),
        (None, None) if !modules.is_empty() => format!("sasl.jaas.config has no {class}"),
        (None, _) => return Ok(found),
    };
    Err(ConfigError::Credentials(format!(
        "sasl.mechanism is {}, but {conflict}; for a password, set sasl.mechanism to SCRAM-SHA-256, SCRAM-SHA-512 or PLAIN",
        config.options.mechanism
    )))
}

/// A non-empty option of a login module. Configurations spell names such as `keyTab` in either case.
fn module_option<'a>(module: Option<&'a LoginModule>, name: &str) -> Option<&'a str> {
    let found = module?.options.iter().find(|(option, _)| option.eq_ignore_ascii_case(name));
    found.map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
}

fn module_flag(module: Option<&LoginModule>, name: &str) -> bool {
    module_option(module, name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
}

/// Logs in on a new connection. If the session is limited, returns when the connection should be replaced.
pub(crate) async fn log_in(
    connection: &mut Connection,
    with: &SaslCredentials,
) -> Result<Option<Instant>, ClientError> {
    let mut exchange =
        Exchange { connection, mechanism: with.mechanism(), user: String::new(), replace_at: None };
    match with {
        SaslCredentials::Password(login) => login.run(&mut exchange).await?,
        SaslCredentials::Kerberos(login) => login.run(&mut exchange).await?,
        SaslCredentials::OAuth(login) => login.run(&mut exchange).await?,
    }
    Ok(exchange.replace_at)
}

/// The SASL requests of one login.
struct Exchange<'a> {
    connection: &'a mut Connection,
    mechanism: &'static str,
    /// The user's name for error messages.
    user: String,
    replace_at: Option<Instant>,
}

impl Exchange<'_> {
    async fn handshake(&mut self, user: &str) -> Result<(), ClientError> {
        user.clone_into(&mut self.user);
        let request =
            SaslHandshakeRequest::default().with_mechanism(StrBytes::from_static_str(self.mechanism));
        let response = self.connection.call(&request).await?;
        if response.error_code == 0 {
            return Ok(());
        }
        let offered: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
        let (name, offered) = (self.mechanism, offered.join(", "));
        Err(self.refused(format!("sasl.mechanism is {name}, but the broker supports only {offered}")))
    }

    async fn send(&mut self, message: impl Into<Bytes>) -> Result<Bytes, ClientError> {
        let request = SaslAuthenticateRequest::default().with_auth_bytes(message.into());
        let sent = Instant::now();
        let response = self.connection.call(&request).await?;
        if response.error_code != 0 {
            return Err(
                self.refused(response.error_message.as_deref().unwrap_or("invalid credentials").to_owned())
            );
        }
        // The remaining fifth is the margin for requests that are on their way.
        let lifetime = u64::try_from(response.session_lifetime_ms).ok().filter(|lifetime| *lifetime > 0);
        self.replace_at =
            lifetime.and_then(|lifetime| sent.checked_add(Duration::from_millis(lifetime) / 5 * 4));
        Ok(response.auth_bytes)
    }

    fn refused(&self, reason: String) -> ClientError {
        ClientError::Login { address: self.connection.address().to_owned(), user: self.user.clone(), reason }
    }

    /// The KDC is unavailable. Like a broken connection, this failure is retried.
    fn unavailable(&self, reason: String) -> ClientError {
        let address = self.connection.address().to_owned();
        ClientError::Connection { address, reason, is_tls_failure: false }
    }
}
