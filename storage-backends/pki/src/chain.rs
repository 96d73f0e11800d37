//! Judges the certificates that a server presents. The server does not know the truststores of its clients, so the evidence is
//! the chain that they accept today, the server's own truststore, and the CAs of the operating system.

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::common_name;
use crate::names::{ComparableName, rfc2253};
use crate::signer::{Signed, authority_key_id, key};
use crate::truststore::Truststore;
use crate::verifier::parsable;

/// A reason for clients to reject a server's certificates. Its text includes the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChainFlaw {
    /// The certificate with this subject has expired.
    #[error("the certificate of '{0}' has expired; renew it")]
    Expired(String),
    /// The certificate with this subject is not valid yet.
    #[error("the certificate of '{0}' is not valid yet; wait until it is, or correct this host's clock")]
    NotYetValid(String),
    /// A usage extension lacks this usage.
    #[error("the certificate's key usage does not include {0}; reissue it with that usage")]
    Usage(&'static str),
    /// An issuer precedes a certificate that it has signed.
    #[error("the chain is in the wrong order; list each certificate directly before its issuer")]
    Order,
    /// Clients connect to this host, and the certificate is not for it.
    #[error(
        "the certificate is not valid for the advertised host '{0}'; reissue it with that subject alternative name"
    )]
    Host(String),
    /// The chain does not lead to the CA of the previous chain.
    #[error(
        "the chain ends at the issuer '{new}', which is not the CA '{present}' of the certificate in use; add the missing \
         intermediate certificates after the node's certificate"
    )]
    OtherAuthority {
        /// The issuer at which the new chain ends.
        new: String,
        /// The issuer at which the previous chain ends.
        present: String,
    },
    /// The chain leads to a namesake of the CA of the previous chain.
    #[error(
        "the CA '{0}' has another key than the CA of the certificate in use; reissue the certificate with the previous CA, or add \
         the new CA to the truststore"
    )]
    OtherKey(String),
    /// The chain ends at this issuer, which is not known as a root CA.
    #[error(
        "the chain ends at the issuer '{0}', which is not a root CA of the truststore or of the operating system; unless clients \
         trust that issuer, add the missing intermediate certificates after the node's certificate"
    )]
    Unverified(String),
}

/// The parsed certificates of a keystore, at one point in time.
#[derive(Debug)]
pub struct Chain<'a> {
    own: &'a CertificateDer<'a>,
    /// The server's certificate comes first.
    certificates: Vec<X509Certificate<'a>>,
    /// The positions of the server's certificate, its issuer, and so on.
    path: Vec<usize>,
    /// In seconds since 1970.
    now: i64,
}

/// The trusted certificates that a server knows. Clients may trust others.
#[derive(Clone, Copy, Debug)]
pub struct KnownRoots<'a> {
    /// The configured truststore.
    pub truststore: Option<&'a Truststore>,
    /// The CAs of the operating system.
    pub system: &'a Truststore,
}

