//! The server: its settings, the services that it uses, and its connections.

use std::io;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use aquifer_access::Authorizer;
use aquifer_audit::Audit;
use aquifer_client::MetadataClient;
use aquifer_image::Image;
use aquifer_options::Options;
use aquifer_partition::Partitions;
use aquifer_partition::config::ConfigSources;
use aquifer_runtime::{Clock, OnEnd, Pool, Random, TaskGroup};
use aquifer_share_state::ShareStates;
use aquifer_transactions::Transactions;
use bytes::Bytes;
use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use crate::access::warn_of_unmatchable_acls;
use crate::admin::AdminApi;
use crate::api::ApiTable;
use crate::audit::refused_login;
use crate::budget::{FetchMemory, LoginMemory, RequestMemory};
use crate::config::{ConnectionLimits, ListenerLimits, ServerConfig};
use crate::connection::{self, ConnectionError};
use crate::control::{Decommissioner, Loggers};
use crate::conversions::Conversions;
use crate::dispatch::FatalRequestError;
use crate::handlers::metadata::AllTopicsCache;
use crate::handlers::produce::forwarded;
use crate::health::HealthCheck;
use crate::keystores::Keystores;
use crate::legacy::{LegacyClient, LegacyUsage};
use crate::listener::{self, Listener, NewConnection, Open};
use crate::log_limiter::LogLimiter;
use crate::metrics::Metrics;
use crate::moves::{ForwardError, Forwarder, MoveHistory, codec};
use crate::quotas::Quotas;
use crate::sessions::FetchSessions;
use crate::slabs::Slabs;
use crate::tokens::Tokens;

/// Most steps of logins that are worked on at the same time. Each may take a thread from what reads and writes files.
const LOGINS_AT_ONCE: usize = 32;

/// The parts of the node that handlers use.
#[derive(Clone)]
pub struct Services {
    /// Wall time.
    pub clock: Clock,
    /// Source of random ids.
    pub random: Random,
    /// Reads the cluster metadata and proposes changes.
    pub metadata: MetadataClient,
    /// The partitions that this node leads.
    pub partitions: Partitions,
    /// The share coordinator.
    pub share_states: ShareStates,
    /// The transaction coordinator.
    pub transactions: Transactions,
    /// The log levels of the process.
    pub loggers: Arc<dyn Loggers>,
    /// Removes brokers from the cluster.
    pub decommissioner: Arc<dyn Decommissioner>,
    /// Authorizes requests.
    pub authorizer: Arc<dyn Authorizer>,
    /// Records denied requests and changes.
    pub audit: Audit,
    /// Threads for connections that fetch: moving what they read must hold up no producer, heartbeat or vote.
    pub readers: Pool,
    /// Checks this node for `aquifer cluster status` and the console.
    pub health: Option<Arc<dyn HealthCheck>>,
    /// Executes node commands that arrive on client listeners.
    pub admin: Option<Arc<dyn AdminApi>>,
    /// Carries produced batches to the new leaders of moved partitions. A standalone node has none.
    pub forwarder: Option<Arc<dyn Forwarder>>,
}

/// The Kafka server of a node. Cheap to clone.
#[derive(Clone)]
pub struct Server(Arc<Inner>);

struct Inner {
    context: Arc<Context>,
    open: Arc<Open>,
}

/// What every handler can reach.
pub(crate) struct Context {
    pub(crate) config: ServerConfig,
    pub(crate) services: Services,
    pub(crate) apis: ApiTable,
    /// Memory of requests.
    pub(crate) requests: RequestMemory,
    /// Memory of requests before the login.
    pub(crate) login_memory: LoginMemory,
    pub(crate) slabs: Slabs,
    /// Memory of fetched records that are not sent yet.
    pub(crate) fetches: FetchMemory,
    pub(crate) conversions: Conversions,
    pub(crate) sessions: FetchSessions,
    pub(crate) all_topics_metadata: AllTopicsCache,
    pub(crate) metrics: Metrics,
    pub(crate) log_limiter: LogLimiter,
    pub(crate) legacy: LegacyUsage,
    pub(crate) quotas: Arc<Quotas>,
    pub(crate) tokens: Tokens,
    pub(crate) keystores: Keystores,
    /// Steps of logins that are worked on.
    pub(crate) logins: Semaphore,
    pub(crate) moves: Arc<MoveHistory>,
    pub(crate) tasks: TaskGroup,
}

impl Context {
    /// The metadata as this node knows it now.
    pub(crate) fn image(&self) -> Arc<Image> {
        self.services.metadata.image()
    }

