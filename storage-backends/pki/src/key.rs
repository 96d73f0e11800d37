//! The key and the certificates that a port presents.

use std::sync::Arc;

use p521::ecdsa::signature::Signer as _;
use p521::pkcs8::DecodePrivateKey as _;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey, public_key_to_spki};
use rustls::{SignatureAlgorithm, SignatureScheme};
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// Why a key cannot be used with its certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeyError {
    /// The algorithm or size of the key.
    #[error(
        "the private key is damaged or of an unsupported type: use RSA with 2048 to 4096 bits, ECDSA on P-256, P-384 or P-521, \
         or Ed25519"
    )]
    Unsupported,
    /// The first certificate cannot be parsed.
    #[error("the first certificate is not valid X.509: export it again")]
    Malformed,
    /// Key and certificate are not a pair.
    #[error(
        "the private key does not match the first certificate: put the node's own certificate first, and \
         use the key that it was issued for"
    )]
    Mismatch,
}

/// Pairs a key with its certificate chain, leaf first, for a client or a server.
///
/// # Errors
/// The key cannot sign, or is not that of the first certificate.
pub fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'_>,
) -> Result<Arc<SingleCertAndKey>, KeyError> {
    let key = any_supported_type(key).ok().or_else(|| P521Key::parse(key)).ok_or(KeyError::Unsupported)?;
    // The check that rustls offers cannot parse version 1 certificates.
    let first = chain.first().ok_or(KeyError::Malformed)?;
    let (_, own) = X509Certificate::from_der(first).map_err(|_| KeyError::Malformed)?;
    if key.public_key().is_some_and(|public| public.as_ref() != own.public_key().raw) {
        return Err(KeyError::Mismatch);
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    fn parse(key: &PrivateKeyDer<'_>) -> Option<Arc<dyn SigningKey>> {
        let secret = match key {
            PrivateKeyDer::Pkcs8(key) => p521::SecretKey::from_pkcs8_der(key.secret_pkcs8_der()).ok()?,
            PrivateKeyDer::Sec1(key) => p521::SecretKey::from_sec1_der(key.secret_sec1_der()).ok()?,
            _ => return None,
        };
        Some(Arc::new(Self(secret.into())))
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme()).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rustls::Error> {
        let signature: p521::ecdsa::Signature =
            self.0.try_sign(message).map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP521_SHA512
    }
}
