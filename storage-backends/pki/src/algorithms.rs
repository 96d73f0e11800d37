//! Signature algorithms.

use ring::signature::{RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, UnparsedPublicKey};
use rustls::SignatureScheme;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};
use webpki::ring as base;

pub(crate) type Algorithm = &'static dyn SignatureVerificationAlgorithm;

/// Only ever for a CA's signature on a client's chain, never for a handshake.
pub(crate) const RSA_SHA1: Algorithm = &RsaSha1;

pub(crate) const ALGORITHMS: WebPkiSupportedAlgorithms = WebPkiSupportedAlgorithms {
    all: &[
        base::ECDSA_P256_SHA256,
        base::ECDSA_P256_SHA384,
        base::ECDSA_P384_SHA256,
        base::ECDSA_P384_SHA384,
        base::ED25519,
        base::RSA_PSS_2048_8192_SHA256_LEGACY_KEY,
        base::RSA_PSS_2048_8192_SHA384_LEGACY_KEY,
        base::RSA_PSS_2048_8192_SHA512_LEGACY_KEY,
        base::RSA_PKCS1_2048_8192_SHA256,
        base::RSA_PKCS1_2048_8192_SHA384,
        base::RSA_PKCS1_2048_8192_SHA512,
        base::RSA_PKCS1_2048_8192_SHA256_ABSENT_PARAMS,
        base::RSA_PKCS1_2048_8192_SHA384_ABSENT_PARAMS,
        base::RSA_PKCS1_2048_8192_SHA512_ABSENT_PARAMS,
    ],
    // In order of preference. TLS 1.3 uses the first algorithm of a scheme; in TLS 1.2 a scheme does not fix the curve.
    mapping: &[
        (SignatureScheme::ECDSA_NISTP384_SHA384, &[base::ECDSA_P384_SHA384, base::ECDSA_P256_SHA384]),
        (SignatureScheme::ECDSA_NISTP256_SHA256, &[base::ECDSA_P256_SHA256, base::ECDSA_P384_SHA256]),
        (SignatureScheme::ED25519, &[base::ED25519]),
        (SignatureScheme::RSA_PSS_SHA512, &[base::RSA_PSS_2048_8192_SHA512_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA384, &[base::RSA_PSS_2048_8192_SHA384_LEGACY_KEY]),
        (SignatureScheme::RSA_PSS_SHA256, &[base::RSA_PSS_2048_8192_SHA256_LEGACY_KEY]),
        (SignatureScheme::RSA_PKCS1_SHA512, &[base::RSA_PKCS1_2048_8192_SHA512]),
        (SignatureScheme::RSA_PKCS1_SHA384, &[base::RSA_PKCS1_2048_8192_SHA384]),
        (SignatureScheme::RSA_PKCS1_SHA256, &[base::RSA_PKCS1_2048_8192_SHA256]),
    ],
};

/// The cryptography of every TLS port.
pub fn provider() -> CryptoProvider {
    CryptoProvider {
        signature_verification_algorithms: ALGORITHMS,
        ..rustls::crypto::ring::default_provider()
    }
}

#[derive(Debug)]
struct RsaSha1;

impl SignatureVerificationAlgorithm for RsaSha1 {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA1_FOR_LEGACY_USE_ONLY, key);
        key.verify(message, signature).map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        alg_id::RSA_ENCRYPTION
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        // sha1WithRSAEncryption (1.2.840.113549.1.1.5) with NULL parameters.
        AlgorithmIdentifier::from_slice(b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x01\x05\x05\x00")
    }
}
