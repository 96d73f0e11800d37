//! Selects the broker of a command for which no flag, variable or profile names one.

use std::net::TcpStream;
use std::time::Duration;

use aquifer_options::{entries, properties};

use crate::{DEFAULT_ADDRESS, NODE_CONFIG, note};

/// A firewall may drop connections even on the loopback interface.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// A client listener of the installed node.
struct Listener {
    protocol: String,
    /// The address at which this host reaches it.
    local: String,
    advertised: String,
}

/// The address for a client with this `security.protocol`.
pub(crate) fn find(protocol: &str) -> Result<String, String> {
    let Some(listeners) = std::fs::read(NODE_CONFIG).ok().and_then(|file| listeners(&file)) else {
        return Ok(DEFAULT_ADDRESS.to_owned());
    };
    let default = DEFAULT_ADDRESS.parse().expect("an IP address and a port");
    let is_default_open = TcpStream::connect_timeout(&default, CONNECT_LIMIT).is_ok();
    match select(&listeners, protocol, is_default_open) {
        Ok(address) if address != DEFAULT_ADDRESS => {
            note(&format!("aquifer: using the node on this host ({address})"));
            Ok(address)
        }
        // A quickstart may have the port of a node that is stopped.
        Err(advice) if is_default_open => {
            note(&format!("aquifer: warning: {advice}"));
            Ok(DEFAULT_ADDRESS.to_owned())
        }
        selected => selected,
    }
}

fn select(listeners: &[Listener], protocol: &str, is_default_open: bool) -> Result<String, String> {
    let at_default = listeners.iter().find(|listener| listener.local == DEFAULT_ADDRESS);
    if is_default_open && at_default.is_none() {
        return Ok(DEFAULT_ADDRESS.to_owned());
    }
    let matching =
        at_default.into_iter().chain(listeners).find(|it| it.protocol.eq_ignore_ascii_case(protocol));
    match (matching, listeners.first()) {
        (Some(listener), _) if listener.protocol == "PLAINTEXT" => Ok(listener.local.clone()),
        // Certificates and Kerberos principals have the advertised name.
        (Some(listener), _) => Ok(listener.advertised.clone()),
        (None, Some(first)) => Err(format!(
            "the node on this host has no {protocol} listener; to use {}, pass --command-config or --profile with \
             security.protocol={} and any credentials. `aquifer node conditions` needs no credentials",
            first.advertised, first.protocol
        )),
        (None, None) => {
            Err("the node on this host is not a broker; name a broker with --bootstrap-server or --profile"
                .to_owned())
        }
    }
}

/// Reads only the listeners, because the other options may need secrets. `None` if the file does not state them.
fn listeners(file: &[u8]) -> Option<Vec<Listener>> {
    let options = properties::read(file).ok()?;
    let option = |name: &str| options.iter().rfind(|it| it.name == name).map(|it| it.value.as_str());
    let entry_of = |listener: &str, name, separator: &str| {
        let mut pairs = entries(option(name)?).filter_map(|entry| entry.split_once(separator));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(listener)).map(|(_, value)| value.trim())
    };
    let is_literal = |text: &&str| !text.contains("${");
    let internal = entries(option("controller.listener.names").unwrap_or("CONTROLLER"));
    let clients = entries(option("listeners").filter(is_literal)?)
        .filter_map(|entry| entry.split_once("://"))
        .filter(|(name, _)| !internal.clone().any(|it| it.eq_ignore_ascii_case(name)));
    let described = clients.map(|(name, bound)| {
        let local = match bound.rsplit_once(':') {
            Some(("" | "0.0.0.0" | "[::]", port)) => format!("127.0.0.1:{port}"),
            _ => bound.to_owned(),
        };
        Listener {
            protocol: entry_of(name, "listener.security.protocol.map", ":")
                .unwrap_or(name)
                .to_ascii_uppercase(),
            advertised: entry_of(name, "advertised.listeners", "://")
                .filter(is_literal)
                .unwrap_or(&local)
                .to_owned(),
            local,
        }
    });
    Some(described.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(options: &str, protocol: &str, is_default_open: bool) -> String {
        select(&listeners(options.replace(' ', "\n").as_bytes()).expect("valid"), protocol, is_default_open)
            .unwrap_or_else(|advice| advice)
    }

    #[test]
    fn the_installed_node_is_used_unless_another_broker_has_the_default_address() {
        let options = "listeners=CONTROLLER://h1:9093,SSL://h1:9094,PLAINTEXT://h1:9092";
        assert_eq!(selected(options, "PLAINTEXT", false), "h1:9092");
        assert_eq!(selected(options, "PLAINTEXT", true), DEFAULT_ADDRESS);
        assert!(selected("listeners=CONTROLLER://h1:9093", "PLAINTEXT", false).contains("not a broker"));
    }

    #[test]
    fn a_secured_listener_is_used_under_its_advertised_name() {
        let options =
            "listeners=A://:9092 advertised.listeners=A://h1:9092 listener.security.protocol.map=a:SASL_SSL";
        assert_eq!(selected(options, "SASL_SSL", true), "h1:9092");
        assert!(selected(options, "PLAINTEXT", true).contains("security.protocol=SASL_SSL"));
    }
}
