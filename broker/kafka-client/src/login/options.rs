//! The client options of GSSAPI and OAUTHBEARER, under the names of Java's client and of librdkafka.

use std::path::PathBuf;

use aquifer_options::{Kind, Secret, kafka, options};

use super::{GSSAPI, OAUTHBEARER};

/// Options that select Java classes, with the classes whose behaviour this client has built in.
const BUILTIN_CLASSES: [(&str, &[&str]); 2] = [
    ("sasl.login.callback.handler.class", &["OAuthBearerLoginCallbackHandler"]),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &["DefaultJwtRetriever", "ClientCredentialsJwtRetriever", "FileJwtRetriever"],
    ),
];

options! {
    /// How a client obtains its Kerberos tickets or its OAuth tokens.
    #[derive(Clone, Debug)]
    pub struct LoginOptions {
        /// The first component of the brokers' principals. Default: `kafka`.
        pub(super) service: Option<String> = kafka("sasl.kerberos.service.name", Kind::Text),
        /// The client's principal (librdkafka).
        pub(super) principal: Option<String> = kafka("sasl.kerberos.principal", Kind::Text),
        /// The client's keytab (librdkafka).
        pub(super) keytab: Option<PathBuf> = kafka("sasl.kerberos.keytab", Kind::Text),
        /// The identity provider's token endpoint, or a `file:` URL of a token.
        pub(super) token_url: Option<String> = kafka("sasl.oauthbearer.token.endpoint.url", Kind::Text),
        /// The OAuth client id (Java).
        pub(super) java_client_id: Option<String> = kafka("sasl.oauthbearer.client.credentials.client.id", Kind::Text),
        /// The OAuth client secret (Java).
        pub(super) java_client_secret: Option<Secret> =
            kafka("sasl.oauthbearer.client.credentials.client.secret", Kind::Secret),
        /// The OAuth client id (librdkafka).
        pub(super) client_id: Option<String> = kafka("sasl.oauthbearer.client.id", Kind::Text),
        /// The OAuth client secret (librdkafka).
        pub(super) client_secret: Option<Secret> = kafka("sasl.oauthbearer.client.secret", Kind::Secret),
        /// The scopes that are requested.
        pub(super) scope: Option<String> = kafka("sasl.oauthbearer.scope", Kind::Text),
        /// Whether the client id and the secret are URL-encoded in the `Authorization` header (Java).
        pub(super) url_encodes: bool = kafka("sasl.oauthbearer.header.urlencode", Kind::Bool).default("false"),
        /// How tokens are obtained (librdkafka). Only `oidc` is supported.
        pub(super) method: Option<String> = kafka("sasl.oauthbearer.method", Kind::Text),
        /// SASL extensions, as `name=value` (librdkafka).
        pub(super) extensions: Vec<String> = kafka("sasl.oauthbearer.extensions", Kind::List),
        /// A PEM file with the CAs of the token endpoint (librdkafka).
        pub(super) ca_file: Option<PathBuf> = kafka("https.ca.location", Kind::Text),
        /// The CAs of the token endpoint, in PEM format (librdkafka).
        pub(super) ca_pem: Option<Secret> = kafka("https.ca.pem", Kind::Secret),
    }
}

/// False if `name` is an option of another mechanism than `mechanism`.
pub(crate) fn is_used_by(mechanism: &str, name: &str) -> bool {
    let owners = [("sasl.kerberos.", GSSAPI), ("sasl.oauthbearer.", OAUTHBEARER), ("https.", OAUTHBEARER)];
    owners.iter().all(|(prefix, owner)| !name.starts_with(prefix) || mechanism == *owner)
}

/// Whether the option selects one of Kafka's own classes whose behaviour this client has built in.
pub(crate) fn is_builtin_class(name: &str, value: &str) -> bool {
    let class = value.trim().strip_prefix("org.apache.kafka.").and_then(|path| path.rsplit('.').next());
    class.is_some_and(|class| {
        BUILTIN_CLASSES.iter().any(|(option, known)| *option == name && known.contains(&class))
    })
}
