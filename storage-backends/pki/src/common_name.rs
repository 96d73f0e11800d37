//! Java's fallback for servers whose certificate names the host only in its subject, as `keytool -genkeypair` makes them.

use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// Whether the certificate has no DNS name among its alternative names, and its most specific common name matches `host`.
pub(crate) fn matches(certificate: &[u8], host: &ServerName<'_>) -> bool {
    let (ServerName::DnsName(host), Ok((_, certificate))) = (host, X509Certificate::from_der(certificate))
    else {
        return false;
    };
    let Ok(alternatives) = certificate.subject_alternative_name() else { return false };
    let mut alternatives = alternatives.iter().flat_map(|names| &names.value.general_names);
    if alternatives.any(|name| matches!(name, GeneralName::DNSName(_))) {
        return false;
    }
    let name = certificate.subject().iter_common_name().last().and_then(|name| name.as_str().ok());
    name.is_some_and(|name| matches_pattern(name, host.as_ref()))
}

/// Whether a CA may restrict the names below it. Chain validation applies such constraints to alternative names only.
pub(crate) fn is_constrained(authority: &CertificateDer<'_>) -> bool {
    let parsed = X509Certificate::from_der(authority);
    !parsed.is_ok_and(|(_, authority)| matches!(authority.name_constraints(), Ok(None)))
}

/// A wildcard stands for the first label, below a domain of at least two labels.
fn matches_pattern(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix("*.").filter(|domain| domain.contains('.')) {
        Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain)),
        None => pattern.eq_ignore_ascii_case(host),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_exactly_one_label() {
        assert!(matches_pattern("*.Example.org", "a.example.org") && matches_pattern("Broker", "broker"));
        for (pattern, host) in
            [("*.example.org", "a.b.example.org"), ("*.example.org", "example.org"), ("*.org", "a.org")]
        {
            assert!(!matches_pattern(pattern, host), "{pattern} {host}");
        }
    }
}
