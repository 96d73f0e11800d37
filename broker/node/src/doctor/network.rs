//! Checks this node's host names and ports, and the connections to the controllers.

use std::fs;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::Duration;

use aquifer_cli::HttpClient;
use aquifer_settings::{Settings, bound_host, is_wildcard};
use futures::future::join_all;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::finding::{Findings, State};

/// Long enough for the resolver to get past two name servers that are down.
const LOOKUP_LIMIT: Duration = Duration::from_secs(12);
/// How long a node may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(3);
/// The file with the lowest port that an unprivileged process, such as the unit, can bind.
const UNPRIVILEGED: &str = "/proc/sys/net/ipv4/ip_unprivileged_port_start";
/// The file with the port range for outgoing connections.
const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// An address of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    option: &'static str,
    host: String,
    port: u16,
}

/// Checks all configured addresses. If the node `runs`, its ports are expected to be in use.
pub(super) async fn diagnose(settings: &Settings, mut runs: bool, findings: &mut Findings) {
    if let Some(address) = settings.http.listen.as_ref().filter(|_| !runs)
        && node_responds(address).await
    {
        let found = format!("starting: it responds at {address} (http.listen)");
        findings.warn("node", found, "check the node's log to see what it is waiting for");
        runs = true;
    }
    let first_number = |file: &str| {
        let text = fs::read_to_string(file).unwrap_or_default();
        text.split_whitespace().next().and_then(|number| number.parse().ok())
    };
    let range = first_number(UNPRIVILEGED).unwrap_or(1024)..first_number(EPHEMERAL).unwrap_or(32768);
    let own = own(settings);
    let (bound, advertised) = tokio::join!(join_all(own.iter().map(bindable)), advertised(settings));
    for (address, mut found) in own.iter().zip(bound) {
        if found.count(State::Problem) == 0 {
            port(address, runs, &range, &mut found);
        }
        findings.0.extend(found.0);
    }
    findings.0.extend(advertised.0);
    // Concurrently: each host that is switched off takes the whole limit.
    let controllers = settings.cluster.servers.iter().map(|server| async move {
        let mut found = Findings::default();
        controller(server, runs, &mut found).await;
        found.0
    });
    findings.0.extend(join_all(controllers).await.into_iter().flatten());
}

/// Checks the addresses without touching the node's ports.
pub(super) async fn before_start(settings: &Settings) -> Findings {
    let own = own(settings);
    let (bound, mut advertised) = tokio::join!(join_all(own.iter().map(bindable)), advertised(settings));
    // An advertised name may be known only in the clients' network.
    advertised.tolerate();
    bound.into_iter().chain([advertised]).collect()
}

/// Whether a node responds at this HTTP address. The HTTP port opens before the admin socket.
async fn node_responds(address: &str) -> bool {
    let response = HttpClient::plain(ANSWER_LIMIT).get(address, "/livez").await;
    response.is_ok_and(|(status, body)| status.is_success() && body == "ok\n")
}

/// Where the node listens.
fn own(settings: &Settings) -> Vec<Address> {
    let clients = settings.listeners.iter().map(|listener| Address {
        option: "listeners",
        host: listener.host.clone(),
        port: listener.port,
    });
    let split = |option, address: &String| {
        let (host, port) = address.rsplit_once(':')?;
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        Some(Address { option, host, port: port.parse().ok()? })
    };
    let internal = settings.cluster.internal.as_ref().and_then(|port| split("listeners", &port.listen));
    let http = settings.http.listen.as_ref().and_then(|address| split("http.listen", address));
    clients.chain(internal).chain(http).filter(|address| address.port != 0).collect()
}

/// Checks the addresses that clients and other nodes are sent to.
async fn advertised(settings: &Settings) -> Findings {
    let clients = settings.listeners.iter().map(|listener| match &listener.advertised {
        Some((host, _)) => ("advertised.listeners", host, listener.host.as_str()),
        None => ("listeners", &listener.host, listener.host.as_str()),
    });
    let internal = settings.cluster.internal.as_ref().and_then(|port| {
        let bound = port.listen.rsplit_once(':')?.0.trim_matches(['[', ']']);
        Some(("advertised.listeners", &port.advertised.as_ref()?.0, bound))
    });
    // A name that is also bound has been checked as such.
    let all = clients
        .chain(internal)
        .filter(|(_, host, bound)| !(host.is_empty() || host == bound && is_name(host)));
    let checks = all.map(|(option, host, bound)| {
        // Other hosts resolve this host's name by themselves, and reach a listener on all interfaces.
        name(option, host, settings.cluster.alone || is_name(host) && is_wildcard(bound))
    });
    let mut findings = Findings::from_iter(join_all(checks).await);
    findings.0.dedup();
    findings
}

/// Whether `host` is a name that other hosts may use too.
fn is_name(host: &str) -> bool {
    host != "localhost" && host.parse::<IpAddr>().is_err()
}

