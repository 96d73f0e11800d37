//! A request as its handler sees it.
//!
//! The generic methods are compiled once for each API, so they only decode, call the handler and pass its result to non-generic code.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aquifer_access::Quota;
use aquifer_coordinator::{Reader, SchemaError};
use aquifer_guard as guard;
use aquifer_image::Image;
use aquifer_runtime::blocking;
use aquifer_sasl::Principal;
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use kafka_protocol::ResponseError as Code;
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use tokio::time::Instant;

use crate::config::ServerConfig;
use crate::context::Context;
use crate::errors::{ApiError, FatalRequestError};
use crate::keystores::Keystores;
use crate::peer::Peer;
use crate::quotas::Client;
use crate::reply::{self, Reply, ReplyBuilder, ReplyHeader, Response};
use crate::services::Services;
use crate::spec::ApiSpec;
use crate::throttle::ThrottleTime;
use crate::tokens::Tokens;

/// A handler's result: the response, and when the connection may start its next request.
pub enum Answer {
    /// The response is ready.
    Ready(Result<Reply, FatalRequestError>),
    /// The request cannot start yet. The connection's next request waits until it has started.
    Held(BoxFuture<'static, Answer>),
    /// The connection's next request waits for this response.
    Later(BoxFuture<'static, Result<Reply, FatalRequestError>>),
    /// Like `Later`, but the future holds no part of the request, so the request's memory is released while it waits.
    Detached(BoxFuture<'static, Result<Reply, FatalRequestError>>),
    /// The effects of the request are already ordered, so the next request need not wait for the response.
    Pipelined {
        /// The response.
        reply: BoxFuture<'static, Result<Reply, FatalRequestError>>,
        /// Delay before the next request is read.
        pause: Duration,
    },
    /// The request has no response (Produce with acks=0).
    Nothing {
        /// Delay before the next request is read.
        pause: Duration,
    },
    /// The request changes the login state. The connection owns that state, so it answers the request itself.
    Login(Box<Call>),
}

impl Answer {
    fn detach(self) -> Self {
        match self {
            Self::Later(reply) => Self::Detached(reply),
            other => other,
        }
    }
}

/// One request, with everything that its handler needs.
pub struct Call {
    pub(crate) context: Arc<Context>,
    /// The client's principal, address and listener.
    pub(crate) peer: Arc<Peer>,
    pub(crate) api: &'static ApiSpec,
    pub(crate) version: i16,
    /// The version that the client sent, if the request was converted to `version`.
    pub(crate) converted_from: Option<i16>,
    pub(crate) header: ReplyHeader,
    pub(crate) client_id: Option<StrBytes>,
    /// The body, checked by the guard.
    pub(crate) body: BytesMut,
    /// The body has an allocation of its own (see `Frame::alone`).
    pub(crate) alone: bool,
    /// Bytes of the whole request.
    pub(crate) frame_bytes: usize,
    /// Throttle time of the response, in milliseconds.
    pub(crate) pause_ms: AtomicU64,
}

impl Call {
    /// The version of the request, in which the response is encoded too.
    pub fn version(&self) -> i16 {
        self.version
    }

    /// Decodes and encodes as `version` from now on. For versions that `kafka-protocol` lacks and whose layout equals that of `version`.
    pub fn treat_as_version(&mut self, version: i16) {
        self.version = version;
    }

    /// The client id in the request header.
    pub fn client_id(&self) -> Option<&str> {
        self.client_id.as_deref()
    }

    /// The address of the client.
    pub fn client_ip(&self) -> IpAddr {
        self.peer.ip
    }

    /// The name of the listener that accepted the connection.
    pub fn listener(&self) -> &str {
        &self.peer.listener
    }

    /// The user that the client acts as.
    pub fn principal(&self) -> &Principal {
        self.peer.principal()
    }

    /// Whether the client may use the delegation token APIs: it is authenticated, and not by a delegation token.
    pub fn may_have_tokens(&self) -> bool {
        self.peer.may_have_tokens()
    }

    /// The cluster metadata that this node has now.
    pub fn image(&self) -> Arc<Image> {
        self.context.image()
    }

    /// The other parts of the node.
    pub fn services(&self) -> &Services {
        &self.context.services
    }

    /// The configuration of this server.
    pub fn config(&self) -> &ServerConfig {
        &self.context.config
    }

    /// The secret and the lifetimes of delegation tokens.
    pub fn tokens(&self) -> &Tokens {
        &self.context.tokens
    }

    /// The keystores and truststores of the TLS listeners.
    pub fn keystores(&self) -> &Keystores {
        &self.context.keystores
    }

    /// Converts the body of a request in a legacy version to `version`.
    pub(crate) fn convert_request(&mut self, version: i16) -> Result<(), FatalRequestError> {
        let converted = guard::convert(self.api.shape, self.version, version, &self.body);
        self.body = converted.map_err(|error| self.not_decoded(&error))?;
        self.converted_from = Some(std::mem::replace(&mut self.version, version));
        Ok(())
    }

    /// Converts an encoded response to the legacy `version` that the client sent.
    fn convert_response(&self, body: &[u8], version: i16) -> Result<Reply, String> {
        let shape = guard::shapes::responses::of(self.api.key).ok_or("the response has no layout")?;
        let body = guard::convert(shape, self.version, version, body).map_err(|error| error.to_string())?;
        reply::from_body(self.header, &body, (self.pause(), ThrottleTime::of(self.api.key, version)))
    }

    /// The client whose quotas apply to the request.
    pub(crate) fn client(&self) -> Client<'_> {
        Client {
            user: self.peer.principal().name(),
            client_id: self.client_id.as_deref().unwrap_or_default(),
        }
    }

    /// Records the client's usage. If it exceeds the quota, the response throttles the client.
    pub(crate) fn charge(&self, quota: Quota, used: f64) {
        if self.context.quotas.limits(quota) {
            self.throttle(self.context.quotas.charge(quota, self.client(), used));
        }
    }

    /// Fails unless the client's quota allows creating or deleting this many partitions. Versions below `known_from` do not know the error:
    /// their requests succeed, and the client is throttled afterwards.
    pub fn allow_change(&self, partitions: usize, known_from: i16) -> Result<(), ApiError> {
        let quotas = &self.context.quotas;
        if !quotas.limits(Quota::Mutations) {
            return Ok(());
        }
        if self.version < known_from {
            self.charge(Quota::Mutations, partitions as f64);
            return Ok(());
        }
        let spent = quotas.spend(Quota::Mutations, self.client(), partitions as f64);
        spent.map(drop).map_err(|pause| {
            self.throttle(pause);
            ApiError::new(Code::ThrottlingQuotaExceeded, "The throttling quota has been exceeded.")
        })
    }

    /// Throttles the client for at least `pause`.
    pub(crate) fn throttle(&self, pause: Duration) {
        let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        if pause_ms > 0 && self.pause_ms.fetch_max(pause_ms, Ordering::Relaxed) == 0 {
            self.context.metrics.throttled_requests.add(1);
        }
    }

    /// For how long the client has to pause because of its quotas.
    pub(crate) fn pause(&self) -> Duration {
        Duration::from_millis(self.pause_ms.load(Ordering::Relaxed))
    }

    /// Runs `work` on a thread that serves no connections, and charges its time to the client's request quota.
    ///
    /// The work continues if the connection closes, so it must own the claims on its memory.
    pub(crate) async fn run_conversion<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, FatalRequestError> {
        let thread = self.context.conversions.threads.claim(1).await;
        let timed = blocking(move || {
            let (_thread, began) = (thread, Instant::now());
            (work(), began.elapsed())
        });
        let (result, time) = timed.await.map_err(|error| FatalRequestError::Close(error.to_string()))?;
        self.charge(Quota::ThreadTime, time.as_secs_f64() * 100.0);
        Ok(result)
    }

    /// Decodes the request. Call it at most once.
    pub fn decode<M: Decodable>(&mut self) -> Result<M, FatalRequestError> {
        match M::decode(&mut self.take_body(), self.version) {
            Ok(request) => Ok(request),
            Err(error) => Err(self.not_decoded(&error)),
        }
    }

    /// Takes the whole body, so that the frame is freed together with the decoded request.
    fn take_body(&mut self) -> Bytes {
        std::mem::take(&mut self.body).freeze()
    }

    /// Decodes a request with `read`, for a version that `kafka-protocol` lacks. Call it at most once.
    pub fn read<T>(
        &mut self,
        read: impl FnOnce(&mut Reader<'_>) -> Result<T, SchemaError>,
    ) -> Result<T, FatalRequestError> {
        let body = std::mem::take(&mut self.body);
        read(&mut Reader::new("request", &body)).map_err(|error| self.not_decoded(&error))
    }

    /// Encodes the response.
    pub(crate) fn reply(&self, message: &dyn Response) -> Result<Reply, FatalRequestError> {
        if self.converted_from.is_some() {
            return self.reply_with(self.body(message)?);
        }
        let throttled = (self.pause(), ThrottleTime::of(self.api.key, self.version));
        reply::encode(self.header, self.version, message, throttled)
            .map_err(|reason| self.not_encoded(reason))
    }

    /// Encodes a response body that several requests can share.
    pub(crate) fn body(&self, message: &dyn Response) -> Result<Bytes, FatalRequestError> {
        reply::body(self.version, message).map_err(|reason| self.not_encoded(reason))
    }

    /// A response with a body that is already encoded.
    pub(crate) fn reply_with(&self, body: Bytes) -> Result<Reply, FatalRequestError> {
        if let Some(version) = self.converted_from {
            return self.convert_response(&body, version).map_err(|reason| self.not_encoded(reason));
        }
        let mut builder = ReplyBuilder::new(self.header, 0).pause(self.pause());
        match ThrottleTime::of(self.api.key, self.version) {
            // The body is shared with responses that have other throttle times.
            ThrottleTime::At(at) if !self.pause().is_zero() => {
                builder.share(body.slice(..at));
                builder.put_throttle_time();
                builder.share(body.slice(at + 4..));
            }
            _ => builder.share(body),
        }
        builder
            .finish()
            .ok_or_else(|| self.not_encoded("the response exceeds the maximum frame size".to_owned()))
    }

    fn not_decoded(&self, reason: &dyn Display) -> FatalRequestError {
        FatalRequestError::Decode {
            api: self.api.shape.api,
            version: self.version,
            reason: reason.to_string(),
        }
    }

    fn not_encoded(&self, reason: String) -> FatalRequestError {
        FatalRequestError::Encode { api: self.api.shape.api, version: self.version, reason }
    }

    /// Decodes the request and responds immediately with the result of `answer`.
    pub fn now<Req, Resp>(mut self, answer: impl FnOnce(&Self, Req) -> Resp) -> Answer
    where
        Req: Decodable,
        Resp: Encodable,
    {
        Answer::Ready(match self.decode() {
            Ok(request) => self.reply(&answer(&self, request)),
            Err(refusal) => Err(refusal),
        })
    }

    /// Decodes the request and responds when `answer` completes. The connection's next request waits until then.
    pub fn later<Req, Resp, F>(mut self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        let request = self.decode();
        self.later_to(request, answer)
    }

    /// Like [`later`](Self::later), for a request that is already decoded.
    pub fn later_to<Req, Resp, F>(
        self,
        request: Result<Req, FatalRequestError>,
        answer: impl FnOnce(Arc<Call>, Req) -> F,
    ) -> Answer
    where
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        match request {
            Ok(request) => {
                let call = Arc::new(self);
                let response = answer(call.clone(), request);
                Answer::Later(Box::pin(async move {
                    let response = response.await;
                    call.reply(&response)
                }))
            }
            Err(refusal) => Answer::Ready(Err(refusal)),
        }
    }

    /// Like [`later`](Self::later), for a response that waits for other clients. The request's memory is released during the wait, so
    /// `answer` must copy the parts that it needs before it returns its future.
    pub fn detached<Req, Resp, F>(self, answer: impl FnOnce(Arc<Call>, Req) -> F) -> Answer
    where
        Req: Decodable,
        Resp: Encodable + Send,
        F: Future<Output = Resp> + Send + 'static,
    {
        self.later(answer).detach()
    }
}
