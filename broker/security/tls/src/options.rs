use std::path::PathBuf;

use aquifer_options::{Kind, Secret, Update, kafka, options, ours};

options! {
    /// The TLS options of a listener or a client.
    #[derive(Clone, Debug)]
    pub struct TlsOptions {
        /// Keystore file with the private key and the certificate chain of a TLS listener.
        pub keystore: Option<PathBuf> =
            kafka("ssl.keystore.location", Kind::Text).per_listener().update(Update::PerBroker),
        /// Format of the keystore: `JKS`, `PKCS12` or `PEM` (case-insensitive). A PEM file must contain both the private key and
        /// its certificate chain.
        pub keystore_type: String =
            kafka("ssl.keystore.type", Kind::Text).default("JKS").per_listener().update(Update::PerBroker),
        /// Password of the keystore. Not needed for PEM files.
        pub keystore_password: Option<Secret> =
            kafka("ssl.keystore.password", Kind::Secret).per_listener(),
        /// Password of the private key, if it differs from the password of the keystore.
        pub key_password: Option<Secret> = kafka("ssl.key.password", Kind::Secret).per_listener(),
        /// Private key in PEM format, as an alternative to a keystore file. Requires `ssl.keystore.certificate.chain`.
        pub key: Option<Secret> = kafka("ssl.keystore.key", Kind::Secret).per_listener(),
        /// Certificate chain for `ssl.keystore.key` in PEM format, with the broker's certificate first.
        pub chain: Option<Secret> = kafka("ssl.keystore.certificate.chain", Kind::Secret).per_listener(),
        /// Truststore file with the CA certificates that client certificates are verified against. An entry that is not a CA
        /// certificate is trusted itself, but certificates that it signs are not.
        pub truststore: Option<PathBuf> =
            kafka("ssl.truststore.location", Kind::Text).per_listener().update(Update::PerBroker),
        /// Format of the truststore: `JKS`, `PKCS12` or `PEM` (case-insensitive).
        pub truststore_type: String =
            kafka("ssl.truststore.type", Kind::Text).default("JKS").per_listener().update(Update::PerBroker),
        /// Password of the truststore. Without it, the integrity of a JKS file is not checked.
        pub truststore_password: Option<Secret> =
            kafka("ssl.truststore.password", Kind::Secret).per_listener(),
        /// Trusted CA certificates in PEM format, as an alternative to a truststore file.
        pub authorities: Option<Secret> = kafka("ssl.truststore.certificates", Kind::Secret).per_listener(),
        /// File with certificate revocation lists: one in DER, or any number in PEM. Without a listener prefix, it applies to all TLS
        /// ports, including the internal one. The file is reloaded when it changes, and connections with revoked certificates are closed.
        pub crl: Option<PathBuf> = ours("ssl.crl.location", Kind::Text).per_listener(),
        /// Whether a client certificate is rejected if its issuer has no list in `ssl.crl.location`, or only an expired one. It never
        /// applies to the internal port.
        pub requires_crl: bool = ours("ssl.crl.required", Kind::Bool).default("false").per_listener(),
        /// Whether clients must present a certificate. With `requested`, a certificate is optional, and is verified if the
        /// client presents one.
        pub client_auth: String =
            kafka("ssl.client.auth", Kind::Choice(&["none", "requested", "required"])).default("none").per_listener(),
        /// Enabled TLS versions. Versions older than TLSv1.2 are ignored with a warning.
        pub protocols: Vec<String> =
            kafka("ssl.enabled.protocols", Kind::List).default("TLSv1.2,TLSv1.3").per_listener(),
        /// Enabled cipher suites, by their IANA names. Unsupported suites are ignored with a warning. By default, all supported
        /// suites are enabled.
        pub cipher_suites: Vec<String> = kafka("ssl.cipher.suites", Kind::List).per_listener(),
        /// Rules that map the subject of a client certificate to a user name: `RULE:pattern/replacement/[LU]` or `DEFAULT`. The
        /// first matching rule applies.
        pub names: String =
            kafka("ssl.principal.mapping.rules", Kind::Text).default("DEFAULT").per_listener(),
    }
}
