//! Encryption zones. The client encrypts and decrypts each file with a key that Hadoop's KMS decrypts for it.

use hdfs_native::HdfsError;

use super::site::Properties;
use crate::error::{AttemptError, ErrorKind};

/// The Hadoop setting that names the KMS.
pub(super) const KEY_PROVIDER: &str = "hadoop.security.key.provider.path";
/// The Java exception for a delegation token that is expired or unknown.
const INVALID_TOKEN: &str = "InvalidToken";

/// Removes the KMS from the client's settings, and returns a provider for each of its hosts.
pub(super) fn take_providers(config: &mut Properties) -> Vec<String> {
    // The KMS client panics without a process-wide TLS provider, even for plain HTTP. An error means that one is installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    // The client rejects other providers, such as a key store file, even if no file is in an encryption zone.
    let provider = config.remove(KEY_PROVIDER).filter(|provider| provider.trim().starts_with("kms://"));
    provider.map(|provider| split_hosts(&provider).unwrap_or_else(|| vec![provider])).unwrap_or_default()
}

/// Splits `kms://https@one;two:9600/kms`. Returns `None` unless there are several hosts.
fn split_hosts(provider: &str) -> Option<Vec<String>> {
    let (scheme, rest) = provider.split_once('@')?;
    let authority = rest.split('/').next()?;
    let hosts = authority
        .rsplit_once(':')
        .filter(|(_, port)| !port.contains(';'))
        .map_or(authority, |(hosts, _)| hosts);
    let suffix = &rest[hosts.len()..];
    let hosts = hosts.split(';').map(str::trim).filter(|host| !host.is_empty());
    let providers: Vec<_> = hosts.map(|host| format!("{scheme}@{host}{suffix}")).collect();
    (providers.len() > 1).then_some(providers)
}

/// The host of a provider that has only one.
pub(super) fn host(provider: &str) -> Option<&str> {
    provider.split_once('@')?.1.split([':', '/']).next()
}

/// Whether the KMS has rejected the client's delegation token, because the token has expired or the KMS has restarted. Hadoop
/// responds with 403, but `hdfs-native` requests a new token only after a 401.
pub(super) fn is_token_rejected(error: &HdfsError) -> bool {
    matches!(error, HdfsError::OperationFailed(message) if message.contains(INVALID_TOKEN))
}

/// Whether another host of the KMS may succeed.
pub(super) fn is_host_failure(error: &HdfsError) -> bool {
    let HdfsError::OperationFailed(message) = error else { return false };
    !is_token_rejected(error) && failure(message).is_some_and(|failure| failure.kind.is_transient())
}

/// Translates an error of the KMS client, which only its text identifies. The remedy comes first, because a long message is shortened.
pub(super) fn failure(message: &str) -> Option<AttemptError> {
    if message.contains("no KMS provider is configured") {
        let remedy = format!(
            "the file is in an encryption zone, but no KMS is configured; set store.hdfs.key.provider, or {KEY_PROVIDER} in core-site.xml"
        );
        return Some(AttemptError::none(ErrorKind::Invalid, remedy));
    }
    let status = message.strip_prefix("KMS request failed (").and_then(|rest| rest.get(..3)?.parse().ok());
    let (kind, remedy) = match status {
        // The client hides the cause of a failed request, and accepts no TLS configuration.
        _ if message.starts_with("KMS HTTP error") && message.contains("url (https://") => (
            ErrorKind::Unavailable,
            "the Hadoop KMS cannot be reached; check its address, and that its certificate is trusted by this host or $SSL_CERT_FILE and does not have CA:TRUE",
        ),
        _ if message.starts_with("KMS HTTP error") => {
            (ErrorKind::Unavailable, "the Hadoop KMS cannot be reached; check its address")
        }
        _ if message.starts_with("KMS rejected SPNEGO") => {
            (ErrorKind::Denied, "the Hadoop KMS rejected the Kerberos login")
        }
        Some(_) if message.contains(INVALID_TOKEN) => (
            ErrorKind::Unavailable,
            "the Hadoop KMS rejected a new delegation token; check that its hosts share their tokens",
        ),
        Some(401 | 403_u16) => {
            (ErrorKind::Denied, "grant this user DECRYPT_EEK on the zone's key in the Hadoop KMS")
        }
        Some(400 | 404) => (ErrorKind::Invalid, "check that this Hadoop KMS has the zone's key"),
        Some(_) => (ErrorKind::Unavailable, "the Hadoop KMS failed; check its log"),
        None => return None,
    };
    // The query of a URL can contain a delegation token.
    let message = message.split('?').next().unwrap_or_default();
    let proxy = proxy_note(message, |name| std::env::var_os(name).is_some_and(|value| !value.is_empty()));
    Some(AttemptError::none(kind, format!("{}{remedy}: {message}", proxy.unwrap_or_default())))
}

/// Names the proxy variable that applies to a failed request. Its value can contain a password.
fn proxy_note(message: &str, is_set: impl Fn(&str) -> bool) -> Option<String> {
    let names: &[&str] = match message {
        _ if message.contains("url (https://") => &["HTTPS_PROXY", "https_proxy"],
        _ if message.contains("url (http://") => &["HTTP_PROXY", "http_proxy"],
        _ => &["HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy"],
    };
    let name = names.iter().chain(&["ALL_PROXY", "all_proxy"]).find(|name| is_set(name))?;
    Some(format!("${name} applies unless $NO_PROXY lists the KMS; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_https_request_names_the_requirements_for_the_certificate() {
        let failure = failure("KMS HTTP error: error sending request for url (https://kms:9600/kms)");
        assert!(failure.is_some_and(|failure| failure.detail.contains("CA:TRUE")));
    }

    #[test]
    fn the_proxy_variable_of_a_failed_request_is_named() {
        let message = "KMS HTTP error: error sending request for url (https://kms:9600/kms";
        assert!(
            proxy_note(message, |name| name == "https_proxy")
                .is_some_and(|note| note.contains("$https_proxy"))
        );
        assert_eq!(proxy_note(message, |name| name == "http_proxy"), None);
    }
}
