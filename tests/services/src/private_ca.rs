use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// A private certificate authority that no system trusts, and a certificate that it signed.
#[derive(Debug)]
pub struct PrivateCa {
    /// The authority's own certificate, PEM: what clients are given.
    pub ca: String,
    /// The server's certificate, PEM.
    pub certificate: String,
    /// The server's private key, PEM.
    pub key: String,
}

impl PrivateCa {
    /// Generates keys and signs a certificate for `127.0.0.1`.
    ///
    /// # Panics
    /// If the machine has no randomness.
    pub fn new() -> Self {
        Self::naming(&["127.0.0.1"])
    }

    /// As [`new`](Self::new), with a certificate for these names and addresses.
    ///
    /// # Panics
    /// If the machine has no randomness, or a name is invalid.
    pub fn naming(names: &[&str]) -> Self {
        Self::signed(names).expect("keys can be drawn and certificates be signed")
    }

    fn signed(names: &[&str]) -> Result<Self, rcgen::Error> {
        let mut authority = CertificateParams::default();
        // The CA needs a distinct name: OpenSSL treats a certificate with the same subject and issuer as
        // self-signed.
        authority.distinguished_name.push(DnType::CommonName, "a private CA");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority_key = KeyPair::generate()?;
        let ca = authority.self_signed(&authority_key)?.pem();
        let issuer = Issuer::new(authority, authority_key);
        let key = KeyPair::generate()?;
        let server = CertificateParams::new(names.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        let certificate = server.signed_by(&key, &issuer)?.pem();
        Ok(Self { ca, certificate, key: key.serialize_pem() })
    }
}

impl Default for PrivateCa {
    fn default() -> Self {
        Self::new()
    }
}
