//! The reading half of a connection: reads frames, checks the login, and runs the handlers.

use std::convert::Infallible;
use std::future::poll_fn;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use aquifer_runtime::{CancellationToken, ExpectedBytes};
use kafka_protocol::messages::ApiKey;
use tokio::io::AsyncRead;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::writer::{Outgoing, Pending, Unsent};
use super::{ConnectionError, RequestInfo};
use crate::api::ApiTable;
use crate::audit;
use crate::budget::Claim;
use crate::call::Answer;
use crate::context::Context;
use crate::dispatch::{self, ClientId};
use crate::errors::FatalRequestError;
use crate::frame::{Frame, FrameReader};
use crate::handlers::sasl;
use crate::login::Login;
use crate::peer::Peer;
use crate::steering;

/// How long a change in progress may take once the node stops, so that the audit log gets its outcome.
const CHANGE_DRAIN: Duration = Duration::from_secs(3);

/// How long a stopping broker waits for a producer with acks=0 to close its side of the connection.
const HANG_UP_LIMIT: Duration = Duration::from_secs(2);

/// The state of the reading half. It owns the login, so each request sees the outcome of all requests before it.
pub(super) struct Requests<'a> {
    pub(super) context: &'a Arc<Context>,
    pub(super) apis: &'a ApiTable,
    pub(super) login: Login,
    /// Ends the login deadline.
    pub(super) on_login: Option<oneshot::Sender<()>>,
    pub(super) client_id: ClientId,
    pub(super) queue: mpsc::Sender<Outgoing>,
    pub(super) unsent: &'a Unsent,
    /// Set while a request is in progress that may make an audited change.
    pub(super) changing: &'a AtomicBool,
}

/// Completes when the node shuts down.
trait Stopped: Future<Output = ()> + Unpin {}

impl<F: Future<Output = ()> + Unpin> Stopped for F {}

/// Whether the connection reads another request.
type Next = Result<ControlFlow<()>, ConnectionError>;

/// Reports a disconnection to the request in progress, if a handler keeps state for the connection. It is polled before the
/// request, so that a request that wakes up does not hand out records to a client that has left.
async fn watch_for_close<R: AsyncRead + Unpin>(peer: &Peer, frames: &mut FrameReader<R>) -> Infallible {
    // Only the request can set the state, so no waker is needed.
    poll_fn(|_| peer.handler_state().get().map_or(Poll::Pending, |_| Poll::Ready(()))).await;
    frames.closed().await;
    peer.hung_up().cancel();
    std::future::pending().await
}

impl Requests<'_> {
    pub(super) async fn read<R: AsyncRead + Unpin>(
        mut self,
        reader: R,
        expected: ExpectedBytes,
        stopping: &CancellationToken,
    ) -> Result<(), ConnectionError> {
        let (context, unsent) = (self.context, self.unsent);
        let mut frames =
            FrameReader::new(reader, &context.config.limits, context.requests.clone(), context.slabs.clone())
                .announcing_to(expected);
        let (peer, queue) = (self.login.peer().clone(), self.queue.clone());
        let watched = peer.clone();
        let stopped = async move {
            stopping.cancelled().await;
            // A producer with acks=0 never resends what this broker has not read. When it sees the end of the stream, it disconnects
            // and looks for the leader, and everything that it has sent until then is still forwarded.
            if peer.forward_queue().has_unacknowledged() {
                let (pending, info) = (Pending::HangUp, RequestInfo::of(&[]));
                // If the queue is full, the connection closes after the time limit.
                let _ = queue.try_send(Outgoing { pending, claims: Default::default(), info });
                sleep(HANG_UP_LIMIT).await;
            }
        };
        tokio::pin!(stopped);
        loop {
            frames.before_login(self.login.frame_limits());
            let frame = tokio::select! {
                biased;
                () = &mut stopped => return Ok(()),
                frame = async { unsent.wait_for_capacity().await; frames.next().await } => frame?,
                () = watched.stall_watch().until_stalled(&context.moves, &context.services.metadata) => return Ok(()),
            };
            let Some(frame) = frame else { return Ok(()) };
            context.metrics.requests.add(1);
            context.metrics.received_bytes.add(frame.bytes.len() + 4);
            if let Err(error) = self.login.detect_missing_handshake(&frame.bytes) {
                let info = RequestInfo { key: sasl::HANDSHAKE, version: -1, at: Instant::now() };
                return Err(info.refused(FatalRequestError::Close(error.to_string())));
            }
            let next = match self.login.expects_raw_token() {
                true => self.raw_token(frame).await,
                false => tokio::select! {
                    biased;
                    never = watch_for_close(&watched, &mut frames) => match never {},
                    next = self.request(frame, &mut stopped) => next,
                },
            };
            if matches!(next, Err(ConnectionError::Refused { refusal: FatalRequestError::Isolated, .. })) {
                sleep(steering::CLOSE_DELAY).await;
            }
            if next?.is_break() {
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
        let request =
            dispatch::admit(self.apis, context, self.login.peer(), &mut self.client_id, bytes, alone);
        let request = request.map_err(|refusal| info.refused(refusal))?;
        self.login.check_request(info.key)?;
        if info.key != ApiKey::Fetch as i16 {
            self.login.peer().end_replay();
        }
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
    ) -> Result<Option<(Option<Pending>, Duration)>, FatalRequestError> {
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
