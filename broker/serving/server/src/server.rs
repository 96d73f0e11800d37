//! The server: accepts connections, and runs a task for each.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use aquifer_audit::Audit;
use aquifer_runtime::{LowWater, OnEnd, TaskGroup};
use aquifer_tls::RejectedCertificate;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::access::warn_of_unmatchable_acls;
use crate::api::ApiTable;
use crate::audit::refused_login;
use crate::config::ServerConfig;
use crate::connection::{self, ConnectionError};
use crate::context::Context;
use crate::errors::FatalRequestError;
use crate::frame::FrameError;
use crate::handlers::fetch::relayed;
use crate::handlers::produce::forwarded;
use crate::legacy::LegacyClient;
use crate::listener::{ConnectionUsage, Listener, NewConnection, Open};
use crate::metrics::Metrics;
use crate::moves::{ForwardError, codec};
use crate::quotas::ThrottledClient;
use crate::services::Services;

/// The pause after a failed accept. Causes such as a lack of file descriptors need time to clear.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The two halves of a byte stream other than plain TCP.
type BoxedHalves = (Box<dyn AsyncRead + Send + Unpin>, Box<dyn AsyncWrite + Send + Unpin>);

/// The Kafka server of a node. Cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

struct Inner {
    context: Arc<Context>,
    apis: Arc<ApiTable>,
    open: Arc<Open>,
}

impl Server {
    /// Serves `apis` on `listeners` until `tasks` stops. More connections can be handed to [`serve`](Self::serve).
    pub fn start(
        config: ServerConfig,
        apis: ApiTable,
        listeners: Vec<Listener>,
        services: Services,
        tasks: &TaskGroup,
    ) -> Self {
        warn_of_unmatchable_acls(&services.metadata.image());
        let context = Context::start(config, apis.specs().collect(), services, tasks);
        let server = Self(Arc::new(Inner { context, apis: Arc::new(apis), open: Arc::default() }));
        for listener in listeners {
            server.listen(listener);
        }
        server
    }

    /// Serves one more listener until the task group stops.
    pub fn listen(&self, listener: Listener) {
        if let Some(tls) = &listener.tls {
            let Context { keystores, services, config, .. } = &*self.0.context;
            keystores.register(&listener.name, tls, &services.metadata, config.node);
            let (current, stopping) = (tls.clone().keep_current(), self.tasks().stopping().child_token());
            self.tasks().spawn("tls certificates", OnEnd::Continue, async move {
                tokio::select! {
                    () = current => {}
                    () = stopping.cancelled() => {}
                }
                Ok::<_, std::convert::Infallible>(())
            });
        }
        let accepting = accept(self.clone(), listener);
        self.tasks().spawn("kafka listener", OnEnd::StopGroup, accepting);
    }

    /// Serves one byte stream as a connection of `listener`, whose clients need not log in.
    pub fn serve<R, W>(
        &self,
        listener: Arc<str>,
        ip: IpAddr,
        opening: impl Future<Output = io::Result<(R, W)>> + Send + 'static,
    ) where
        R: AsyncRead + Send + Unpin + 'static,
        W: AsyncWrite + Send + Unpin + 'static,
    {
        let opening = async move { opening.await.map(box_halves) };
        self.receive_boxed(NewConnection::new(listener, ip, None), Box::pin(opening));
    }

    /// The code of a connection is large, so TLS and the streams of [`serve`](Self::serve) share one instance of it.
    fn receive_boxed(&self, incoming: NewConnection, opening: BoxFuture<'static, io::Result<BoxedHalves>>) {
        self.receive(incoming, opening);
    }

