//! Incoming connections, and the dispatch of their requests to handlers.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use aquifer_runtime::{OnEnd, PendingConnections};
use aquifer_types::NodeId;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::channel::Channel;
use crate::connection::{
    Budget, ChannelPermit, Closed, Outgoing, QUEUE_FRAMES, Reader, SILENCE_LIMIT, Writer, next, reason,
    write_queue,
};
use crate::error::{Declined, SAME_NODE_ID, UNKNOWN_CHANNEL, UNSERVED_CHANNEL};
use crate::frame::{Frame, FrameReader, FrameWriter, Header, KNOWS_CHECKED, Kind, invalid};
use crate::gone::{End, Report};
use crate::hello::{ConnectionType, HELLO_BYTES, Hello};
use crate::peers::{DIAL_LIMIT, Inner, Peers};
use crate::stream::{StreamReceiver, StreamSender};
use crate::transport::Arrival;

/// Connections that may be in their handshake at once; one more evicts an old one, so that silent connections delay no node.
const HANDSHAKES: usize = 512;
/// Pause after a connection could not be accepted, as when file descriptors ran out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The identity of a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The node, by its certificate.
    pub node: NodeId,
    /// Its process.
    pub instance: u64,
}

/// Answers the calls of one channel. Closures of the same shape are handlers.
pub trait Handler: Send + Sync + 'static {
    /// Handles `request`. Calls run concurrently within the channel's limits. If the connection is lost, the
    /// call continues and its response is dropped.
    ///
    /// # Errors
    /// [`Declined`] only if the request was not and will not be acted upon.
    fn handle(&self, caller: Caller, request: Bytes) -> BoxFuture<'_, Result<Bytes, Declined>>;
}

impl<F, A> Handler for F
where
    F: Fn(Caller, Bytes) -> A + Send + Sync + 'static,
    A: Future<Output = Result<Bytes, Declined>> + Send + 'static,
{
    fn handle(&self, caller: Caller, request: Bytes) -> BoxFuture<'_, Result<Bytes, Declined>> {
        self(caller, request).boxed()
    }
}

/// Accepts the streams of one channel. Closures of the same shape are handlers.
pub trait StreamHandler: Send + Sync + 'static {
    /// Accepts or declines a stream, based on its opening message.
    ///
    /// # Errors
    /// [`Declined`]: there will be no stream.
    fn open(&self, caller: Caller, opening: Bytes) -> BoxFuture<'_, Result<Serve, Declined>>;
}

/// Serves a stream that was accepted, until it returns. It should end soon after the stream does, and when its
/// node stops.
pub type Serve = Box<dyn FnOnce(StreamSender, StreamReceiver) -> BoxFuture<'static, ()> + Send>;

impl<F, A> StreamHandler for F
where
    F: Fn(Caller, Bytes) -> A + Send + Sync + 'static,
    A: Future<Output = Result<Serve, Declined>> + Send + 'static,
{
    fn open(&self, caller: Caller, opening: Bytes) -> BoxFuture<'_, Result<Serve, Declined>> {
        self(caller, opening).boxed()
    }
}

/// What serves a channel.
#[derive(Clone)]
pub(crate) enum Served {
    Calls(Arc<dyn Handler>),
    Streams(Arc<dyn StreamHandler>),
}

/// Serves the port of [`Peers`]. Cheap to clone.
#[derive(Clone)]
pub struct Listener {
    inner: Arc<Inner>,
}

impl Listener {
    /// Accepts connections, as a task of the peers' group. Channels that are not served yet are declined.
    pub fn start(peers: &Peers) -> Self {
        let inner = peers.inner.clone();
        inner.tasks.clone().spawn("peer-accept", OnEnd::Continue, accept(inner.clone()));
        Self { inner }
    }

    /// Serves the calls of `channel` from now on.
    pub fn serve(&self, channel: &Channel, handler: impl Handler) {
        self.insert(channel, Served::Calls(Arc::new(handler)));
    }

    /// Serves the streams of `channel` from now on.
    pub fn serve_streams(&self, channel: &Channel, handler: impl StreamHandler) {
        self.insert(channel, Served::Streams(Arc::new(handler)));
    }

    fn insert(&self, channel: &Channel, served: Served) {
        assert!(self.inner.channels.contains_key(&channel.id), "the channel {channel} was declared");
        self.inner.served.lock().insert(channel.id, served);
    }
}

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").field("node", &self.inner.node).finish_non_exhaustive()
    }
}

