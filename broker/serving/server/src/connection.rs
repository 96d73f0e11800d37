//! One connection: requests are taken up in order, replies leave in the same order.
//!
//! ```text
//!   reader ── dispatch ──> Ready | Held, Later, Detached (the reader waits) | Pipelined (the reader goes on) | Nothing
//!                                  │
//!                            queue of pending replies (bounded)
//!                                  v
//!   writer: awaits the oldest, takes all that are ready behind it, one writev
//! ```

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::ops::ControlFlow::{self, Break, Continue};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use aquifer_access::Quota;
use aquifer_guard::parse_prefix;
use aquifer_runtime::{CancellationToken, PendingSlot};
use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use crate::audit;
use crate::budget::Claim;
use crate::dispatch::{self, Answer, ClientId, Refusal};
use crate::frame::{Frame, FrameError, FrameReader};
use crate::handlers::sasl;
use crate::listener::NewConnection;
use crate::login::{Login, SessionError};
use crate::pace::{MIN_RATE, TransferMonitor, Verdict};
use crate::peer::Activity;
use crate::reply::Reply;
use crate::server::Context;

/// Requests of one connection that may wait for their reply; the reader pauses beyond.
const MAX_PENDING_REPLIES: usize = 256;

/// The reader pauses while more than this many reply bytes wait for a slow peer.
const MAX_UNSENT_BYTES: usize = 64 << 10;

/// Most parts in one `writev`.
const MAX_PARTS: usize = 256;

/// Replies gathered for one write end at this size.
const GATHER_BYTES: usize = 1 << 20;

/// How long a connection may take until requests can be read from it: what its listener does with it first is a handshake at most.
const OPENING_LIMIT: Duration = Duration::from_secs(10);

/// How long replies in flight may take once the node stops.
const DRAIN: Duration = Duration::from_secs(5);

/// How long a change in progress may take once the node stops, so that the audit log gets its outcome.
const CHANGE_DRAIN: Duration = Duration::from_secs(3);

/// Why a connection ended other than by its peer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// Its byte stream could not be opened.
    #[error("cannot open the connection: {0}")]
    Opening(io::Error),
    /// The same, for no reason that is known.
    #[error("the TLS handshake did not complete within {OPENING_LIMIT:?}")]
    NeverOpened,
    /// The client did not log in before the deadline.
    #[error("the client did not log in within {0:?}")]
    LoginTimeout(Duration),
    /// It was closed in favor of a new connection.
    #[error("the client had not logged in when max.connections was reached")]
    Evicted,
    /// Reading failed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A request that gets no answer.
    #[error("{refusal}")]
    Refused {
        /// What was asked for.
        info: RequestInfo,
        /// Why.
        refusal: Refusal,
    },
    /// The client sent a request without a valid session.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// Writing failed.
    #[error("cannot send a response: {0}")]
    Write(io::Error),
    /// The peer reads nothing.
    #[error("the client did not read its responses for {0:?}")]
    SlowReader(Duration),
    /// The peer reads so slowly that others waited for the memory of its replies.
    #[error(
        "the client read less than {} bytes in {:?} while other connections waited for the memory that its responses hold",
        MIN_RATE.bytes,
        MIN_RATE.every
    )]
    TooSlow,
}

impl ConnectionError {
    /// Clients and the probes of load balancers come and go like this all day.
    pub(crate) fn is_ordinary(&self) -> bool {
        matches!(
            self,
            Self::Write(_) | Self::Frame(FrameError::Io(_) | FrameError::Truncated | FrameError::Idle(_))
        )
    }
}

/// The API and the arrival time of a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestInfo {
    /// The API key; -1 if the frame has none.
    pub(crate) key: i16,
    /// The API version; -1 if the frame has none.
    pub(crate) version: i16,
    /// When it was read.
    pub(crate) at: Instant,
}

impl RequestInfo {
    fn of(frame: &[u8]) -> Self {
        let (key, version) = parse_prefix(frame).map_or((-1, -1), |(key, version, _)| (key, version));
        Self { key, version, at: Instant::now() }
    }

