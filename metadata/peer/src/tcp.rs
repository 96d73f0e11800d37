//! Real connections: TCP with mutual TLS, or plain within one machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use aquifer_pki::{RejectedCertificate, Role};
use aquifer_runtime::{ReadAhead, Resolver};
use aquifer_types::NodeId;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rustix::net::sockopt;
use rustls::pki_types::{CertificateDer, ServerName};
use tokio::net::{TcpListener, TcpSocket, TcpStream, ToSocketAddrs, lookup_host};
use tokio::time::{Instant, sleep};

use crate::error::{DialError, SetupError};
use crate::tls::{self, NodeTls, TlsFiles};
use crate::transport::{Arrival, Transport, Wire};

/// Idle time before the first TCP keepalive probe.
const KEEPALIVE_AFTER: Duration = Duration::from_secs(2);
/// The number of unanswered keepalive probes that breaks a connection.
const KEEPALIVE_TRIES: u32 = 3;
/// Bytes that are not acknowledged for this long break the connection.
const UNACKNOWLEDGED_MS: u32 = 5_000;

/// How long to wait for a port that is in use. A killed process keeps its ports until the kernel has cleaned
/// it up.
const FREE_WITHIN: Duration = Duration::from_secs(3);
const BIND_RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Connections that wait to be accepted.
const BACKLOG: u32 = 1_024;
/// TLS encrypts this much before it writes to the socket.
const SEND_BYTES: Option<usize> = Some(256 << 10);

/// Listens on an address, and waits briefly if a killed process has not released it yet.
///
/// # Errors
/// The operating system's error.
pub async fn listen_on(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    reserve(address).await?.listen()
}

/// An address that is bound, but not yet listening.
#[derive(Debug)]
pub struct Reserved(TcpSocket);

/// Binds an address like [`listen_on`], but does not listen yet. Meanwhile, connections are refused and other
/// processes cannot bind the address.
///
/// # Errors
/// The operating system's error.
pub async fn reserve(address: impl ToSocketAddrs) -> io::Result<Reserved> {
    let deadline = Instant::now() + FREE_WITHIN;
    loop {
        let mut refused =
            io::Error::new(io::ErrorKind::InvalidInput, "the host name does not resolve to any address");
        for address in lookup_host(&address).await? {
            match Reserved::bind(address) {
                Ok(reserved) => return Ok(reserved),
                Err(error) => refused = error,
            }
        }
        if refused.kind() != io::ErrorKind::AddrInUse || Instant::now() >= deadline {
            return Err(refused);
        }
        sleep(BIND_RETRY_PAUSE).await;
    }
}

impl Reserved {
    fn bind(address: SocketAddr) -> io::Result<Self> {
        // Two sockets with `SO_REUSEADDR` can share an address until one listens. So bind without it, unless
        // only an earlier process's connections occupy the address.
        let bind = |reused: bool| {
            let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
            socket.set_reuseaddr(reused)?;
            socket.bind(address)?;
            Ok(Self(socket))
        };
        bind(false).or_else(|_| bind(true))
    }

    /// The address, with the port that the system chose if none was asked for.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    /// Starts listening.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn listen(self) -> io::Result<TcpListener> {
        // Its connections must not keep the address from the next process.
        self.0.set_reuseaddr(true)?;
        self.0.listen(BACKLOG)
    }
}

/// How connections are protected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Security {
    /// No protection. Allowed only on loopback addresses.
    Plain,
    /// Mutual TLS 1.3.
    Tls(TlsFiles),
}

/// The transport over TCP.
pub struct TcpTransport {
    listener: TcpListener,
    tls: Option<Arc<NodeTls>>,
}

impl TcpTransport {
    /// Listens on `address` (`host:port`) as `node`.
    ///
    /// # Errors
    /// The address or the TLS files cannot be used.
    pub fn bind<'a>(
        address: &'a str,
        node: NodeId,
        security: &'a Security,
    ) -> BoxFuture<'a, Result<Self, SetupError>> {
        Box::pin(async move {
            let listen = |source| SetupError::Listen { address: address.to_owned(), source };
            let tls = match security {
                Security::Plain => None,
                Security::Tls(files) => Some(Arc::new(NodeTls::load(files, node)?)),
            };
            let resolved: Vec<SocketAddr> = lookup_host(address).await.map_err(listen)?.collect();
            if tls.is_none() && !resolved.iter().all(|address| address.ip().is_loopback()) {
                return Err(SetupError::PlainBeyondLoopback { address: address.to_owned() });
            }
            let listener = listen_on(&*resolved).await.map_err(listen)?;
            Ok(Self { listener, tls })
        })
    }

    /// Its certificates, unless it is plain.
    pub fn tls(&self) -> Option<Arc<NodeTls>> {
        self.tls.clone()
    }

    /// The bound address, with the actual port if port 0 was requested.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }
}

