use std::path::PathBuf;

use aquifer_options::{Kind, Secret, Update, kafka, options};

options! {
    /// How a listener proves itself to clients, and clients to it.
    #[derive(Clone, Debug)]
    pub struct TlsOptions {
        /// File with the key and the certificates of a TLS listener.
        pub keystore: Option<PathBuf> =
            kafka("ssl.keystore.location", Kind::Text).per_listener().update(Update::PerBroker),
        /// Format of the keystore: `JKS`, `PKCS12` or `PEM`, in upper or lower case. A PEM file has the key and its certificates.
        pub keystore_type: String =
            kafka("ssl.keystore.type", Kind::Text).default("JKS").per_listener().update(Update::PerBroker),
        /// Password of the keystore. PEM files have none.
        pub keystore_password: Option<Secret> =
            kafka("ssl.keystore.password", Kind::Secret).per_listener(),
        /// Password of the key in the keystore, where it has one of its own.
        pub key_password: Option<Secret> = kafka("ssl.key.password", Kind::Secret).per_listener(),
        /// The key itself, in PEM, in place of a keystore.
        pub key: Option<Secret> = kafka("ssl.keystore.key", Kind::Secret).per_listener(),
        /// The certificates of `ssl.keystore.key`, in PEM, the broker's own first.
        pub chain: Option<Secret> = kafka("ssl.keystore.certificate.chain", Kind::Secret).per_listener(),
        /// File with the CAs that certificates of clients must come from. An entry that is not a CA is trusted only itself.
        pub truststore: Option<PathBuf> =
            kafka("ssl.truststore.location", Kind::Text).per_listener().update(Update::PerBroker),
        /// Format of the truststore: `JKS`, `PKCS12` or `PEM`, in upper or lower case.
        pub truststore_type: String =
            kafka("ssl.truststore.type", Kind::Text).default("JKS").per_listener().update(Update::PerBroker),
        /// Password of the truststore. Without it, the integrity of a JKS file is not checked.
        pub truststore_password: Option<Secret> =
            kafka("ssl.truststore.password", Kind::Secret).per_listener(),
        /// The CAs themselves, in PEM, in place of a truststore.
        pub authorities: Option<Secret> = kafka("ssl.truststore.certificates", Kind::Secret).per_listener(),
        /// Whether clients must have a certificate. `requested`: it counts if they have one.
        pub client_auth: String =
            kafka("ssl.client.auth", Kind::Choice(&["none", "requested", "required"])).default("none").per_listener(),
        /// Versions of TLS that are negotiated. Those older than TLSv1.2 are skipped with a warning.
        pub protocols: Vec<String> =
            kafka("ssl.enabled.protocols", Kind::List).default("TLSv1.2,TLSv1.3").per_listener(),
        /// Cipher suites by their IANA names. Unsupported ones are skipped with a warning. By default, all supported suites.
        pub cipher_suites: Vec<String> = kafka("ssl.cipher.suites", Kind::List).per_listener(),
        /// Rules that make a user's name of a certificate's subject: `RULE:pattern/replacement/[LU]` or `DEFAULT`, the first that fits.
        pub names: String =
            kafka("ssl.principal.mapping.rules", Kind::Text).default("DEFAULT").per_listener(),
    }
}
