//! Certificate revocation lists (RFC 5280).
//!
//! `webpki` checks a list only while it builds a path. That would miss the certificates that are truststore entries themselves, and the
//! version 1 lists that `openssl ca` writes by default. A certificate is therefore looked up by its issuer's name and its serial number.

use std::collections::{HashMap, HashSet};
use std::path::Path;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate, X509Name};

use crate::algorithms::{ALGORITHMS, RSA_SHA1};
use crate::names::rfc2253;

/// The tag with which a file in DER begins.
const SEQUENCE: u8 = 0x30;
/// A tag that occurs in every list in DER, and in no text.
const OBJECT_IDENTIFIER: u8 = 0x06;

/// The lists of one file.
#[derive(Debug, Default)]
pub struct Revocations {
    /// By the [comparable] name of the issuer.
    issuers: HashMap<String, Issuer>,
    /// The issuers whose lists have unchecked signatures.
    unverified: Vec<String>,
}

#[derive(Debug, Default)]
struct Issuer {
    serials: HashSet<Vec<u8>>,
    /// When its newest list for clients and nodes expires, in seconds since 1970.
    next_update: Option<i64>,
}

/// Why a file of revocation lists cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CrlError {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// It has something else than lists.
    #[error("it is not a certificate revocation list in PEM or DER format ({0})")]
    Malformed(String),
    /// A list in DER is not alone.
    #[error(
        "a file with several lists must have all of them in PEM; convert a list with `openssl crl -inform DER -in FILE`"
    )]
    Mixed,
    /// A list depends on other lists, or on an extension that is not understood.
    #[error("the list of '{issuer}' is {kind}, which is not supported; use the CA's complete list")]
    Unsupported {
        /// The list's issuer.
        issuer: String,
        /// What kind of list it is.
        kind: &'static str,
    },
    /// The truststore has the issuer, and its key has not signed the list.
    #[error("the list of '{0}' is not signed by the CA of that name in the truststore; download it again")]
    Signature(String),
}

impl Revocations {
    /// Reads a file with one list in DER, or with any number in PEM. A list whose issuer is among the `trusted` certificates must be signed
    /// by it. Blocks.
    ///
    /// # Errors
    /// The file, or one of its lists, is unusable.
    pub fn read(path: &Path, trusted: &[&[u8]]) -> Result<Self, CrlError> {
        let bytes = std::fs::read(path)?;
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&bytes).collect();
        let mut lists = lists.map_err(|error| CrlError::Malformed(error.to_string()))?;
        let begun = bytes
            .windows(b"-----BEGIN X509 CRL".len())
            .filter(|window| *window == b"-----BEGIN X509 CRL")
            .count();
        match bytes.first() {
            Some(&SEQUENCE) if begun == 0 => lists.push(bytes.as_slice().into()),
            _ if lists.is_empty() || lists.len() < begun => {
                return Err(CrlError::Malformed("found no complete list".to_owned()));
            }
            // A parser of PEM would skip a list in DER.
            _ if bytes.contains(&OBJECT_IDENTIFIER) => return Err(CrlError::Mixed),
            _ => {}
        }
        let trusted: Vec<_> =
            trusted.iter().filter_map(|der| Some(X509Certificate::from_der(der).ok()?.1)).collect();
        let mut revocations = Self::default();
        for der in &lists {
            match CertificateRevocationList::from_der(der) {
                Ok(([], list)) => revocations.add(&list, &trusted)?,
                Ok(_) => return Err(CrlError::Mixed),
                Err(error) => return Err(CrlError::Malformed(error.to_string())),
            }
        }
        Ok(revocations)
    }

    fn add(
        &mut self,
        list: &CertificateRevocationList<'_>,
        trusted: &[X509Certificate<'_>],
    ) -> Result<(), CrlError> {
        let name = rfc2253(list.issuer());
        if let Some(kind) = unsupported(list) {
            return Err(CrlError::Unsupported { issuer: name, kind });
        }
        let signers: Vec<_> =
            trusted.iter().filter(|certificate| may_have_signed(certificate, list)).collect();
        let is_signer = |signer: &&X509Certificate<'_>| {
            has_signed(signer, list.tbs_cert_list.as_ref(), &list.signature_value.data)
        };
        if signers.is_empty() {
            self.unverified.push(name);
        } else if !signers.iter().any(is_signer) {
            return Err(CrlError::Signature(name));
        }
        let issuer = self.issuers.entry(comparable(list.issuer())).or_default();
        issuer
            .serials
            .extend(list.iter_revoked_certificates().map(|entry| serial(entry.raw_serial()).to_vec()));
        let ends = list.next_update().map_or(i64::MAX, |time| time.timestamp());
        issuer.next_update = issuer.next_update.max((!is_partial(list)).then_some(ends));
        Ok(())
    }

    /// Whether a list names a certificate. An expired list still counts.
    pub fn has(&self, certificate: &[u8]) -> bool {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            let issuer = self.issuers.get(&comparable(certificate.issuer()));
            issuer.is_some_and(|issuer| issuer.serials.contains(serial(certificate.raw_serial())))
        })
    }

    /// Whether a certificate's issuer has a list that has not expired at a time in seconds since 1970.
    pub(crate) fn is_current_for(&self, certificate: &[u8], now: i64) -> bool {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            self.issuers
                .get(&comparable(certificate.issuer()))
                .is_some_and(|issuer| Some(now) <= issuer.next_update)
        })
    }

    /// When the first issuer's list expires, in seconds since 1970.
    pub fn next_update(&self) -> i64 {
        self.issuers.values().filter_map(|issuer| issuer.next_update).min().unwrap_or(i64::MAX)
    }

    /// What an operator should know about these lists at a time in seconds since 1970.
    pub fn notices(&self, now: i64) -> Vec<String> {
        let unverified = self.unverified.iter().map(|issuer| {
            format!("the revocation list of '{issuer}' applies, but its signature is not checked, because the truststore lacks that CA")
        });
        let expired = (self.next_update() < now)
            .then(|| "a list in ssl.crl.location has expired, so recent revocations may be missing; replace the file".to_owned());
        unverified.chain(expired).collect()
    }

    /// The serial numbers in all lists.
    pub fn serials(&self) -> impl Iterator<Item = &[u8]> {
        self.issuers.values().flat_map(|issuer| &issuer.serials).map(Vec::as_slice)
    }
}

