//! Chooses the listener through which the web console reaches the cluster, and how its users sign in.

use std::time::Duration;

use aquifer_console::{AccessMode, KerberosSignIn, OAuthSignIn, OpenAccess, PasswordSignIn, SignInMethods};
use aquifer_image::{Endpoint, SecurityProtocol};
use aquifer_kafka_client::{ClientConfig, ClientOptions};
use aquifer_kerberos::PasswordLogin;
use aquifer_oauth::CodeFlow;
use aquifer_settings::{Listener, SaslSettings};
use aquifer_tls::TlsOptions;
use tracing::warn;

use super::LISTENER;
use super::details::address;

/// The time limit of one call by the console, including retries.
const CALL_LIMIT: Duration = Duration::from_secs(10);
/// Mechanisms with a name and a password, in the order in which they are tried.
const PASSWORDS: [&str; 3] = ["SCRAM-SHA-512", "SCRAM-SHA-256", "PLAIN"];

/// Offers a way to sign in for each kind of SASL mechanism or, if no listener authenticates clients, uses the first listener.
pub(crate) fn access_mode(
    listeners: &[Listener],
    endpoints: &[Endpoint],
    anonymous_changes: bool,
) -> AccessMode {
    let candidates = || listeners.iter().zip(endpoints);
    let mut with_sasl: Vec<_> = candidates()
        .filter_map(|(listener, endpoint)| Some((listener.sasl.as_ref()?, config(listener, endpoint))))
        .collect();
    // Only some listeners accept the directory's users.
    with_sasl.sort_by_key(|(sasl, _)| !sasl.has_directory_logins);
    if !with_sasl.is_empty() {
        if anonymous_changes {
            warn!(
                "console.anonymous.changes has no effect, because clients authenticate and console users must sign in"
            );
        }
        return match sign_in_methods(&with_sasl) {
            Ok(methods) => AccessMode::Login(Box::new(methods)),
            Err(reason) => {
                warn!(%reason, "the web console cannot use its identity provider");
                AccessMode::Closed(reason)
            }
        };
    }
    if listeners.is_empty() {
        return AccessMode::Closed(
            "This node is a dedicated controller. Open the console of a broker.".to_owned(),
        );
    }
    let authenticates =
        |listener: &Listener| listener.tls.as_ref().is_some_and(|tls| tls.client_auth != "none");
    // A private listener without authentication must not bypass the authentication of the other listeners.
    match candidates().next().filter(|_| !listeners.iter().any(authenticates)) {
        Some((listener, endpoint)) => {
            let config = config(listener, endpoint);
            AccessMode::Open(Box::new(OpenAccess { config, allows_changes: anonymous_changes }))
        }
        None => AccessMode::Closed(
            "Signing in requires SASL, but the listeners authenticate clients only by certificates. Add a SASL_SSL \
             listener with SCRAM-SHA-512, GSSAPI or OAUTHBEARER."
                .to_owned(),
        ),
    }
}

/// Each method uses the first listener that offers it.
fn sign_in_methods(listeners: &[(&SaslSettings, ClientConfig)]) -> Result<SignInMethods, String> {
    let mut methods = SignInMethods::default();
    for (sasl, config) in listeners {
        let offered = PASSWORDS.map(str::to_owned).into_iter().filter(|name| sasl.mechanisms.contains(name));
        let mechanisms: Vec<String> = offered.collect();
        if methods.password.is_none() && !mechanisms.is_empty() {
            methods.password = Some(PasswordSignIn { config: config.clone(), mechanisms });
        }
        if let (None, Some((options, key))) = (&methods.kerberos, &sasl.kerberos) {
            methods.kerberos =
                Some(KerberosSignIn { config: config.clone(), login: PasswordLogin::new(options, key) });
        }
        if let (None, Some((options, trust))) = (&methods.oauth, &sasl.oauth) {
            let (subject_claim, provider) =
                (options.subject_claim.clone(), CodeFlow::new(&sasl.console_oauth, trust)?);
            methods.oauth = Some(OAuthSignIn { config: config.clone(), subject_claim, provider });
        }
    }
    Ok(methods)
}

fn config(listener: &Listener, endpoint: &Endpoint) -> ClientConfig {
    let protocol = match listener.protocol {
        SecurityProtocol::Plaintext => "PLAINTEXT",
        SecurityProtocol::Ssl => "SSL",
        SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
        SecurityProtocol::SaslSsl => "SASL_SSL",
    };
    let options = ClientOptions {
        bootstrap_servers: vec![address(&endpoint.host, endpoint.port)],
        client_id: LISTENER.to_owned(),
        security_protocol: protocol.to_owned(),
        request_timeout: CALL_LIMIT,
        api_timeout: CALL_LIMIT,
        ..ClientOptions::default()
    };
    // Uses the trusted certificates but not the node's key, which would authenticate every user as the node.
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
    ClientConfig::new(options, tls)
}
