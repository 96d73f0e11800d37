//! Which certificates are trusted.

use std::collections::BTreeSet;
use std::path::Path;

use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, TrustAnchor, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};

use crate::algorithms::{ALGORITHMS, Algorithm};
use crate::names::rfc2253;
use crate::rejection::{Reason, RejectedCertificate};
use crate::revocation::{CrlError, Revocations, serial_from};
use crate::signer::TrustedBy;
use crate::version1::Relabelled;

/// Trusted certificates. Each entry is trusted itself, byte for byte. Only entries that are CAs also vouch for what they sign.
#[derive(Debug, Default)]
pub struct Truststore {
    anchors: Vec<TrustAnchor<'static>>,
    entries: BTreeSet<Vec<u8>>,
    /// The encoded subjects of all entries.
    subjects: BTreeSet<Vec<u8>>,
    revocations: Option<Revocations>,
    /// Whether a certificate is rejected unless a current revocation list covers it.
    requires_list: bool,
}

/// A truststore entry that cannot be parsed.
#[derive(Debug, thiserror::Error)]
#[error("certificate {position} is not valid X.509 ({reason}): remove it, or import it again")]
pub struct UnusableEntry {
    position: usize,
    reason: String,
}

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub enum Role {
    /// It has opened the connection.
    Client,
    /// It has accepted the connection.
    Server,
}

impl Role {
    fn wrong_purpose(self) -> Reason {
        Reason::Purpose(match self {
            Self::Client => "clientAuth",
            Self::Server => "serverAuth",
        })
    }
}

impl Truststore {
    /// Trusts these certificates, each in DER.
    ///
    /// # Errors
    /// The first that cannot be parsed.
    pub fn new(certificates: &[impl AsRef<[u8]>]) -> Result<Self, UnusableEntry> {
        let mut store = Self::default();
        for (position, certificate) in (1..).zip(certificates) {
            store.add(certificate.as_ref()).map_err(|reason| UnusableEntry { position, reason })?;
        }
        Ok(store)
    }

    /// Trusts those of the certificates that can be parsed: for the operating system's bundle, which the operator did not choose.
    pub fn of_parsable(certificates: &[impl AsRef<[u8]>]) -> Self {
        let mut store = Self::default();
        for certificate in certificates {
            let _ = store.add(certificate.as_ref());
        }
        store
    }

