//! Outgoing connections and calls to other nodes.

use std::collections::{BTreeMap, HashMap};
use std::convert::Infallible;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_runtime::{Backoff, OnEnd, Pool, TaskGroup};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use tokio::sync::broadcast;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::addresses::Addresses;
use crate::channel::{Channel, Class, MAX_PAYLOAD_BYTES};
use crate::connection::{Closed, Connection, REASON_BYTES, Reader, Writer, text};
use crate::error::{CallError, DialError, UNSERVED_CHANNEL};
use crate::frame::{Frame, FrameReader, FrameWriter, KNOWS_CHECKED, Kind, invalid};
use crate::gone::{End, Gone, NEWS, Report};
use crate::hello::{ConnectionType, HELLO_BYTES, Hello};
use crate::serve::{Caller, Served};
use crate::stream::{StreamReceiver, StreamSender};
use crate::transport::{Transport, Wire};

/// How long a connection may take to be made, the handshake included.
pub(crate) const DIAL_LIMIT: Duration = Duration::from_secs(2);
/// After a failed dial, further dials fail immediately for this long.
const REDIAL_AFTER: Duration = Duration::from_millis(50);

/// First pause between two attempts of a probe; each is twice the one before.
const PROBE_AGAIN: Duration = Duration::from_millis(10);

/// The client for calls to other nodes. Cheap to clone.
#[derive(Clone)]
pub struct Peers {
    pub(crate) inner: Arc<Inner>,
    /// Clients with the same lane share their connections.
    lane: u64,
}

pub(crate) struct Inner {
    pub(crate) node: NodeId,
    pub(crate) instance: u64,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) tasks: TaskGroup,
    pub(crate) channels: Arc<BTreeMap<u8, Channel>>,
    pub(crate) served: Mutex<BTreeMap<u8, Served>>,
    pub(crate) news: broadcast::Sender<Gone>,
    addresses: Mutex<BTreeMap<NodeId, Addresses>>,
    /// By node, class and lane.
    connections: Mutex<HashMap<(NodeId, Class, u64), Dial>>,
    next_lane: AtomicU64,
    /// Runs the connections. All callers share a connection, so it must not stay on the background threads of the caller that has dialed.
    threads: Pool,
}

/// An established or pending connection, shared by all callers.
struct Dial {
    begun: Instant,
    connection: Shared<BoxFuture<'static, Result<Connection, DialError>>>,
}

/// What was found at a node's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The node responds. `instance` is generated randomly at each start of its process.
    Alive {
        /// Which process of the node it is.
        instance: u64,
    },
    /// The host refused the connection, so the process has exited.
    Refused,
    /// Another process with the id of the probing node responds.
    Duplicate,
    /// The probe was inconclusive.
    Silent,
}

impl Peers {
    /// The port of `node`. `instance` is drawn at random by each start of the process; `channels` is
    /// [`ALL`](crate::channels::ALL), unless a test simulates an older release. Connections run as tasks of `tasks`.
    ///
    /// # Panics
    /// If two channels share an id, or one allows payloads over [`MAX_PAYLOAD_BYTES`].
    pub fn new(
        node: NodeId,
        instance: u64,
        channels: &[Channel],
        transport: Arc<dyn Transport>,
        tasks: &TaskGroup,
    ) -> Self {
        let by_id: BTreeMap<u8, Channel> = channels.iter().map(|channel| (channel.id, *channel)).collect();
        assert_eq!(by_id.len(), channels.len(), "each channel has an id of its own");
        assert!(
            channels.iter().all(|channel| channel.max_bytes <= MAX_PAYLOAD_BYTES),
            "payloads are limited"
        );
        let inner = Inner {
            node,
            instance,
            transport,
            tasks: tasks.clone(),
            channels: Arc::new(by_id),
            served: Mutex::default(),
            news: broadcast::Sender::new(NEWS),
            addresses: Mutex::default(),
            connections: Mutex::default(),
            next_lane: AtomicU64::new(1),
            threads: Pool::current(),
        };
        Self { inner: Arc::new(inner), lane: 0 }
    }

