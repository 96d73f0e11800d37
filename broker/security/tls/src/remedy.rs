use std::io;

use aquifer_pki::RejectedCertificate;
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Whether TLS has caused `error`, for example by rejecting a certificate. Unlike an outage, such a failure needs an operator.
pub fn is_tls_failure(error: &(dyn std::error::Error + 'static)) -> bool {
    // `source` skips the error that an I/O error wraps.
    let cause = match error.downcast_ref::<io::Error>() {
        Some(error) => error.get_ref().map(|wrapped| wrapped as _),
        None => error.source(),
    };
    error.is::<Error>() || error.is::<RejectedCertificate>() || cause.is_some_and(is_tls_failure)
}

/// Advice for a client whose connection failed with a TLS error; `None` for other errors, or if no remedy is known.
///
/// A [`RejectedCertificate`] states its own remedy.
pub fn remedy(error: &io::Error) -> Option<&'static str> {
    use CertificateError as Certificate;
    match error.get_ref()?.downcast_ref::<Error>()? {
        Error::InvalidCertificate(
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. },
        ) => Some(
            "connect to a host name that the certificate lists, or disable host name verification with an empty \
             ssl.endpoint.identification.algorithm",
        ),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => {
            Some("the port does not use TLS: set security.protocol to PLAINTEXT or SASL_PLAINTEXT")
        }
        Error::AlertReceived(
            AlertDescription::CertificateRequired
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA
            | AlertDescription::CertificateUnknown
            | AlertDescription::HandshakeFailure,
        ) => Some(
            "the broker requires a client certificate that it trusts: set ssl.keystore.location, or see the broker's log if it is set",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tls_failure_is_recognised_by_its_type_and_not_by_its_text() {
        let rejected = Error::InvalidCertificate(CertificateError::UnknownIssuer);
        assert!(is_tls_failure(&io::Error::other(io::Error::new(io::ErrorKind::InvalidData, rejected))));
        assert!(!is_tls_failure(&io::Error::other("cannot resolve certificate authority.example.com")));
    }

    #[test]
    fn errors_of_tls_name_the_option_that_helps() {
        let of =
            |error: Error| remedy(&io::Error::new(io::ErrorKind::InvalidData, error)).unwrap_or_default();
        let other_host = Error::InvalidCertificate(CertificateError::NotValidForName);
        assert!(of(other_host).contains("ssl.endpoint.identification.algorithm"));
        assert!(
            of(Error::AlertReceived(AlertDescription::CertificateRequired)).contains("ssl.keystore.location")
        );
        assert!(of(Error::InvalidMessage(InvalidMessage::InvalidContentType)).contains("security.protocol"));
        assert_eq!(remedy(&io::ErrorKind::ConnectionReset.into()), None);
    }
}
