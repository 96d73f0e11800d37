//! Checks that each configured security option takes effect on the port that it is meant for.
//!
//! An option is rejected if the node would be less secure than its configuration suggests. An unused option causes only a warning
//! if ignoring it weakens no protection, or if Apache Kafka documents the same behaviour.

use aquifer_image::SecurityProtocol;
use aquifer_options::{Effect, Scope, Spec, Texts, entries};
use aquifer_peer::Security;

use super::listeners::is_loopback;
use super::sasl::{MECHANISMS, REAUTH};
use super::{GSSAPI, Listener, OAUTHBEARER, Settings, http};
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

const CLIENT_AUTH: &str = "ssl.client.auth";
const SUBJECT_CLAIM: &str = "sasl.oauthbearer.sub.claim.name";
const MAPPING_RULES: &str = "ssl.principal.mapping.rules";
const JAAS: &str = "sasl.jaas.config";
/// The internal port's files have this prefix, whatever its listener is called.
const INTERNAL: &str = "controller";

enum Verdict {
    Effective,
    /// Why it has no effect.
    Unused(String),
    /// Why it has no effect, and the remedy.
    Refused(String),
}

/// Adds refused options to `problems` and returns the warnings. `internal_names` is `controller.listener.names`.
pub(super) fn check(
    raw: &RawConfig,
    settings: &Settings,
    internal_names: &[String],
    problems: &mut Problems,
) -> Vec<String> {
    let ports = Ports { raw, settings, internal_names };
    let mut warnings: Vec<_> =
        settings.listeners.iter().filter_map(|listener| ports.exposure(listener)).collect();
    warnings.extend(settings.listeners.iter().filter_map(|listener| ports.names_without_accounts(listener)));
    for (name, spec) in raw.specs().filter(|(_, spec)| spec.effect == Effect::Full) {
        let (Some(value), Some((_, origin))) = (raw.text(name), raw.get(name)) else { continue };
        let option = Setting { spec, value: value.trim() };
        let verdict = match Scope::of(name, spec.name) {
            Some(scope) => ports.scoped(&option, scope),
            None if option.is_default() => Verdict::Effective,
            None => ports.node_wide(&option),
        };
        match verdict {
            Verdict::Effective => {}
            Verdict::Unused(reason) => warnings.push(format!("option '{name}' ({origin}) {reason}")),
            Verdict::Refused(reason) => {
                problems.add(OptionError::NoEffect { name: name.to_owned(), origin: origin.clone(), reason });
            }
        }
    }
    warnings
}

struct Setting<'a> {
    spec: Spec,
    value: &'a str,
}

impl Setting<'_> {
    fn is_default(&self) -> bool {
        self.value.eq_ignore_ascii_case(self.spec.default.unwrap_or_default())
    }

    /// Whether its value turns a restriction off, so that no port is more open without it.
    fn restricts_nothing(&self) -> bool {
        [CLIENT_AUTH, REAUTH].contains(&self.spec.name) && self.is_default()
    }

    fn is_tls(&self) -> bool {
        self.spec.name.starts_with("ssl.")
    }

    fn is_sasl(&self) -> bool {
        self.spec.name.starts_with("sasl.") || self.spec.name == REAUTH
    }

    /// The only mechanism that reads it, if it is specific to one.
    fn mechanism(&self) -> Option<&'static str> {
        let prefixes = [("sasl.kerberos.", GSSAPI), ("sasl.oauthbearer.", OAUTHBEARER)];
        prefixes.into_iter().find(|(prefix, _)| self.spec.name.starts_with(prefix)).map(|(_, name)| name)
    }

    fn suits_protocol_of(&self, listener: &Listener) -> bool {
        (!self.is_tls() || listener.tls.is_some()) && (!self.is_sasl() || listener.sasl.is_some())
    }

    /// Why a listener whose protocol suits the option does not use it.
    fn unused_by(&self, listener: &Listener) -> Option<String> {
        if self.spec.name == MAPPING_RULES && listener.sasl.is_some() {
            return Some("on a SASL_SSL listener, SASL authentication determines the principal".to_owned());
        }
        if self.spec.name.starts_with("ssl.crl.")
            && listener.tls.as_ref().is_some_and(|tls| tls.client_auth == "none")
        {
            return Some("the listener does not ask clients for a certificate (ssl.client.auth)".to_owned());
        }
        let missing = self.mechanism().filter(|mechanism| !offers(listener, mechanism))?;
        Some(format!("{missing} is not in 'sasl.enabled.mechanisms'"))
    }
}