    /// A client whose calls never wait behind those of this client, because they have other connections. These stay open for as long as
    /// the port does.
    #[must_use]
    pub fn with_own_connections(&self) -> Self {
        Self { inner: self.inner.clone(), lane: self.inner.next_lane.fetch_add(1, Ordering::Relaxed) }
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    /// This process.
    pub fn instance(&self) -> u64 {
        self.inner.instance
    }

    /// Records an address (`host:port`) of `node`. A new address is tried first, and earlier addresses are
    /// the fallback. Open connections are unaffected.
    pub fn set_address(&self, node: NodeId, address: &str) {
        self.inner.transport.prefetch(address);
        self.learn(node, |addresses| addresses.note_reported(address));
    }

    /// Updates a node's addresses. `tell` returns whether the preferred address changed.
    fn learn(&self, node: NodeId, tell: impl FnOnce(&mut Addresses) -> bool) {
        let is_news = tell(self.inner.addresses.lock().entry(node).or_default());
        if is_news {
            // Failed dials to the old address must not delay a dial to the new address.
            let mut connections = self.inner.connections.lock();
            connections
                .retain(|(to, ..), dial| *to != node || !matches!(dial.connection.peek(), Some(Err(_))));
        }
    }

    /// Where `node` listens, as far as known.
    pub fn address(&self, node: NodeId) -> Option<String> {
        self.inner.addresses.lock().get(&node)?.likeliest().map(str::to_owned)
    }

    /// Identifies the node that listens at `address`, and records its address.
    ///
    /// # Errors
    /// No node was found within `limit`.
    pub fn discover<'a>(
        &'a self,
        address: &'a str,
        limit: Duration,
    ) -> BoxFuture<'a, Result<NodeId, DialError>> {
        Box::pin(async move {
            let dialled =
                timeout(limit, self.inner.dial(address, None, Class::Control, ConnectionType::Probe)).await;
            let opened = dialled.unwrap_or_else(|_| Err(silent(address, limit)))?;
            self.learn(opened.node, |addresses| addresses.found(address));
            Ok(opened.node)
        })
    }

    /// Opens a new connection to `address` to check whether the process of `node` is running.
    ///
    /// An exiting process may still accept a connection without responding, so the probe retries within
    /// `limit`.
    pub fn probe<'a>(&'a self, node: NodeId, address: &'a str, limit: Duration) -> BoxFuture<'a, Probe> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let mut backoff = Backoff::new(PROBE_AGAIN, limit);
            loop {
                let dial = self.inner.dial(address, Some(node), Class::Control, ConnectionType::Probe);
                match timeout_at(deadline, dial).await {
                    Ok(Ok(opened)) => return Probe::Alive { instance: opened.instance },
                    Ok(Err(DialError::Refused { .. })) => return Probe::Refused,
                    Ok(Err(error)) if error.is_duplicate() => return Probe::Duplicate,
                    Ok(Err(DialError::Stranger { .. })) | Err(_) => return Probe::Silent,
                    Ok(Err(DialError::Unreachable { .. })) => {}
                }
                let pause = backoff.next_delay();
                if Instant::now() + pause >= deadline {
                    return Probe::Silent;
                }
                sleep(pause).await;
            }
        })
    }

    /// Sends `request` to `node` and waits for the answer, at most `limit`. Calls may overtake each other.
    ///
    /// The connection of the channel's class is made if there is none. Calls to this node itself go straight to
    /// its handler.
    ///
    /// # Errors
    /// [`CallError::NotDelivered`] only if the request was certainly not acted upon.
    pub fn call<'a>(
        &'a self,
        node: NodeId,
        channel: &'a Channel,
        request: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            if request.len() > channel.max_bytes {
                let (bytes, most) = (request.len(), channel.max_bytes);
                let reason = format!(
                    "a request of {bytes} bytes exceeds the limit of {most} bytes for channel {channel}"
                );
                return Err(CallError::NotDelivered(reason));
            }
            if node == self.inner.node {
                return self.call_here(channel, request, deadline).await;
            }
            let connection = self.connection(node, channel.class);
            let connection =
                timeout_at(deadline, connection).await.unwrap_or_else(|_| Err(silent("the node", limit)))?;
            connection.call(channel, request, deadline).await
        })
    }

    /// Opens a stream to `node` with `opening` as its first message, on a connection of its own.
    ///
    /// # Errors
    /// As [`Peers::call`]; the other side may decline.
    pub fn open<'a>(
        &'a self,
        node: NodeId,
        channel: &'a Channel,
        opening: Bytes,
        limit: Duration,
    ) -> BoxFuture<'a, Result<(StreamSender, StreamReceiver), CallError>> {
        Box::pin(async move {
            let deadline = Instant::now() + limit;
            let address = self.known(node)?;
            let dial = self.inner.dial(&address, Some(node), channel.class, ConnectionType::Stream);
            let opened = timeout_at(deadline, dial).await.unwrap_or_else(|_| Err(silent(&address, limit)));
            let opened = opened.inspect_err(|_| self.inner.missed(node, &address))?;
            let Opened { node, instance, mut reader, mut writer } = opened;
            let exchange = async {
                writer.write([Frame::new(Kind::Open, channel.id, 0, opening)]).await?;
                reader
                    .read(|_| REASON_BYTES)
                    .await?
                    .ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))
            };
            let answer = match timeout_at(deadline, exchange).await {
                Ok(Ok(answer)) => answer,
                Ok(Err(error)) => return Err(CallError::NoAnswer(error.to_string())),
                Err(_) => return Err(CallError::NoAnswer("the request timed out".to_owned())),
            };
            match answer {
                (header, answer) if header.kind == Kind::Opened => {
                    let report = Report { news: self.inner.news.clone(), node, instance };
                    let sender = StreamSender {
                        node,
                        channel: *channel,
                        writer,
                        torn: false,
                        checked: answer == KNOWS_CHECKED,
                    };
                    Ok((sender, StreamReceiver { node, channel: *channel, reader, report, ended: false }))
                }
                (header, reason) if header.kind == Kind::Declined => {
                    Err(CallError::NotDelivered(text(&reason)))
                }
                (header, _) => {
                    Err(CallError::NoAnswer(format!("unexpected frame of type {:?}", header.kind)))
                }
            }
        })
    }

    /// Subscribes to notifications of closed connections.
    pub fn gone(&self) -> broadcast::Receiver<Gone> {
        self.inner.news.subscribe()
    }

    fn known(&self, node: NodeId) -> Result<String, DialError> {
        self.address(node).ok_or_else(|| DialError::Unreachable {
            address: format!("node {node}"),
            reason: "the node's address is unknown".to_owned(),
        })
    }

    async fn call_here(
        &self,
        channel: &Channel,
        request: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, CallError> {
        let caller = Caller { node: self.inner.node, instance: self.inner.instance };
        let Some(Served::Calls(handler)) = self.inner.served.lock().get(&channel.id).cloned() else {
            return Err(CallError::NotDelivered(format!("{channel}: {UNSERVED_CHANNEL}")));
        };
        match timeout_at(deadline, handler.handle(caller, request)).await {
            Ok(answer) => answer.map_err(|declined| CallError::NotDelivered(declined.0)),
            Err(_) => Err(CallError::NoAnswer("the request timed out".to_owned())),
        }
    }

    /// The connection of a class to a node. Dials unless a connection is established or pending.
    async fn connection(&self, node: NodeId, class: Class) -> Result<Connection, DialError> {
        let address = self.known(node)?;
        let connection = {
            let mut connections = self.inner.connections.lock();
            let usable =
                connections.get(&(node, class, self.lane)).filter(|dial| match dial.connection.peek() {
                    None => true,
                    Some(Ok(connection)) => connection.is_open(),
                    Some(Err(_)) => dial.begun.elapsed() < REDIAL_AFTER,
                });
            match usable {
                Some(dial) => dial.connection.clone(),
                None => {
                    let inner = Arc::downgrade(&self.inner);
                    let connect = async move {
                        match inner.upgrade() {
                            Some(inner) => inner.connect(&address, node, class).await,
                            None => Err(silent(&address, DIAL_LIMIT)),
                        }
                    };
                    let threads = self.inner.threads.clone();
                    let connect = async move { threads.run(connect.boxed(), || true).await };
                    let dial = Dial { begun: Instant::now(), connection: connect.boxed().shared() };
                    let connection = dial.connection.clone();
                    connections.insert((node, class, self.lane), dial);
                    // On a busy machine, Raft's calls time out before the handshake completes. The dial must
                    // continue without its callers, or it would never finish.
                    self.inner.drive(connection.clone());
                    connection
                }
            }
        };
        connection.await
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peers").field("node", &self.inner.node).finish_non_exhaustive()
    }
}

