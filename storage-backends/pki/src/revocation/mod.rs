//! Certificate revocation lists (RFC 5280).
//!
//! `webpki` checks a list only while it builds a path. That would miss the certificates that are truststore entries themselves, and the
//! version 1 lists that `openssl ca` writes by default. A certificate is therefore looked up by its issuer's name and its serial number.
//!
//! An entry revokes a certificate whichever list of that name has it, because some renewed CAs list the certificates of all their keys
//! together. The absence of an entry is proof only in a current list of the right [`Signer`] and [`Scope`].

use std::collections::{BTreeMap, HashSet};
use std::path::Path;

use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use x509_parser::extensions::ParsedExtension;
use x509_parser::oid_registry::{OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use crate::names::{ComparableName, rfc2253};
use crate::scope::{ALL_REASONS, Scope};
use crate::signer::{Signed, Signer, TrustedBy, key};

/// The tag with which a file in DER begins.
const SEQUENCE: u8 = 0x30;
/// A tag that occurs in every list in DER, and in no text.
const OBJECT_IDENTIFIER: u8 = 0x06;
/// How many seconds a CA's clock may be ahead, so that a new list does not lock clients out.
const MAX_CLOCK_SKEW_S: i64 = 300;

/// The lists of one file.
#[derive(Debug, Default)]
pub struct Revocations {
    issuers: BTreeMap<ComparableName, Issuer>,
}

#[derive(Debug, Default)]
struct Issuer {
    serials: HashSet<Vec<u8>>,
    lists: Vec<List>,
}

/// A list without its entries. Times are in seconds since 1970.
#[derive(Debug)]
struct List {
    /// Identifies the list in messages.
    label: String,
    signer: Signer,
    scope: Scope,
    this_update: i64,
    next_update: i64,
}

impl List {
    /// `None` if the list is dated after `now`.
    fn valid_until(&self, now: i64) -> Option<i64> {
        (self.this_update - MAX_CLOCK_SKEW_S <= now).then_some(self.next_update)
    }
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
        // Windows tools write byte order marks and UTF-16, and a concatenation has them anywhere.
        let text: Vec<u8> = bytes.iter().copied().filter(|byte| (1..0x80).contains(byte)).collect();
        let lists: Result<Vec<_>, _> = CertificateRevocationListDer::pem_slice_iter(&text).collect();
        let mut lists = lists.map_err(|error| CrlError::Malformed(error.to_string()))?;
        let begun = text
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
                Ok((rest, list)) if rest.trim_ascii().is_empty() => revocations.add(&list, &trusted)?,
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
        let scope = Scope::of(list);
        let part = scope.uri().map(|uri| format!(" for {uri}")).unwrap_or_default();
        let issuer = self.issuers.entry(ComparableName::of(list.issuer())).or_default();
        issuer.lists.push(List {
            label: format!("the revocation list of '{name}'{part} (dated {})", list.last_update()),
            signer: Signer::of(list, trusted).ok_or(CrlError::Signature(name))?,
            scope,
            this_update: list.last_update().timestamp(),
            next_update: list.next_update().map_or(i64::MAX, |time| time.timestamp()),
        });
        issuer
            .serials
            .extend(list.iter_revoked_certificates().map(|entry| serial(entry.raw_serial()).to_vec()));
        Ok(())
    }

    /// Whether a list names a certificate. An expired list still counts.
    pub fn has(&self, certificate: &[u8]) -> bool {
        X509Certificate::from_der(certificate).is_ok_and(|(_, certificate)| {
            let issuer = self.issuers.get(&ComparableName::of(certificate.issuer()));
            issuer.is_some_and(|issuer| issuer.serials.contains(serial(certificate.raw_serial())))
        })
    }

    /// Whether a certificate is covered for all reasons by lists that were issued by `now`, and had not expired at `since`.
    pub(crate) fn covers(&self, certificate: &[u8], by: &TrustedBy, since: i64, now: i64) -> bool {
        let Ok((_, certificate)) = X509Certificate::from_der(certificate) else { return false };
        let Some(issuer) = self.issuers.get(&ComparableName::of(certificate.issuer())) else { return false };
        let mut missing = ALL_REASONS;
        for list in issuer.lists.iter().filter(|list| list.valid_until(now) >= Some(since)) {
            let reasons = list.scope.reasons_for(&certificate) & missing;
            if reasons != 0 && list.signer.is_responsible_for(&certificate, by) {
                missing &= !reasons;
            }
        }
        missing == 0
    }

    /// For each issuer, key and scope, the list that stays valid longest.
    fn latest(&self, now: i64) -> impl Iterator<Item = &List> {
        self.issuers.values().flat_map(move |issuer| {
            let mut latest = BTreeMap::new();
            for list in &issuer.lists {
                let best = latest.entry((list.signer.id(), &list.scope)).or_insert(list);
                *best = std::cmp::max_by_key(*best, list, |list| list.valid_until(now));
            }
            latest.into_values()
        })
    }

    /// When the first key or scope loses its last current list, or 0 if one has only future lists. Times are in seconds since 1970.
    pub fn next_update(&self, now: i64) -> i64 {
        self.latest(now).map(|list| list.valid_until(now).unwrap_or(0)).min().unwrap_or(i64::MAX)
    }

    /// A message for each key and scope without a current list, at a time in seconds since 1970.
    pub fn problems(&self, now: i64) -> impl Iterator<Item = String> {
        self.latest(now).filter_map(move |list| {
            let problem = match list.valid_until(now) {
                None => "is not valid yet; check the clocks of this host and of the CA",
                Some(end) if end < now => {
                    "has expired, so recent revocations may be missing, and ssl.crl.required rejects its clients; replace it in ssl.crl.location"
                }
                Some(_) => return None,
            };
            Some(format!("{} {problem}", list.label))
        })
    }

    /// What an operator should know about these lists at a time in seconds since 1970.
    pub fn notices(&self, now: i64) -> Vec<String> {
        let of_signers = self.latest(now).filter_map(|list| {
            let limit = match list.signer {
                Signer::Unknown { .. } => {
                    "its signature is not checked, because the truststore lacks that CA"
                }
                Signer::Trusted { may_sign_lists: false, .. } => {
                    "cannot satisfy ssl.crl.required; reissue the CA's certificate with the key usage cRLSign"
                }
                Signer::Trusted { .. } => return None,
            };
            Some(format!("{} applies, but {limit}", list.label))
        });
        of_signers.chain(self.problems(now)).collect()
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
    Signed::of(&certificate).is_by(key(&issuer)).then(|| serial(certificate.raw_serial()).to_vec())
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

#[cfg(test)]
mod tests;