fn offers(listener: &Listener, mechanism: &str) -> bool {
    listener.sasl.iter().flat_map(|sasl| &sasl.mechanisms).any(|name| name.eq_ignore_ascii_case(mechanism))
}

fn unused(reason: &str) -> Verdict {
    Verdict::Unused(format!("has no effect: {reason}"))
}

struct Ports<'a> {
    raw: &'a RawConfig,
    settings: &'a Settings,
    internal_names: &'a [String],
}

impl Ports<'_> {
    /// The warning about a listener that other machines reach without encryption.
    fn exposure(&self, listener: &Listener) -> Option<String> {
        if listener.tls.is_some() || is_loopback(&listener.host) {
            return None;
        }
        let risk = match (&listener.sasl, &self.settings.access) {
            (None, None) => "every client that reaches the port may read, write and delete everything",
            (None, Some(_)) => "every client that reaches the port has the permissions of User:ANONYMOUS",
            _ if offers(listener, "PLAIN") || offers(listener, OAUTHBEARER) => {
                "passwords and tokens cross the network in clear text"
            }
            _ => return None,
        };
        let name = &listener.name;
        Some(format!(
            "the listener '{name}' accepts unencrypted connections from other machines: {risk}; use SASL_SSL"
        ))
    }

    /// The warning about a listener whose user names are unlikely to be found in the directory.
    fn names_without_accounts(&self, listener: &Listener) -> Option<String> {
        let is_set = |option| self.raw.specs().any(|(_, spec)| spec.name == option);
        let has_subjects = listener.sasl.is_none()
            && listener
                .tls
                .as_ref()
                .is_some_and(|tls| tls.client_auth != "none" && !tls.names.contains("RULE:"));
        let (name, option) = match has_subjects {
            _ if !self.settings.ldap.is_on() => return None,
            true => ("the whole subject of a certificate, which matches no account", MAPPING_RULES),
            false if offers(listener, OAUTHBEARER) && !is_set(SUBJECT_CLAIM) => {
                ("the claim 'sub', which is often an id that matches no account", SUBJECT_CLAIM)
            }
            false => return None,
        };
        Some(format!(
            "on the listener '{}', a user name is {name}, so the directory's groups and disabled accounts do not apply; set '{option}'",
            listener.name
        ))
    }

    fn has_groups(&self) -> bool {
        let mut tokens =
            self.settings.listeners.iter().filter_map(|listener| listener.sasl.as_ref()?.oauth.as_ref());
        self.settings.ldap.is_on() || tokens.any(|(oauth, _)| oauth.groups_claim.is_some())
    }

    fn has_internal_tls(&self) -> bool {
        self.settings.cluster.internal.as_ref().is_some_and(|port| port.security != Security::Plain)
    }

    /// An option without a prefix.
    fn node_wide(&self, option: &Setting<'_>) -> Verdict {
        let Settings { listeners, access, http, roles, .. } = self.settings;
        let mut suited = listeners.iter().filter(|listener| option.suits_protocol_of(listener)).peekable();
        match option.spec.name {
            name if name.starts_with("listener.name.") && !self.has_internal_tls() => {
                unused("this node has no internal port with TLS")
            }
            // A controller has no clients, and may share its configuration with the brokers.
            _ if !roles.broker => Verdict::Effective,
            name if name.starts_with("console.schema.") && self.settings.has_warehouse() => Verdict::Effective,
            name if (name.starts_with("console.schema.") || name == "console.cluster.name") && !http.console => {
                unused("'console.enable' is false")
            }
            name if name.starts_with("console.oauth.") => match http.console {
                true if listeners.iter().any(|listener| offers(listener, OAUTHBEARER)) => Verdict::Effective,
                true => unused("OAUTHBEARER is not in 'sasl.enabled.mechanisms' of a SASL listener"),
                false => unused("'console.enable' is false"),
            },
            "super.users" | "allow.everyone.if.no.acl.found" if access.is_none() => {
                unused("'authorizer.class.name' is not set, so every client may do everything")
            }
                        "super.users" if [",User:", ",Group:"].iter().any(|it| option.value.replace(' ', "").contains(it)) => {
                Verdict::Unused("has a comma between two principals, but only a semicolon separates them".to_owned())
            }
            "super.users" if option.value.contains("Group:") && !self.has_groups() => Verdict::Unused(
                "has Group: entries, which match no user without ldap.url or sasl.oauthbearer.groups.claim.name".to_owned(),
            ),
            name if name.starts_with("ldap.") && name != "ldap.url" && !self.settings.ldap.is_on() => {
                Verdict::Refused("'ldap.url' is not set; set it, or remove the option".to_owned())
            }
            CLIENT_AUTH => self.client_auth(),
            "ssl.crl.location" if self.has_internal_tls() => Verdict::Effective,
            name if name.starts_with("ssl.crl.") => {
                let mut ports = listeners.iter().filter_map(|listener| listener.tls.as_ref()).chain(&http.tls);
                match ports.any(|tls| tls.client_auth != "none") {
                    true => Verdict::Effective,
                    false => unused("no listener asks clients for a certificate (ssl.client.auth)"),
                }
            }
            "ssl.cipher.suites" if self.has_internal_tls() => Verdict::Unused(
                "does not apply to the internal port, which uses the cipher suites of TLS 1.3".to_owned(),
            ),
            name if option.is_tls() && name != MAPPING_RULES && http.tls.is_some() => Verdict::Effective,
            _ if !option.is_tls() && !option.is_sasl() => Verdict::Effective,
            _ if suited.peek().is_none() => {
                let protocol = if option.is_tls() { "TLS" } else { "SASL" };
                unused(&format!("no client listener uses {protocol}"))
            }
            _ => {
                let reasons: Option<Vec<_>> = suited.map(|listener| option.unused_by(listener)).collect();
                reasons.map_or(Verdict::Effective, |reasons| unused(&reasons[0]))
            }
        }
    }

    /// `ssl.client.auth` without a prefix applies to SSL listeners only, as in Kafka.
    fn client_auth(&self) -> Verdict {
        let listeners = &self.settings.listeners;
        let own =
            |listener: &Listener| format!("listener.name.{}.{CLIENT_AUTH}", listener.name.to_lowercase());
        let skipped = listeners.iter().filter(|listener| listener.protocol == SecurityProtocol::SaslSsl);
        if let Some(own) = skipped.map(own).find(|own| self.raw.get(own).is_none()) {
            return Verdict::Unused(format!("does not apply to SASL_SSL listeners; set '{own}'"));
        }
        let reason = "no client listener uses TLS, so no client is asked for a certificate";
        if listeners.iter().any(|listener| listener.tls.is_some()) {
            Verdict::Effective
        } else if self.has_internal_tls() {
            unused(reason)
        } else {
            Verdict::Refused(format!("{reason}; map a listener to SSL or remove the option"))
        }
    }

    /// An option with the prefix `listener.name.`.
    fn scoped(&self, option: &Setting<'_>, scope: Scope<'_>) -> Verdict {
        let prefix =
            scope.mechanism.map_or(scope.listener.to_owned(), |name| format!("{}.{name}", scope.listener));
        if prefix != prefix.to_lowercase() {
            let name = format!("listener.name.{}.{}", prefix.to_lowercase(), option.spec.name);
            return Verdict::Refused(format!("the prefix must be in lower case; rename it to '{name}'"));
        }
        let is_named = |name: &str| name.eq_ignore_ascii_case(scope.listener);
        if let Some(listener) = self.settings.listeners.iter().find(|listener| is_named(&listener.name)) {
            return of_client_listener(option, scope, listener);
        }
        if is_named(http::LISTENER) {
            return self.of_http_port(option);
        }
        if is_named(INTERNAL) || self.internal_names.iter().any(|name| is_named(name)) {
            return self.of_internal_port(option);
        }
        if !self.settings.roles.broker {
            return unused("a dedicated controller has no client listeners");
        }
        let names: Vec<_> = self.settings.listeners.iter().map(|listener| listener.name.as_str()).collect();
        let reason =
            format!("no listener is named '{}' ('listeners' has {})", scope.listener, names.join(", "));
        if option.spec.name == JAAS && !self.has_default_login(scope) {
            return unused(&reason);
        }
        Verdict::Refused(format!("{reason}; correct the name or remove the option"))
    }

    /// Whether a listener that does not get this `sasl.jaas.config` would fall back to other users or other trusted CAs.
    fn has_default_login(&self, scope: Scope<'_>) -> bool {
        let is_general = |name: &str| Scope::of(name, JAAS).is_none_or(|scope| scope.mechanism.is_none());
        scope.mechanism.is_some_and(|name| name.eq_ignore_ascii_case(OAUTHBEARER))
            || self.raw.specs().any(|(name, spec)| spec.name == JAAS && is_general(name))
    }

    fn of_http_port(&self, option: &Setting<'_>) -> Verdict {
        let http = &self.settings.http;
        if http.listen.is_none() {
            unused("'http.listen' is empty")
        } else if !option.is_tls() || option.spec.name == MAPPING_RULES {
            Verdict::Refused("the HTTP port does not use it; remove the option".to_owned())
        } else if http.tls.is_none() {
            let reason =
                "the HTTP port does not use TLS; set http.security.protocol=SSL or remove the option";
            Verdict::Refused(reason.to_owned())
        } else {
            Verdict::Effective
        }
    }

    fn of_internal_port(&self, option: &Setting<'_>) -> Verdict {
        let fixed = "the internal port always uses mutual TLS 1.3 with the PEM files of \
                     'listener.name.controller.ssl.keystore.location' and 'listener.name.controller.ssl.truststore.location'";
        match (option.spec.name, option.value) {
            _ if !self.has_internal_tls() => unused("this node has no internal port with TLS"),
            (CLIENT_AUTH, "required") | ("ssl.keystore.type" | "ssl.truststore.type", "PEM") => {
                Verdict::Effective
            }
            ("ssl.enabled.protocols", list) if entries(list).any(|name| name == "TLSv1.3") => {
                Verdict::Effective
            }
            (CLIENT_AUTH | MAPPING_RULES, _) => unused(fixed),
            (name, _) if name.ends_with(".type") || name.ends_with(".password") || option.is_sasl() => {
                unused(fixed)
            }
            _ => Verdict::Refused(format!("{fixed}; remove the option")),
        }
    }
}