    /// Serves one byte stream in a task of its own.
    ///
    /// `opening` yields the stream's two halves: immediately for plain TCP, and after the handshake for TLS. It has a time limit,
    /// and the connection already counts towards the connection limits.
    fn receive<R, W>(
        &self,
        incoming: NewConnection,
        opening: impl Future<Output = io::Result<(R, W)>> + Send + 'static,
    ) where
        R: AsyncRead + Send + Unpin + 'static,
        W: AsyncWrite + Send + Unpin + 'static,
    {
        let ip = incoming.ip;
        let inner = &self.0;
        let (limits, own) = inner.context.connection_limits(&incoming.listener);
        let metrics = &inner.context.metrics;
        let mut counted = match inner.open.admit(&incoming, &limits, own) {
            Ok(counted) => counted,
            Err(option) => {
                metrics.connections_refused.add(1);
                warn!(%ip, "rejected a new connection: the limit {option} is reached");
                return;
            }
        };
        metrics.connections.add(1);
        let (context, apis) = (inner.context.clone(), inner.apis.clone());
        let stopping = context.steering.connection_token();
        let pause = context.quotas.connect(ip);
        let slot = counted.slot.take();
        if !pause.is_zero() {
            return self.close_throttled(ip, pause, (opening, counted));
        }
        self.tasks().spawn("kafka connection", OnEnd::Continue, async move {
            let _counted = counted;
            let served = connection::serve(context.clone(), apis, incoming.clone(), slot, opening, stopping);
            let activity = incoming.activity.clone();
            // Boxed, because each future that wraps it would otherwise reserve its size again.
            let served = Box::pin(served);
            let (replayers, replaying) = (context.services.replayers.clone(), activity.clone());
            let served = async move { replayers.run(served, move || replaying.is_replaying()).await };
            let served = context.services.readers.run(served, move || activity.is_among_readers());
            match AssertUnwindSafe(served).catch_unwind().await {
                Ok(Ok(())) => debug!(peer = %incoming.ip, "connection closed"),
                Ok(Err(error)) => report(&context, &incoming, &error),
                Err(panic) => {
                    context.metrics.connection_panics.add(1);
                    context.metrics.connections_closed.add(1);
                    std::panic::resume_unwind(panic);
                }
            }
            context.metrics.connections_closed.add(1);
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Closes a connection that exceeds its address's quota. The close is delayed, so that reconnecting immediately gains nothing.
    fn close_throttled(&self, ip: IpAddr, pause: Duration, connection: impl Send + 'static) {
        let context = self.0.context.clone();
        let stopping = self.tasks().stopping().child_token();
        context.metrics.throttled_connections.add(1);
        debug!(peer = %ip, "rejecting a new connection: the address exceeded its connection_creation_rate quota");
        self.tasks().spawn("throttled connection", OnEnd::Continue, async move {
            stopping.run_until_cancelled(sleep(pause)).await;
            drop(connection);
            context.metrics.connections_closed.add(1);
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// How long a listener waits after a connection until it accepts the next one.
    fn accept_pause(&self, listener: &Arc<str>) -> Duration {
        let (limits, own) = self.0.context.connection_limits(listener);
        self.0.context.quotas.accept(listener, own.creation_rate, limits.creation_rate)
    }

    /// Appends the batches of a request that another broker's [`Forwarder`] has sent, and returns the response.
    ///
    /// # Errors
    /// [`ForwardError::NotDelivered`] if the request is malformed, or if the server is stopping.
    pub fn append_forwarded(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            let context = &self.0.context;
            let rejected = |reason: &str| ForwardError::NotDelivered(reason.to_owned());
            if context.tasks.stopping().is_cancelled() {
                return Err(rejected("the leader is shutting down"));
            }
            let batches =
                codec::decode_request(request).ok_or_else(|| rejected("the request is malformed"))?;
            Ok(codec::encode_response(&forwarded::append_durably(context, &batches).await))
        })
    }

    /// Reads the records that another broker's [`Forwarder`] has requested, and returns the response.
    ///
    /// # Errors
    /// [`ForwardError::NotDelivered`] if the request is malformed.
    pub fn read_relayed(&self, request: Bytes) -> BoxFuture<'_, Result<Bytes, ForwardError>> {
        Box::pin(async move {
            let response = relayed::answer(&self.0.context, request).await;
            response.ok_or_else(|| ForwardError::NotDelivered("the request is malformed".to_owned()))
        })
    }

    /// The limit `max.connections` that is in force.
    pub fn max_connections(&self) -> usize {
        self.0.context.connection_limits("").0.all
    }

    /// The limit that is closest to being reached: that of the broker, or that of a listener.
    pub fn connection_usage(&self) -> ConnectionUsage {
        let Inner { context, open, .. } = &*self.0;
        let (total, by_listener) = open.counts();
        let of_broker = ConnectionUsage { listener: None, open: total, limit: self.max_connections() };
        let of_listeners = by_listener.into_iter().filter_map(|(listener, open)| {
            let limit = context.connection_limits(&listener).1.all?;
            Some(ConnectionUsage { listener: Some(listener), open, limit })
        });
        of_listeners.fold(of_broker, |most, next| if next.percent() > most.percent() { next } else { most })
    }

    /// The number of open connections of each listener that has accepted one.
    pub fn connections_by_listener(&self) -> BTreeMap<Arc<str>, usize> {
        self.0.open.counts().1.into_iter().collect()
    }

    /// The server's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.0.context.metrics
    }

    /// The recently throttled consumers with one of these client ids, and whether the list is certain to be complete.
    pub fn throttled_clients(&self, client_ids: &[String]) -> (Vec<ThrottledClient>, bool) {
        self.0.context.quotas.throttled(client_ids)
    }

    /// The clients that have recently used API versions which Kafka 4 has removed.
    pub fn legacy_clients(&self) -> Vec<LegacyClient> {
        self.0.context.legacy.clients()
    }

    /// The number of requests in such versions, by API name and version.
    pub fn legacy_requests(&self) -> Vec<(&'static str, i16, u64)> {
        self.0.context.legacy.requests()
    }

    /// The server's audit log.
    pub fn audit(&self) -> &Audit {
        &self.0.context.services.audit
    }

    /// Memory that requests hold now, in bytes.
    pub fn request_memory_bytes(&self) -> usize {
        self.0.context.requests.claimed()
    }

    /// Memory that fetched records hold until they are sent, in bytes.
    pub fn fetch_memory_bytes(&self) -> usize {
        self.0.context.fetches.claimed() + self.0.context.conversions.fetched.claimed()
    }

    /// Estimated memory of fetch sessions, in bytes.
    pub fn fetch_session_bytes(&self) -> usize {
        self.0.context.sessions.bytes()
    }

    fn tasks(&self) -> &TaskGroup {
        &self.0.context.tasks
    }
}

fn report(context: &Context, connection: &NewConnection, error: &ConnectionError) {
    let NewConnection { ip, listener, certified, .. } = connection;
    if let ConnectionError::Frame(FrameError::Io(cause)) | ConnectionError::Write(cause) = error
        && let Some(rejection) = RejectedCertificate::of(cause)
    {
        // On a SASL listener, the certificate does not determine the user.
        let user = certified.get().filter(|_| connection.sasl.is_none()).map_or("", |user| user.name());
        refused_login(
            &context.services.audit,
            *ip,
            listener,
            user,
            format!("closed an open connection: {rejection}"),
        );
    }
    // Other error kinds mean that the peer disconnected, as load balancer probes do.
    if let ConnectionError::Opening(reason) = error
        && matches!(reason.kind(), io::ErrorKind::InvalidData | io::ErrorKind::PermissionDenied)
    {
        refused_login(&context.services.audit, *ip, listener, "", format!("TLS handshake failed: {reason}"));
    }
    if let ConnectionError::Refused { info, refusal } = error {
        match refusal {
            FatalRequestError::UnknownApi { .. }
            | FatalRequestError::UnknownVersion { .. }
            | FatalRequestError::LegacyVersion { .. } => {
                context.metrics.unsupported_requests.add(1);
            }
            FatalRequestError::Header(_) | FatalRequestError::Guard(_) | FatalRequestError::Decode { .. } => {
                context.metrics.malformed_requests.add(1);
            }
            FatalRequestError::Encode { .. } | FatalRequestError::Close(_) => {}
            FatalRequestError::LeaderMoved | FatalRequestError::Isolated => {
                return debug!(peer = %ip, %listener, "closed a connection: {refusal}");
            }
        }
        if let Some(times) = context.log_limiter.note((*ip, info.key, info.version), Instant::now()) {
            warn!(peer = %ip, %listener, times, "closed a connection: {refusal}");
        }
    } else if matches!(error, ConnectionError::Evicted | ConnectionError::LoginTimeout(_)) {
        context.metrics.unauthenticated_closed.add(1);
        info!(peer = %ip, %listener, "closed a connection: {error}");
    } else if error.is_ordinary() {
        debug!(peer = %ip, %listener, "connection closed: {error}");
    } else {
        info!(peer = %ip, %listener, "connection closed: {error}");
    }
}

/// Accepts until the server stops.
async fn accept(server: Server, listener: Listener) -> Result<(), std::convert::Infallible> {
    let name: Arc<str> = listener.name.as_str().into();
    let stopping = server.tasks().stopping().clone();
    loop {
        let accepted = tokio::select! {
            () = stopping.cancelled() => return Ok(()),
            accepted = listener.socket.accept() => accepted,
        };
        match accepted {
            Ok((socket, peer)) => {
                admit(&server, &name, &listener, socket, peer);
                let pause = server.accept_pause(&name);
                if !pause.is_zero() {
                    stopping.run_until_cancelled(sleep(pause)).await;
                }
            }
            Err(error) => {
                warn!(listener = %name, %error, "cannot accept a connection; retrying");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

fn admit(server: &Server, name: &Arc<str>, listener: &Listener, socket: TcpStream, peer: SocketAddr) {
    if let Err(error) = set_options(&socket) {
        info!(%peer, %error, "dropped a new connection: cannot set its TCP options");
        return;
    }
    // On a dual-stack socket, an IPv4 client is identified by its IPv4 address.
    let ip = peer.ip().to_canonical();
    let mut incoming = NewConnection::new(name.clone(), ip, listener.sasl.clone());
    incoming.encrypted = listener.tls.is_some();
    let expected = incoming.expected.clone();
    let Some(tls) = listener.tls.clone() else {
        // Owned halves need no lock, and support vectored writes.
        let (reader, writer) = socket.into_split();
        return server.receive(incoming, ready(Ok((LowWater::new(reader, expected), writer))));
    };
    let certified = incoming.certified.clone();
    let opening = async move {
        let (stream, principal) = tls.accept(LowWater::new(socket, expected)).await?;
        if let Some(principal) = principal {
            certified.get_or_init(|| principal);
        }
        Ok(box_halves(tokio::io::split(stream)))
    };
    server.receive_boxed(incoming, Box::pin(opening));
}

fn set_options(socket: &TcpStream) -> io::Result<()> {
    // The writer already batches replies, so Nagle's algorithm would only delay them.
    socket.set_nodelay(true)?;
    // As in Kafka, the host's `net.ipv4.tcp_keepalive_*` settings then keep idle connections known to firewalls.
    Ok(rustix::net::sockopt::set_socket_keepalive(socket, true)?)
}

fn box_halves(
    (reader, writer): (impl AsyncRead + Send + Unpin + 'static, impl AsyncWrite + Send + Unpin + 'static),
) -> BoxedHalves {
    (Box::new(reader), Box::new(writer))
}
