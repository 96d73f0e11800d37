//! Chooses the listener through which the web console reaches the cluster, and how its users sign in.

use std::time::Duration;

use aquifer_console::AccessMode;
use aquifer_image::{Endpoint, SecurityProtocol};
use aquifer_kafka_client::{ClientConfig, ClientOptions};
use aquifer_settings::Listener;
use aquifer_tls::TlsOptions;

use super::LISTENER;

/// How long one of the console's calls may take with all that is tried again.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Mechanisms with a name and a password, in the order in which they are tried.
const PASSWORDS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

/// Chooses the first listener that offers a password mechanism or, if no listener authenticates clients, the first listener.
pub(super) fn access_mode(listeners: &[Listener], endpoints: &[Endpoint]) -> AccessMode {
    let candidates = || listeners.iter().zip(endpoints);
    let mechanisms = |listener: &Listener| -> Vec<String> {
        let offered = listener.sasl.as_ref().map_or(&[][..], |sasl| &sasl.mechanisms);
        let known = PASSWORDS.iter().filter(|name| offered.iter().any(|offered| offered == *name));
        known.map(|name| (*name).to_owned()).collect()
    };
    if let Some((listener, endpoint)) = candidates().find(|(listener, _)| !mechanisms(listener).is_empty()) {
        return AccessMode::Login { config: config(listener, endpoint), mechanisms: mechanisms(listener) };
    }
    if listeners.is_empty() {
        return AccessMode::Closed(
            "This node is a dedicated controller. Open the console of a broker.".to_owned(),
        );
    }
    let authenticates = |listener: &Listener| {
        listener.sasl.is_some() || listener.tls.as_ref().is_some_and(|tls| tls.client_auth != "none")
    };
    // A private listener without logins is no way around those of the others.
    match candidates().next().filter(|_| !listeners.iter().any(authenticates)) {
        Some((listener, endpoint)) => AccessMode::Open(config(listener, endpoint)),
        None => AccessMode::Closed(
            "Signing in requires a password, but no listener offers a password mechanism. Add SCRAM-SHA-512 to \
             sasl.enabled.mechanisms, and create users with `aquifer user create`."
                .to_owned(),
        ),
    }
}

fn config(listener: &Listener, endpoint: &Endpoint) -> ClientConfig {
    let Endpoint { host, port, .. } = endpoint;
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let protocol = match listener.protocol {
        SecurityProtocol::Plaintext => "PLAINTEXT",
        SecurityProtocol::Ssl => "SSL",
        SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
        SecurityProtocol::SaslSsl => "SASL_SSL",
    };
    let options = ClientOptions {
        bootstrap_servers: vec![address],
        client_id: LISTENER.to_owned(),
        security_protocol: protocol.to_owned(),
        request_timeout: CALL_LIMIT,
        api_timeout: CALL_LIMIT,
        ..ClientOptions::default()
    };
    // Whom to trust, but not the node's own key: with that everybody would be the node.
    let trusted = listener.tls.clone().unwrap_or_default();
    let tls = TlsOptions {
        truststore: trusted.truststore,
        truststore_type: trusted.truststore_type,
        truststore_password: trusted.truststore_password,
        authorities: trusted.authorities,
        protocols: trusted.protocols,
        cipher_suites: trusted.cipher_suites,
        ..TlsOptions::default()
    };
    ClientConfig { options, tls, typed: None }
}