async fn accept(inner: Arc<Inner>) -> io::Result<()> {
    let handshakes = PendingConnections::default();
    let stopping = inner.tasks.stopping().clone();
    loop {
        let (address, arrival) = tokio::select! {
            () = stopping.cancelled() => return Ok(()),
            accepted = inner.transport.accept() => match accepted {
                Ok(arrival) => arrival,
                Err(error) => {
                    tracing::warn!(%error, "could not accept a connection on the internal port");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            },
        };
        let slot = handshakes.admit(address, HANDSHAKES);
        let (inner, stopping) = (inner.clone(), stopping.clone());
        inner.tasks.clone().spawn("peer-connection", OnEnd::Continue, async move {
            let peer = address.map(tracing::field::display);
            let welcomed = tokio::select! {
                biased;
                welcomed = timeout(DIAL_LIMIT, inner.exchange_hellos(arrival)) => welcomed,
                () = slot.evicted() => {
                    tracing::info!(peer, "closed a connection to the internal port: too many handshakes are in progress");
                    return Ok(());
                }
                // The caller is not identified yet, so no goodbye is sent.
                () = stopping.cancelled() => return Ok(()),
            };
            drop(slot);
            match welcomed {
                Ok(Ok(welcomed)) => inner.serve_connection(welcomed).await,
                // Unknown clients and port scans are not errors of this node.
                Ok(Err(error)) => tracing::info!(peer, %error, "rejected a connection to the internal port"),
                Err(_) => tracing::info!(peer, "closed a connection to the internal port: the handshake timed out"),
            }
            Ok::<_, io::Error>(())
        });
    }
}

/// An authenticated incoming connection.
struct AcceptedConnection {
    hello: Hello,
    reader: Reader,
    writer: Writer,
}

impl Inner {
    async fn exchange_hellos(&self, arrival: Arrival) -> io::Result<AcceptedConnection> {
        let wire = arrival.await?;
        let (read, write) = tokio::io::split(wire.io);
        let (mut reader, mut writer) =
            (FrameReader::new(read, wire.sealed), FrameWriter::new(write, wire.sealed));
        let first = reader.read(|_| HELLO_BYTES).await?;
        let (header, payload) = first.ok_or_else(|| io::Error::from(io::ErrorKind::UnexpectedEof))?;
        if header.kind != Kind::Hello {
            return Err(invalid(format!(
                "expected a handshake, but received a frame of type {:?}",
                header.kind
            )));
        }
        let hello = Hello::decode(payload)?;
        let refusal = match (hello.wanted, wire.proven) {
            (Some(wanted), _) if wanted != self.node => {
                Some(format!("this is node {}, not node {wanted}", self.node))
            }
            (_, Some(proven)) if proven != hello.node => Some(format!(
                "the connecting node claims to be node {} but presented the certificate of node {proven}",
                hello.node
            )),
            // During discovery, a node may connect to itself.
            _ if hello.node == self.node && hello.instance != self.instance => {
                Some(format!("both nodes have node.id {}; {SAME_NODE_ID}", self.node))
            }
            _ => None,
        };
        if let Some(refusal) = refusal {
            writer.write([Frame::new(Kind::Declined, 0, 0, reason(&refusal))]).await?;
            return Err(io::Error::other(refusal));
        }
        let mine = Hello { node: self.node, wanted: Some(hello.node), instance: self.instance, ..hello };
        writer.write([Frame::new(Kind::Hello, 0, 0, mine.encode())]).await?;
        Ok(AcceptedConnection { hello, reader, writer })
    }

    async fn serve_connection(self: Arc<Self>, welcomed: AcceptedConnection) {
        let AcceptedConnection { hello, reader, writer } = welcomed;
        let caller = Caller { node: hello.node, instance: hello.instance };
        let report = Report { news: self.news.clone(), node: caller.node, instance: caller.instance };
        match hello.form {
            // The hello has already answered the probe.
            ConnectionType::Probe => {}
            ConnectionType::Calls => match self.answer_calls(caller, reader, writer).await {
                Ok(Closed::Here) => {}
                Ok(Closed::There) => report.ended(End::Goodbye),
                Err(error) => report.ended(End::of(&error)),
            },
            ConnectionType::Stream => tokio::select! {
                () = self.tasks.stopping().cancelled() => {}
                served = self.answer_stream(caller, reader, writer, report.clone()) => {
                    if let Err(error) = served {
                        report.ended(End::of(&error));
                    }
                }
            },
        }
    }

    async fn answer_calls(
        self: Arc<Self>,
        caller: Caller,
        reader: Reader,
        mut writer: Writer,
    ) -> io::Result<Closed> {
        let (sender, mut queue) = mpsc::channel(QUEUE_FRAMES);
        tokio::select! {
            ended = self.requests(caller, reader, sender) => ended,
            ended = write_queue(&mut queue, &mut writer, self.tasks.stopping()) => ended.map(|()| Closed::Here),
        }
    }

    async fn requests(
        &self,
        caller: Caller,
        mut reader: Reader,
        replies: mpsc::Sender<Outgoing>,
    ) -> io::Result<Closed> {
        reader.limit_silence(SILENCE_LIMIT);
        let budgets: BTreeMap<u8, Budget> =
            self.channels.iter().map(|(id, channel)| (*id, Budget::new(channel))).collect();
        let limit = |header: &Header| match header.kind {
            Kind::Request => self.channels.get(&header.channel).map_or(0, |channel| channel.max_bytes),
            _ => 0,
        };
        loop {
            let (header, payload) = next(&mut reader, limit).await?;
            match header.kind {
                Kind::Request => {
                    let refusal =
                        match budgets.get(&header.channel).map(|budget| budget.try_acquire(payload.len())) {
                            Some(Some(room)) => match self.begin(caller, header, payload, room, &replies) {
                                true => continue,
                                false => UNSERVED_CHANNEL,
                            },
                            Some(None) => "too many requests are in flight on this channel",
                            None => UNKNOWN_CHANNEL,
                        };
                    let frame = Frame::new(Kind::Declined, header.channel, header.id, reason(refusal));
                    put(&replies, frame, None).await?;
                }
                Kind::Ping => {}
                Kind::Goodbye => return Ok(Closed::There),
                kind => {
                    return Err(invalid(format!(
                        "expected a request, but received a frame of type {kind:?}"
                    )));
                }
            }
        }
    }

    /// Runs the handler as a task of its own; false if there is none.
    fn begin(
        &self,
        caller: Caller,
        header: Header,
        request: Bytes,
        room: ChannelPermit,
        replies: &mpsc::Sender<Outgoing>,
    ) -> bool {
        let Some(Served::Calls(handler)) = self.served.lock().get(&header.channel).cloned() else {
            return false;
        };
        let most = self.channels[&header.channel].max_bytes;
        let (replies, stopping) = (replies.clone(), self.tasks.stopping().clone());
        self.tasks.spawn("peer-call", OnEnd::Continue, async move {
            let answer = tokio::select! {
                () = stopping.cancelled() => return Ok(()),
                answer = handler.handle(caller, request) => answer,
            };
            let frame = match answer {
                Ok(reply) => {
                    assert!(reply.len() <= most, "a handler keeps to its channel's limit of {most} bytes");
                    Frame::new(Kind::Reply, header.channel, header.id, reply)
                }
                Err(Declined(why)) => Frame::new(Kind::Declined, header.channel, header.id, reason(&why)),
            };
            // If the connection has closed, no caller waits for the response.
            let _ = put(&replies, frame, Some(Arc::new(room))).await;
            Ok::<_, io::Error>(())
        });
        true
    }

    async fn answer_stream(
        &self,
        caller: Caller,
        mut reader: Reader,
        mut writer: Writer,
        report: Report,
    ) -> io::Result<()> {
        let limit = |header: &Header| match header.kind {
            Kind::Open => self.channels.get(&header.channel).map_or(0, |channel| channel.max_bytes),
            _ => 0,
        };
        let (header, opening) = next(&mut reader, limit).await?;
        if header.kind != Kind::Open {
            return Err(invalid(format!(
                "expected a request to open a stream, but received a frame of type {:?}",
                header.kind
            )));
        }
        let served = self.served.lock().get(&header.channel).cloned();
        let opened = match served {
            Some(Served::Streams(handler)) => handler.open(caller, opening).await,
            _ => Err(Declined(UNSERVED_CHANNEL.to_owned())),
        };
        let serve = match opened {
            Ok(serve) => serve,
            Err(Declined(why)) => {
                writer.write([Frame::new(Kind::Declined, header.channel, 0, reason(&why))]).await?;
                return writer.shutdown().await;
            }
        };
        writer.write([Frame::new(Kind::Opened, 0, 0, Bytes::from_static(KNOWS_CHECKED))]).await?;
        let (node, channel) = (caller.node, self.channels[&header.channel]);
        let sender = StreamSender { node, channel, writer, torn: false, checked: false };
        serve(sender, StreamReceiver { node, channel, reader, report, ended: false }).await;
        Ok(())
    }
}

async fn put(
    queue: &mpsc::Sender<Outgoing>,
    frame: Frame,
    room: Option<Arc<ChannelPermit>>,
) -> io::Result<()> {
    let closed = |_| io::Error::from(io::ErrorKind::ConnectionAborted);
    queue.send(Outgoing { frame, room }).await.map_err(closed)
}
