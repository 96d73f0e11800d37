use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aquifer_image::SecurityProtocol;
use aquifer_kerberos::{KerberosOptions, ServiceKey};
use aquifer_oauth::{CodeFlowOptions, OAuthOptions};
use aquifer_options::{Kind, Options, Scoped, Secret, kafka, options};
use aquifer_sasl::{LoginModule, PlainUsers, parse_jaas};
use aquifer_server::LoginLimits;
use aquifer_tls::TlsOptions;

use super::jaas;
use crate::problems::OptionError;
use crate::raw::RawConfig;

/// The supported SASL mechanisms.
pub(super) const MECHANISMS: [&str; 5] = ["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", GSSAPI, OAUTHBEARER];

/// The mechanism for tokens from an identity provider.
pub const OAUTHBEARER: &str = "OAUTHBEARER";
/// The mechanism for Kerberos tickets.
pub const GSSAPI: &str = "GSSAPI";

/// The option that limits how long a login lasts.
pub(super) const REAUTH: &str = "connections.max.reauth.ms";
const JAAS: &str = "sasl.jaas.config";

options! {
    /// How users log in.
    pub struct SaslOptions {
        /// SASL mechanisms offered on `SASL_PLAINTEXT` and `SASL_SSL` listeners: `SCRAM-SHA-256`, `SCRAM-SHA-512`,
        /// `PLAIN`, `GSSAPI` (Kerberos), `OAUTHBEARER`.
        mechanisms: Vec<String> =
            kafka("sasl.enabled.mechanisms", Kind::List).default("GSSAPI").per_listener(),
        /// JAAS login module of a mechanism, in Kafka's format. For PLAIN, it lists the users and passwords: `…PlainLoginModule required
        /// user_alice="secret";`. For GSSAPI, it names the keytab: `…Krb5LoginModule required useKeyTab=true storeKey=true
        /// keyTab="/etc/aquifer/kafka.keytab" principal="kafka/host@REALM";`. SCRAM needs no login module: its users are
        /// stored in the cluster metadata (`aquifer user`).
        jaas: Option<Secret> = kafka(JAAS, Kind::Secret).per_mechanism(),
        /// Maximum session lifetime, after which a connection must re-authenticate; clients do so automatically. 0 disables the limit.
        /// It can be set per listener, or per mechanism with `listener.name.LISTENER.MECHANISM.connections.max.reauth.ms`.
        max_session: Duration = kafka(REAUTH, Kind::Int { min: 0, max: i64::MAX }).default("0").per_mechanism(),
    }
}

/// How the clients of a listener log in.
#[derive(Clone, Debug)]
pub struct SaslSettings {
    /// The names of the enabled mechanisms.
    pub mechanisms: Vec<String>,
    /// Users of PLAIN.
    pub plain: Arc<PlainUsers>,
    /// Whether PLAIN also accepts the directory's users.
    pub has_directory_logins: bool,
    /// The maximum session lifetime of each mechanism that has one.
    pub max_sessions: BTreeMap<String, Duration>,
    /// Limits on attempts to log in.
    pub limits: LoginLimits,
    /// How Kerberos names are read, and the broker's key, if GSSAPI is among the mechanisms.
    pub kerberos: Option<(KerberosOptions, ServiceKey)>,
    /// If OAUTHBEARER is enabled, the rules for tokens, and the TLS options for reading the provider's keys.
    pub oauth: Option<(OAuthOptions, TlsOptions)>,
    /// How users of the web console obtain their tokens for OAUTHBEARER.
    pub console_oauth: CodeFlowOptions,
}

