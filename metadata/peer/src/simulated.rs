//! The network of a simulation: connections within one process that a test delays, cuts and breaks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::future::Future as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use aquifer_runtime::{Lookup, NameService, OnEnd, Random, Resolver, TaskGroup};
use aquifer_types::NodeId;
use bytes::{Buf as _, Bytes};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::mpsc;
use tokio::time::{Instant, Sleep};

use crate::channel::Class;
use crate::error::DialError;
use crate::hello::{ConnectionType, HELLO_BYTES, Hello};
use crate::transport::{Arrival, Transport, Wire};

/// Bytes in flight in one direction of a connection, above which the writer waits.
const PIPE_BYTES: usize = 256 << 10;
/// What fits into one packet.
const SMALL_MESSAGE_BYTES: usize = 1_400;
/// Connections that wait to be accepted.
const BACKLOG: usize = 64;

/// All nodes of a simulation and the routes between them. Cheap to clone.
///
/// As TCP does, a connection delivers its bytes complete and in order: while a route is cut they wait, and a lost
/// connection is lost for both ends. With one thread, paused time and a seed, every run is the same.
#[derive(Clone)]
pub struct SimulatedNetwork {
    world: Arc<Mutex<World>>,
    random: Random,
    lookups: TaskGroup,
}

#[derive(Default)]
struct World {
    listeners: BTreeMap<String, Listening>,
    /// Counts the processes that attached. Those in `dead` are disconnected permanently.
    processes: u64,
    dead: BTreeSet<u64>,
    pipes: BTreeMap<u64, Pipe>,
    next: u64,
    /// Directed routes over which nothing arrives.
    cut: BTreeSet<(NodeId, NodeId)>,
    /// The nodes whose links pass no write of more than [`SMALL_MESSAGE_BYTES`]. Such a write blocks the later ones of its connection.
    small_messages_only: BTreeSet<NodeId>,
    /// The time that a name lookup takes.
    lookup_delay: Duration,
    /// Pending dials, which are woken when a route is restored.
    dialling: Vec<Waker>,
    delay: (Duration, Duration),
    /// The additional delay of bulk calls and their responses, by receiver.
    bulk_delays: BTreeMap<NodeId, Duration>,
    /// On average, one in this many writes breaks its connection. 0 disables the fault.
    break_one_in: u64,
}

/// A process that accepts connections.
#[derive(Clone)]
struct Listening {
    node: NodeId,
    process: u64,
    arrivals: mpsc::Sender<Wire>,
}

/// One direction of a connection.
struct Pipe {
    from: NodeId,
    to: NodeId,
    /// Whether the connection carries calls of [`Class::Bulk`]. `None` until its handshake.
    is_bulk: Option<bool>,
    /// When each piece arrives, and its bytes.
    pieces: VecDeque<(Instant, Bytes)>,
    bytes: usize,
    end: Option<PipeEnd>,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PipeEnd {
    /// The reader sees the end after the bytes that were written.
    Closed,
    /// The reader fails immediately.
    Reset,
}

impl SimulatedNetwork {
    /// Creates a network without nodes, faults or delays.
    pub fn new(random: Random) -> Self {
        Self { world: Arc::default(), random, lookups: TaskGroup::new() }
    }

    /// The network as `node` sees it, listening on `address` until it is dropped.
    pub fn transport(&self, node: NodeId, address: &str) -> Arc<dyn Transport> {
        let (sender, arrivals) = mpsc::channel(BACKLOG);
        let mut world = self.world.lock();
        world.processes += 1;
        let process = world.processes;
        world.listeners.insert(address.to_owned(), Listening { node, process, arrivals: sender });
        let arrivals = tokio::sync::Mutex::new(arrivals);
        let resolver = Resolver::new(Arc::new(self.clone()));
        Arc::new(Endpoint {
            network: self.clone(),
            node,
            process,
            address: address.to_owned(),
            arrivals,
            resolver,
        })
    }

    /// Cuts or restores the route from one node to another, in this direction only.
    pub fn set_cut(&self, from: NodeId, to: NodeId, cut: bool) {
        let mut world = self.world.lock();
        if cut {
            world.cut.insert((from, to));
        } else {
            world.cut.remove(&(from, to));
            world.wake_all();
        }
    }

    /// Sets whether the link of `node` passes only small messages, as with a wrong MTU.
    pub fn set_small_messages_only(&self, node: NodeId, is_limited: bool) {
        let mut world = self.world.lock();
        if is_limited {
            world.small_messages_only.insert(node);
        } else {
            world.small_messages_only.remove(&node);
            world.wake_all();
        }
    }

    /// Sets the time that later name lookups take. Every address counts as a name.
    pub fn set_lookup_delay(&self, delay: Duration) {
        self.world.lock().lookup_delay = delay;
    }

    /// Restores every route.
    pub fn heal(&self) {
        let mut world = self.world.lock();
        world.cut.clear();
        world.small_messages_only.clear();
        world.wake_all();
    }

    /// Every write arrives after a delay drawn from this range.
    pub fn set_delay(&self, least: Duration, most: Duration) {
        self.world.lock().delay = (least, most);
    }