    /// As [`of_parsable`](Self::of_parsable), for a file of CAs: an entry vouches for what it signs even if it is not marked as a CA.
    pub fn of_authorities(certificates: &[CertificateDer<'_>]) -> Self {
        let anchors =
            certificates.iter().filter_map(|der| Some(anchor_from_trusted_cert(der).ok()?.to_owned()));
        Self { anchors: anchors.collect(), ..Self::of_parsable(certificates) }
    }

    /// The same truststore with the revocation lists in a file. Revoked entries are no longer trusted, and neither are the entries
    /// that only they have signed. Blocks.
    ///
    /// # Errors
    /// The file is unusable.
    pub fn with_revocations(&self, path: &Path, requires_list: bool) -> Result<Self, CrlError> {
        let mut entries: Vec<&[u8]> = self.entries.iter().map(Vec::as_slice).collect();
        let revocations = Revocations::read(path, &entries)?;
        let mut revoked: Vec<_> = entries.extract_if(.., |entry| revocations.has(entry)).collect();
        while let Some(issuer) = revoked.pop() {
            // A CA can have a second certificate with the same key.
            let others = entries.clone();
            let has_signer = |entry: &[u8]| others.iter().any(|other| serial_from(other, entry).is_some());
            revoked.extend(
                entries.extract_if(.., |entry| serial_from(issuer, entry).is_some() && !has_signer(entry)),
            );
        }
        Ok(Self { revocations: Some(revocations), requires_list, ..Self::of_parsable(&entries) })
    }

    /// Its revocation lists, if it has any.
    pub fn revocations(&self) -> Option<&Revocations> {
        self.revocations.as_ref()
    }

    /// The number of certificates in its revocation lists.
    pub fn revoked(&self) -> Option<usize> {
        self.revocations.as_ref().map(|lists| lists.serials().count())
    }

    /// Whether nothing is trusted.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Checks a certificate that is presented both as a client's and as a server's, without a handshake.
    ///
    /// # Errors
    /// Why a handshake would fail.
    pub fn verify_for_both_roles(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), RejectedCertificate> {
        [Role::Client, Role::Server]
            .into_iter()
            .try_for_each(|role| self.verify((certificate, intermediates), role, ALGORITHMS.all, now))
            .map_err(|reason| RejectedCertificate::new(certificate, reason))
    }

    fn add(&mut self, der: &[u8]) -> Result<(), String> {
        let (_, certificate) = X509Certificate::from_der(der).map_err(|error| error.to_string())?;
        if is_authority(&certificate) {
            let der = CertificateDer::from(der);
            self.anchors.push(anchor_from_trusted_cert(&der).map_err(|error| error.to_string())?.to_owned());
        }
        self.subjects.insert(certificate.subject().as_raw().to_vec());
        self.entries.insert(der.to_vec());
        Ok(())
    }

    /// All trusted certificates, each in DER.
    pub(crate) fn entries(&self) -> impl Iterator<Item = &[u8]> {
        self.entries.iter().map(Vec::as_slice)
    }

    /// Whether one of the CAs has name constraints.
    pub(crate) fn has_name_constraints(&self) -> bool {
        self.anchors.iter().any(|anchor| anchor.name_constraints.is_some())
    }

    /// The names by which a client chooses its certificate.
    pub(crate) fn subjects(&self) -> Vec<DistinguishedName> {
        self.subjects.iter().cloned().map(DistinguishedName::from).collect()
    }

    /// Decides whether a peer's certificate is trusted. Host names are not checked here.
    pub(crate) fn verify(
        &self,
        chain: (&CertificateDer<'_>, &[CertificateDer<'_>]),
        role: Role,
        algorithms: &[Algorithm],
        now: UnixTime,
    ) -> Result<(), Reason> {
        self.verify_since(chain, role, algorithms, now, now)
    }

    /// The same for a connection that has been open `since` an earlier time. Later expiries are ignored, but later lists count.
    pub(crate) fn verify_since(
        &self,
        (certificate, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        role: Role,
        algorithms: &[Algorithm],
        since: UnixTime,
        now: UnixTime,
    ) -> Result<(), Reason> {
        let Some(revocations) = &self.revocations else {
            return self.verify_path((certificate, intermediates), role, algorithms, since).map(drop);
        };
        if revocations.has(certificate) {
            return Err(Reason::Revoked);
        }
        // Another path may remain without the revoked intermediates.
        let usable: Vec<_> = intermediates.iter().filter(|it| !revocations.has(it)).cloned().collect();
        let verified = self.verify_path((certificate, &usable), role, algorithms, since);
        let by = verified
            .map_err(|reason| if usable.len() < intermediates.len() { Reason::Revoked } else { reason })?;
        let [since, now] = [since, now].map(|time| time.as_secs().cast_signed());
        let is_known = !self.requires_list || revocations.covers(certificate, &by, since, now);
        if is_known { Ok(()) } else { Err(Reason::NoCurrentList) }
    }

    fn verify_path(
        &self,
        (certificate, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        role: Role,
        algorithms: &[Algorithm],
        now: UnixTime,
    ) -> Result<TrustedBy, Reason> {
        if self.entries.contains(certificate.as_ref()) {
            return verify_entry(certificate, role, now).map(|()| TrustedBy::Entry);
        }
        let validate = |certificate: &CertificateDer<'_>,
                        algorithms: &[&dyn SignatureVerificationAlgorithm]| {
            let usage = match role {
                Role::Client => KeyUsage::client_auth(),
                Role::Server => KeyUsage::server_auth(),
            };
            let parsed = EndEntityCert::try_from(certificate)?;
            let path =
                parsed.verify_for_usage(algorithms, &self.anchors, intermediates, now, usage, None, None)?;
            let issuer = path.intermediate_certificates().next();
            Ok(issuer.map_or(TrustedBy::Anchor, |issuer| TrustedBy::Intermediate(issuer.der().to_vec())))
        };
        let validated = match Relabelled::of(certificate) {
            None => validate(certificate, algorithms),
            Some(relabelled) => {
                let adapted: Vec<_> = algorithms.iter().map(|one| relabelled.with_original(*one)).collect();
                let adapted: Vec<_> =
                    adapted.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
                validate(&relabelled.certificate, &adapted)
            }
        };
        validated.map_err(|error| self.reason(&error, certificate, role))
    }

    fn reason(&self, error: &webpki::Error, certificate: &[u8], role: Role) -> Reason {
        use webpki::Error;
        match (error, X509Certificate::from_der(certificate)) {
            (Error::UnknownIssuer, Ok((_, parsed))) if self.subjects.contains(parsed.issuer().as_raw()) => {
                Reason::IssuerIsNoCa(rfc2253(parsed.issuer()))
            }
            (Error::UnknownIssuer, Ok((_, parsed))) => Reason::UnknownIssuer(rfc2253(parsed.issuer())),
            (Error::CertExpired { .. }, _) => Reason::Expired,
            (Error::CertNotValidYet { .. }, _) => Reason::NotYetValid,
            (Error::RequiredEkuNotFoundContext(_), _) => role.wrong_purpose(),
            (Error::CaUsedAsEndEntity, _) => Reason::IsCa,
            (
                Error::InvalidSignatureForPublicKey
                | Error::UnsupportedSignatureAlgorithmContext(_)
                | Error::UnsupportedSignatureAlgorithmForPublicKeyContext(_),
                _,
            ) => Reason::Signature,
            (other, _) => Reason::Invalid(other.to_string()),
        }
    }
}

fn is_authority(certificate: &X509Certificate<'_>) -> bool {
    // Version 1 cannot mark a CA. A self-issued one counts as a root, as in Java and OpenSSL.
    if certificate.version() == X509Version::V1 {
        return certificate.subject().as_raw() == certificate.issuer().as_raw();
    }
    let may_sign =
        certificate.key_usage().is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()));
    certificate.is_ca() && may_sign
}