impl<'a> Chain<'a> {
    /// `None` if the first certificate is missing or unreadable. `now` is in seconds since 1970.
    pub fn new(chain: &'a [CertificateDer<'a>], now: i64) -> Option<Self> {
        let (own, others) = chain.split_first()?;
        let mut certificates = vec![parse(own)?];
        certificates.extend(others.iter().filter_map(|der| parse(der)));
        let mut path = vec![0];
        while let Some(next) = next_issuer(&certificates, &path, now) {
            path.push(next);
        }
        Some(Self { own, certificates, path, now })
    }

    /// Whether a Java client accepts the certificate for this host name or address.
    pub fn covers(&self, host: &str) -> bool {
        let Ok(name) = ServerName::try_from(host) else { return false };
        let own = parsable(self.own);
        let is_listed =
            ParsedCertificate::try_from(&own).and_then(|own| verify_server_name(&own, &name)).is_ok();
        is_listed || common_name::matches(self.own, &name)
    }

    /// The flaws that the files alone show, apart from the validity period of the server's own certificate.
    pub fn flaws(&self, hosts: &[String], roots: KnownRoots<'_>) -> Vec<ChainFlaw> {
        let lacking = hosts.iter().filter(|host| !self.covers(host)).cloned().map(ChainFlaw::Host);
        let others =
            [self.invalid_intermediate(), self.wrong_usage(), self.wrong_order(), self.unverified(roots)];
        lacking.chain(others.into_iter().flatten()).collect()
    }

    /// Why clients that accept `present` for `hosts` may reject this chain. The first row that applies decides.
    ///
    /// | Case | Result |
    /// |---|---|
    /// | The chains are equal. | None |
    /// | The new certificate is outside its validity period. | The flaw |
    /// | The present certificate is outside its validity period, so no verifying client can be lost. | None |
    /// | The new chain has a flaw that the present chain does not have. | The flaw |
    pub fn regression(
        &self,
        present: &Chain<'_>,
        hosts: &[String],
        roots: KnownRoots<'_>,
    ) -> Option<ChainFlaw> {
        if self.certificates.iter().map(signed_part).eq(present.certificates.iter().map(signed_part)) {
            return None;
        }
        if let Some(flaw) = self.invalid_certificate() {
            return Some(flaw);
        }
        if present.invalid_certificate().is_some() {
            return None;
        }
        if let Some(host) = hosts.iter().find(|host| present.covers(host) && !self.covers(host)) {
            return Some(ChainFlaw::Host(host.clone()));
        }
        for (before, after) in [
            (present.invalid_intermediate(), self.invalid_intermediate()),
            (present.wrong_usage(), self.wrong_usage()),
            (present.wrong_order(), self.wrong_order()),
        ] {
            if before.is_none() && after.is_some() {
                return after;
            }
        }
        self.other_authority(present, roots)
    }

    /// The flaw of a server's certificate that is outside its validity period.
    pub fn invalid_certificate(&self) -> Option<ChainFlaw> {
        invalidity(&self.certificates[0], self.now)
    }

    fn invalid_intermediate(&self) -> Option<ChainFlaw> {
        self.issued().skip(1).find_map(|certificate| invalidity(certificate, self.now))
    }

    fn wrong_usage(&self) -> Option<ChainFlaw> {
        let own = &self.certificates[0];
        let extended = own.extended_key_usage().ok().flatten();
        if extended.is_some_and(|usage| !usage.value.any && !usage.value.server_auth) {
            return Some(ChainFlaw::Usage("serverAuth"));
        }
        // In all supported cipher suites, the server signs the handshake.
        let cannot_sign =
            own.key_usage().ok().flatten().is_some_and(|usage| !usage.value.digital_signature());
        cannot_sign.then_some(ChainFlaw::Usage("digitalSignature"))
    }

    fn wrong_order(&self) -> Option<ChainFlaw> {
        (!self.path.is_sorted()).then_some(ChainFlaw::Order)
    }

    /// A missing intermediate and another CA look the same: the chain ends at another issuer.
    fn other_authority(&self, present: &Chain<'_>, roots: KnownRoots<'_>) -> Option<ChainFlaw> {
        // A self-signed certificate has no CA to lose. Its clients trust each certificate explicitly, or verify none.
        let present_top = present.issued().last()?;
        let trusted = entries(roots.truststore);
        let known: Vec<_> = self.certificates.iter().chain(&present.certificates).chain(&trusted).collect();
        let has_same_ca = self.issued().any(|certificate| have_same_issuer(certificate, present_top, &known));
        // A truststore can hold intermediates that clients lack, so only its roots count.
        let is_trusted = self.leads_to(trusted.iter().filter(|entry| is_self_issued(entry)));
        let system = entries(Some(roots.system));
        let stays_public = present.leads_to(&system) && self.leads_to(&system);
        if has_same_ca || is_trusted || stays_public {
            return None;
        }
        let (new, present) = (self.last_issuer(), present.last_issuer());
        Some(if new == present {
            ChainFlaw::OtherKey(new)
        } else {
            ChainFlaw::OtherAuthority { new, present }
        })
    }

    fn unverified(&self, roots: KnownRoots<'_>) -> Option<ChainFlaw> {
        let top = self.issued().last()?;
        let has_root = self.issued().count() < self.path.len();
        let has_unrelated_ca = self.certificates.iter().any(|certificate| {
            certificate.is_ca() && !self.on_path().any(|used| used.subject() == certificate.subject())
        });
        // Without a truststore, a lone certificate may well be signed by the site's root CA.
        let can_be_judged = roots.truststore.is_some() || (has_unrelated_ca && !has_root);
        let trusted = entries(roots.truststore);
        let is_highest = |entry: &&X509Certificate<'_>| {
            is_self_issued(entry) || !trusted.iter().any(|other| has_signed(other, entry))
        };
        let is_entry = trusted.iter().any(|entry| signed_part(entry) == signed_part(&self.certificates[0]));
        let is_verified = is_entry
            || self.leads_to(trusted.iter().filter(is_highest))
            || self.leads_to(&entries(Some(roots.system)));
        (can_be_judged && !is_verified).then(|| ChainFlaw::Unverified(rfc2253(top.issuer())))
    }

    fn leads_to<'r, 'c: 'r>(&self, roots: impl IntoIterator<Item = &'r X509Certificate<'c>>) -> bool {
        roots.into_iter().any(|root| self.on_path().any(|certificate| has_signed(root, certificate)))
    }

    fn last_issuer(&self) -> String {
        self.on_path().last().map(|top| rfc2253(top.issuer())).unwrap_or_default()
    }

    fn on_path(&self) -> impl Iterator<Item = &X509Certificate<'a>> {
        self.path.iter().map(|position| &self.certificates[*position])
    }

    /// The path without a self-signed certificate at its end, which clients must have anyway.
    fn issued(&self) -> impl Iterator<Item = &X509Certificate<'a>> {
        self.on_path().filter(|certificate| !has_signed(certificate, certificate))
    }
}

