use std::net::IpAddr;

use aquifer_kafka_client::ClientConfig;
use aquifer_kerberos::PasswordLogin;
use aquifer_oauth::CodeFlow;

/// How the console authenticates its users and connects to the cluster.
#[derive(Clone, Debug)]
pub enum AccessMode {
    /// The cluster has no authentication, so the console has no sign-in.
    Open(Box<OpenAccess>),
    /// Users sign in, and their ACLs apply.
    Login(Box<SignInMethods>),
    /// The console is unavailable; the text explains how to enable it.
    Closed(String),
}

/// The access to a cluster without authentication.
#[derive(Clone, Debug)]
pub struct OpenAccess {
    /// The client configuration.
    pub config: ClientConfig,
    /// Whether visitors may change the cluster. Otherwise the console is read-only.
    pub allows_changes: bool,
}

/// The ways to sign in. Each has a client configuration without credentials, for a listener that offers its mechanism.
#[derive(Clone, Debug, Default)]
pub struct SignInMethods {
    /// SCRAM or PLAIN.
    pub password: Option<PasswordSignIn>,
    /// GSSAPI.
    pub kerberos: Option<KerberosSignIn>,
    /// OAUTHBEARER.
    pub oauth: Option<OAuthSignIn>,
}

/// Signing in with a password that the brokers verify.
#[derive(Clone, Debug)]
pub struct PasswordSignIn {
    /// The client configuration.
    pub config: ClientConfig,
    /// The mechanisms that the brokers offer, in the order in which they are tried.
    pub mechanisms: Vec<String>,
}

/// Signing in with a password that the KDC verifies.
#[derive(Clone, Debug)]
pub struct KerberosSignIn {
    /// The client configuration.
    pub config: ClientConfig,
    /// Obtains the user's ticket.
    pub login: PasswordLogin,
}

/// Signing in with an access token.
#[derive(Clone, Debug)]
pub struct OAuthSignIn {
    /// The client configuration.
    pub config: ClientConfig,
    /// The claim from which the brokers take the user name.
    pub subject_claim: String,
    /// Obtains the token from the identity provider. Without it, users paste a token.
    pub provider: Option<CodeFlow>,
}

/// What the connection and the HTTP port know about the sender of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HttpPeer {
    /// The source address.
    pub address: IpAddr,
    /// Whether the request arrived over TLS.
    pub encrypted: bool,
    /// Whether the request carried `http.password`; `None` if that option is not set.
    pub password: Option<bool>,
}

/// Why access to the console is denied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AccessDenied {
    /// `http.password` is missing or wrong.
    Password,
    /// Without authentication, records are shown only to the node's own host.
    Remote,
    /// A proxy forwarded the request, so its origin is unknown.
    Forwarded,
    /// The `Host` header names another host, which may be DNS rebinding.
    ForeignName,
    /// A password would cross the network unencrypted.
    Plain,
}

impl AccessDenied {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Password => "Enter the password that is set in http.password.",
            Self::Remote => {
                "This cluster has no authentication, so the console accepts requests only from the node's \
                 own host. Run `ssh -L 9644:127.0.0.1:9644 HOST` and open http://127.0.0.1:9644, set \
                 http.password and http.security.protocol=SSL, or enable SASL authentication for clients."
            }
            Self::Forwarded => {
                "This cluster has no authentication, so the console does not accept requests through a \
                 proxy. Run `ssh -L 9644:127.0.0.1:9644 HOST` and open http://127.0.0.1:9644, set \
                 http.password, or enable SASL authentication for clients."
            }
            Self::ForeignName => {
                "This cluster has no authentication, so the console accepts no host name other than \
                 localhost. Use 127.0.0.1 or localhost, set http.password, or enable SASL authentication \
                 for clients."
            }
            Self::Plain => {
                "The console does not accept passwords over an unencrypted connection. Set \
                 http.security.protocol=SSL and use https, or run `ssh -L 9644:127.0.0.1:9644 HOST` and \
                 open http://127.0.0.1:9644."
            }
        }
    }
}

impl HttpPeer {
    /// Whether the request comes from this machine.
    fn is_local(self) -> bool {
        self.address.to_canonical().is_loopback()
    }

    /// Whether this peer may view a cluster without authentication. `host` is the `Host` header; `forwarded` means that
    /// a proxy sent the request.
    pub(crate) fn may_view(self, host: &str, forwarded: bool) -> Result<(), AccessDenied> {
        match self.password {
            Some(_) if !self.encrypted && !self.is_local() => Err(AccessDenied::Plain),
            Some(true) => Ok(()),
            Some(false) => Err(AccessDenied::Password),
            None if !self.is_local() => Err(AccessDenied::Remote),
            None if forwarded => Err(AccessDenied::Forwarded),
            None if !is_local_name(host) => Err(AccessDenied::ForeignName),
            None => Ok(()),
        }
    }

    /// Whether this peer may sign in and use a session.
    pub(crate) fn may_sign_in(self) -> Result<(), AccessDenied> {
        if self.encrypted || self.is_local() { Ok(()) } else { Err(AccessDenied::Plain) }
    }
}

/// Whether a `Host` header identifies this machine safely. Another site can point its DNS name here, but cannot claim an address.
fn is_local_name(host: &str) -> bool {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    };
    let name = without_port.trim_start_matches('[').trim_end_matches(']');
    name.eq_ignore_ascii_case("localhost") || name.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(address: &str, password: Option<bool>) -> HttpPeer {
        HttpPeer { address: address.parse().expect("an address"), encrypted: false, password }
    }

    #[test]
    fn an_open_cluster_is_viewable_only_locally_or_with_the_password() {
        assert_eq!(from("127.0.0.1", None).may_view("localhost:9644", false), Ok(()));
        assert_eq!(from("::ffff:127.0.0.1", None).may_view("[::1]:9644", false), Ok(()));
        assert_eq!(from("192.0.2.7", None).may_view("192.0.2.1:9644", false), Err(AccessDenied::Remote));
        let over_tls = |password| HttpPeer { encrypted: true, ..from("192.0.2.7", Some(password)) };
        assert_eq!(over_tls(false).may_view("192.0.2.1", false), Err(AccessDenied::Password));
        assert_eq!(over_tls(true).may_view("aquifer.example.org", false), Ok(()));
    }

    #[test]
    fn a_proxy_on_the_machine_does_not_open_a_cluster_to_others() {
        assert_eq!(from("127.0.0.1", None).may_view("127.0.0.1:9644", true), Err(AccessDenied::Forwarded));
        assert_eq!(from("127.0.0.1", Some(true)).may_view("aquifer.example.org", true), Ok(()));
    }

    #[test]
    fn another_site_cannot_have_a_browser_read_an_open_cluster() {
        for host in
            ["evil.example", "evil.example:9644", "127.0.0.1.evil.example", "localhost.evil.example", ""]
        {
            assert_eq!(
                from("127.0.0.1", None).may_view(host, false),
                Err(AccessDenied::ForeignName),
                "{host}"
            );
        }
    }

    #[test]
    fn passwords_do_not_cross_the_network_in_the_clear() {
        assert_eq!(from("192.0.2.7", None).may_sign_in(), Err(AccessDenied::Plain));
        for password in [true, false] {
            assert_eq!(
                from("192.0.2.7", Some(password)).may_view("192.0.2.1", false),
                Err(AccessDenied::Plain)
            );
        }
        assert_eq!(HttpPeer { encrypted: true, ..from("192.0.2.7", None) }.may_sign_in(), Ok(()));
        assert_eq!(from("::1", None).may_sign_in(), Ok(()));
    }
}