/// Checks that an address belongs to this host.
async fn bindable(Address { option, host, port }: &Address) -> Findings {
    let (subject, mut findings) = (format!("port {port}"), Findings::default());
    let host = bound_host(host);
    let Some(resolved) = resolve(option, host, &mut findings).await else { return findings };
    match TcpListener::bind(&resolved[..]).and_then(|socket| socket.local_addr()) {
        Ok(bound) if bound.ip().is_loopback() && is_name(host) => findings.warn(
            &subject,
            format!(
                "{host} resolves to the loopback address {}, which other hosts cannot reach ({option})",
                bound.ip()
            ),
            "listen on all interfaces or on an IP address, or correct /etc/hosts",
        ),
        Ok(_) => {}
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => findings.problem(
            &subject,
            format!("{host} is not an address of this host ({option})"),
            "correct the address, or omit it to listen on all interfaces",
        ),
        Err(error) => findings.refusal(&subject, format!("{host}: {error} ({option})")),
    }
    findings
}

fn port(address: &Address, runs: bool, range: &std::ops::Range<u16>, findings: &mut Findings) {
    let Address { option, host, port } = address;
    let subject = format!("port {port}");
    if !range.contains(port) {
        let (found, remedy) = if *port < range.start {
            (
                "this is a privileged port, and the systemd unit is unprivileged",
                format!("choose port {} or higher", range.start),
            )
        } else {
            (
                "this is an ephemeral port, which an outgoing connection may take while the node restarts",
                format!("choose a port below {}, or set net.ipv4.ip_local_reserved_ports", range.end),
            )
        };
        findings.warn(&subject, format!("{found} ({option})"), remedy);
    }
    if runs {
        return;
    }
    let host = bound_host(host);
    match TcpListener::bind((host, *port)) {
        Ok(_) => findings.fine(&subject, format!("free ({option})")),
        Err(error) if error.kind() == ErrorKind::AddrInUse => findings.problem(
            &subject,
            format!("in use by another process ({option})"),
            format!("find the process with `ss -ltnp sport = :{port}`. If it is this node starting up, wait; otherwise stop it or choose another port"),
        ),
        Err(error) => findings.refusal(&subject, format!("{host}: {error} ({option})")),
    }
}

/// The addresses of a host, with port 0. A failure is reported as a problem.
async fn resolve(option: &str, host: &str, findings: &mut Findings) -> Option<Vec<SocketAddr>> {
    let Ok(found) = timeout(LOOKUP_LIMIT, lookup_host((host, 0))).await else {
        let found = format!("the DNS lookup timed out after {LOOKUP_LIMIT:?} ({option})");
        findings.problem(host, found, "check /etc/resolv.conf and the name server");
        return None;
    };
    let found: Vec<_> = found.into_iter().flatten().collect();
    if found.is_empty() {
        let remedy =
            "add the name to DNS, or to /etc/hosts on this host and all clients, or use an IP address";
        findings.problem(host, format!("the name does not resolve on this host ({option})"), remedy);
        return None;
    }
    Some(found)
}

async fn name(option: &str, host: &str, may_be_loopback: bool) -> Findings {
    let mut findings = Findings::default();
    let Some(found) = resolve(option, host, &mut findings).await else { return findings };
    if !may_be_loopback && found.iter().all(|address| address.ip().is_loopback()) {
        // For example, Debian's installer maps the host's own name to a loopback address in /etc/hosts.
        let found = format!("resolves to the loopback address {} ({option})", found[0].ip());
        findings.warn(
            host,
            found,
            "other hosts would connect to themselves: use an address that they can reach, and check /etc/hosts",
        );
    } else {
        findings.fine(host, format!("{} ({option})", found[0].ip()));
    }
    findings
}

/// Other controllers may not have been started yet.
async fn controller(address: &str, runs: bool, findings: &mut Findings) {
    const OPTION: &str = "controller.quorum.bootstrap.servers";
    let subject = format!("controller {address}");
    let reason = match timeout(ANSWER_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => return findings.fine(&subject, "reachable"),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {ANSWER_LIMIT:?}"),
    };
    let remedy = match runs {
        true => "start that node, or repair the network connection to it",
        false => "start that node; if it is running, check the network and the address",
    };
    findings.warn(&subject, format!("{reason} ({OPTION})"), remedy);
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn is_recognized_as_node(reply: &'static str) -> bool {
        let server = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = server.local_addr().expect("bound").to_string();
        let answer = async {
            let (mut socket, _) = server.accept().await.expect("a visitor");
            let mut request = [0; 1024];
            let _ = socket.read(&mut request).await.expect("a request");
            socket.write_all(reply.as_bytes()).await.expect("answered");
        };
        tokio::join!(node_responds(&address), answer).0
    }

    #[tokio::test]
    async fn a_starting_node_is_recognized_by_its_http_response() {
        assert!(is_recognized_as_node("HTTP/1.1 200 OK\r\ncontent-length: 3\r\n\r\nok\n").await);
        assert!(!is_recognized_as_node("HTTP/1.1 404 Not Found\r\ncontent-length: 3\r\n\r\nok\n").await);
        assert!(!is_recognized_as_node("SSH-2.0-other\r\n").await);
    }
}
