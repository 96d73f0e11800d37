//! Whether a revocation list and a certificate are signed with the same key (RFC 5280, 6.3.3, steps f and g). A renewed CA often keeps
//! its name, so the name does not show that.

use std::collections::HashMap;

use parking_lot::Mutex;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::oid_registry::OID_PKCS1_RSASSAPSS;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use crate::algorithms::{ALGORITHMS, RSA_SHA1};
use crate::names::ComparableName;
use crate::pss;

/// For how many keys the result of verifying one list is cached.
const MAX_VERDICTS: usize = 16;

/// Why a certificate is trusted.
pub(crate) enum TrustedBy {
    /// It is in the truststore.
    Entry,
    /// A CA in the truststore has signed it.
    Anchor,
    /// This certificate of its validated chain has signed it.
    Intermediate(Vec<u8>),
}

/// The signer of a list.
#[derive(Debug)]
pub(crate) enum Signer {
    /// It is in the truststore.
    Trusted { key: Vec<u8>, may_sign_lists: bool },
    /// It may be an intermediate CA that only peers present.
    Unknown {
        list: Signed,
        key_id: Option<Vec<u8>>,
        /// Whether the truststore has another CA of that name.
        has_namesake: bool,
        /// By key. A list can be too large to hash in every handshake.
        verdicts: Mutex<HashMap<Vec<u8>, bool>>,
    },
}

/// The signed part of a certificate or of a list, with its signature.
#[derive(Debug)]
pub(crate) struct Signed {
    message: Vec<u8>,
    signature: Vec<u8>,
    is_pss: bool,
}

impl Signer {
    /// `None` if the list's issuer is among the `trusted` certificates, and has not signed it.
    pub(crate) fn of(list: &CertificateRevocationList<'_>, trusted: &[X509Certificate<'_>]) -> Option<Self> {
        let (name, key_id) = (ComparableName::of(list.issuer()), authority_key_id(list.extensions()));
        let list = Signed {
            message: list.tbs_cert_list.as_ref().to_vec(),
            signature: list.signature_value.data.to_vec(),
            is_pss: list.signature_algorithm.algorithm == OID_PKCS1_RSASSAPSS,
        };
        let named: Vec<_> = trusted.iter().filter(|it| ComparableName::of(it.subject()) == name).collect();
        if let Some(signer) =
            named.iter().filter(|it| list.is_by(key(it))).max_by_key(|it| may_sign_lists(it))
        {
            return Some(Self::Trusted { key: key(signer).to_vec(), may_sign_lists: may_sign_lists(signer) });
        }
        let has_other_key =
            named.iter().all(|it| subject_key_id(it).zip(key_id).is_some_and(|(own, named)| own != named));
        has_other_key.then(|| Self::Unknown {
            list,
            key_id: key_id.map(<[u8]>::to_vec),
            has_namesake: !named.is_empty(),
            verdicts: Mutex::default(),
        })
    }

    /// Equal for two lists only if they are known to be of the same key.
    pub(crate) fn id(&self) -> &[u8] {
        match self {
            Self::Trusted { key, .. } => key,
            Self::Unknown { key_id, list, .. } => key_id.as_ref().unwrap_or(&list.signature),
        }
    }

    /// Whether the signer has issued a trusted certificate, and may sign lists.
    pub(crate) fn is_responsible_for(&self, certificate: &X509Certificate<'_>, by: &TrustedBy) -> bool {
        match (self, by) {
            (Self::Trusted { key, may_sign_lists }, _) => {
                *may_sign_lists && Signed::of(certificate).is_by(key)
            }
            (Self::Unknown { .. }, TrustedBy::Anchor) => false,
            // There is no key to verify the list with.
            (Self::Unknown { key_id, has_namesake, .. }, TrustedBy::Entry) => {
                let ids = key_id.as_deref().zip(authority_key_id(certificate.extensions()));
                ids.map_or(!has_namesake, |(own, named)| own == named)
            }
            (Self::Unknown { list, verdicts, .. }, TrustedBy::Intermediate(issuer)) => {
                let Ok((_, issuer)) = X509Certificate::from_der(issuer) else { return false };
                let mut verdicts = verdicts.lock();
                if verdicts.len() == MAX_VERDICTS {
                    verdicts.clear();
                }
                may_sign_lists(&issuer)
                    && *verdicts.entry(key(&issuer).to_vec()).or_insert_with_key(|key| list.is_by(key))
            }
        }
    }
}

impl Signed {
    pub(crate) fn of(certificate: &X509Certificate<'_>) -> Self {
        Self {
            message: certificate.tbs_certificate.as_ref().to_vec(),
            signature: certificate.signature_value.data.to_vec(),
            is_pss: certificate.signature_algorithm.algorithm == OID_PKCS1_RSASSAPSS,
        }
    }

    pub(crate) fn is_by(&self, key: &[u8]) -> bool {
        let Self { message, signature, is_pss } = self;
        let mut algorithms = ALGORITHMS.all.iter().chain([&RSA_SHA1]);
        algorithms.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
            || (*is_pss && pss::is_valid(key, message, signature))
    }
}

pub(crate) fn key<'a>(certificate: &'a X509Certificate<'_>) -> &'a [u8] {
    &certificate.public_key().subject_public_key.data
}

fn may_sign_lists(certificate: &X509Certificate<'_>) -> bool {
    certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.crl_sign()))
}

fn subject_key_id<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::SubjectKeyIdentifier(id) => Some(id.0),
        _ => None,
    })
}

pub(crate) fn authority_key_id<'a>(extensions: &[X509Extension<'a>]) -> Option<&'a [u8]> {
    extensions.iter().find_map(|extension| match extension.parsed_extension() {
        ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
        _ => None,
    })
}
