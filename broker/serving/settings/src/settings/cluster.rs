use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use aquifer_peer::{Security, TlsFiles};

use super::listeners::{ListenerOptions, addresses, bound_host, find, is_loopback};
use super::node::{NodeOptions, Roles};
use super::read;
use crate::problems::{OptionError, Problems};
use crate::raw::RawConfig;

/// The settings for the node's membership in a cluster.
#[derive(Clone, Debug)]
pub struct ClusterSettings {
    /// No other node is configured, so this node forms a cluster by itself, at least initially.
    pub alone: bool,
    /// The internal addresses of the controllers, as configured.
    pub servers: Vec<String>,
    /// Absent on a standalone node.
    pub internal: Option<InternalPort>,
    /// `broker.heartbeat.interval.ms`
    pub heartbeat: Duration,
    /// `broker.session.timeout.ms`
    pub session: Duration,
    /// `auto.leader.rebalance.enable`
    pub rebalance: bool,
}

/// The internal port.
#[derive(Clone, Debug)]
pub struct InternalPort {
    /// Its listener name.
    pub name: String,
    /// `host:port` to listen on.
    pub listen: String,
    /// The address advertised to other nodes; `None` uses the bound address.
    pub advertised: Option<(String, u16)>,
    /// How connections are protected.
    pub security: Security,
}

pub(super) fn check(
    raw: &RawConfig,
    options: &NodeOptions,
    roles: Roles,
    problems: &mut Problems,
) -> Option<ClusterSettings> {
    let servers = problems.keep(servers(raw, options))?;
    let alone = servers.len() <= 1 && roles.broker && roles.controller;
    if !roles.controller && servers.is_empty() {
        problems.add(OptionError::Missing {
            name: "controller.quorum.bootstrap.servers",
            remedy: "a broker needs the addresses of the controllers, such as controller.quorum.bootstrap.servers=192.0.2.10:9093",
        });
    }
    let (heartbeat, session) = (options.heartbeat, options.session);
    if session < heartbeat * 4 {
        let expected =
            format!("at least four times 'broker.heartbeat.interval.ms' ({})", 4 * heartbeat.as_millis());
        problems.add(raw.invalid("broker.session.timeout.ms", expected));
    }
    let internal = internal(raw, options, alone, problems)?;
    Some(ClusterSettings { alone, servers, internal, heartbeat, session, rebalance: options.rebalance })
}

fn servers(raw: &RawConfig, options: &NodeOptions) -> Result<Vec<String>, OptionError> {
    let mut found = Vec::new();
    for (name, entries) in [
        ("controller.quorum.bootstrap.servers", &options.bootstrap_servers),
        ("controller.quorum.voters", &options.voters),
    ] {
        for entry in entries {
            let address = entry.split_once('@').map_or(entry.as_str(), |(_, address)| address);
            let valid = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            if !valid {
                return Err(raw.invalid(name, "host:port or id@host:port in each entry".to_owned()));
            }
            if !found.iter().any(|known| known == address) {
                found.push(address.to_owned());
            }
        }
    }
    Ok(found)
}

/// The settings of the internal port; `None` if they are invalid. A standalone node opens the port only if its configuration is
/// safe, because Kafka's stock file has a plaintext controller listener on all interfaces, which such a node does not need.
fn internal(
    raw: &RawConfig,
    options: &NodeOptions,
    alone: bool,
    problems: &mut Problems,
) -> Option<Option<InternalPort>> {
    let listeners: ListenerOptions = read(raw, problems)?;
    let name = options.internal_listeners.first().cloned().unwrap_or_default();
    let address_of = |option: &'static str, entries: &[String]| -> Result<_, OptionError> {
        Ok(find(&addresses(raw, option, entries)?, &name).map(|(_, host, port)| (host.clone(), *port)))
    };
    let Some((host, port)) = problems.keep(address_of("listeners", &listeners.listeners))? else {
        if alone {
            return Some(None);
        }
        problems.add(OptionError::Missing {
            name: "listeners",
            remedy: "a node in a cluster needs a listener for the internal port, named in 'controller.listener.names', such as listeners=PLAINTEXT://192.0.2.10:9092,CONTROLLER://192.0.2.10:9093",
        });
        return None;
    };
    let advertised = problems.keep(address_of("advertised.listeners", &listeners.advertised));
    let security = match listeners.protocol(&name).as_str() {
        "PLAINTEXT" => Some(Security::Plain),
        "SSL" => tls(raw, options, problems).map(Security::Tls),
        _ => {
            let expected = format!("SSL for '{name}', or PLAINTEXT on a loopback address");
            problems.add(raw.invalid("listener.security.protocol.map", expected));
            None
        }
    };
    let (advertised, security) = (advertised?, security?);
    let address = host.parse::<IpAddr>().ok();
    if security == Security::Plain && !is_loopback(&host) {
        if alone {
            return Some(None);
        }
        // A host name is checked when the port is opened.
        if host.is_empty() || address.is_some() {
            let expected = format!(
                "SSL for '{name}', because other machines can reach it; create the certificates with `aquifer certs`"
            );
            problems.add(raw.invalid("listener.security.protocol.map", expected));
        }
    }
    let everywhere = host.is_empty() || address.is_some_and(|address| address.is_unspecified());
    if everywhere && advertised.as_ref().is_none_or(|(host, _)| host.is_empty()) {
        problems.add(OptionError::Missing {
            name: "advertised.listeners",
            remedy: "an internal port that listens on all interfaces needs an advertised address for the other nodes, such as advertised.listeners=CONTROLLER://192.0.2.10:9093",
        });
        return None;
    }
    let listen = match bound_host(&host) {
        host if host.contains(':') => format!("[{host}]:{port}"),
        host => format!("{host}:{port}"),
    };
    Some(Some(InternalPort { name, listen, advertised, security }))
}

fn tls(raw: &RawConfig, options: &NodeOptions, problems: &mut Problems) -> Option<TlsFiles> {
    let mut file = |name: &'static str, path: &Option<PathBuf>| {
        let remedy = "the internal port uses mutual TLS; `aquifer certs` creates the files and prints the options to set";
        problems.keep(path.clone().ok_or(OptionError::Missing { name, remedy }))
    };
    let keystore = file("listener.name.controller.ssl.keystore.location", &options.internal_keystore);
    let ca = file("listener.name.controller.ssl.truststore.location", &options.internal_truststore);
    let (keystore, ca) = (keystore?, ca?);
    let crl = options.internal_crl.clone().or_else(|| {
        raw.get("ssl.crl.location").map(|(path, _)| path).filter(|path| !path.is_empty()).map(PathBuf::from)
    });
    Some(TlsFiles { certificate: keystore.clone(), key: keystore, ca, crl })
}