    fn refused(self, refusal: Refusal) -> ConnectionError {
        ConnectionError::Refused { info: self, refusal }
    }
}

enum Pending {
    Ready(Reply),
    Waiting(BoxFuture<'static, Result<Reply, Refusal>>),
}

/// A reply on its way, with the request memory it holds.
struct Outgoing {
    pending: Pending,
    /// Of its frame, and of what it was decoded to.
    claims: [Claim; 3],
    info: RequestInfo,
}

/// Serves a connection until either side ends it. It holds `slot` until its client has authenticated.
pub(crate) async fn serve<R, W>(
    context: Arc<Context>,
    incoming: NewConnection,
    slot: Option<PendingSlot>,
    opening: impl Future<Output = io::Result<(R, W)>> + Send,
    stopping: CancellationToken,
) -> Result<(), ConnectionError>
where
    R: AsyncRead + Send + Unpin,
    W: AsyncWrite + Send + Unpin,
{
    let opened = tokio::select! {
        biased;
        opened = timeout(OPENING_LIMIT, opening) => opened.map_err(|_| ConnectionError::NeverOpened)?,
        () = evicted(slot.as_ref()) => return Err(ConnectionError::Evicted),
    };
    let (reader, writer) = opened.map_err(ConnectionError::Opening)?;
    let login = Login::new(context.clone(), incoming.sasl.clone(), incoming.peer());
    let (on_login, mut logged_in) = oneshot::channel();
    let (queue, replies) = mpsc::channel(MAX_PENDING_REPLIES);
    let (unsent, changing) = (Unsent::default(), AtomicBool::new(false));
    let served = async {
        let (on_login, client_id) = (Some(on_login), ClientId::default());
        let requests = Requests {
            context: &context,
            login,
            on_login,
            client_id,
            queue,
            unsent: &unsent,
            changing: &changing,
        };
        let reading = requests.read(reader, &stopping);
        let writing = write(&context, writer, replies, &unsent);
        tokio::pin!(reading, writing);
        // Both halves live in one task: a request and its reply need no hop between threads.
        let read = tokio::select! {
            read = &mut reading => read,
            written = &mut writing => {
                // A client must not keep its change out of the audit log by closing the connection. The reader ends after the change,
                // because the queue is closed.
                if changing.load(Ordering::Relaxed) {
                    let _ = reading.await;
                }
                return written;
            }
        };
        // The reader dropped its end of the queue: what is pending still goes out.
        match timeout(DRAIN, writing).await {
            Ok(Ok(())) | Err(_) => read,
            Ok(Err(error)) => read.and(Err(error)),
        }
    };
    tokio::pin!(served);
    if incoming.sasl.is_some() {
        let limit = context.config.limits.login.min(context.config.limits.idle);
        let until_login = std::future::poll_fn(|waker| match served.as_mut().poll(waker) {
            Poll::Pending if logged_in.try_recv().is_ok() => Poll::Ready(None),
            polled => polled.map(Some),
        });
        tokio::select! {
            biased;
            ended = until_login => if let Some(ended) = ended { return ended },
            () = evicted(slot.as_ref()) => return Err(ConnectionError::Evicted),
            () = sleep(limit) => return Err(ConnectionError::LoginTimeout(limit)),
        }
    }
    drop(slot);
    measured(&context, &incoming.activity, served).await
}

async fn evicted(slot: Option<&PendingSlot>) {
    match slot {
        Some(slot) => slot.evicted().await,
        None => std::future::pending().await,
    }
}

/// Measures the thread time of the connection while any client has a request quota.
async fn measured<T>(context: &Context, activity: &Activity, served: impl Future<Output = T>) -> T {
    tokio::pin!(served);
    std::future::poll_fn(|waker| {
        if !context.quotas.limits(Quota::ThreadTime) {
            return served.as_mut().poll(waker);
        }
        let began = Instant::now();
        let polled = served.as_mut().poll(waker);
        activity.add_work(began.elapsed());
        polled
    })
    .await
}

/// The reading half of a connection. It owns the login, so each request sees the outcome of all requests before it.
struct Requests<'a> {
    context: &'a Arc<Context>,
    login: Login,
    /// Ends the login deadline.
    on_login: Option<oneshot::Sender<()>>,
    client_id: ClientId,
    queue: mpsc::Sender<Outgoing>,
    unsent: &'a Unsent,
    /// Set while a request is in progress that may make an audited change.
    changing: &'a AtomicBool,
}

