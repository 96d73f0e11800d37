//! Encryption zones. The client encrypts and decrypts each file with a key that Hadoop's KMS decrypts for it.

use std::collections::BTreeMap;

use crate::error::{AttemptError, ErrorKind};

/// The Hadoop setting that names the KMS. `hdfs-native` does not query the NameNode for it.
pub(super) const KEY_PROVIDER: &str = "hadoop.security.key.provider.path";

/// Prepares the client's settings and this process for the KMS. Returns whether a KMS is configured.
pub(super) fn prepare(config: &mut BTreeMap<String, String>) -> bool {
    if !config.get(KEY_PROVIDER).is_some_and(|provider| provider.trim().starts_with("kms://")) {
        // The client rejects other providers, such as a key store file, even if no file is in an encryption zone.
        config.remove(KEY_PROVIDER);
        return false;
    }
    // The KMS client panics without a process-wide TLS provider, even for plain HTTP. An error means that one is installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    true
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
        _ if message.starts_with("KMS HTTP error") => {
            (ErrorKind::Unavailable, "the Hadoop KMS cannot be reached; check its address and certificate")
        }
        _ if message.starts_with("KMS rejected SPNEGO") => {
            (ErrorKind::Denied, "the Hadoop KMS rejected the Kerberos login")
        }
        Some(401 | 403_u16) => {
            (ErrorKind::Denied, "grant this user DECRYPT_EEK on the zone's key in the Hadoop KMS")
        }
        Some(400 | 404) => (ErrorKind::Invalid, "check that this Hadoop KMS has the zone's key"),
        Some(_) => (ErrorKind::Unavailable, "the Hadoop KMS failed; check its log"),
        None => return None,
    };
    // The query of a URL can contain a delegation token.
    let message = message.split('?').next().unwrap_or_default();
    Some(AttemptError::none(kind, format!("{remedy}: {message}")))
}