/// A connection after the handshake.
struct Opened {
    node: NodeId,
    instance: u64,
    reader: Reader,
    writer: Writer,
}

impl Inner {
    /// `node` was not found at `address`.
    fn missed(&self, node: NodeId, address: &str) {
        self.addresses.lock().entry(node).or_default().missed(address);
    }

    fn drive(&self, connection: Shared<BoxFuture<'static, Result<Connection, DialError>>>) {
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn("peer-dial", OnEnd::Continue, async move {
            // Callers receive the error through the shared future.
            let _ = stopping.run_until_cancelled(connection).await;
            Ok::<_, Infallible>(())
        });
    }

    /// Makes a connection for calls, with a task that drives it.
    async fn connect(&self, address: &str, node: NodeId, class: Class) -> Result<Connection, DialError> {
        let dial = self.dial(address, Some(node), class, ConnectionType::Calls);
        let opened = timeout(DIAL_LIMIT, dial).await.unwrap_or_else(|_| Err(silent(address, DIAL_LIMIT)));
        let opened = opened.inspect_err(|_| self.missed(node, address))?;
        let (connection, task) = Connection::new(self.channels.clone());
        let report = Report { news: self.news.clone(), node, instance: opened.instance };
        let stopping = self.tasks.stopping().clone();
        self.tasks.spawn("peer-link", OnEnd::Continue, async move {
            let Opened { reader, writer, .. } = opened;
            match task.run(reader, writer, &stopping).await {
                Ok(Closed::Here) => {}
                Ok(Closed::There) => report.ended(End::Goodbye),
                Err(error) => report.ended(End::of(&error)),
            }
            Ok::<_, io::Error>(())
        });
        Ok(connection)
    }