    /// Delays the calls and responses of [`Class::Bulk`] on their way to `node`. Its metadata then lags, and its heartbeats do not.
    pub fn set_bulk_delay(&self, node: NodeId, delay: Duration) {
        self.world.lock().bulk_delays.insert(node, delay);
    }

    /// One of `n` writes breaks its connection; 0 breaks none.
    pub fn break_one_in(&self, n: u64) {
        self.world.lock().break_one_in = n;
    }

    /// Breaks every connection of `node`, as when its process dies. The node keeps listening unless its
    /// transport is dropped.
    pub fn reset(&self, node: NodeId) {
        let mut world = self.world.lock();
        for pipe in world.pipes.values_mut().filter(|pipe| pipe.from == node || pipe.to == node) {
            pipe.finish(PipeEnd::Reset);
        }
    }

    /// Simulates the death of the process at `address`: its connections break, new connections are refused,
    /// and its remaining tasks cannot reach any node. Another process can use the address immediately.
    pub fn kill(&self, address: &str) {
        let Some(killed) = self.world.lock().listeners.remove(address) else { return };
        self.world.lock().dead.insert(killed.process);
        self.reset(killed.node);
    }

    fn draw_delay(&self, (least, most): (Duration, Duration)) -> Duration {
        let range = u64::try_from(most.saturating_sub(least).as_micros()).unwrap_or(u64::MAX);
        least + Duration::from_micros(if range == 0 { 0 } else { self.random.below(range) })
    }

    fn connect(&self, from: NodeId, to: NodeId) -> (SimulatedIo, SimulatedIo) {
        let mut world = self.world.lock();
        let (there, back) = (world.next, world.next + 1);
        world.next += 2;
        world.pipes.insert(there, Pipe::new(from, to));
        world.pipes.insert(back, Pipe::new(to, from));
        let io =
            |read, write, route| SimulatedIo { network: self.clone(), read, write, route, arrival: None };
        (io(back, there, (from, to)), io(there, back, (to, from)))
    }
}

impl fmt::Debug for SimulatedNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let world = self.world.lock();
        f.debug_struct("SimulatedNetwork")
            .field("listeners", &world.listeners.keys())
            .field("connections", &(world.pipes.len() / 2))
            .field("cut", &world.cut)
            .finish_non_exhaustive()
    }
}

impl NameService for SimulatedNetwork {
    fn start(&self, lookup: Lookup) {
        let found = Ok(vec![Ipv4Addr::LOCALHOST.into()]);
        let delay = self.world.lock().lookup_delay;
        if delay.is_zero() {
            return lookup.finish(found);
        }
        self.lookups.spawn("lookup", OnEnd::Continue, async move {
            tokio::time::sleep(delay).await;
            lookup.finish(found);
            Ok::<_, io::Error>(())
        });
    }
}

impl World {
    fn wake_all(&mut self) {
        self.pipes.values_mut().for_each(Pipe::wake);
        self.dialling.drain(..).for_each(Waker::wake);
    }
}

impl Pipe {
    fn new(from: NodeId, to: NodeId) -> Self {
        Self {
            from,
            to,
            is_bulk: None,
            pieces: VecDeque::new(),
            bytes: 0,
            end: None,
            reader: None,
            writer: None,
        }
    }

    fn finish(&mut self, end: PipeEnd) {
        if self.end != Some(PipeEnd::Reset) {
            self.end = Some(end);
        }
        self.wake();
    }

    fn wake(&mut self) {
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }
}

struct Endpoint {
    network: SimulatedNetwork,
    node: NodeId,
    process: u64,
    address: String,
    arrivals: tokio::sync::Mutex<mpsc::Receiver<Wire>>,
    resolver: Resolver,
}

impl Drop for Endpoint {
    fn drop(&mut self) {
        self.arrivals.get_mut().close();
        let mut world = self.network.world.lock();
        // A later process of the node may listen there already.
        if world.listeners.get(&self.address).is_some_and(|listening| listening.process == self.process) {
            world.listeners.remove(&self.address);
        }
    }
}

impl Transport for Endpoint {
    fn dial<'a>(&'a self, address: &'a str) -> BoxFuture<'a, Result<Wire, DialError>> {
        async move {
            let refused = || DialError::Refused { address: address.to_owned() };
            self.resolver.resolve(address).await.map_err(|_| refused())?;
            let find = || {
                let world = self.network.world.lock();
                let alive = !world.dead.contains(&self.process);
                world.listeners.get(address).filter(|_| alive).cloned().ok_or_else(refused)
            };
            let (to, from, world) = (find()?.node, self.node, &self.network.world);
            std::future::poll_fn(|context| {
                let mut world = world.lock();
                if world.cut.contains(&(from, to)) || world.cut.contains(&(to, from)) {
                    world.dialling.push(context.waker().clone());
                    return Poll::Pending;
                }
                Poll::Ready(())
            })
            .await;
            // Either process may have died meanwhile.
            let arrivals = find()?.arrivals;
            let (near, far) = self.network.connect(from, to);
            let wire = |io, proven| Wire { io: Box::new(io), proven: Some(proven), sealed: false };
            arrivals.send(wire(far, from)).await.map_err(|_| refused())?;
            Ok(wire(near, to))
        }
        .boxed()
    }

