//! X.509 version 1 certificates, which `openssl x509 -req` issues when it is given no extensions.
//!
//! `webpki` parses only version 3. A version 1 certificate differs from a version 3 certificate without extensions in one field, so
//! `webpki` validates a copy that has this field. The issuer signed the original, so the signature is checked on the original bytes.

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm,
};
use x509_parser::der_parser::asn1_rs::Any;
use x509_parser::prelude::FromDer as _;

use crate::algorithms::Algorithm;
use crate::names::der_value;

const SEQUENCE: u8 = 0x30;
const INTEGER: u8 = 0x02;
/// `[0] { INTEGER 2 }`
const VERSION_3: &[u8] = &[0xA0, 3, INTEGER, 1, 2];
/// Serial number, signature algorithm, issuer, validity, subject and public key.
const VERSION_1_FIELDS: usize = 6;

/// A version 1 certificate, relabelled as version 3.
#[derive(Debug)]
pub(crate) struct Relabelled<'a> {
    pub(crate) certificate: CertificateDer<'static>,
    /// The signed part of `certificate`.
    body: Vec<u8>,
    /// What the issuer signed.
    original_body: &'a [u8],
}

impl<'a> Relabelled<'a> {
    /// `None` for anything but a version 1 certificate.
    pub(crate) fn of(original: &'a [u8]) -> Option<Self> {
        let (content, []) = sequence(original)? else { return None };
        let (fields, signature) = sequence(content)?;
        // The version field is absent, so the serial number comes first. Nothing may follow the public key.
        let skip = |rest, _| Any::from_der(rest).ok().map(|(rest, _)| rest);
        if fields.first() != Some(&INTEGER) || !(0..VERSION_1_FIELDS).try_fold(fields, skip)?.is_empty() {
            return None;
        }
        let body = der_value(SEQUENCE, &[VERSION_3, fields].concat());
        let certificate = der_value(SEQUENCE, &[body.as_slice(), signature].concat()).into();
        Some(Self { certificate, body, original_body: &content[..content.len() - signature.len()] })
    }

    /// `algorithm`, checking this certificate's signature on its original bytes.
    pub(crate) fn with_original(&self, algorithm: Algorithm) -> OnOriginal<'_> {
        OnOriginal { relabelled: self, algorithm }
    }
}

/// The content of the sequence at the start of `bytes`, and what follows the sequence.
fn sequence(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (rest, value) = Any::from_der(bytes).ok()?;
    (bytes.first() == Some(&SEQUENCE)).then_some((value.data, rest))
}

#[derive(Debug)]
pub(crate) struct OnOriginal<'a> {
    relabelled: &'a Relabelled<'a>,
    algorithm: Algorithm,
}

impl SignatureVerificationAlgorithm for OnOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let Relabelled { body, original_body, .. } = self.relabelled;
        let signed = if message == body.as_slice() { original_body } else { message };
        self.algorithm.verify_signature(key, signed, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.algorithm.signature_alg_id()
    }
}