/// The position of the issuer of the last certificate of `path`. A file can have several certificates of one CA.
fn next_issuer(certificates: &[X509Certificate<'_>], path: &[usize], now: i64) -> Option<usize> {
    let last = *path.last()?;
    if has_signed(&certificates[last], &certificates[last]) {
        return None;
    }
    let unused = (0..certificates.len()).filter(|position| !path.contains(position));
    let issuers = unused.filter(|position| {
        let issuer = &certificates[*position];
        // A root of version 1 has no extension that marks it as a CA.
        let may_issue = issuer.is_ca() || is_self_issued(issuer);
        may_issue && has_signed(issuer, &certificates[last])
    });
    issuers.min_by_key(|position| (invalidity(&certificates[*position], now).is_some(), *position < last))
}

/// A renewed CA often keeps its name, so the keys are compared too, as far as they are known.
fn have_same_issuer(
    one: &X509Certificate<'_>,
    other: &X509Certificate<'_>,
    known: &[&X509Certificate<'_>],
) -> bool {
    if let Some(issuer) = known.iter().find(|issuer| has_signed(issuer, one) || has_signed(issuer, other)) {
        return has_signed(issuer, one) && has_signed(issuer, other);
    }
    let key_ids = authority_key_id(one.extensions()).zip(authority_key_id(other.extensions()));
    ComparableName::of(one.issuer()) == ComparableName::of(other.issuer())
        && key_ids.is_none_or(|(one, other)| one == other)
}

fn has_signed(issuer: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    ComparableName::of(issuer.subject()) == ComparableName::of(certificate.issuer())
        && Signed::of(certificate).is_by(key(issuer))
}

fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    certificate.subject() == certificate.issuer()
}

fn invalidity(certificate: &X509Certificate<'_>, now: i64) -> Option<ChainFlaw> {
    let validity = certificate.validity();
    if now > validity.not_after.timestamp() {
        Some(ChainFlaw::Expired(rfc2253(certificate.subject())))
    } else if now < validity.not_before.timestamp() {
        Some(ChainFlaw::NotYetValid(rfc2253(certificate.subject())))
    } else {
        None
    }
}

fn entries(store: Option<&Truststore>) -> Vec<X509Certificate<'_>> {
    store.into_iter().flat_map(Truststore::entries).filter_map(parse).collect()
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509Certificate::from_der(der).ok()?.1)
}

fn signed_part<'a>(certificate: &'a X509Certificate<'_>) -> &'a [u8] {
    certificate.tbs_certificate.as_ref()
}