/// The SASL settings of a listener, if its security protocol uses SASL.
pub(super) fn sasl(
    raw: &RawConfig,
    listener: &str,
    protocol: SecurityProtocol,
) -> Result<Option<SaslSettings>, OptionError> {
    if !matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl) {
        return Ok(None);
    }
    let reader = Reader { raw, scope: Scoped::listener(raw, listener) };
    let options: SaslOptions = reader.read()?;
    let mechanisms = options.mechanisms;
    if mechanisms.is_empty() || mechanisms.iter().any(|name| !MECHANISMS.contains(&name.as_str())) {
        let expected = format!("one or more of {} for the listener '{listener}'", MECHANISMS.join(", "));
        return Err(reader.invalid("sasl.enabled.mechanisms", expected));
    }
    // A directory's passwords open other systems too, so they never cross the network in clear text.
    let has_directory_logins = protocol == SecurityProtocol::SaslSsl
        && mechanisms.iter().any(|name| name == "PLAIN")
        && reader.read::<aquifer_ldap::LdapOptions>().is_ok_and(|ldap| ldap.is_on());
    let mut max_sessions = BTreeMap::new();
    let (mut plain, mut kerberos, mut oauth) = (PlainUsers::default(), None, None);
    for mechanism in &mechanisms {
        let reader = Reader { raw, scope: reader.scope.mechanism(mechanism) };
        let options: SaslOptions = reader.read()?;
        if !options.max_session.is_zero() {
            max_sessions.insert(mechanism.clone(), options.max_session);
        }
        let modules = reader.modules(mechanism, options.jaas.as_ref())?;
        match mechanism.as_str() {
            "PLAIN" if has_directory_logins => plain = PlainUsers::of(&modules),
            "PLAIN" => plain = reader.plain(listener, &modules)?,
            GSSAPI => kerberos = Some(reader.kerberos(&modules)?),
            OAUTHBEARER => oauth = Some(reader.oauth(modules)?),
            _ => {}
        }
    }
    let limits = reader.read()?;
    let console_oauth: CodeFlowOptions = reader.read()?;
    console_oauth.check().map_err(|wrong| reader.invalid(wrong.name, wrong.expected))?;
    let plain = Arc::new(plain);
    Ok(Some(SaslSettings {
        mechanisms,
        plain,
        has_directory_logins,
        max_sessions,
        limits,
        kerberos,
        oauth,
        console_oauth,
    }))
}

/// Reads the options of one listener, or of one of its mechanisms.
struct Reader<'a> {
    raw: &'a RawConfig,
    scope: Scoped<'a>,
}

impl Reader<'_> {
    /// Names the option as it was given, with its prefix.
    fn invalid(&self, name: &str, expected: String) -> OptionError {
        self.raw.invalid(&self.scope.source(name), expected)
    }

    fn read<T: Options>(&self) -> Result<T, OptionError> {
        T::read(&self.scope).map_err(|invalid| self.invalid(invalid.name, invalid.expected))
    }

    fn modules(&self, mechanism: &str, text: Option<&Secret>) -> Result<Vec<LoginModule>, OptionError> {
        let Some(text) = text else { return Ok(Vec::new()) };
        let modules = parse_jaas(text.reveal())
            .map_err(|error| self.invalid(JAAS, format!("a login module for {mechanism}: {error}")))?;
        modules.iter().try_for_each(jaas::check).map_err(|expected| self.invalid(JAAS, expected))?;
        Ok(modules)
    }

    fn plain(&self, listener: &str, modules: &[LoginModule]) -> Result<PlainUsers, OptionError> {
        let plain = PlainUsers::of(modules);
        if plain.is_empty() {
            let expected = format!(
                "at least one PLAIN user, as user_NAME=\"password\". JAAS files are not read: copy the login module of \
                 the KafkaServer section to 'listener.name.{}.plain.{JAAS}'. The users of ldap.url are accepted only on SASL_SSL listeners",
                listener.to_lowercase()
            );
            return Err(self.invalid(JAAS, expected));
        }
        Ok(plain)
    }

    fn kerberos(&self, modules: &[LoginModule]) -> Result<(KerberosOptions, ServiceKey), OptionError> {
        let key = ServiceKey::of(modules).map_err(|error| self.invalid(JAAS, error.to_string()))?;
        Ok((self.read()?, key))
    }

    fn oauth(&self, modules: Vec<LoginModule>) -> Result<(OAuthOptions, TlsOptions), OptionError> {
        let options: OAuthOptions = self.read()?;
        options.check().map_err(|wrong| self.invalid(wrong.name, wrong.expected))?;
        // Kafka takes the truststore for the provider's certificate from the options of the login module.
        let module = modules.into_iter().find(|module| module.class.ends_with("OAuthBearerLoginModule"));
        let trust = TlsOptions::read(&module.map(|module| module.options).unwrap_or_default())
            .map_err(|invalid| self.invalid(JAAS, format!("a valid login module: {invalid}")))?;
        Ok((options, trust))
    }
}
