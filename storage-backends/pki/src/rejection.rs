//! Why a peer's certificate was rejected, for the operator.

use std::sync::Arc;
use std::{fmt, io};

use rustls::{CertificateError, OtherError};

use crate::names::subject;

/// Most characters of a name that a message shows. The peer chooses them.
const MAX_NAME_CHARS: usize = 256;

/// A certificate that ended a handshake. Its text names the subject, the reason and the remedy.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the certificate of '{}' is rejected: {reason}", printable(subject))]
pub struct RejectedCertificate {
    /// The subject in RFC 2253 form, as the peer claims it. Empty if the certificate cannot be parsed.
    pub subject: String,
    /// What is wrong.
    pub reason: Reason,
}

/// What is wrong with a certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Reason {
    /// No chain leads from this issuer to a trusted CA.
    #[error(
        "its issuer '{}' is not trusted; add that CA to ssl.truststore.location, or add the intermediate certificates to the \
         peer's keystore",
        printable(.0)
    )]
    UnknownIssuer(String),
    /// This issuer is a truststore entry, but not a CA.
    #[error(
        "its issuer '{}' is in the truststore but is not a CA; add the certificate itself to ssl.truststore.location, or reissue \
         the CA's certificate with basicConstraints=CA:TRUE and keyUsage=keyCertSign",
        printable(.0)
    )]
    IssuerIsNoCa(String),
    /// The certificate has expired.
    #[error(
        "the certificate or an intermediate certificate has expired; renew it in the peer's ssl.keystore.location"
    )]
    Expired,
    /// A revocation list names it, or one of its issuers.
    #[error("the certificate or one of its issuers is revoked (ssl.crl.location); issue a new certificate")]
    Revoked,
    /// Its revocation status is unknown.
    #[error(
        "no current revocation list covers it, which ssl.crl.required demands; add the list of its issuer's key and of its \
         distribution point to ssl.crl.location"
    )]
    NoCurrentList,
    /// The certificate is not valid yet.
    #[error(
        "the certificate or an intermediate certificate is not valid yet; check the clocks of both hosts"
    )]
    NotYetValid,
    /// Its extended key usage lacks this purpose.
    #[error("its extended key usage does not include {0}; reissue it with that usage")]
    Purpose(&'static str),
    /// A CA's certificate that is not itself in the truststore.
    #[error(
        "it is a CA certificate; reissue it with basicConstraints=CA:FALSE, or add it to ssl.truststore.location"
    )]
    IsCa,
    /// A signature in its chain is wrong, or uses an unsupported algorithm.
    #[error(
        "a signature in its chain is wrong or of an unsupported type; check that the truststore has the CA that signed it, and \
         that the CA signs with SHA-256 or better and RSA of at least 2048 bits, P-256, P-384, P-521 or Ed25519"
    )]
    Signature,
    /// The peer's handshake signature cannot be verified.
    #[error(
        "the peer's handshake signature does not verify; it needs the certificate's key, which must be RSA of at least 2048 bits, \
         P-256, P-384, P-521 or Ed25519"
    )]
    HandshakeSignature,
    /// No rule gives the subject a user name.
    #[error("no rule of ssl.principal.mapping.rules matches it; add a rule, or end the rules with DEFAULT")]
    NoRule,
    /// Anything else, in the words of the library.
    #[error("it or its chain is not valid ({0}); inspect it with `openssl verify` and reissue it")]
    Invalid(String),
}

impl RejectedCertificate {
    pub(crate) fn new(certificate: &[u8], reason: Reason) -> Self {
        Self { subject: subject(certificate).unwrap_or_default(), reason }
    }

    /// The rejection that a failed handshake reports, if it failed for one.
    pub fn of(error: &io::Error) -> Option<&Self> {
        let cause = error.get_ref()?;
        match cause.downcast_ref::<rustls::Error>() {
            Some(rustls::Error::InvalidCertificate(CertificateError::Other(other))) => other.0.downcast_ref(),
            _ => cause.downcast_ref(),
        }
    }

    /// Strips the TLS library's wrapping from a handshake error that is a rejection.
    pub fn unwrapped(error: io::Error) -> io::Error {
        match Self::of(&error) {
            Some(rejected) => io::Error::new(error.kind(), rejected.clone()),
            None => error,
        }
    }
}

/// rustls prints the errors of a verifier with `Debug`.
impl fmt::Debug for RejectedCertificate {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl From<RejectedCertificate> for rustls::Error {
    fn from(rejected: RejectedCertificate) -> Self {
        CertificateError::Other(OtherError(Arc::new(rejected))).into()
    }
}

fn printable(name: &str) -> String {
    let mut text = String::new();
    for letter in name.chars().take(MAX_NAME_CHARS) {
        if letter.is_control() {
            text.extend(letter.escape_default());
        } else {
            text.push(letter);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_forge_or_flood_a_log() {
        let subject = format!("CN=a\nERROR \x1b[2J{}", "x".repeat(9000));
        let text =
            RejectedCertificate { reason: Reason::UnknownIssuer(subject.clone()), subject }.to_string();
        assert!(text.len() < 1000 && !text.contains(char::is_control), "{text}");
    }
}