fn of_client_listener(option: &Setting<'_>, scope: Scope<'_>, listener: &Listener) -> Verdict {
    if !option.suits_protocol_of(listener) {
        let protocol = if option.is_tls() { "TLS" } else { "SASL" };
        let reason = format!("the listener '{}' does not use {protocol}", listener.name);
        if option.value.is_empty() || option.restricts_nothing() {
            return unused(&reason);
        }
        return Verdict::Refused(format!(
            "{reason}; correct 'listener.security.protocol.map' or remove the option"
        ));
    }
    if let Some(mechanism) = scope.mechanism {
        let candidates = option.mechanism().map_or(MECHANISMS.to_vec(), |only| vec![only]);
        if !candidates.iter().any(|name| name.eq_ignore_ascii_case(mechanism)) {
            let expected = candidates.join(", ").to_lowercase();
            return Verdict::Refused(format!(
                "it is not read for '{mechanism}'; the prefix can name {expected}"
            ));
        }
        if !offers(listener, mechanism) {
            let reason =
                format!("the listener '{}' does not offer {}", listener.name, mechanism.to_uppercase());
            return match option.spec.name {
                REAUTH if !option.restricts_nothing() => {
                    Verdict::Refused(format!("{reason}; name an enabled mechanism or remove the option"))
                }
                _ => unused(&reason),
            };
        }
    }
    option.unused_by(listener).map_or(Verdict::Effective, |reason| unused(&reason))
}
