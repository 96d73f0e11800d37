//! The key and the certificates that a port presents.

use std::sync::Arc;

use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Why a key cannot be used with its certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The algorithm or size of the key.
    #[error(
        "the private key is damaged or of an unsupported type: use RSA with 2048 to 4096 bits, ECDSA on P-256 or P-384, \
         or Ed25519"
    )]
    Unsupported,
    /// The first certificate cannot be parsed.
    #[error("the first certificate is not valid X.509: export it again")]
    Malformed,
    /// Key and certificate are not a pair.
    #[error(
        "the private key does not belong to the first certificate: put the node's own certificate first, and the key that it \
         was requested with"
    )]
    Mismatch,
}

/// Pairs a key with its certificates, the own one first, for a client or a server.
///
/// # Errors
/// The key cannot sign, or is not that of the first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<Arc<SingleCertAndKey>, KeyError> {
    let key = any_supported_type(key).map_err(|_| KeyError::Unsupported)?;
    // The check that rustls offers cannot parse version 1 certificates.
    let first = chain.first().ok_or(KeyError::Malformed)?;
    let (_, own) = X509Certificate::from_der(first).map_err(|_| KeyError::Malformed)?;
    if key.public_key().is_some_and(|public| public.as_ref() != own.public_key().raw) {
        return Err(KeyError::Mismatch);
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}
