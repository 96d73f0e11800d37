use aquifer_access::{NewUser, RulesConfig};
use aquifer_audit::AuditOptions;
use aquifer_image::SecurityProtocol;
use aquifer_ldap::LdapOptions;
use aquifer_options::{Kind, Options, Scoped, Secret, Texts, kafka, options, ours};
use aquifer_tls::TlsOptions;

use super::read;
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

/// The authorizer whose rules Aquifer follows.
const STANDARD: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

options! {
    /// What users may do.
    pub struct AccessOptions {
        /// Set to `org.apache.kafka.metadata.authorizer.StandardAuthorizer` to authorize requests by the cluster's ACLs. No other class
        /// is supported. If unset, every client has all permissions.
        pub(super) authorizer: Option<String> = kafka("authorizer.class.name", Kind::Text),
        /// Principals that have all permissions, separated by semicolons, such as `User:admin;Group:operators`.
        pub(super) super_users: Option<String> = kafka("super.users", Kind::Text),
        /// Whether every user may access a resource that has no ACLs.
        pub(super) allow_if_none: bool = kafka("allow.everyone.if.no.acl.found", Kind::Bool).default("false"),
    }
}

options! {
    /// What a cluster begins with.
    pub struct FoundingOptions {
        /// Initial SCRAM users of a new cluster, separated by commas, in the format of Kafka's `--add-scram`:
        /// `SCRAM-SHA-256=[name=admin,password=…]`. Set it on all controllers. It is used only when the cluster is created; afterwards,
        /// manage users with `aquifer user` or `aquifer access`.
        first_users: Option<Secret> = ours("cluster.first.users", Kind::Secret),
    }
}

/// The initial users of a cluster that this node founds.
pub(super) fn first_users(raw: &RawConfig, problems: &mut Problems) -> Option<Vec<NewUser>> {
    let options: FoundingOptions = read(raw, problems)?;
    let text = options.first_users.as_ref().map_or("", Secret::reveal);
    let users = NewUser::parse_all(text);
    problems.keep(
        users.map_err(|wrong| raw.invalid("cluster.first.users", format!("a list of SCRAM users: {wrong}"))),
    )
}

/// The authorizer's configuration; `None` allows all operations.
pub(super) fn access(raw: &RawConfig, problems: &mut Problems) -> Option<Option<RulesConfig>> {
    let options: AccessOptions = read(raw, problems)?;
    match options.authorizer.as_deref() {
        None | Some("") => return Some(None),
        Some(STANDARD) => {}
        Some(_) => {
            let expected = format!(
                "{STANDARD}, with the permissions expressed as ACLs: other Java classes cannot be loaded, and without \
                 an authorizer every client may do everything"
            );
            problems.add(raw.invalid("authorizer.class.name", expected));
            return None;
        }
    }
    let super_users = options.super_users.unwrap_or_default();
    let super_users = super_users.split(';').map(str::trim).filter(|user| !user.is_empty());
    let super_users: std::collections::BTreeSet<_> = super_users.map(str::to_owned).collect();
    if super_users.iter().any(|user| !user.starts_with("User:") && !user.starts_with("Group:")) {
        problems.add(raw.invalid(
            "super.users",
            "principals such as User:alice or Group:operators, separated by semicolons".to_owned(),
        ));
    }
    Some(Some(RulesConfig { super_users, allow_if_none: options.allow_if_none }))
}

/// The options of the directory.
pub(super) fn ldap(raw: &RawConfig, problems: &mut Problems) -> Option<LdapOptions> {
    let options: LdapOptions = read(raw, problems)?;
    problems.keep(options.invalid().map_or(Ok(options), |invalid| Err(wrong(raw, invalid))))
}

/// The options of the audit log.
pub(super) fn audit(raw: &RawConfig, problems: &mut Problems) -> Option<AuditOptions> {
    let options: AuditOptions = read(raw, problems)?;
    problems.keep(options.invalid().map_or(Ok(options), |invalid| Err(wrong(raw, invalid))))
}

fn wrong(raw: &RawConfig, (name, expected): (&'static str, &'static str)) -> OptionError {
    match raw.text(name) {
        Some(_) => raw.invalid(name, expected.to_owned()),
        None => OptionError::Missing { name, remedy: expected },
    }
}

/// The TLS options of a listener, if its security protocol uses TLS.
pub(super) fn tls(
    raw: &RawConfig,
    listener: &str,
    protocol: SecurityProtocol,
) -> Result<Option<TlsOptions>, OptionError> {
    if !matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
        return Ok(None);
    }
    let scope = Scoped::listener(raw, listener);
    let mut options = TlsOptions::read(&scope)
        .map_err(|invalid| raw.invalid(&scope.source(invalid.name), invalid.expected))?;
    // If SASL or a password identifies the client, only the listener's own option enables client certificates.
    let is_kafkas = protocol == SecurityProtocol::Ssl && listener != super::http::LISTENER;
    let own = format!("listener.name.{}.ssl.client.auth", listener.to_lowercase());
    if !is_kafkas && raw.text(&own).is_none() {
        options.client_auth = "none".to_owned();
    }
    if protocol == SecurityProtocol::SaslSsl {
        options.names = "DEFAULT".to_owned();
    }
    Ok(Some(options))
}
