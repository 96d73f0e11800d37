//! Selects the broker of a command for which no flag, variable or profile names one.

use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use aquifer_cli::{DEFAULT_ADDRESS, note};
use aquifer_settings::{ListenerAddress, RawConfig, client_addresses, is_wildcard};

use crate::installed::CONFIG;

/// A firewall may drop connections even on the loopback interface.
const CONNECT_LIMIT: Duration = Duration::from_secs(1);

/// The address for a client with this `security.protocol`.
pub(crate) fn find(protocol: &str) -> Result<String, String> {
    let mut raw = RawConfig::default();
    let Some(listeners) = raw.file(Path::new(CONFIG)).ok().and_then(|()| client_addresses(&raw)) else {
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

fn select(listeners: &[ListenerAddress], protocol: &str, is_default_open: bool) -> Result<String, String> {
    let at_default = listeners.iter().find(|listener| address(&listener.bound) == DEFAULT_ADDRESS);
    if is_default_open && at_default.is_none() {
        return Ok(DEFAULT_ADDRESS.to_owned());
    }
    let matching =
        at_default.into_iter().chain(listeners).find(|it| it.protocol.eq_ignore_ascii_case(protocol));
    match (matching, listeners.first()) {
        (Some(listener), _) if listener.protocol == "PLAINTEXT" => Ok(address(&listener.bound)),
        // Certificates and Kerberos principals have the advertised name.
        (Some(listener), _) => Ok(address(&listener.advertised)),
        (None, Some(first)) => Err(format!(
            "the node on this host has no {protocol} listener; to use {}, pass --command-config or --profile with \
             security.protocol={} and any credentials. `aquifer node conditions` needs no credentials",
            address(&first.advertised),
            first.protocol
        )),
        (None, None) => {
            Err("the node on this host is not a broker; name a broker with --bootstrap-server or --profile"
                .to_owned())
        }
    }
}

fn address((host, port): &(String, u16)) -> String {
    match host {
        _ if is_wildcard(host) => format!("127.0.0.1:{port}"),
        _ if host.contains(':') => format!("[{host}]:{port}"),
        _ => format!("{host}:{port}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(options: &str, protocol: &str, is_default_open: bool) -> String {
        let mut raw = RawConfig::default();
        options.split(' ').for_each(|option| raw.set(option));
        select(&client_addresses(&raw).expect("valid"), protocol, is_default_open)
            .unwrap_or_else(|advice| advice)
    }

    #[test]
    fn the_installed_node_is_used_unless_another_broker_has_the_default_address() {
        let options = "listeners=CONTROLLER://h1:9093,SSL://h1:9094,PLAINTEXT://h1:9092";
        assert_eq!(selected(options, "PLAINTEXT", false), "h1:9092");
        assert_eq!(selected(options, "PLAINTEXT", true), DEFAULT_ADDRESS);
        assert!(selected("process.roles=controller", "PLAINTEXT", false).contains("not a broker"));
    }

    #[test]
    fn a_secured_listener_is_used_under_its_advertised_name() {
        let options = "listeners=SASL_SSL://:9092 advertised.listeners=SASL_SSL://h1:9092";
        assert_eq!(selected(options, "SASL_SSL", true), "h1:9092");
        assert!(selected(options, "PLAINTEXT", true).contains("security.protocol=SASL_SSL"));
    }
}
