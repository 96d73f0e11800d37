use std::collections::BTreeSet;
use std::net::IpAddr;

use aquifer_image::SecurityProtocol;
use aquifer_options::{Kind, entries, kafka, options};
use aquifer_tls::TlsOptions;

use super::node::NodeOptions;
use super::sasl::{self, SaslSettings};
use super::{read, security};
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

options! {
    /// Where clients and other nodes connect.
    pub struct ListenerOptions {
        /// Addresses to listen on, each as `NAME://host:port`. An empty host means all interfaces. Port 0 selects a free port.
        pub(super) listeners: Vec<String> =
            kafka("listeners", Kind::List).default("PLAINTEXT://127.0.0.1:9092"),
        /// Addresses advertised to clients and other nodes, by listener name. Defaults to the addresses in `listeners`. Prefer an IP
        /// address to `localhost`, which some clients try over IPv6 first.
        pub(super) advertised: Vec<String> = kafka("advertised.listeners", Kind::List),
        /// Maps listener names to security protocols, case-insensitively. Client listeners support `PLAINTEXT`, `SSL`,
        /// `SASL_PLAINTEXT` and `SASL_SSL`. The internal port uses `SSL` (mutual TLS), or `PLAINTEXT` on a loopback address.
        pub(super) protocols: String = kafka("listener.security.protocol.map", Kind::Text)
            .default("PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"),
    }
}

const MAP: &str = "listener.security.protocol.map";

impl ListenerOptions {
    /// The security protocol of a listener in upper case: as mapped, else its name. As in Kafka, case does not matter.
    pub(super) fn protocol(&self, listener: &str) -> String {
        let mapped = self.mapped().find(|(name, _)| name.eq_ignore_ascii_case(listener));
        mapped.map_or(listener, |(_, protocol)| protocol).to_ascii_uppercase()
    }

    fn mapped(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = entries(&self.protocols).filter_map(|entry| entry.split_once(':'));
        pairs.map(|(name, protocol)| (name.trim(), protocol.trim()))
    }

    /// An entry that is dropped would leave its listener with the protocol of its name, which may need no login.
    fn check_map(&self, raw: &RawConfig, node: &NodeOptions, listed: &[Address]) -> Result<(), OptionError> {
        let invalid = |expected: String| Err(raw.invalid(MAP, expected));
        if let Some(entry) = entries(&self.protocols).find(|entry| entry.matches(':').count() != 1) {
            return invalid(format!("NAME:PROTOCOL in each entry, not '{entry}'"));
        }
        let is_overruled =
            |(name, protocol): &(&str, &str)| !self.protocol(name).eq_ignore_ascii_case(protocol);
        if let Some((name, _)) = self.mapped().find(is_overruled) {
            return invalid(format!("one protocol for '{name}'"));
        }
        let is_listed = |name: &str| node.is_internal(name) || find(listed, name).is_some();
        let is_stock = |name: &str, protocol: &str| {
            [protocol, "CONTROLLER"].iter().any(|stock| stock.eq_ignore_ascii_case(name))
        };
        let stray = self.mapped().find(|(name, protocol)| !is_listed(name) && !is_stock(name, protocol));
        let is_mapped = |name: &str| self.mapped().any(|(mapped, _)| mapped.eq_ignore_ascii_case(name));
        match (listed.iter().find(|(name, ..)| !is_mapped(name)), stray) {
            (Some((listener, ..)), Some((stray, _))) => {
                invalid(format!("an entry for the listener '{listener}'; no listener is named '{stray}'"))
            }
            _ => Ok(()),
        }
    }
}

/// A Kafka listener, with its bound and advertised addresses.
#[derive(Clone, Debug)]
pub struct Listener {
    /// Its name, `PLAINTEXT` unless the operator chose another.
    pub name: String,
    /// Host or address to bind; empty for all interfaces.
    pub host: String,
    /// Port to bind; 0 takes a free one.
    pub port: u16,
    /// The advertised host and port; `None` uses the bound address.
    pub advertised: Option<(String, u16)>,
    /// The listener's security protocol.
    pub protocol: SecurityProtocol,
    /// The listener's certificate, and the client certificates that it trusts.
    pub tls: Option<TlsOptions>,
    /// The SASL configuration; `None` if the listener requires no login.
    pub sasl: Option<SaslSettings>,
}

/// An entry of `listeners` or `advertised.listeners`: listener name, host and port.
pub(super) type Address = (String, String, u16);

pub(super) fn addresses(
    raw: &RawConfig,
    name: &'static str,
    listed: &[String],
) -> Result<Vec<Address>, OptionError> {
    let parse = |entry: &String| {
        let (listener, address) = entry.split_once("://")?;
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        Some((listener.to_owned(), host.to_owned(), port.parse().ok()?))
    };
    let parse = |entry| parse(entry).ok_or_else(|| raw.invalid(name, "NAME://host:port".to_owned()));
    listed.iter().map(parse).collect()
}

