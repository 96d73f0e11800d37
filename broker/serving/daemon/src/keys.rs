//! Checks keys, certificates and the audit log without starting the node, for `aquifer check`.

use std::io::ErrorKind;

use aquifer_peer::{NodeTls, Security, SetupError};
use aquifer_settings::{InternalPort, Listener, Settings};
use aquifer_tls::ValidityProblem;
use aquifer_types::NodeId;

use crate::internal_certificate;
use crate::listeners::{advertised_host, certificates};
use crate::logins::Logins;

/// The results of the checks.
#[derive(Debug, Default)]
pub struct Findings {
    /// Problems that would prevent a start, or make clients reject the node.
    pub problems: Vec<String>,
    /// Findings that need attention, but not immediately.
    pub notices: Vec<String>,
    /// Reasons why clients may reject a certificate. They are no problems, because only the clients know what they verify.
    pub warnings: Vec<String>,
    /// Files that a start needs, but that may not be installed yet.
    pub missing: Vec<String>,
}

/// The error for files that the node cannot use.
#[derive(Debug, thiserror::Error)]
#[error("the node cannot use these configured files:\n  - {}", .0.join("\n  - "))]
pub struct Unusable(pub Vec<String>);

/// Checks all configured keys and certificates, and the audit log.
pub fn check(settings: &Settings) -> Findings {
    let mut findings = Findings::default();
    let http =
        settings.http.listen.as_ref().and(settings.http.tls.as_ref()).map(|tls| ("http", tls, Vec::new()));
    let clients = settings.listeners.iter().filter_map(|listener| {
        Some((listener.name.as_str(), listener.tls.as_ref()?, vec![advertised_host(listener)]))
    });
    for (listener, options, hosts) in clients.chain(http) {
        match certificates(listener, options, hosts) {
            Err(error) => findings.problems.push(error.to_string()),
            Ok(tls) => {
                findings
                    .notices
                    .extend(tls.notices().iter().map(|notice| format!("listener '{listener}': {notice}")));
                findings
                    .warnings
                    .extend(tls.flaws().iter().map(|flaw| format!("listener '{listener}': {flaw}")));
                findings.add_concern(listener, tls.concern());
            }
        }
    }
    for listener in &settings.listeners {
        if let Some(Err(error)) = listener.sasl.as_ref().map(|sasl| Logins::check(&listener.name, sasl)) {
            findings.problems.push(error.to_string());
        }
    }
    if let Err(error) = settings.audit.check() {
        findings.problems.push(error.to_string());
    }
    if let Some(internal) = &settings.cluster.internal {
        findings.check_internal(internal, settings.node);
    }
    findings
}

/// Tests the servers and the settings of the directory, which must be configured. Returns the warnings.
///
/// # Errors
/// The directory cannot be used.
pub async fn check_directory(settings: &Settings) -> Result<Vec<String>, aquifer_ldap::LdapError> {
    let directory = aquifer_ldap::Directory::new(&settings.ldap, aquifer_runtime::Clock::system())?;
    let mut warnings = directory.check().await?;
    for principal in settings.access.iter().flat_map(|access| &access.super_users) {
        warnings.extend(
            directory
                .check_principal(principal, false, true)
                .await?
                .map(|warning| format!("super.users: {warning}")),
        );
    }
    Ok(warnings)
}

/// Reads the JWKS of a listener, and returns its location or the failure. `None` if the listener does not offer OAUTHBEARER.
pub async fn check_identity_provider(listener: &Listener) -> Option<Result<String, String>> {
    let (options, trust) = listener.sasl.as_ref()?.oauth.as_ref()?;
    Some(aquifer_oauth::OAuthBearer::check(options, trust).await)
}

impl Findings {
    fn add_concern(&mut self, listener: &str, concern: Option<ValidityProblem>) {
        let Some(concern) = concern else { return };
        let list = if concern.is_refused() { &mut self.problems } else { &mut self.notices };
        list.push(format!("listener '{listener}': {concern}"));
    }

    /// A node's configuration may be checked on another host, or before its certificates are installed.
    fn check_internal(&mut self, internal: &InternalPort, node: NodeId) {
        let Security::Tls(files) = &internal.security else { return };
        let error = match NodeTls::load(files, node) {
            Ok(tls) => {
                if let Some(rejected) = tls.own_rejection() {
                    let is_revoked = rejected.reason == aquifer_tls::Reason::Revoked;
                    let list = if is_revoked { &mut self.problems } else { &mut self.notices };
                    list.push(format!(
                        "listener '{}': according to this node's own truststore, {rejected}",
                        internal.name
                    ));
                }
                let now = aquifer_runtime::Clock::system().wall_ms() / 1000;
                let of_lists =
                    tls.truststore().revocations().map(|lists| lists.notices(now)).unwrap_or_default();
                self.notices
                    .extend(of_lists.iter().map(|notice| format!("listener '{}': {notice}", internal.name)));
                return self.add_concern(&internal.name, internal_certificate::concern(&tls));
            }
            Err(error) => error,
        };
        let message = format!("listener '{}': {error}", internal.name);
        match error {
            SetupError::File { source, .. } if source.kind() == ErrorKind::NotFound => {
                self.missing.push(message);
            }
            _ => self.problems.push(message),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use aquifer_peer::{TlsFiles, node_uri};
    use aquifer_runtime::Clock;
    use rcgen::{CertificateParams, KeyPair, SanType};

    use super::*;

    /// The findings for an internal certificate that expires in `days` days.
    fn ending_in(days: i64) -> Findings {
        let mut params = CertificateParams::default();
        params.subject_alt_names.push(SanType::URI(node_uri(NodeId(1)).try_into().expect("ASCII")));
        let end = Clock::system().wall_ms() / 1000 + days * 24 * 3600;
        params.not_after = (UNIX_EPOCH + Duration::from_secs(end.unsigned_abs())).into();
        let key = KeyPair::generate().expect("a key");
        let file = tempfile::NamedTempFile::new().expect("a file");
        let pem = key.serialize_pem() + &params.self_signed(&key).expect("a certificate").pem();
        std::fs::write(&file, pem).expect("written");
        let path = file.path().to_owned();
        let security =
            Security::Tls(TlsFiles { crl: None, certificate: path.clone(), key: path.clone(), ca: path });
        let port =
            InternalPort { name: "CONTROLLER".to_owned(), listen: String::new(), advertised: None, security };
        let mut findings = Findings::default();
        findings.check_internal(&port, NodeId(1));
        findings
    }

    #[test]
    fn the_expiry_of_the_internal_certificate_is_reported() {
        let (valid, soon, expired) = (ending_in(400), ending_in(5), ending_in(-2));
        assert!(valid.problems.is_empty() && valid.notices.is_empty(), "{valid:?}");
        assert!(soon.problems.is_empty() && soon.notices[0].contains("expires in"), "{soon:?}");
        assert!(expired.problems[0].contains("expired 2 days ago"), "{expired:?}");
    }
}