/// Completes when the node shuts down.
trait Stopped: Future<Output = ()> + Unpin {}

impl<F: Future<Output = ()> + Unpin> Stopped for F {}

/// Whether the connection reads another request.
type Next = Result<ControlFlow<()>, ConnectionError>;

impl Requests<'_> {
    async fn read<R: AsyncRead + Unpin>(
        mut self,
        reader: R,
        stopping: &CancellationToken,
    ) -> Result<(), ConnectionError> {
        let (context, unsent) = (self.context, self.unsent);
        let mut frames =
            FrameReader::new(reader, &context.config.limits, context.requests.clone(), context.slabs.clone());
        let stopped = stopping.cancelled();
        tokio::pin!(stopped);
        loop {
            frames.before_login(self.login.frame_limits());
            let frame = tokio::select! {
                biased;
                () = &mut stopped => return Ok(()),
                frame = async { unsent.room().await; frames.next().await } => frame?,
            };
            let Some(frame) = frame else { return Ok(()) };
            context.metrics.requests.add(1);
            context.metrics.received_bytes.add(frame.bytes.len() + 4);
            let next = match self.login.expects_raw_token() {
                true => self.raw_token(frame).await?,
                false => self.request(frame, &mut stopped).await?,
            };
            if next.is_break() {
                return Ok(());
            }
        }
    }

    /// Handles a frame that is a SASL token without a request header.
    async fn raw_token(&mut self, Frame { bytes, claim: _claim, .. }: Frame) -> Next {
        let info = RequestInfo { key: sasl::AUTHENTICATE, version: -1, at: Instant::now() };
        let reply = match sasl::raw_token(&mut self.login, bytes.freeze()).await {
            Ok(reply) => reply,
            Err(refusal) => {
                sleep(self.login.failure_delay()).await;
                return Err(info.refused(refusal));
            }
        };
        self.announce_login();
        let Some(reply) = reply else { return Ok(Continue(())) };
        self.unsent.add(reply.bytes);
        let outgoing = Outgoing { pending: Pending::Ready(reply), claims: Default::default(), info };
        Ok(if self.queue.send(outgoing).await.is_ok() { Continue(()) } else { Break(()) })
    }

    /// Handles a request and queues its reply.
    async fn request(&mut self, Frame { bytes, alone, claim }: Frame, stopped: &mut impl Stopped) -> Next {
        let (context, info) = (self.context, RequestInfo::of(&bytes));
        let request = dispatch::admit(context, self.login.peer(), &mut self.client_id, bytes, alone);
        let request = request.map_err(|refusal| info.refused(refusal))?;
        self.login.check_request(info.key)?;
        let decoded = request.decoded_bytes();
        let [memory, turn] = claim;
        let mut claims = [memory, turn, Claim::default()];
        if decoded > 0 {
            let is_known = self.login.peer().is_known();
            let budget = if is_known { context.requests.decoded() } else { context.login_memory.decoded() };
            claims[2] = tokio::select! {
                biased;
                () = &mut *stopped => return Ok(Break(())),
                claim = budget.claim(decoded) => claim,
            };
        }
        let outcome = self.complete(request.handle(), info.key, &mut claims, stopped).await;
        let Some((pending, pause)) = outcome.map_err(|refusal| info.refused(refusal))? else {
            return Ok(Break(()));
        };
        if let Some(Pending::Ready(reply)) = &pending {
            self.unsent.add(reply.bytes);
        }
        if self.login.has_failed() {
            sleep(self.login.failure_delay()).await;
        }
        if let Some(pending) = pending
            && self.queue.send(Outgoing { pending, claims, info }).await.is_err()
        {
            return Ok(Break(()));
        }
        if self.login.has_failed() {
            return Ok(Break(()));
        }
        if !pause.is_zero() {
            context.metrics.muted_requests.add(1);
            tokio::select! {
                () = sleep(pause) => {}
                () = &mut *stopped => return Ok(Break(())),
            }
        }
        Ok(Continue(()))
    }

    /// Waits for the part of an answer that must precede the next request. Returns the reply, if there is one, and the pause after it;
    /// `None` if the node shuts down first.
    async fn complete(
        &mut self,
        mut answer: Answer,
        key: i16,
        claims: &mut [Claim; 3],
        stopped: &mut impl Stopped,
    ) -> Result<Option<(Option<Pending>, Duration)>, Refusal> {
        while let Answer::Held(held) = answer {
            answer = tokio::select! {
                biased;
                answer = held => answer,
                () = &mut *stopped => return Ok(None),
            };
        }
        if matches!(answer, Answer::Detached(_)) {
            *claims = Default::default();
        }
        Ok(Some(match answer {
            Answer::Ready(reply) => Pending::now(reply?),
            Answer::Later(mut answer) | Answer::Detached(mut answer) => {
                self.changing.store(audit::may_change(key), Ordering::Relaxed);
                let reply = tokio::select! {
                    biased;
                    reply = &mut answer => reply?,
                    () = &mut *stopped => {
                        if self.changing.load(Ordering::Relaxed) {
                            let _ = timeout(CHANGE_DRAIN, answer).await;
                        }
                        return Ok(None);
                    }
                };
                self.changing.store(false, Ordering::Relaxed);
                Pending::now(reply)
            }
            Answer::Login(call) => {
                let reply = tokio::select! {
                    biased;
                    // Boxed, so that idle connections do not carry the memory of this future.
                    reply = Box::pin(sasl::answer(&mut self.login, call)) => reply,
                    () = &mut *stopped => return Ok(None),
                };
                self.announce_login();
                Pending::now(reply?)
            }
            Answer::Pipelined { reply, pause } => (Some(Pending::Waiting(reply)), pause),
            Answer::Nothing { pause } => (None, pause),
            Answer::Held(_) => unreachable!("awaited above"),
        }))
    }

    fn announce_login(&mut self) {
        if self.login.peer().is_known()
            && let Some(on_login) = self.on_login.take()
        {
            // The receiver outlives the reading half.
            let _ = on_login.send(());
        }
    }
}

