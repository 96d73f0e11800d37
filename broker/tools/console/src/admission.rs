use std::net::IpAddr;

use aquifer_kafka_client::ClientConfig;

/// How people get to the cluster through the console.
#[derive(Clone, Debug)]
pub enum Entrance {
    /// The cluster knows no logins: everybody may look, nobody can change anything.
    Open(ClientConfig),
    /// Users sign in with one of these mechanisms, and may do what their rights allow.
    Login {
        /// The way to the brokers, without a user.
        config: ClientConfig,
        /// What the brokers take, in the order in which it is tried.
        mechanisms: Vec<String>,
    },
    /// There is none; the text says what to do.
    Closed(String),
}

/// Who asks, as far as the connection and the HTTP port tell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visitor {
    /// Where the request comes from.
    pub address: IpAddr,
    /// Whether it came over TLS.
    pub encrypted: bool,
    /// Whether it brought the password of the HTTP port; `None` if there is none.
    pub password: Option<bool>,
}

/// Why somebody is not let in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The browser asks for the HTTP port's password.
    Password,
    /// An open cluster shows its records on its own machine only.
    Remote,
    /// A proxy sent it on, so that nobody knows where it comes from.
    Forwarded,
    /// A name that is not this machine's: another site may have led the browser here.
    ForeignName,
    /// A password would cross the network for everybody to read.
    Plain,
}

impl Refusal {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Password => "The password is needed that http.password sets.",
            Self::Remote => {
                "This cluster knows no logins, so its console answers on the node's own machine only. Use \
                 `ssh -L 9644:127.0.0.1:9644 HOST` and open http://127.0.0.1:9644, set http.password and http.security.protocol=SSL, \
                 or let clients log in."
            }
            Self::Forwarded => {
                "This cluster knows no logins, so its console does not answer through a proxy. Use \
                 `ssh -L 9644:127.0.0.1:9644 HOST` and open http://127.0.0.1:9644, set http.password, or let clients log in."
            }
            Self::ForeignName => {
                "This cluster knows no logins, so its console answers to 127.0.0.1 and localhost only, not to other names. \
                 Use one of these, set http.password, or let clients log in."
            }
            Self::Plain => {
                "Passwords do not travel in the clear: set http.security.protocol=SSL and use https, or use \
                 `ssh -L 9644:127.0.0.1:9644 HOST` and open http://127.0.0.1:9644."
            }
        }
    }
}

impl Visitor {
    /// Whether it comes from this machine.
    fn is_local(self) -> bool {
        self.address.to_canonical().is_loopback()
    }

    /// Whether this visitor may look at an open cluster, having asked for `host`, and through a proxy if `forwarded`.
    pub(crate) fn may_look(self, host: &str, forwarded: bool) -> Result<(), Refusal> {
        match self.password {
            Some(_) if !self.encrypted && !self.is_local() => Err(Refusal::Plain),
            Some(true) => Ok(()),
            Some(false) => Err(Refusal::Password),
            None if !self.is_local() => Err(Refusal::Remote),
            None if forwarded => Err(Refusal::Forwarded),
            None if !is_local_name(host) => Err(Refusal::ForeignName),
            None => Ok(()),
        }
    }

    /// Whether this visitor may sign in and go on with a session.
    pub(crate) fn may_sign_in(self) -> Result<(), Refusal> {
        if self.encrypted || self.is_local() { Ok(()) } else { Err(Refusal::Plain) }
    }
}

/// Whether a `Host` header names this machine in a way that no other site can: names can be made to lead here, addresses can't.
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

    fn from(address: &str, password: Option<bool>) -> Visitor {
        Visitor { address: address.parse().expect("an address"), encrypted: false, password }
    }

    #[test]
    fn an_open_cluster_shows_itself_on_its_own_machine_or_for_the_password() {
        assert_eq!(from("127.0.0.1", None).may_look("localhost:9644", false), Ok(()));
        assert_eq!(from("::ffff:127.0.0.1", None).may_look("[::1]:9644", false), Ok(()));
        assert_eq!(from("192.0.2.7", None).may_look("192.0.2.1:9644", false), Err(Refusal::Remote));
        let over_tls = |password| Visitor { encrypted: true, ..from("192.0.2.7", Some(password)) };
        assert_eq!(over_tls(false).may_look("192.0.2.1", false), Err(Refusal::Password));
        assert_eq!(over_tls(true).may_look("aquifer.example.org", false), Ok(()));
    }

    #[test]
    fn a_proxy_on_the_machine_does_not_open_a_cluster_to_others() {
        assert_eq!(from("127.0.0.1", None).may_look("127.0.0.1:9644", true), Err(Refusal::Forwarded));
        assert_eq!(from("127.0.0.1", Some(true)).may_look("aquifer.example.org", true), Ok(()));
    }

    #[test]
    fn another_site_cannot_have_a_browser_read_an_open_cluster() {
        for host in
            ["evil.example", "evil.example:9644", "127.0.0.1.evil.example", "localhost.evil.example", ""]
        {
            assert_eq!(from("127.0.0.1", None).may_look(host, false), Err(Refusal::ForeignName), "{host}");
        }
    }

    #[test]
    fn passwords_do_not_cross_the_network_in_the_clear() {
        assert_eq!(from("192.0.2.7", None).may_sign_in(), Err(Refusal::Plain));
        for password in [true, false] {
            assert_eq!(from("192.0.2.7", Some(password)).may_look("192.0.2.1", false), Err(Refusal::Plain));
        }
        assert_eq!(Visitor { encrypted: true, ..from("192.0.2.7", None) }.may_sign_in(), Ok(()));
        assert_eq!(from("::1", None).may_sign_in(), Ok(()));
    }
}