/// Checks a certificate that is itself in the truststore. It needs no chain, but its own limits apply.
fn verify_entry(der: &[u8], role: Role, now: UnixTime) -> Result<(), Reason> {
    let (_, certificate) =
        X509Certificate::from_der(der).map_err(|error| Reason::Invalid(error.to_string()))?;
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(Reason::NotYetValid);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(Reason::Expired);
    }
    let usage = certificate.extended_key_usage().map_err(|error| Reason::Invalid(error.to_string()))?;
    let is_allowed = usage.is_none_or(|usage| match role {
        Role::Client => usage.value.any || usage.value.client_auth,
        Role::Server => usage.value.any || usage.value.server_auth,
    });
    if is_allowed { Ok(()) } else { Err(role.wrong_purpose()) }
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
        KeyIdMethod, KeyPair, RevokedCertParams, date_time_ymd,
    };

    use super::*;

    #[test]
    fn the_entries_below_a_revoked_entry_are_not_trusted() {
        let (mut chain, mut issuers) = (Vec::new(), Vec::<Issuer<'_, KeyPair>>::new());
        for level in 1..=4 {
            let (mut params, key) = (CertificateParams::default(), KeyPair::generate().expect("a key"));
            params.distinguished_name.push(DnType::CommonName, format!("level {level}"));
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            params.serial_number = Some(level.into());
            let signed =
                issuers.last().map_or_else(|| params.self_signed(&key), |by| params.signed_by(&key, by));
            chain.push(signed.expect("signed").der().to_vec());
            issuers.push(Issuer::new(params, key));
        }
        let today = date_time_ymd(2026, 1, 1);
        let second = RevokedCertParams {
            serial_number: 2.into(),
            revocation_time: today,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: today,
            next_update: date_time_ymd(2027, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![second],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, list.signed_by(&issuers[0]).expect("signed").der()).expect("written");

        let store = Truststore::new(&chain).expect("valid").with_revocations(file.path(), false);
        assert_eq!(Vec::from_iter(store.expect("usable").entries), chain[..1]);
    }
}