async fn write<W: AsyncWrite + Unpin>(
    context: &Context,
    mut writer: W,
    mut replies: mpsc::Receiver<Outgoing>,
    unsent: &Unsent,
) -> Result<(), ConnectionError> {
    let mut parts: VecDeque<Bytes> = VecDeque::new();
    let mut claims: Vec<Claim> = Vec::new();
    let mut oldest: Option<Outgoing> = None;
    loop {
        let outgoing = match oldest.take() {
            Some(outgoing) => outgoing,
            None => match replies.recv().await {
                Some(outgoing) => outgoing,
                None => break,
            },
        };
        let mut gathered = 0;
        let refused = |refusal| outgoing.info.refused(refusal);
        let reply = outgoing.pending.resolve(unsent).await.map_err(refused)?;
        gathered += gather(reply, &mut parts, &mut claims);
        claims.extend(outgoing.claims);
        context.metrics.answered(outgoing.info);
        while gathered < GATHER_BYTES {
            let Ok(mut next) = replies.try_recv() else { break };
            let refused = |refusal| next.info.refused(refusal);
            if !next.pending.poll_now(unsent).map_err(refused)? {
                oldest = Some(next);
                break;
            }
            let reply = next.pending.resolve(unsent).await.map_err(refused)?;
            gathered += gather(reply, &mut parts, &mut claims);
            claims.extend(next.claims);
            context.metrics.answered(next.info);
        }
        write_all(&mut writer, &mut parts, &claims, context.config.limits.reply_stall()).await?;
        context.metrics.sent_bytes.add(gathered);
        unsent.sent(gathered);
        claims.clear();
    }
    writer.shutdown().await.map_err(ConnectionError::Write)
}

