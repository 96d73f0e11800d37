//! One connection: requests are handled in order, and responses are sent in the same order.
//!
//! ```text
//!   reader ── dispatch ──> Ready | Held, Later, Detached (the reader waits) | Pipelined (the reader continues) | Nothing
//!                                  │
//!                            queue of pending replies (bounded)
//!                                  v
//!   writer: awaits the oldest, takes all that are ready behind it, one writev
//! ```

mod reader;
mod writer;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use aquifer_access::Quota;
use aquifer_guard::parse_prefix;
use aquifer_runtime::{CancellationToken, PendingSlot};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use self::reader::Requests;
use self::writer::{Unsent, write};
use crate::api::ApiTable;
use crate::context::Context;
use crate::dispatch::ClientId;
use crate::errors::FatalRequestError;
use crate::frame::FrameError;
use crate::listener::NewConnection;
use crate::login::{Login, SessionError};
use crate::pace::MIN_RATE;
use crate::peer::Activity;

/// The reader pauses when this many requests of a connection are waiting for their replies.
const MAX_PENDING_REPLIES: usize = 256;

/// The time limit for opening a connection's byte stream, which takes at most a TLS handshake.
const OPENING_LIMIT: Duration = Duration::from_secs(10);

/// How long replies in flight may take once the node stops.
const DRAIN: Duration = Duration::from_secs(5);

/// Why a connection ended, unless the client closed it normally.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectionError {
    /// Its byte stream could not be opened.
    #[error("cannot open the connection: {0}")]
    Opening(io::Error),
    /// The TLS handshake timed out.
    #[error("the TLS handshake did not complete within {OPENING_LIMIT:?}")]
    NeverOpened,
    /// The directory rules out the user of the client's certificate.
    #[error("{0}")]
    Certified(String),
    /// The client did not log in before the deadline.
    #[error("the client did not log in within {0:?}")]
    LoginTimeout(Duration),
    /// It was closed in favor of a new connection.
    #[error("the client had not logged in when max.connections was reached")]
    Evicted,
    /// Reading failed.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// A request failed with an error that has no response.
    #[error("{refusal}")]
    Refused {
        /// The failed request.
        info: RequestInfo,
        /// The cause.
        refusal: FatalRequestError,
    },
    /// The client sent a request without a valid session.
    #[error(transparent)]
    Session(#[from] SessionError),
    /// Writing failed.
    #[error("cannot send a response: {0}")]
    Write(io::Error),
    /// The client stopped reading.
    #[error("the client did not read its responses for {0:?}")]
    SlowReader(Duration),
    /// The client read too slowly while other connections waited for the memory of its replies.
    #[error(
        "the client read less than {} bytes in {:?} while other connections waited for the memory that its responses hold",
        MIN_RATE.bytes,
        MIN_RATE.every
    )]
    TooSlow,
}

impl ConnectionError {
    /// Whether clients and load balancer probes cause this error in normal operation.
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

    fn refused(self, refusal: FatalRequestError) -> ConnectionError {
        ConnectionError::Refused { info: self, refusal }
    }
}

/// Serves a connection until either side ends it. It holds `slot` until its client has authenticated.
pub(crate) async fn serve<R, W>(
    context: Arc<Context>,
    apis: Arc<ApiTable>,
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
    let mut login = Login::new(context.clone(), incoming.sasl.clone(), incoming.peer());
    Box::pin(login.accept_certificate()).await.map_err(|error| ConnectionError::Certified(error.reason()))?;
    let (on_login, mut logged_in) = oneshot::channel();
    let (queue, replies) = mpsc::channel(MAX_PENDING_REPLIES);
    let (unsent, changing) = (Unsent::default(), AtomicBool::new(false));
    let served = async {
        let (on_login, client_id) = (Some(on_login), ClientId::default());
        let requests = Requests {
            context: &context,
            apis: &apis,
            login,
            on_login,
            client_id,
            queue,
            unsent: &unsent,
            changing: &changing,
        };
        let reading = requests.read(reader, incoming.expected.clone(), &stopping);
        let writing = write(&context, writer, replies, &unsent);
        tokio::pin!(reading, writing);
        // Both halves run in one task, so that a request and its reply need no thread switch.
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
        // The reader has dropped its end of the queue. Pending replies are still sent.
        let limit = async {
            stopping.run_until_cancelled(incoming.activity.forward_queue.unacknowledged_delivered()).await;
            sleep(DRAIN).await;
        };
        tokio::select! {
        biased;
        written = writing => read.and(written),
        () = limit => read,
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