    fn prefetch(&self, address: &str) {
        self.resolver.prefetch(address);
    }

    fn accept(&self) -> BoxFuture<'_, io::Result<(Option<IpAddr>, Arrival)>> {
        async move {
            let arrival = self.arrivals.lock().await.recv().await;
            let wire = arrival.ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected))?;
            Ok((None, async move { Ok(wire) }.boxed()))
        }
        .boxed()
    }
}

/// One end of a connection.
struct SimulatedIo {
    network: SimulatedNetwork,
    read: u64,
    write: u64,
    /// From this end to the other.
    route: (NodeId, NodeId),
    /// Wakes the reader when the next piece arrives.
    arrival: Option<Pin<Box<Sleep>>>,
}

impl AsyncRead for SimulatedIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            if let Some(arrival) = &mut self.arrival {
                ready!(arrival.as_mut().poll(context));
                self.arrival = None;
            }
            let network = self.network.clone();
            let mut world = network.world.lock();
            let World { pipes, cut, small_messages_only, .. } = &mut *world;
            let Some(pipe) = pipes.get_mut(&self.read) else {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            };
            if pipe.end == Some(PipeEnd::Reset) {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            let is_limited =
                small_messages_only.contains(&pipe.from) || small_messages_only.contains(&pipe.to);
            let is_large = pipe.pieces.front().is_some_and(|(_, piece)| piece.len() > SMALL_MESSAGE_BYTES);
            if cut.contains(&(pipe.from, pipe.to)) || (is_limited && is_large) {
                pipe.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            let Some((arrives, piece)) = pipe.pieces.front_mut() else {
                if pipe.end.is_some() {
                    return Poll::Ready(Ok(()));
                }
                pipe.reader = Some(context.waker().clone());
                return Poll::Pending;
            };
            if *arrives > Instant::now() {
                let arrives = *arrives;
                pipe.reader = Some(context.waker().clone());
                drop(world);
                self.arrival = Some(Box::pin(tokio::time::sleep_until(arrives)));
                continue;
            }
            let count = piece.len().min(buffer.remaining());
            buffer.put_slice(&piece[..count]);
            piece.advance(count);
            if piece.is_empty() {
                pipe.pieces.pop_front();
            }
            pipe.bytes -= count;
            pipe.writer.take().into_iter().for_each(Waker::wake);
            return Poll::Ready(Ok(()));
        }
    }
}

impl AsyncWrite for SimulatedIo {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let network = &self.network;
        let mut world = network.world.lock();
        let (delay, break_one_in) = (world.delay, world.break_one_in);
        let broken = || Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        if break_one_in > 0 && network.random.below(break_one_in) == 0 {
            for id in [self.read, self.write] {
                world.pipes.get_mut(&id).into_iter().for_each(|pipe| pipe.finish(PipeEnd::Reset));
            }
        }
        let World { pipes, cut, bulk_delays, .. } = &mut *world;
        let Some(pipe) = pipes.get_mut(&self.write) else {
            // The peer has closed the connection, but this end cannot notice while the route from the peer is
            // cut.
            let (near, far) = self.route;
            return if cut.contains(&(far, near)) { Poll::Ready(Ok(bytes.len())) } else { broken() };
        };
        if pipe.end.is_some() {
            return broken();
        }
        let count = bytes.len().min(PIPE_BYTES - pipe.bytes);
        if count == 0 {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let lag =
            bulk_delays.get(&pipe.to).copied().filter(|_| pipe.is_bulk == Some(true)).unwrap_or_default();
        if pipe.is_bulk.is_none() && count == HELLO_BYTES {
            let hello = Hello::decode(Bytes::copy_from_slice(bytes));
            pipe.is_bulk =
                Some(hello.is_ok_and(|it| it.class == Class::Bulk && it.form == ConnectionType::Calls));
        }
        let arrives = Instant::now() + network.draw_delay(delay) + lag;
        // Preserve the order of writes.
        let arrives = pipe.pieces.back().map_or(arrives, |(before, _)| arrives.max(*before));
        pipe.pieces.push_back((arrives, Bytes::copy_from_slice(&bytes[..count])));
        pipe.bytes += count;
        pipe.reader.take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(count))
    }

    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(pipe) = self.network.world.lock().pipes.get_mut(&self.write) {
            pipe.finish(PipeEnd::Closed);
        }
        Poll::Ready(Ok(()))
    }
}

impl Drop for SimulatedIo {
    fn drop(&mut self) {
        let mut world = self.network.world.lock();
        // Unread incoming bytes are lost, but outgoing bytes still arrive. The peer removes the other pipe.
        world.pipes.remove(&self.read).into_iter().for_each(|mut pipe| pipe.wake());
        if let Some(pipe) = world.pipes.get_mut(&self.write) {
            pipe.finish(PipeEnd::Closed);
        }
    }
}
