//! The writing half of a connection: sends responses in request order.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, timeout};

use super::{ConnectionError, RequestInfo};
use crate::budget::Claim;
use crate::context::Context;
use crate::errors::FatalRequestError;
use crate::pace::{MIN_RATE, TransferMonitor, Verdict};
use crate::reply::Reply;

/// The reader pauses while more than this many reply bytes wait for a slow peer.
const MAX_UNSENT_BYTES: usize = 64 << 10;

/// Most parts in one `writev`.
const MAX_PARTS: usize = 256;

/// The size at which the writer stops gathering replies for one write.
const GATHER_BYTES: usize = 1 << 20;

pub(super) enum Pending {
    Ready(Reply),
    Waiting(BoxFuture<'static, Result<Reply, FatalRequestError>>),
    /// Closes the sending direction. Later requests are still completed, but their replies are discarded.
    HangUp,
}

/// A queued reply, with the request memory that it holds.
pub(super) struct Outgoing {
    pub(super) pending: Pending,
    /// The memory of the frame and of the decoded request.
    pub(super) claims: [Claim; 3],
    pub(super) info: RequestInfo,
}

pub(super) async fn write<W: AsyncWrite + Unpin>(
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
        if matches!(outgoing.pending, Pending::HangUp) {
            return hang_up(writer, replies, unsent).await;
        }
        let mut gathered = 0;
        let refused = |refusal| outgoing.info.refused(refusal);
        let reply = outgoing.pending.resolve(unsent).await.map_err(refused)?;
        gathered += gather(reply, &mut parts, &mut claims);
        claims.extend(outgoing.claims);
        context.metrics.answered(outgoing.info.key, outgoing.info.at);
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
            context.metrics.answered(next.info.key, next.info.at);
        }
        write_all(&mut writer, &mut parts, &claims, context.config.limits.reply_stall()).await?;
        context.metrics.sent_bytes.add(gathered);
        unsent.sent(gathered);
        claims.clear();
    }
    writer.shutdown().await.map_err(ConnectionError::Write)
}

async fn hang_up<W: AsyncWrite + Unpin>(
    mut writer: W,
    mut replies: mpsc::Receiver<Outgoing>,
    unsent: &Unsent,
) -> Result<(), ConnectionError> {
    // The requests that were received are completed even if the client has already disconnected.
    let closed = writer.shutdown().await;
    while let Some(Outgoing { pending, claims: _claims, info }) = replies.recv().await {
        let reply = pending.resolve(unsent).await.map_err(|refusal| info.refused(refusal))?;
        unsent.sent(reply.bytes);
    }
    closed.map_err(ConnectionError::Write)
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
    // A consumer may stop reading for a long time while it processes records, so as in Kafka only the idle timeout applies.
    // `TransferMonitor` also requires a minimum rate while other connections wait for the reply's memory.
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
    // The slices are rebuilt for each poll, so that they take no memory in an idle connection.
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
    /// A ready reply, and the connection's pause after it.
    pub(super) fn now(reply: Reply) -> (Option<Self>, Duration) {
        let pause = reply.pause;
        (Some(Self::Ready(reply)), pause)
    }

    /// Whether the reply is ready. Takes the reply out of a completed future.
    fn poll_now(&mut self, unsent: &Unsent) -> Result<bool, FatalRequestError> {
        if let Self::Waiting(answer) = self {
            let Some(reply) = answer.now_or_never() else { return Ok(false) };
            let reply = reply?;
            unsent.add(reply.bytes);
            *self = Self::Ready(reply);
        }
        Ok(!matches!(self, Self::HangUp))
    }

    async fn resolve(self, unsent: &Unsent) -> Result<Reply, FatalRequestError> {
        match self {
            Self::Ready(reply) => Ok(reply),
            Self::HangUp => Ok(Reply::none()),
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
pub(super) struct Unsent {
    bytes: AtomicUsize,
    less: Notify,
}

impl Unsent {
    pub(super) fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn sent(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.less.notify_one();
    }

    pub(super) async fn wait_for_capacity(&self) {
        while self.bytes.load(Ordering::Relaxed) > MAX_UNSENT_BYTES {
            self.less.notified().await;
        }
    }
}