/// The serial number of a certificate, if `issuer` has signed it. Both are in DER.
pub fn serial_from(issuer: &[u8], certificate: &[u8]) -> Option<Vec<u8>> {
    let ((_, issuer), (_, certificate)) =
        X509Certificate::from_der(issuer).ok().zip(X509Certificate::from_der(certificate).ok())?;
    has_signed(&issuer, certificate.tbs_certificate.as_ref(), &certificate.signature_value.data)
        .then(|| serial(certificate.raw_serial()).to_vec())
}

/// RFC 5280 compares names without regard to their string types and their case.
fn comparable(name: &X509Name<'_>) -> String {
    rfc2253(name).to_lowercase()
}

/// Whether a list omits the certificates of clients, or some reasons. Its absence of an entry then proves nothing.
fn is_partial(list: &CertificateRevocationList<'_>) -> bool {
    list.extensions().iter().any(|extension| match extension.parsed_extension() {
        ParsedExtension::IssuingDistributionPoint(point) => {
            point.only_contains_ca_certs
                || point.only_contains_attribute_certs
                || point.only_some_reasons.is_some()
        }
        _ => false,
    })
}

/// Some CAs pad their serial numbers.
fn serial(raw: &[u8]) -> &[u8] {
    &raw[raw.iter().take_while(|byte| **byte == 0).count().min(raw.len().saturating_sub(1))..]
}

fn unsupported(list: &CertificateRevocationList<'_>) -> Option<&'static str> {
    let of_entries = list.iter_revoked_certificates().flat_map(|entry| entry.extensions());
    list.extensions().iter().chain(of_entries).find_map(|extension| match extension.parsed_extension() {
        _ if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR => Some("a delta list"),
        ParsedExtension::IssuingDistributionPoint(point) => point.indirect_crl.then_some("an indirect list"),
        _ => (extension.critical || extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT)
            .then_some("a list with an unknown critical extension"),
    })
}

/// Whether the names match, and so do the key identifiers if both have one. A CA that replaces another may have the same name.
fn may_have_signed(certificate: &X509Certificate<'_>, list: &CertificateRevocationList<'_>) -> bool {
    let own = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    });
    let named = list.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
        _ => None,
    });
    comparable(certificate.subject()) == comparable(list.issuer())
        && own.zip(named).is_none_or(|(own, named)| own == named)
}

fn has_signed(signer: &X509Certificate<'_>, message: &[u8], signature: &[u8]) -> bool {
    let key = &signer.public_key().subject_public_key.data;
    ALGORITHMS
        .all
        .iter()
        .chain([&RSA_SHA1])
        .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}