    /// Connects and exchanges hellos. If no particular node is expected, any node is accepted.
    async fn dial(
        &self,
        address: &str,
        wanted: Option<NodeId>,
        class: Class,
        form: ConnectionType,
    ) -> Result<Opened, DialError> {
        let Wire { io, proven, sealed } = self.transport.dial(address).await?;
        let stranger = |reason: String| DialError::Stranger { address: address.to_owned(), reason };
        let (read, write) = tokio::io::split(io);
        let (mut reader, mut writer) = (FrameReader::new(read, sealed), FrameWriter::new(write, sealed));
        let mine = Hello { class, form, node: self.node, wanted, instance: self.instance };
        let exchange = async {
            writer.write([Frame::new(Kind::Hello, 0, 0, mine.encode())]).await?;
            let limit = HELLO_BYTES.max(REASON_BYTES);
            let answer = reader.read(|_| limit).await?;
            let (header, payload) = answer.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
            match header.kind {
                Kind::Hello => Hello::decode(payload).map(Ok),
                Kind::Declined => Ok(Err(text(&payload))),
                kind => Err(invalid(format!("expected a handshake, but received a frame of type {kind:?}"))),
            }
        };
        let theirs = match exchange.await {
            Ok(Ok(hello)) => hello,
            Ok(Err(declined)) => return Err(stranger(declined)),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                return Err(stranger(error.to_string()));
            }
            Err(error) => {
                return Err(DialError::Unreachable {
                    address: address.to_owned(),
                    reason: error.to_string(),
                });
            }
        };
        if let Some(proven) = proven.filter(|proven| *proven != theirs.node) {
            let node = theirs.node;
            return Err(stranger(format!(
                "the peer claims to be node {node} but presented the certificate of node {proven}"
            )));
        }
        if let Some(wanted) = wanted.filter(|wanted| *wanted != theirs.node) {
            return Err(stranger(format!("the peer is node {}, not node {wanted}", theirs.node)));
        }
        Ok(Opened { node: theirs.node, instance: theirs.instance, reader, writer })
    }
}

fn silent(address: &str, limit: Duration) -> DialError {
    DialError::Unreachable {
        address: address.to_owned(),
        reason: format!("could not connect within {limit:?}"),
    }
}