fn gather(reply: Reply, parts: &mut VecDeque<Bytes>, claims: &mut Vec<Claim>) -> usize {
    parts.extend(reply.parts);
    claims.extend(reply.claims);
    reply.bytes
}

async fn write_all<W: AsyncWrite + Unpin>(
    writer: &mut W,
    parts: &mut VecDeque<Bytes>,
    claims: &[Claim],
    idle: Duration,
) -> Result<(), ConnectionError> {
    // A consumer that works on what it has may take nothing for long: only idle connections end, as with Kafka. What it keeps others
    // from is another matter, which `TransferMonitor` judges.
    let mut pace = TransferMonitor::new(idle, MIN_RATE, Instant::now());
    while !parts.is_empty() {
        let mut wrote = match timeout(pace.check_interval(), write_some(writer, parts)).await {
            Ok(wrote) => match wrote.map_err(ConnectionError::Write)? {
                0 => return Err(ConnectionError::Write(io::ErrorKind::WriteZero.into())),
                wrote => wrote,
            },
            Err(_) => 0,
        };
        match pace.judge(Instant::now(), wrote, claims.iter().any(Claim::is_wanted)) {
            Verdict::Continue => {}
            Verdict::Stalled => return Err(ConnectionError::SlowReader(idle)),
            Verdict::TooSlow => return Err(ConnectionError::TooSlow),
        }
        while let Some(first) = parts.front_mut() {
            if wrote < first.len() {
                first.advance(wrote);
                break;
            }
            wrote -= first.len();
            parts.pop_front();
        }
    }
    timeout(idle, writer.flush())
        .await
        .map_err(|_| ConnectionError::SlowReader(idle))?
        .map_err(ConnectionError::Write)
}

/// Writes from the first parts, as many bytes as the peer takes.
async fn write_some<W: AsyncWrite + Unpin>(writer: &mut W, parts: &VecDeque<Bytes>) -> io::Result<usize> {
    // The slices are made for each try, so that an idle connection does not carry their room.
    std::future::poll_fn(|context| {
        let mut slices = [IoSlice::new(&[]); MAX_PARTS];
        let count = parts.len().min(MAX_PARTS);
        for (slice, part) in slices.iter_mut().zip(parts) {
            *slice = IoSlice::new(part);
        }
        Pin::new(&mut *writer).poll_write_vectored(context, &slices[..count])
    })
    .await
}

impl Pending {
    /// A reply that is there, and how long the connection pauses after it.
    fn now(reply: Reply) -> (Option<Self>, Duration) {
        let pause = reply.pause;
        (Some(Self::Ready(reply)), pause)
    }

    /// Whether the reply is there; takes it from a future that is done.
    fn poll_now(&mut self, unsent: &Unsent) -> Result<bool, Refusal> {
        if let Self::Waiting(answer) = self {
            let Some(reply) = answer.now_or_never() else { return Ok(false) };
            let reply = reply?;
            unsent.add(reply.bytes);
            *self = Self::Ready(reply);
        }
        Ok(true)
    }

    async fn resolve(self, unsent: &Unsent) -> Result<Reply, Refusal> {
        match self {
            Self::Ready(reply) => Ok(reply),
            Self::Waiting(answer) => {
                let reply = answer.await?;
                unsent.add(reply.bytes);
                Ok(reply)
            }
        }
    }
}

/// Reply bytes that the peer has not taken yet.
#[derive(Default)]
struct Unsent {
    bytes: AtomicUsize,
    less: Notify,
}

impl Unsent {
    fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn sent(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.less.notify_one();
    }

    async fn room(&self) {
        while self.bytes.load(Ordering::Relaxed) > MAX_UNSENT_BYTES {
            self.less.notified().await;
        }
    }
}