    /// The limits on new connections of a listener, as they are set now: those of all, and its own.
    fn connection_limits(&self, listener: &str) -> (ConnectionLimits, ListenerLimits) {
        let image = self.image();
        let options = ConfigSources::new(&image, self.config.node, &self.config.options, None);
        // What is stored was checked when it was set.
        let of_all = ConnectionLimits::read(&options).unwrap_or_default();
        (of_all, ListenerLimits::read(&options, listener))
    }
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
        let requests = RequestMemory::new(config.limits.request_memory_bytes);
        let fetches = FetchMemory::new(config.limits.fetch_memory_bytes);
        let conversions = Conversions::new(config.limits.fetch_memory_bytes);
        let (slots, session_bytes) = (config.limits.max_fetch_sessions, config.limits.fetch_session_bytes);
        let sessions = FetchSessions::new(slots, session_bytes, services.random.clone());
        let metrics = Metrics::new(&apis);
        let slabs = Slabs::default();
        let trimmed = slabs.clone().keep_trimmed(tasks.stopping().child_token());
        tasks.spawn("request memory", OnEnd::Continue, trimmed);
        let quotas = Arc::new(Quotas::new(config.quotas.clone()));
        let images = services.metadata.changes();
        tasks.spawn("quotas", OnEnd::Continue, quotas.clone().follow(images, tasks.stopping().child_token()));
        let tokens = Tokens::new(&config.tokens);
        let moves = Arc::new(MoveHistory::new(config.node, services.metadata.image()));
        let following = moves.clone().follow(services.metadata.changes(), tasks.stopping().child_token());
        tasks.spawn("partition moves", OnEnd::Continue, following);
        let context = Context {
            config,
            services,
            apis,
            requests,
            login_memory: LoginMemory::default(),
            slabs,
            fetches,
            conversions,
            sessions,
            all_topics_metadata: AllTopicsCache::default(),
            metrics,
            log_limiter: LogLimiter::default(),
            legacy: LegacyUsage::default(),
            quotas,
            tokens,
            keystores: Keystores::default(),
            logins: Semaphore::new(LOGINS_AT_ONCE),
            moves,
            tasks: tasks.clone(),
        };
        let context = Arc::new(context);
        if context.tokens.secret().is_some() {
            let (context, stopping) = (context.clone(), tasks.stopping().child_token());
            tasks.spawn("delegation tokens", OnEnd::Continue, async move {
                context.tokens.keep_swept(&context.services, &stopping).await;
                Ok::<(), std::convert::Infallible>(())
            });
        }
        let server = Self(Arc::new(Inner { context, open: Arc::default() }));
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
        let accepting = listener::accept(self.clone(), listener);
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
        self.receive(NewConnection::new(listener, ip, None), opening);
    }

    /// Serves one byte stream in a task of its own.
    ///
    /// `opening` gives the stream's two halves when requests can be read: at once for plain TCP, after a handshake for others. It is
    /// limited in time, and the connection counts meanwhile.
    pub(crate) fn receive<R, W>(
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
        let context = inner.context.clone();
        // A token of its own: polling it for each request must not meet other connections at one lock.
        let stopping = self.tasks().stopping().child_token();
        let pause = context.quotas.connect(ip);
        let slot = counted.slot.take();
        if !pause.is_zero() {
            return self.turn_away(ip, pause, (opening, counted));
        }
        self.tasks().spawn("kafka connection", OnEnd::Continue, async move {
            let _counted = counted;
            let served = connection::serve(context.clone(), incoming.clone(), slot, opening, stopping);
            let activity = incoming.activity.clone();
            let served = context.services.readers.run(served, move || activity.fetches());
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

    /// Keeps a connection waiting that is one too many for the quota of its address, and closes it: who tries again at once gains nothing.
    fn turn_away(&self, ip: IpAddr, pause: Duration, connection: impl Send + 'static) {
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
    pub(crate) fn accept_pause(&self, listener: &Arc<str>) -> Duration {
        let (limits, own) = self.0.context.connection_limits(listener);
        self.0.context.quotas.accept(listener, own.creation_rate, limits.creation_rate)
    }

    /// Appends the batches of a request that another broker's [`Forwarder`] has sent, and returns the response.
    ///
    /// # Errors
    /// [`ForwardError::NotDelivered`] if the request is malformed, or if the server is stopping.
    pub async fn append_forwarded(&self, request: Bytes) -> Result<Bytes, ForwardError> {
        let context = &self.0.context;
        let rejected = |reason: &str| ForwardError::NotDelivered(reason.to_owned());
        if context.tasks.stopping().is_cancelled() {
            return Err(rejected("the leader is shutting down"));
        }
        let batches = codec::decode_request(request).ok_or_else(|| rejected("the request is malformed"))?;
        Ok(codec::encode_response(&forwarded::append_durably(context, &batches).await))
    }

    /// What the server counted.
    pub fn metrics(&self) -> &Metrics {
        &self.0.context.metrics
    }

    /// The recently throttled consumers with one of these client ids, and whether the list is certain to be complete.
    pub fn throttled_clients(&self, client_ids: &[String]) -> (Vec<crate::ThrottledClient>, bool) {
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

    /// The audit log that it tells.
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

    pub(crate) fn tasks(&self) -> &TaskGroup {
        &self.0.context.tasks
    }
}

fn report(context: &Context, NewConnection { ip, listener, .. }: &NewConnection, error: &ConnectionError) {
    // Other kinds mean that the peer went away, as the probes of load balancers do.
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
            FatalRequestError::LeaderMoved => {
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
