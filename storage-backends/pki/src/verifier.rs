//! A truststore as rustls uses it.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use crate::algorithms::{ALGORITHMS, Algorithm, RSA_SHA1};
use crate::common_name;
use crate::rejection::{Reason, RejectedCertificate};
use crate::truststore::{Role, Truststore};
use crate::version1::Relabelled;

/// Verifies the certificates of clients.
#[derive(Debug)]
pub struct ClientVerifier {
    truststore: Arc<Truststore>,
    subjects: Vec<DistinguishedName>,
    algorithms: Vec<Algorithm>,
    is_required: bool,
}

impl ClientVerifier {
    /// With `is_required`, a client without a certificate is rejected.
    pub fn new(truststore: Arc<Truststore>, is_required: bool) -> Self {
        Self { subjects: truststore.subjects(), truststore, algorithms: ALGORITHMS.all.to_vec(), is_required }
    }

    /// Also accepts chains that a CA signed with RSA and SHA-1, as Java does for a site's own CAs.
    pub fn allowing_sha1(mut self) -> Self {
        self.algorithms.push(RSA_SHA1);
        self
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified =
            self.truststore.verify((certificate, intermediates), Role::Client, &self.algorithms, now);
        verified.map_err(|reason| RejectedCertificate::new(certificate, reason))?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(verify_tls12_signature, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(verify_tls13_signature, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Verifies the certificates of servers.
#[derive(Debug)]
pub struct ServerVerifier {
    truststore: Arc<Truststore>,
    checks_name: bool,
    allows_common_name: bool,
}

impl ServerVerifier {
    /// With `checks_name`, the certificate must be for the host that was dialled.
    pub fn new(truststore: Arc<Truststore>, checks_name: bool) -> Self {
        Self { truststore, checks_name, allows_common_name: false }
    }

    /// Also accepts the host as the common name of a certificate without DNS names, as Java does, unless a CA has name
    /// constraints.
    pub fn allowing_common_name(mut self) -> Self {
        self.allows_common_name = !self.truststore.has_name_constraints();
        self
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let verified =
            self.truststore.verify((certificate, intermediates), Role::Server, ALGORITHMS.all, now);
        verified.map_err(|reason| RejectedCertificate::new(certificate, reason))?;
        let is_named_by_subject = || {
            self.allows_common_name
                && !intermediates.iter().any(common_name::is_constrained)
                && common_name::matches(certificate, name)
        };
        if self.checks_name && !is_named_by_subject() {
            verify_server_name(&ParsedCertificate::try_from(&parsable(certificate))?, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(verify_tls12_signature, message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_handshake(verify_tls13_signature, message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

type HandshakeCheck = fn(
    &[u8],
    &CertificateDer<'_>,
    &DigitallySignedStruct,
    &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error>;

/// Verifies that the peer has the private key of its certificate.
fn verify_handshake(
    check: HandshakeCheck,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    check(message, &parsable(certificate), signature, &ALGORITHMS).map_err(|error| match error {
        Error::InvalidCertificate(_) => {
            RejectedCertificate::new(certificate, Reason::HandshakeSignature).into()
        }
        other => other,
    })
}

/// The certificate in a form from which rustls can read its key and names.
pub(crate) fn parsable<'a>(certificate: &'a CertificateDer<'_>) -> CertificateDer<'a> {
    match Relabelled::of(certificate) {
        Some(relabelled) => relabelled.certificate,
        None => CertificateDer::from(certificate.as_ref()),
    }
}