impl Transport for TcpTransport {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Wire, DialError>> {
        async move {
            let failed = |error: io::Error| match error.kind() {
                io::ErrorKind::ConnectionRefused => DialError::Refused { address: address.to_owned() },
                _ => DialError::Unreachable { address: address.to_owned(), reason: error.to_string() },
            };
            let stranger = |reason: String| DialError::Stranger { address: address.to_owned(), reason };
            let socket = Resolver::system().connect(address).await.map_err(failed)?;
            prepare(&socket).map_err(failed)?;
            let Some(tls) = &self.tls else {
                if !socket.peer_addr().map_err(failed)?.ip().is_loopback() {
                    return Err(stranger("the internal port requires mutual TLS between hosts".to_owned()));
                }
                return Ok(Wire { io: Box::new(socket), proven: None, sealed: false });
            };
            // The protocol requires a server name, but the certificate is not checked against it.
            let name = ServerName::try_from("aquifer").expect("a legal name");
            let (socket, switch) = tls.connections.wrap(socket);
            let connecting = tls
                .connector()
                .connect_with(name, ReadAhead::new(socket), |tls| tls.set_buffer_limit(SEND_BYTES));
            let stream = connecting.await.map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => stranger(RejectedCertificate::unwrapped(error).to_string()),
                _ => failed(error),
            })?;
            let chain = stream.get_ref().1.peer_certificates();
            tls.connections.add(switch, chain, Role::Server).map_err(|error| stranger(error.to_string()))?;
            let node = proven(chain).map_err(stranger)?;
            Ok(Wire { io: Box::new(stream), proven: Some(node), sealed: true })
        }
        .boxed()
    }

    fn prefetch(&self, address: &str) {
        Resolver::system().prefetch_with_port(address);
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Option<IpAddr>, Arrival)>> {
        async move {
            let (socket, from) = self.listener.accept().await?;
            let tls = self.tls.clone();
            let handshake = async move {
                prepare(&socket)?;
                let Some(tls) = tls else {
                    return Ok(Wire { io: Box::new(socket), proven: None, sealed: false });
                };
                let (socket, switch) = tls.connections.wrap(socket);
                let accepting = tls
                    .acceptor()
                    .accept_with(ReadAhead::new(socket), |tls| tls.set_buffer_limit(SEND_BYTES));
                let stream = accepting.await.map_err(RejectedCertificate::unwrapped)?;
                let chain = stream.get_ref().1.peer_certificates();
                tls.connections.add(switch, chain, Role::Client).map_err(io::Error::other)?;
                let node = proven(chain).map_err(io::Error::other)?;
                Ok(Wire { io: Box::new(stream), proven: Some(node), sealed: true })
            };
            Ok((Some(from.ip().to_canonical()), handshake.boxed()))
        }
        .boxed()
    }
}

fn proven(certificates: Option<&[CertificateDer<'_>]>) -> Result<NodeId, String> {
    let certificate = certificates.and_then(<[_]>::first).ok_or("the peer presented no certificate")?;
    tls::node_of(certificate).map_err(|reason| format!("the peer's certificate {reason}"))
}

/// Configures the socket to send small frames immediately, and to detect a dead host.
fn prepare(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, KEEPALIVE_AFTER)?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(1))?;
    sockopt::set_tcp_keepcnt(socket, KEEPALIVE_TRIES)?;
    sockopt::set_tcp_user_timeout(socket, UNACKNOWLEDGED_MS)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn binding_waits_a_limited_time_for_a_port_that_is_in_use() {
        let held = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = held.local_addr().expect("it is bound");
        let refused = listen_on(address).await.expect_err("it is in use");
        assert_eq!(refused.kind(), io::ErrorKind::AddrInUse);
        let ends = async {
            sleep(FREE_WITHIN / 2).await;
            drop(held);
        };
        let (bound, ()) = tokio::join!(listen_on(address), ends);
        assert_eq!(bound.expect("it is free by now").local_addr().expect("it is bound"), address);
    }

    #[tokio::test]
    async fn a_reserved_address_refuses_connections_and_is_in_use_for_others() {
        let reserved = reserve("127.0.0.1:0").await.expect("a port");
        let address = reserved.local_addr().expect("it is bound");
        let refused = TcpStream::connect(address).await.expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
        let second = Reserved::bind(address).expect_err("it is in use");
        assert_eq!(second.kind(), io::ErrorKind::AddrInUse);
        let listening = reserved.listen().expect("it is ours");
        let client = TcpStream::connect(address).await.expect("it listens");
        // A connection that the server closed first stays in `TIME_WAIT`, which must not block its next
        // process.
        drop((listening.accept().await.expect("a connection"), listening));
        drop(client);
        Reserved::bind(address).expect("nobody listens").listen().expect("it is free");
    }
}