/// The address of the listener `name`, in whatever case it is spelled.
pub(super) fn find<'a>(addresses: &'a [Address], name: &str) -> Option<&'a Address> {
    addresses.iter().find(|(listener, ..)| listener.eq_ignore_ascii_case(name))
}

/// Whether only this machine reaches a listener on `host`.
pub(super) fn is_loopback(host: &str) -> bool {
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// The address that a listener on `host` binds. An empty host means all interfaces, even if IPv6 is disabled.
pub fn bound_host(host: &str) -> &str {
    match host {
        "" if std::net::UdpSocket::bind("[::]:0").is_ok() => "::",
        "" => "0.0.0.0",
        host => host,
    }
}

/// Whether a listener on `host` listens on all interfaces.
pub fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// The listeners for clients, which only a broker has.
pub(super) fn check(
    raw: &RawConfig,
    is_broker: bool,
    node: &NodeOptions,
    problems: &mut Problems,
) -> Option<Vec<Listener>> {
    let options: ListenerOptions = read(raw, problems)?;
    let listed = problems.keep(addresses(raw, "listeners", &options.listeners));
    let advertised = problems.keep(addresses(raw, "advertised.listeners", &options.advertised));
    let (listed, advertised) = (listed?, advertised?);
    for checked in [unique(raw, &listed), reachable(raw, &advertised), http(raw, node, &listed)] {
        problems.keep(checked);
    }
    problems.keep(options.check_map(raw, node, &listed));
    if !is_broker {
        return Some(Vec::new());
    }
    for (name, ..) in &advertised {
        if find(&listed, name).is_none() {
            let expected = format!("only listener names from 'listeners', which does not include '{name}'");
            problems.add(raw.invalid("advertised.listeners", expected));
        }
    }
    let clients: Vec<_> = listed.into_iter().filter(|(name, ..)| !node.is_internal(name)).collect();
    if clients.is_empty() {
        problems.add(raw.invalid("listeners", "at least one client listener".to_owned()));
    }
    // Reports the problems of all listeners, not only of the first.
    let checked: Vec<_> = clients
        .into_iter()
        .map(|address| problems.keep(for_clients(raw, &options, address, &advertised)))
        .collect();
    checked.into_iter().collect()
}

fn for_clients(
    raw: &RawConfig,
    options: &ListenerOptions,
    (name, host, port): Address,
    advertised: &[Address],
) -> Result<Listener, OptionError> {
    let protocol = match options.protocol(&name).as_str() {
        "PLAINTEXT" => SecurityProtocol::Plaintext,
        "SASL_PLAINTEXT" => SecurityProtocol::SaslPlaintext,
        "SSL" => SecurityProtocol::Ssl,
        "SASL_SSL" => SecurityProtocol::SaslSsl,
        _ => {
            let expected = format!("PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL for '{name}'");
            return Err(raw.invalid(MAP, expected));
        }
    };
    let announced = find(advertised, &name).map(|(_, host, port)| (host.clone(), *port));
    if is_wildcard(&host) && announced.is_none() {
        return Err(OptionError::Missing {
            name: "advertised.listeners",
            remedy: "a listener on all interfaces needs an advertised address for clients, such as advertised.listeners=PLAINTEXT://192.0.2.10:9092",
        });
    }
    if announced.as_ref().is_some_and(|(host, _)| host.is_empty()) {
        return Err(raw.invalid("advertised.listeners", "a host in each address".to_owned()));
    }
    let tls = security::tls(raw, &name, protocol)?;
    let sasl = sasl::sasl(raw, &name, protocol)?;
    Ok(Listener { name, host, port, advertised: announced, protocol, tls, sasl })
}

fn unique(raw: &RawConfig, listed: &[Address]) -> Result<(), OptionError> {
    let mut names = BTreeSet::new();
    match listed.iter().find(|(name, ..)| !names.insert(name.to_ascii_uppercase())) {
        Some((name, ..)) => {
            Err(raw.invalid("listeners", format!("unique listener names, but '{name}' appears twice")))
        }
        None => Ok(()),
    }
}

fn reachable(raw: &RawConfig, advertised: &[Address]) -> Result<(), OptionError> {
    let is_nowhere = |host: &str| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
    match advertised.iter().find(|(_, host, _)| is_nowhere(host)) {
        Some((_, host, _)) => {
            let expected = format!("addresses that clients can connect to, not {host}");
            Err(raw.invalid("advertised.listeners", expected))
        }
        None => Ok(()),
    }
}

fn http(raw: &RawConfig, node: &NodeOptions, listed: &[Address]) -> Result<(), OptionError> {
    let Some(http) = &node.http_listen else { return Ok(()) };
    let taken = listed.iter().find(|(_, host, port)| {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        *port != 0 && address == *http
    });
    match taken {
        Some((name, ..)) => {
            Err(raw.invalid("http.listen", format!("a port other than that of the listener '{name}'")))
        }
        None => Ok(()),
    }
}
